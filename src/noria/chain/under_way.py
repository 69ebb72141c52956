"""Blocks that came by gossip and are being checked, or await their import: so many in all, and of one sender.

Otherwise whoever sends faster than blocks can be checked, or during a long write, would fill the memory.
"""

from __future__ import annotations

from typing import Final

from noria.chain.import_queue import ReceivedBlock

BLOCKS_MAX: Final = 256
BYTES_MAX: Final = 64 << 20
SHARE: Final = 4
"""Each sender may use 1/IN_FLIGHT_SHARE of both in-flight limits."""


class InFlightBlocks:
    """Counts the blocks that are being validated or await import, in total and per sender.

    Without a limit, a peer could exhaust memory by sending blocks faster than the node validates them, or
    during a long write.
    """

    def __init__(self) -> None:
        self._sources: dict[str, tuple[int, int]] = {}
        self._count = self._bytes = 0

    def __len__(self) -> int:
        """Return the number of blocks in flight."""
        return self._count

    @property
    def size_bytes(self) -> int:
        """Total size of the blocks in flight and their inputs."""
        return self._bytes

    def has_room(self, arrival: ReceivedBlock) -> bool:
        """Return whether a block fits the limits. A sender's first block only has to fit the total."""
        if self._count >= BLOCKS_MAX or self._bytes + arrival.size > BYTES_MAX:
            return False
        count, size = self._sources.get(arrival.source, (0, 0))
        return not count or (count < BLOCKS_MAX // SHARE and size + arrival.size <= BYTES_MAX // SHARE)

    def begin(self, arrival: ReceivedBlock) -> None:
        """Start counting a block."""
        self._add(arrival, 1)

    def end(self, arrival: ReceivedBlock) -> None:
        """Stop counting a block."""
        self._add(arrival, -1)

    def _add(self, arrival: ReceivedBlock, sign: int) -> None:
        self._count += sign
        self._bytes += sign * arrival.size
        count, size = self._sources.get(arrival.source, (0, 0))
        if count + sign:
            self._sources[arrival.source] = count + sign, size + sign * arrival.size
        else:
            del self._sources[arrival.source]
