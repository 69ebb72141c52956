"""Hash a unit's input without hashing its shared parts again.

BLAKE3 is a tree, so the hash of a leaf depends only on the leaf's position and content.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from noria._core import BLAKE3_LEAF_BYTES, blake3_leaf, blake3_root
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32
from noria.work.units.ids import BLOB_TAG, BlobId, blob_id

if TYPE_CHECKING:
    from noria.market.requester.units import Part


def input_id(parts: Sequence[Part]) -> BlobId:
    """Return the blob id of the concatenated parts."""
    if len(BLOB_TAG) + sum(len(part.data) for part in parts) <= BLAKE3_LEAF_BYTES:
        return blob_id(b"".join(part.data for part in parts))
    leaves: dict[int, list[tuple[Part, int, int]]] = {}
    position = len(BLOB_TAG)
    for part in parts:
        start = 0
        while start < len(part.data):
            index, used = divmod(position + start, BLAKE3_LEAF_BYTES)
            end = min(len(part.data), start + BLAKE3_LEAF_BYTES - used)
            leaves.setdefault(index, []).append((part, start, end))
            start = end
        position += len(part.data)
    return BlobId(Hash32(blake3_root(b"".join(_leaf(index, spans) for index, spans in leaves.items()))))


def _leaf(index: int, spans: list[tuple[Part, int, int]]) -> bytes:
    """Return the hash of a leaf. Its largest part remembers it."""
    content = tuple(
        (part.blob or blake3(part.data[start:end]), part.blob is None, start, end)
        for part, start, end in spans
    )
    known = max((part for part, _, _ in spans), key=lambda part: len(part.data)).leaves
    found = known.get(index)
    if found is None or found[0] != content:
        views = (memoryview(part.data)[start:end] for part, start, end in spans)
        data = b"".join([b"" if index else BLOB_TAG, *views])
        found = known[index] = content, blake3_leaf(index, data, False)
    return found[1]
