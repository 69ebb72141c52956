"""The content of a `noria.market.messages.Deflated` message."""

from __future__ import annotations

import zlib
from typing import Final

from noria.market.messages import MESSAGE_BYTES_MAX, MalformedWorkMessage

LEVEL: Final = 1
"""The quickest level, so that compressing keeps ahead of the line."""
SAMPLE_BYTES: Final = 8 << 10
SHRUNK_SHARE_MAX: Final = 0.9
"""A smaller gain is not worth the processor time at both ends."""


def deflate(message: bytes) -> bytes:
    """Compress an encoded message."""
    return zlib.compress(message, LEVEL)


def deflate_if_smaller(message: bytes) -> bytes | None:
    """Compress an encoded message; return None if that does not pay. A sample rules out random data early."""
    middle = len(message) // 2
    sample = message[middle : middle + SAMPLE_BYTES]
    if len(deflate(sample)) > SHRUNK_SHARE_MAX * len(sample):
        return None
    deflated = deflate(message)
    return deflated if len(deflated) <= SHRUNK_SHARE_MAX * len(message) else None


def inflate(data: bytes) -> bytes:
    """Return a peer's encoded message, or raise `MalformedWorkMessage`. It stops at the size limit."""
    inflater = zlib.decompressobj()
    try:
        message = inflater.decompress(data, MESSAGE_BYTES_MAX)
    except zlib.error as error:
        raise MalformedWorkMessage(f"invalid compressed message: {error}") from None
    if not inflater.eof or inflater.unused_data:
        raise MalformedWorkMessage(f"a compressed message must be one of at most {MESSAGE_BYTES_MAX} bytes")
    return message
