"""Step through a value that this process has encoded, without decoding it."""

from __future__ import annotations

from typing import Final

from noria.work.guest.encoder import PACKED_SIZES
from noria.work.science_guest.libraries import library

FIXED_SIZES: Final = {b"N": 0, b"T": 0, b"F": 0, b"d": 8, b"c": 16}


class EncodingScanner:
    """A position in the encoded value that begins at `start`.

    It must know the whole formats of `noria.work.guest.encoder` and `noria.work.science_guest.codec`. Each
    value begins with one of these tags:

    - ``N``, ``T``, ``F``, ``d``, ``c``: None, True, False, a float and a complex number, of fixed sizes.
    - ``i``, ``s``, ``b``, ``y``: an integer, a string, bytes and a bytearray, each after its length.
    - ``l``, ``t``, ``S``, ``Z``, ``m``: a list, tuple, set, frozenset and dictionary, each after its count.
    - ``P``: a list or tuple of packed numbers.
    - ``x``, ``o``, ``O``, ``e``: the name of a type, and then the parts of a standard library's value, the
      fields of a dataclass or named tuple, the attributes of another object, or an enumeration's member.
    - ``a``, ``A``, ``X``: a NumPy scalar, an array, and another scientific value.
    - ``R``, ``B``, ``V``: the number of a step or of a buffer.
    """

    def __init__(self, data: bytes, start: int = 0) -> None:
        self._data = data
        self.position = start + 1
        self._found: list[tuple[bytes, int, int, int]] = []

    def scan(self) -> list[tuple[bytes, int, int, int]]:
        """Return each tag that has a number, with that number, its start and its end."""
        self._skip_value()
        assert self.position == len(self._data), "the scanner knows the whole format"
        return self._found

    def _skip_value(self) -> None:
        waiting = 1
        while waiting:
            waiting -= 1
            if (tag := self.take(1)) != b"O":
                waiting += self.skip_head(tag)
                continue
            for _ in range(self.skip_head(tag)):
                self.skip_name()
                self._skip_value()

    def skip_head(self, tag: bytes) -> int:
        """Step over what follows a tag, and return the number of values that are left inside."""
        if tag in b"isby":
            self.skip(self.number())
        elif tag in FIXED_SIZES:
            self.skip(FIXED_SIZES[tag])
        elif tag in b"ltSZX":
            return self.number()
        elif tag == b"m":
            return 2 * self.number()
        elif tag in b"RBV":
            start = self.position
            self._found.append((tag, self.number(), start, self.position))
        elif tag == b"P":
            self.skip(PACKED_SIZES[self.take(2)[1:]] * self.number())
        else:
            return self._skip_named(tag, self.take(self.number()))
        return 0

    def _skip_named(self, tag: bytes, name: bytes) -> int:
        if tag in b"xoO":
            return self.number()
        if tag == b"a":
            self.skip(library("numpy").dtype(name.decode()).itemsize)
            return 0
        return {b"e": 1, b"A": 3}[tag]

    def skip_name(self) -> None:
        """Step over the name that precedes each value inside an ``O``."""
        self.skip(self.number())

    def skip(self, size: int) -> None:
        """Step over some bytes."""
        self.position += size

    def take(self, size: int) -> bytes:
        """Read some bytes."""
        self.position += size
        return self._data[self.position - size : self.position]

    def number(self) -> int:
        """Read a length or a count."""
        number = 0
        shift = 0
        while True:
            byte = self._data[self.position]
            self.position += 1
            number |= (byte & 127) << shift
            if byte < 128:
                return number
            shift += 7
