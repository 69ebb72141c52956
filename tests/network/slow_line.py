"""Puts a transport in memory behind a line that all its answers share, with the swarm's time limits."""

import asyncio
import math

from noria.network.config import BUFFERED_BYTES, FLOOR_BYTES_PER_SECOND
from noria.network.errors import RequestTimeout
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from tests.network.memory import MemoryTransport

MEGABIT = 110_000
"""The bytes that TCP delivers in a second at 1 Mbit/s with 1 % loss."""
FRAME_BYTES = 16 << 10


class SlowLine:
    """`tricklers` answer just above the floor. `bytes` also counts answers that nobody awaits any more."""

    def __init__(self, transport: MemoryTransport, bytes_per_second=math.inf, tricklers=()) -> None:
        self.bytes = 0
        self._rate = bytes_per_second
        self._tricklers = tricklers
        self._free_at = 0.0
        self._specs = transport._network.protocols
        self._request = transport.request
        self._tasks = BackgroundTasks("line")
        transport.request = self.request

    async def request(self, peer, protocol, data, **options) -> bytes:
        answer = await self._request(peer, protocol, data, **options)
        if not await asyncio.shield(self._tasks.spawn(self._carry(peer, self._specs[protocol], len(answer)))):
            raise RequestTimeout(protocol)
        return answer

    async def _carry(self, peer, spec, size: int) -> bool:
        ends_at = loop_time() + spec.timeout_seconds
        silence_max = spec.timeout_seconds + BUFFERED_BYTES / FLOOR_BYTES_PER_SECOND
        for offset in range(0, size, FRAME_BYTES):
            frame = min(FRAME_BYTES, size - offset)
            if peer in self._tricklers:
                await asyncio.sleep(0.9 * frame / FLOOR_BYTES_PER_SECOND)
            self.bytes += frame
            self._free_at = max(self._free_at, loop_time()) + frame / self._rate
            await asyncio.sleep(self._free_at - loop_time())
            if loop_time() > ends_at:
                return False
            if spec.is_bulk:
                ends_at = min(ends_at + frame / FLOOR_BYTES_PER_SECOND, loop_time() + silence_max)
        return True
