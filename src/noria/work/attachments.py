"""The blobs that a program names in its custom section ``noria.blobs``. Its program id covers them."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

from noria import _core
from noria.primitives.types import Hash32
from noria.work.units.ids import BlobId

SECTION: Final = "noria.blobs"


class Attachment(NamedTuple):
    """A blob and its size in bytes. ``model`` names the weights; any other name is a file of the guest."""

    name: str
    id: BlobId
    size: int


def attach(module: bytes, blobs: Iterable[Attachment]) -> bytes:
    """Return `module` with a section that names `blobs`. The module must import ``noria.model_step``."""
    entries = (_name(blob.name) + struct.pack("<32sQ", blob.id, blob.size) for blob in blobs)
    section = _name(SECTION) + b"".join(entries)
    return module + b"\0" + _leb128(len(section)) + section


def attachments(module: bytes) -> list[Attachment]:
    """Return the blobs that a module needs, or raise `InvalidProgram` if its section is invalid."""
    return [Attachment(name, BlobId(Hash32(blob)), size) for name, blob, size in _core.attachments(module)]


def _name(name: str) -> bytes:
    encoded = name.encode()
    return bytes([len(encoded)]) + encoded


def _leb128(number: int) -> bytes:
    rest, digit = divmod(number, 128)
    return bytes([128 | digit]) + _leb128(rest) if rest else bytes([digit])
