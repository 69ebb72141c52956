"""A channel's two buffers. Each has a small size of its own, and borrows from a pool while it is busy."""

from __future__ import annotations

from dataclasses import dataclass
from io import BytesIO
from typing import Final

from noria.hosting.services.pipe.frames import DATA_BYTES_MAX, PipeViolation
from noria.network.config import MEBIBYTE
from noria.primitives.concurrency.background import loop_time

HOST_WINDOW_BYTES: Final = 16 << 10
"""What a gateway may send on a new channel before it gets credit."""
GATEWAY_WINDOW_BYTES: Final = 64 << 10
"""The same for a host."""
WINDOW_BYTES_MAX: Final = 4 * MEBIBYTE
QUEUE_BYTES: Final = 16 << 10
QUEUE_BYTES_MAX: Final = 2 * MEBIBYTE
READ_BYTES_MAX: Final = 256 << 10
_FAST_SECONDS: Final = 0.5
_SLOW_SECONDS: Final = 2.0


@dataclass(slots=True)
class PipeBufferPool:
    """A budget of memory from which busy channels borrow. A pipe's pool has the service's as its `parent`."""

    free: int
    parent: PipeBufferPool | None = None

    def borrow(self, wanted: int) -> int:
        """Take up to `wanted` bytes, and return how many."""
        taken = min(wanted, self.free)
        if self.parent is not None:
            taken = self.parent.borrow(taken)
        self.free -= taken
        return taken

    def give_back(self, count: int) -> None:
        """Return borrowed bytes."""
        self.free += count
        if self.parent is not None:
            self.parent.give_back(count)


class ReceiveBuffer:
    """The bytes that a channel has received and not yet read, with the flow control for their sender.

    These bytes and the sender's credit together never exceed a window. The window grows for a fast reader, so
    that the round trip does not limit its speed, and shrinks again for a slow one.
    """

    def __init__(self, window: int, pool: PipeBufferPool) -> None:
        self._base = window
        self._window = window
        self._pool = pool
        self._credit = window
        self._granted_at = loop_time()
        self._size = 0
        self._blocks: list[BytesIO] = []

    def __len__(self) -> int:
        """Return the number of unread bytes."""
        return self._size

    @property
    def owes_credit(self) -> bool:
        """Whether half of the window has been read since the last grant."""
        return 2 * (self._credit + self._size) <= self._window

    def put(self, data: bytes | memoryview) -> None:
        """Add a frame's bytes, or raise `PipeViolation`. They are copied, as a view would keep its batch."""
        if len(data) > self._credit:
            raise PipeViolation(f"it has sent {len(data)} bytes with a credit of {self._credit}")
        self._credit -= len(data)
        self._size += len(data)
        if not self._blocks or self._blocks[-1].tell() + len(data) > READ_BYTES_MAX:
            self._blocks.append(BytesIO())
        self._blocks[-1].write(data)

    def take(self) -> bytes:
        """Remove and return the oldest bytes. The buffer must not be empty."""
        # Unlike a `bytearray`, a `BytesIO` turns into bytes without a copy.
        data = self._blocks.pop(0).getvalue()
        self._size -= len(data)
        return data

    def grant(self) -> int:
        """Return new credit for the sender, which may be 0. Call this only if it `owes_credit`."""
        now = loop_time()
        if now - self._granted_at < _FAST_SECONDS:
            # A reader that stalls keeps its window, so each leaves most of the pool to the next.
            wanted = min(4 * self._window, WINDOW_BYTES_MAX, self._pool.free // 4)
            self._window += self._pool.borrow(max(0, wanted - self._window))
        elif now - self._granted_at > _SLOW_SECONDS:
            self._shrink(max(self._base, self._window // 2))
        self._granted_at = now
        more = self._window - self._credit - self._size
        self._credit += more
        return more

    def discard(self) -> None:
        """Drop the bytes, and give back what is borrowed."""
        self._blocks.clear()
        self._size = 0
        self._shrink(self._base)

    def _shrink(self, window: int) -> None:
        self._pool.give_back(self._window - window)
        self._window = window


class SendBuffer:
    """The bytes that a channel has written and that wait for a batch.

    It takes only bytes for which the receiver has given credit, so all of them can be sent.

    A large write that fits is kept without a copy. The others are joined in a tail, so that tiny writes take
    no further memory. A block counts against the pool until its last byte has left.
    """

    def __init__(self, credit: int, pool: PipeBufferPool) -> None:
        self._credit = credit
        self._pool = pool
        self._borrowed = 0
        self._blocks: list[memoryview] = []
        self._tail = bytearray()
        self._held = 0
        self._offset = 0

    def __len__(self) -> int:
        """Return the number of waiting bytes."""
        return self._held - self._offset

    def add_credit(self, more: int) -> None:
        """Count the receiver's grant, or raise `PipeViolation`."""
        self._credit += more
        if self._credit > WINDOW_BYTES_MAX:
            raise PipeViolation(f"it has granted more than {WINDOW_BYTES_MAX} bytes")

    def put(self, data: memoryview) -> int:
        """Add as many bytes as credit and room allow, and return how many."""
        count = min(len(data), self._credit, QUEUE_BYTES_MAX - self._held)
        room = QUEUE_BYTES + self._borrowed - self._held
        if count > room:
            more = self._pool.borrow(count - room)
            self._borrowed += more
            count = room + more
        if isinstance(data.obj, bytes) and count == len(data.obj) >= DATA_BYTES_MAX:
            self._close_tail()
            self._blocks.append(data)
        else:
            self._tail += data[:count]
        self._held += count
        self._credit -= count
        return count

    def take(self) -> memoryview:
        """Remove and return the bytes of one frame. The buffer must not be empty."""
        if not self._blocks:
            self._close_tail()
        block = self._blocks[0]
        data = block[self._offset : self._offset + DATA_BYTES_MAX]
        self._offset += len(data)
        if self._offset == len(block):
            del self._blocks[0]
            self._held -= len(block)
            self._offset = 0
            self._settle()
        return data

    def discard(self) -> None:
        """Drop the bytes, and give back what is borrowed."""
        self._blocks.clear()
        self._tail.clear()
        self._held = 0
        self._offset = 0
        self._settle()

    def _close_tail(self) -> None:
        if self._tail:
            self._blocks.append(memoryview(self._tail))
            self._tail = bytearray()

    def _settle(self) -> None:
        needed = max(0, self._held - QUEUE_BYTES)
        self._pool.give_back(self._borrowed - needed)
        self._borrowed = needed
