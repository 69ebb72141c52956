"""One side of a pipe: turns its channels' frames into batches, and the other side's batches into frames."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from typing import Final

from noria.hosting.services.pipe.buffers import (
    GATEWAY_WINDOW_BYTES,
    HOST_WINDOW_BYTES,
    PipeBufferPool,
    ReceiveBuffer,
    SendBuffer,
)
from noria.hosting.services.pipe.channel import ChannelRefused, PipeChannel
from noria.hosting.services.pipe.frames import (
    DATA_BYTES_MAX,
    FRAMES_MAX,
    HEADER,
    OPENING_BYTES_MAX,
    PipeFrame,
    PipeFrameKind,
    PipeViolation,
    decode_frames,
    encode_frames,
    refusal_body,
)
from noria.network.config import MEBIBYTE

CHANNELS_MAX: Final = 1_024
PIPE_POOL_BYTES: Final = 24 * MEBIBYTE
_NUMBER_MAX: Final = (1 << 32) - 1
_TURN_FRAMES: Final = 5
_TURN_BYTES: Final = OPENING_BYTES_MAX + DATA_BYTES_MAX + _TURN_FRAMES * HEADER.size + 4
_FULL: Final = (503, "The service has too many open connections. Try again later.")


class Multiplexer:
    """One end's set of channels. It packs their frames into batches in turn, and unpacks the other end's.

    Attributes
    ----------
    has_frames
        Set while `take` may have something.
    held
        The channels that take memory: those that are attached, or not yet closed.
    is_used
        Whether any channel was ever read or written.
    """

    def __init__(self, parent: PipeBufferPool | None = None) -> None:
        self.pool = PipeBufferPool(PIPE_POOL_BYTES, parent)
        self.has_frames = asyncio.Event()
        self.held: set[PipeChannel] = set()
        self.is_used = False
        self._attached: dict[int, PipeChannel] = {}
        self._turns: OrderedDict[int, PipeChannel] = OrderedDict()
        self._turned_away: dict[int, None] = {}
        self._highest = 0

    @property
    def is_empty(self) -> bool:
        """Whether no channel is attached."""
        return not self._attached

    @property
    def has_bytes(self) -> bool:
        """Whether any channel's data waits for a batch."""
        return any(channel.has_bytes for channel in self._turns.values())

    def open(self, opening: bytes) -> PipeChannel:
        """Begin a channel, as the gateway. If the pipe is full, its `read` raises a refusal."""
        inbox = ReceiveBuffer(GATEWAY_WINDOW_BYTES, self.pool)
        outbox = SendBuffer(HOST_WINDOW_BYTES, self.pool)
        if len(opening) > OPENING_BYTES_MAX:
            refusal = ChannelRefused(431, "The request's host name or ticket is too long.")
        elif len(self._attached) >= CHANNELS_MAX or self._highest == _NUMBER_MAX:
            refusal = ChannelRefused(*_FULL)
        else:
            self._highest += 1
            return self._attach(PipeChannel(self._highest, inbox, outbox, self._note, opening))
        channel = PipeChannel(0, inbox, outbox, lambda _: None, opening)
        channel.turn_away(refusal)
        return channel

    def take(self, bytes_max: int, *, with_bytes: bool = True) -> bytes:
        """Return the next batch, which may be empty. Without bytes, it has only the other kinds of frame."""
        frames: list[PipeFrame] = []
        size = 0
        passed_over = []
        while size + _TURN_BYTES <= bytes_max and len(frames) + _TURN_FRAMES <= FRAMES_MAX:
            if self._turned_away:
                turn = [
                    PipeFrame(PipeFrameKind.REFUSAL, self._turned_away.popitem()[0], refusal_body(*_FULL))
                ]
            elif self._turns:
                _, channel = self._turns.popitem(last=False)
                turn = channel.take_frames(with_bytes=with_bytes)
                if with_bytes:
                    self._note(channel)
                else:
                    passed_over.append(channel)
            else:
                break
            frames += turn
            size += sum(HEADER.size + len(frame.body) for frame in turn)
        for channel in passed_over:
            self._note(channel)
        if not self._turns and not self._turned_away:
            self.has_frames.clear()
        return encode_frames(frames)

    def receive(self, batch: bytes | memoryview, room: int | None = None) -> list[tuple[PipeChannel, bytes]]:
        """Apply a batch, or raise `PipeViolation`. Return the new channels with their openings.

        A host gives its `room` for new channels, and the others are refused. A gateway gives none.
        """
        opened: list[tuple[PipeChannel, bytes]] = []
        for frame in decode_frames(batch):
            if frame.kind is PipeFrameKind.OPEN and room is not None:
                self._count_opening(frame.channel)
                if len(opened) < room:
                    opened.append((self._admit(frame.channel), bytes(frame.body)))
                else:
                    self._turned_away[frame.channel] = None
                    self.has_frames.set()
            elif (channel := self._attached.get(frame.channel)) is not None and channel.is_sent:
                channel.receive(frame)
            elif channel is not None or frame.kind is PipeFrameKind.OPEN or frame.channel > self._highest:
                raise PipeViolation(f"it has sent {frame.kind.name} for a channel that was never opened")
            # Other frames for a channel that has gone are ignored, because they can cross its abort.
            elif frame.kind is PipeFrameKind.ABORT:
                self._turned_away.pop(frame.channel, None)
        return opened

    def break_all(self, problem: str) -> None:
        """Detach every channel, because the pipe is lost."""
        for channel in tuple(self._attached.values()):
            channel.detach(problem)
        self._turned_away.clear()

    def _count_opening(self, number: int) -> None:
        if number <= self._highest:
            raise PipeViolation(f"it has opened channel {number} after channel {self._highest}")
        if len(self._attached) + len(self._turned_away) >= CHANNELS_MAX:
            raise PipeViolation(f"it has opened more than {CHANNELS_MAX} channels")
        self._highest = number

    def _admit(self, number: int) -> PipeChannel:
        inbox = ReceiveBuffer(HOST_WINDOW_BYTES, self.pool)
        outbox = SendBuffer(GATEWAY_WINDOW_BYTES, self.pool)
        return self._attach(PipeChannel(number, inbox, outbox, self._note))

    def _attach(self, channel: PipeChannel) -> PipeChannel:
        self._attached[channel.number] = channel
        self.held.add(channel)
        self._note(channel)
        return channel

    def _note(self, channel: PipeChannel) -> None:
        self.is_used |= channel.is_used
        if channel.is_detached:
            self._attached.pop(channel.number, None)
            self._turns.pop(channel.number, None)
            if channel.is_closed:
                self.held.discard(channel)
        elif channel.has_frames:
            self._turns[channel.number] = channel
            self.has_frames.set()
