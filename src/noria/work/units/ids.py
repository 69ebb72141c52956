"""Content hashes that identify programs, inputs, outputs and units (protocol 2)."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NewType

from noria._core import BLAKE3_LEAF_BYTES, blake3_leaf, blake3_of, blake3_root
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.types import HASH_BYTES, UINT64_MAX, Hash32

ProgramId = NewType("ProgramId", Hash32)
"""Identifies a WebAssembly module."""
BlobId = NewType("BlobId", Hash32)
"""Identifies a byte string, such as an input, an output or a log."""
UnitId = NewType("UnitId", Hash32)
"""Identifies the combination of a program, an input and a fuel limit."""

PROGRAM_TAG: Final = b"noria/program/1"
BLOB_TAG: Final = b"noria/blob/1"
UNIT_TAG: Final = b"noria/unit/1"

_UNIT: Final = struct.Struct(">12s32s32sQ")


class InvalidId(Error, ValueError):
    """A value is not a valid id."""


class InvalidFuelLimit(Error, ValueError):
    """A fuel limit does not fit in 64 bits."""


def program_id(module: bytes) -> ProgramId:
    """Return ``H("noria/program/1" ‖ module bytes)`` for a module as delivered, before instrumentation."""
    return ProgramId(blake3(PROGRAM_TAG + module))


def blob_id(data: bytes) -> BlobId:
    """Return ``H("noria/blob/1" ‖ bytes)`` for data of any length."""
    # The sum turns any other buffer into bytes, and does not copy bytes.
    return joined_blob_id([b"" + data])


def joined_blob_id(parts: Iterable[bytes]) -> BlobId:
    """Return the `blob_id` of the joined parts, without joining them."""
    return BlobId(Hash32(blake3_of((BLOB_TAG, *parts))))


def id_of_file(tag: bytes, path: Path) -> Hash32:
    """Return ``H(tag ‖ content)`` without holding the whole file in memory."""
    with path.open("rb") as file:
        first = tag + file.read(BLAKE3_LEAF_BYTES - len(tag))
        if not file.peek(1):
            return blake3(first)
        leaves = [blake3_leaf(0, first, False)]
        while piece := file.read(BLAKE3_LEAF_BYTES):
            leaves.append(blake3_leaf(len(leaves), piece, False))
    return Hash32(blake3_root(b"".join(leaves)))


def unit_id(program: ProgramId, input_id: BlobId, fuel_limit: int) -> UnitId:
    """Return ``K("noria/unit/1" ‖ program_id ‖ input_id ‖ fuel_limit)``, with the limit encoded in 64 bits.

    Raises
    ------
    InvalidId
        If an id is not 32 bytes long.
    InvalidFuelLimit
        If the limit is outside 0 to 2^64 - 1.
    """
    for name, value in (("a program", program), ("an input", input_id)):
        if len(value) != HASH_BYTES:
            raise InvalidId(f"{name} id has {HASH_BYTES} bytes, not {len(value)}")
    if not 0 <= fuel_limit <= UINT64_MAX:
        raise InvalidFuelLimit(f"fuel limit {fuel_limit} does not fit in 64 bits")
    return UnitId(keccak256(_UNIT.pack(UNIT_TAG, program, input_id, fuel_limit)))
