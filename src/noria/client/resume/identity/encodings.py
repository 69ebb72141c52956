"""Hash an encoded value without the numbers of steps and buffers in it, which any edit may shift.

The tag ``R`` refers to a step by its number. ``B`` and ``V`` refer to buffers, which hold large values and
raw bytes outside the steps.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from noria.client.resume.identity.fingerprint import digest_of
from noria.functions.capture.large.scanner import EncodingScanner
from noria.primitives.hashes import blake3

NUMBERED: Final = re.compile(b"[RBV]")


class HashedValue(NamedTuple):
    """The digest of a value or a step, and separately the numbers of the steps that it refers to."""

    digest: bytes
    references: tuple[int, ...]


class EncodingHasher:
    """Hashes the encoded values of one unit's input, and each of its `buffers` only once."""

    def __init__(self, buffers: Sequence[bytes], sizes: Sequence[int]) -> None:
        self._buffers = buffers
        self._sizes = sizes
        self._read: dict[tuple[int, bool], HashedValue] = {}

    def content(self, data: bytes) -> HashedValue:
        """Hash a value with the buffers that it names."""
        pieces = []
        references: list[int] = []
        done = 0
        for tag, number, start, end in EncodingScanner(data).scan() if NUMBERED.search(data) else ():
            pieces.append(data[done:start])
            done = end
            if tag == b"R":
                references.append(number)
            else:
                inner = self._buffer(number, is_value=tag == b"B")
                pieces.append(inner.digest)
                references += inner.references
        return HashedValue(digest_of((pieces, blake3(data[done:]))), tuple(references))

    def _buffer(self, number: int, *, is_value: bool) -> HashedValue:
        key = number, is_value
        if key not in self._read:
            data = self._buffers[number]
            if is_value:
                self._read[key] = self.content(data[: self._sizes[number]])
            else:
                self._read[key] = HashedValue(blake3(data), ())
        return self._read[key]
