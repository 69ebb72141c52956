"""Version 02 of the archive, which keeps large data in separate buffers and may hold several calls.

::

    archive = head ‖ buffers ‖ tail ‖ length of the tail (4 bytes, big-endian)
    head    = "NoriaPy" 02 ‖ length of the function part (4 bytes, big-endian) ‖ function part
    tail    = value (sizes of the buffers, arguments parts, whether they are a group, fuel or None)

Zeros pad the head and each buffer to a multiple of 64 bytes. A buffer's bytes therefore do not depend on its
position, and a miner can keep it for other units.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from ..guest.container import MAX_ARCHIVE_BYTES, MAX_FUNCTION_BYTES, MalformedArchive
from ..guest.decoder import MalformedValue, decode
from ..guest.encoder import encode

MAGIC: Final = b"NoriaPy\x02"
ALIGNMENT: Final = 64


class Tail(NamedTuple):
    """The end of an archive."""

    sizes: tuple[int, ...]
    """The length of each buffer without its padding."""
    calls: tuple[bytes, ...]
    """The arguments part of each call."""
    is_group: bool = False
    fuel: int | None = None
    """The fuel after which a group begins no further call."""


def padded(data: bytes) -> bytes:
    """Pad a head or a buffer."""
    return data + bytes(-len(data) % ALIGNMENT)


def pack_head(function: bytes) -> bytes:
    """Return the start of every archive with this function part."""
    return padded(MAGIC + len(function).to_bytes(4, "big") + function)


def pack_tail(tail: Tail) -> bytes:
    """Return the bytes that follow the buffers."""
    data = encode(tuple(tail), path="arguments")
    return data + len(data).to_bytes(4, "big")


def split(archive: memoryview) -> tuple[bytes, list[memoryview], Tail]:
    """Return the function part, views of the buffers, and the tail of an untrusted archive."""
    if len(archive) > MAX_ARCHIVE_BYTES:
        raise MalformedArchive(f"an archive of {len(archive)} bytes; at most {MAX_ARCHIVE_BYTES} are allowed")
    size = int.from_bytes(archive[8:12], "big")
    end = len(archive) - 4 - int.from_bytes(archive[-4:], "big")
    if bytes(archive[:8]) != MAGIC or size > min(MAX_FUNCTION_BYTES, end - 12):
        raise MalformedArchive("not an archive of version 2: its head or its lengths are wrong")
    tail = _parse_tail(bytes(archive[end:-4]))
    position, views = 0, []
    for length in (12 + size, *tail.sizes):
        views.append(archive[position : position + length])
        position += length + -length % ALIGNMENT
        if position > end:
            break
    if position != end:
        raise MalformedArchive("the buffers do not end where the tail begins")
    return bytes(views[0][12:]), views[1:], tail


def _parse_tail(data: bytes) -> Tail:
    try:
        fields = decode(data)
    except MalformedValue as error:
        raise MalformedArchive(f"tail: {error}") from None
    match fields:
        case tuple((tuple(sizes), tuple(calls), bool(is_group), int() | None as fuel)) if (
            all(type(size) is int and size > 0 for size in sizes)
            and set(map(type, calls)) == {bytes}
            and (is_group or len(calls) == 1)
        ):
            return Tail(sizes, calls, is_group, fuel)
    raise MalformedArchive("tail: (sizes, calls, is a group, fuel) expected")
