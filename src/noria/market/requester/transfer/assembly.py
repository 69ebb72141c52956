"""An output or a chunk whose pieces arrive in any order, and possibly from several miners."""

from __future__ import annotations

import asyncio
from functools import cached_property
from heapq import heappop, heappush

from noria.work.units.ids import blob_id


class Assembly:
    """The received pieces of the data with an id and a size. Bytes that have not arrived take no memory.

    Attributes
    ----------
    missing_bytes
        The size of the pieces that have not arrived.
    """

    def __init__(self, blob: bytes, size: int) -> None:
        self.blob = blob
        self.size = size
        self.missing_bytes = size
        self._changed = asyncio.Event()
        self._gaps = [(0, size)] if size else []
        self._pieces: dict[int, tuple[bytes, bytes]] = {}

    @property
    def has_gaps(self) -> bool:
        """Whether some bytes are neither here nor requested."""
        return bool(self._gaps)

    def reserve(self, bytes_max: int) -> tuple[int, int]:
        """Return the offset and size of the next piece to request. Call `release` when the request ends."""
        offset, size = heappop(self._gaps)
        if size > bytes_max:
            heappush(self._gaps, (offset + bytes_max, size - bytes_max))
        return offset, min(size, bytes_max)

    def add(self, offset: int, data: bytes, miner: bytes) -> None:
        """Store a reserved piece."""
        self._pieces[offset] = data, miner
        self.missing_bytes -= len(data)
        if not self.missing_bytes:
            self._changed.set()

    def release(self, offset: int, size: int) -> None:
        """Let any miner request a reserved piece again, unless it has arrived."""
        if size and offset not in self._pieces:
            heappush(self._gaps, (offset, size))
            self._changed.set()

    async def wait_for_requests(self, seconds: float) -> bool:
        """Return whether, within this time, the last piece arrives or a request fails to bring its piece."""
        self._changed.clear()
        try:
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        except TimeoutError:
            return False
        return True

    def pieces_from(self, miner: bytes) -> dict[int, bytes]:
        """Return the pieces that a miner has sent, by offset."""
        return {offset: data for offset, (data, sender) in self._pieces.items() if sender == miner}

    def copy(self, only_from: bytes | None = None) -> Assembly:
        """Return an assembly without reservations, with the pieces of all miners or of only one."""
        copied = Assembly(self.blob, self.size)
        copied._gaps.clear()
        end = 0
        for offset, (data, sender) in sorted(self._pieces.items()):
            if only_from in (None, sender):
                copied.add(offset, data, sender)
                copied.release(end, offset - end)
                end = offset + len(data)
        copied.release(end, self.size - end)
        return copied

    @cached_property
    def data(self) -> bytes | None:
        """The joined pieces of a complete assembly; None if they do not have its id."""
        assert not self.missing_bytes
        data = b"".join(self._pieces[offset][0] for offset in sorted(self._pieces))
        return data if blob_id(data) == self.blob else None
