"""A compact set for unit numbers, which are mostly consecutive."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import msgspec

from noria.primitives.errors import Error

RANGES_MAX: Final = 65_536
"""Most ranges per set. Bounds the memory that a requester can use with scattered numbers."""

_DECODER: Final = msgspec.msgpack.Decoder(list[tuple[int, int]])


class TooScattered(Error, ValueError):
    """Adding a number would exceed `RANGES_MAX` ranges."""


class IntervalSet:
    """A set of non-negative integers, stored as ranges.

    Examples
    --------
    >>> numbers = IntervalSet()
    >>> for number in (3, 1, 2, 9):
    ...     numbers.add(number)
    >>> 2 in numbers, 4 in numbers, list(numbers.ranges())
    (True, False, [(1, 3), (9, 9)])
    """

    __slots__ = ("_firsts", "_lasts")

    def __init__(self) -> None:
        self._firsts: list[int] = []
        self._lasts: list[int] = []

    def __contains__(self, number: int) -> bool:
        index = bisect_right(self._firsts, number) - 1
        return index >= 0 and number <= self._lasts[index]

    def __len__(self) -> int:
        return sum(last - first + 1 for first, last in self.ranges())

    def ranges(self) -> Iterator[tuple[int, int]]:
        """Return (first, last) of each range, in order."""
        return zip(self._firsts, self._lasts, strict=True)

    def has_capacity(self, count: int = 1) -> bool:
        """Return whether `count` arbitrary numbers would fit."""
        return len(self._firsts) + count <= RANGES_MAX

    def add(self, number: int) -> None:
        """Add a number if it is not in the set.

        Raises
        ------
        TooScattered
            If the set would exceed `RANGES_MAX` ranges.
        """
        index = bisect_right(self._firsts, number) - 1
        if index >= 0 and number <= self._lasts[index]:
            return
        joins_left = index >= 0 and self._lasts[index] == number - 1
        joins_right = index + 1 < len(self._firsts) and self._firsts[index + 1] == number + 1
        if joins_left and joins_right:
            self._lasts[index] = self._lasts.pop(index + 1)
            del self._firsts[index + 1]
        elif joins_left:
            self._lasts[index] = number
        elif joins_right:
            self._firsts[index + 1] = number
        elif self.has_capacity():
            self._firsts.insert(index + 1, number)
            self._lasts.insert(index + 1, number)
        else:
            raise TooScattered(f"unit numbers form more than {RANGES_MAX} ranges: use consecutive numbers")

    def encode(self) -> bytes:
        """Serialise the set as a MessagePack list of ranges."""
        return msgspec.msgpack.encode(list(self.ranges()))


def decode_interval_set(data: bytes) -> IntervalSet:
    """Decode the output of `IntervalSet.encode`.

    Raises
    ------
    ValueError
        If `data` is not a valid encoding.
    """
    found = IntervalSet()
    try:
        ranges = _DECODER.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"invalid interval set: {error}") from None
    if len(ranges) > RANGES_MAX or any(first > last or first < 0 for first, last in ranges):
        raise ValueError("invalid interval set: too many ranges, or a negative or reversed range")
    if any(next_first <= last + 1 for (_, last), (next_first, _) in pairwise(ranges)):
        raise ValueError("invalid interval set: ranges are not sorted and separate")
    found._firsts = [first for first, _ in ranges]
    found._lasts = [last for _, last in ranges]
    return found
