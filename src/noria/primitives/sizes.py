"""Reads sizes as people write them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

BYTE_UNITS: Final = {
    **{f"{prefix}b": 1000**power for power, prefix in enumerate("mgt", 2)},
    **{f"{prefix}{end}": 1024**power for power, prefix in enumerate("mgt", 2) for end in ("", "ib")},
}


def quantity(value: object, units: Mapping[str, int]) -> float:
    """Return a number with its unit applied; 0 if it is malformed."""
    found = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) *([a-z]*)", str(value).strip().lower())
    return float(found[1]) * units.get(found[2], 0) if found else 0
