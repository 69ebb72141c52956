"""The frames of a batch. Each is a kind (1 byte), a channel (4), a length (4) and a body, big-endian."""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from noria.network.config import MEBIBYTE
from noria.primitives.errors import Error

BATCH_BYTES: Final = MEBIBYTE
"""The largest batch.

A host without an open port is reached through a public node, which cuts each forwarded connection after a
limited number of bytes. That limit is far above this size, so a repeated batch gets through on the next one.
"""
SMALL_BATCH_BYTES: Final = 64 << 10
"""The least room in a batch. It holds the frames of any channel's turn."""
FRAMES_MAX: Final = 8_192
DATA_BYTES_MAX: Final = 32 << 10
OPENING_BYTES_MAX: Final = 4_096
REASON_BYTES_MAX: Final = 1_024
HEADER: Final = struct.Struct(">BII")


class PipeViolation(Error):
    """The other side has broken the pipe's rules, and loses the pipe."""


class PipeFrameKind(IntEnum):
    """What a frame says about its channel."""

    OPEN = 1
    """From the gateway, with a higher number than any before. The body is the opening."""
    DATA = 2
    CREDIT = 3
    """The other side may send this many more bytes (4 bytes)."""
    END = 4
    """The sender has written everything."""
    ABORT = 5
    """The sender has let go of the channel. After its `END`, what it wrote is still complete."""
    REFUSAL = 6
    """From the host, in place of any data: an HTTP status (2 bytes) and a reason in UTF-8."""


class PipeFrame(NamedTuple):
    """One frame, with a body whose size fits its kind."""

    kind: PipeFrameKind
    channel: int
    body: bytes | memoryview = b""


_SIZES: Final[dict[int, range]] = {
    PipeFrameKind.OPEN: range(OPENING_BYTES_MAX + 1),
    PipeFrameKind.DATA: range(1, DATA_BYTES_MAX + 1),
    PipeFrameKind.CREDIT: range(4, 5),
    PipeFrameKind.END: range(1),
    PipeFrameKind.ABORT: range(1),
    PipeFrameKind.REFUSAL: range(2, 2 + REASON_BYTES_MAX + 1),
}


def encode_frames(frames: list[PipeFrame]) -> bytes:
    """Return the batch of these frames."""
    parts: list[bytes | memoryview] = []
    for kind, channel, body in frames:
        parts.append(HEADER.pack(kind, channel, len(body)))
        parts.append(body)
    return b"".join(parts)


def decode_frames(batch: bytes | memoryview) -> list[PipeFrame]:
    """Return the frames of a peer's batch, or raise `PipeViolation`. Their bodies are views of it."""
    if len(batch) > BATCH_BYTES:
        raise PipeViolation(f"a batch has {len(batch)} bytes, but at most {BATCH_BYTES} are allowed")
    frames: list[PipeFrame] = []
    view = memoryview(batch)
    offset = 0
    while offset < len(batch):
        if len(frames) == FRAMES_MAX:
            raise PipeViolation(f"a batch has more than {FRAMES_MAX} frames")
        start = offset + HEADER.size
        if start > len(batch):
            raise PipeViolation("a batch ends inside a header")
        kind, channel, length = HEADER.unpack_from(batch, offset)
        if length not in _SIZES.get(kind, ()):
            raise PipeViolation(f"no frame of kind {kind} has {length} bytes")
        offset = start + length
        if offset > len(batch):
            raise PipeViolation("a batch ends inside a frame")
        frames.append(PipeFrame(PipeFrameKind(kind), channel, view[start:offset]))
    return frames


def refusal_body(status: int, reason: str) -> bytes:
    """Return the body of a refusal. A long reason is cut."""
    return status.to_bytes(2) + reason.encode(errors="replace")[:REASON_BYTES_MAX]


def read_refusal(body: bytes | memoryview) -> tuple[int, str]:
    """Return the status and the reason of a refusal, or raise `PipeViolation`."""
    status = int.from_bytes(body[:2])
    if not 400 <= status <= 599:
        raise PipeViolation(f"a refusal has the status {status}, which is no error")
    return status, str(body[2:], errors="ignore")
