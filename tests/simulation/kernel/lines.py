"""Bandwidth: a computer's line, which its connections share, and the messages that travel over it."""

import asyncio
import contextvars
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.simulation.kernel.trace import now

FRAME_BYTES = 16 << 10
"""The multiplexer splits messages into frames of this size, and the messages of a connection take turns."""
SOCKET_BYTES = 256 << 10
"""A socket holds this much. A new message waits behind it, and it travels although its sender gives up."""


@dataclass
class Direction:
    """One direction of a line. `bytes` counts the requests and answers that it has carried, also in vain."""

    bytes_per_second: float = math.inf
    bytes: int = 0
    _free_at: float = 0.0

    def book(self, size: int) -> float:
        """Queue some bytes, and return the time at which they have passed."""
        self.bytes += size
        self._free_at = max(self._free_at, now()) + size / self.bytes_per_second
        return self._free_at


@dataclass(frozen=True)
class Line:
    """A computer's access to the network."""

    up: Direction = field(default_factory=Direction)
    down: Direction = field(default_factory=Direction)


@dataclass
class _Parcel:
    unsent: int
    missing: int
    is_connected: Callable[[], bool]
    on_bytes: Callable[[int], None]
    arrival: asyncio.Future


class Route:
    """One direction of the connection between two computers."""

    def __init__(self, sender: Line, receiver: Line) -> None:
        self._directions = sender.up, receiver.down
        self._waiting: deque[_Parcel] = deque()
        self._socket: deque[tuple[_Parcel, int]] = deque()
        self._pump: asyncio.Task | None = None

    async def carry(
        self, size: int, is_connected: Callable[[], bool], on_bytes: Callable[[int], None]
    ) -> bool:
        """Wait while a message travels, and return whether all of it has arrived."""
        if all(each.bytes_per_second == math.inf for each in self._directions):
            self._book(size)
            return True
        loop = asyncio.get_running_loop()
        parcel = _Parcel(size, size, is_connected, on_bytes, loop.create_future())
        self._waiting.append(parcel)
        if self._pump is None or self._pump.done():
            # The line belongs to no process, so it goes on when one stalls or dies.
            self._pump = loop.create_task(self._send_all(), context=contextvars.Context())
        return await parcel.arrival

    def _book(self, size: int) -> float:
        return max(each.book(size) for each in self._directions)

    def _fill_socket(self) -> None:
        while self._waiting and sum(size for _, size in self._socket) < SOCKET_BYTES:
            parcel = self._waiting.popleft()
            if parcel.arrival.done():
                continue
            size = min(FRAME_BYTES, parcel.unsent)
            parcel.unsent -= size
            self._socket.append((parcel, size))
            if parcel.unsent:
                self._waiting.append(parcel)

    async def _send_all(self) -> None:
        self._fill_socket()
        while self._socket:
            await self._send(*self._socket.popleft())
            self._fill_socket()

    async def _send(self, parcel: _Parcel, size: int) -> None:
        if parcel.is_connected():
            await asyncio.sleep(self._book(size) - now())
        if parcel.arrival.done():
            return
        if not parcel.is_connected():
            parcel.arrival.set_result(False)
            return
        parcel.missing -= size
        parcel.on_bytes(size)
        if not parcel.missing:
            parcel.arrival.set_result(True)
