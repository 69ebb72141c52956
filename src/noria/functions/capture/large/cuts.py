"""Cut an archive around its large values, so that each has the same bytes in every call that uses it."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from noria.functions.capture.buffers import BUFFER_MIN
from noria.functions.capture.large.scanner import EncodingScanner

CUTS_MAX: Final = 12
"""The most cuts within one value. An order has 16 parts, and the rest of the input needs some of them."""
HEAD_BYTES: Final = 12
"""The magic number and the length that precede the function part, in both versions of the archive."""


def cut_head(head: bytes) -> list[bytes]:
    """Cut the start of an archive, which ends with the function part or its padding."""
    return cut_part(head, HEAD_BYTES)


def cut_part(data: bytes, start: int = 0) -> list[bytes]:
    """Cut a function part or an arguments part that begins at `start`. The last piece has no large value."""
    if len(data) < BUFFER_MIN:
        return [data]
    cuts = [cut for value in _encoded_values(data, start) for cut in _cuts(value)]
    return [data[first:end] for first, end in pairwise([0, *cuts, len(data)])]


def _encoded_values(data: bytes, start: int) -> Iterator[EncodingScanner]:
    """Yield a scanner for each large byte string of a part. All its byte strings are encoded values."""
    scanner = EncodingScanner(data, start)
    waiting = 1
    while waiting:
        waiting -= 1
        if (tag := scanner.take(1)) != b"b":
            waiting += scanner.skip_head(tag)
            continue
        size = scanner.number()
        if size >= BUFFER_MIN:
            yield EncodingScanner(data, scanner.position)
        scanner.skip(size)


def _cuts(scanner: EncodingScanner) -> list[int]:
    """Step over a value, and return its cuts. They depend on nothing outside it."""
    start = scanner.position
    tag = scanner.take(1)
    inner = []
    for _ in range(scanner.skip_head(tag)):
        if tag == b"O":
            scanner.skip_name()
        if found := _cuts(scanner):
            inner.append(found)
    end = scanner.position
    if not inner:
        return [start, end] if end - start >= BUFFER_MIN else []
    cuts = {cut for found in inner for cut in found}
    if len(cuts) > CUTS_MAX:
        cuts = {cut for found in inner for cut in (found[0], found[-1])}
    # Many small values beside the large ones are large together.
    if min(cuts) - start >= BUFFER_MIN:
        cuts.add(start)
    if end - max(cuts) >= BUFFER_MIN:
        cuts.add(end)
    return sorted(cuts) if len(cuts) <= CUTS_MAX else [min(cuts), max(cuts)]
