"""Bound the depth and size of a JSON text before parsing it.

The parser stops at Python's recursion limit, but some libraries raise that limit for the whole process, and
deep nesting then crashes it. The number of values needs a bound too: ``[1,1,1,...`` takes two bytes per value
on the wire and about a hundred in memory.
"""

from __future__ import annotations

import re
from itertools import accumulate
from typing import Final

MAX_DEPTH: Final = 1_000
MAX_VALUES: Final = 250_000
SAFE_DEPTH: Final = 10_000
"""A nesting depth that cannot overflow any thread's stack."""

_STRINGS_AND_OTHERS: Final = re.compile(rb'"(?:[^"\\]|\\.)*+"?|[^"\[\]{}]++', re.DOTALL)
_STEP: Final = {ord("["): 1, ord("{"): 1, ord("]"): -1, ord("}"): -1}


def has_too_many_values(text: bytes | str) -> bool:
    """Return whether the text has more than `MAX_VALUES` commas and opening brackets, even in strings."""
    commas = text.count(",") if isinstance(text, str) else text.count(b",")
    return commas + _brackets(text) > MAX_VALUES


def is_simple(text: bytes | str) -> bool:
    """Return whether the text has too few brackets to be dangerous. Fast, and true for most requests."""
    return _brackets(text) <= SAFE_DEPTH


def _brackets(text: bytes | str) -> int:
    if isinstance(text, str):
        return text.count("[") + text.count("{")
    return text.count(b"[") + text.count(b"{")


def is_deep(text: bytes | str) -> bool:
    """Return whether brackets outside strings nest deeper than `MAX_DEPTH`. Slow for large texts."""
    data = text.encode("utf-8", "surrogatepass") if isinstance(text, str) else text
    brackets = _STRINGS_AND_OTHERS.sub(b"", data)
    return max(accumulate(map(_STEP.__getitem__, brackets)), default=0) > MAX_DEPTH
