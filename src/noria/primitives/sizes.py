"""Reads sizes as people write them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

BYTE_UNITS: Final = {
    **dict.fromkeys(("b", "bytes"), 1),
    **{f"{prefix}b": 1000**power for power, prefix in enumerate("kmgt", 1)},
    **{f"{prefix}{end}": 1024**power for power, prefix in enumerate("kmgt", 1) for end in ("", "ib")},
}


def quantity(value: object, units: Mapping[str, int], *, malformed: float = 0) -> float:
    """Return a number with its unit applied, or `malformed` for any other value."""
    found = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) *([a-z]*)", str(value).strip().lower())
    return float(found[1]) * units[found[2]] if found and found[2] in units else malformed
