"""What a job knows about this machine's line, which all its miners share. It does no I/O."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from math import inf
from typing import Final
from weakref import WeakValueDictionary

from noria.market.requester.status import TransferView
from noria.market.requester.transfer.assembly import Assembly
from noria.network.config import FLOOR_BYTES_PER_SECOND

SLOW_FACTOR: Final = 10.0
"""A wait is blamed on the line unless the total rate is this many times below one miner's recent rate."""
RATE_SECONDS: Final = 120.0
"""An older measurement proves nothing, because the machine may have changed its network."""
PAUSE_SECONDS: Final = 2.0
"""Transfers that follow each other within this time keep the line busy."""
LEADERS: Final = 2
"""The oldest uploads never give way. Two copies of an input let a verified job begin."""
TRIAL_SECONDS: Final = 4.0
"""An upload runs this long before it pauses for older ones, which measures the line's total rate."""
FULL_SHARE: Final = 0.8
RECOVERY_SECONDS: Final = 2.0
"""The others fill the line if they reach `FULL_SHARE` of that rate, after this time to speed up."""
CHECK_SECONDS: Final = 0.2


@dataclass(slots=True, eq=False)
class TransferProgress:
    """The size of a transfer and its moved bytes, and the line's clock and traffic when it began."""

    size: int
    moved: int
    began_at: float
    wire_bytes_before: int
    key: Hashable = None
    """Transfers with the same key bring parts of the same data."""
    may_give_way: bool = False


class LineDirection:
    """The uploads or the downloads of one job.

    Attributes
    ----------
    transfers
        Those in progress, the oldest first.
    new_bytes, wire_bytes
        The data that has counted as progress, and the traffic after compression.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.clock = clock
        self.transfers: list[TransferProgress] = []
        self.new_bytes = 0
        self.wire_bytes = 0
        self._explained_bytes = 0
        self._rates: dict[Hashable, tuple[float, float]] = {}
        self._ended_at = -inf
        self._busy_since = 0.0
        self._bytes_before = 0

    @property
    def is_busy(self) -> bool:
        """Whether a transfer is in progress, or has just ended."""
        return bool(self.transfers) or self.clock() - self._ended_at < PAUSE_SECONDS

    def begin(self, size: int, key: Hashable) -> TransferProgress:
        """Record that a transfer of so many missing bytes begins."""
        if not self.is_busy:
            self._busy_since = self.clock()
            self._bytes_before = self.new_bytes
        transfer = TransferProgress(size, 0, self.clock(), self.wire_bytes, key)
        self.transfers.append(transfer)
        return transfer

    def end(self, transfer: TransferProgress) -> None:
        """Record that a transfer has ended or failed."""
        self.transfers.remove(transfer)
        self._ended_at = self.clock()

    def record_rate(self, flow: Hashable, bytes_per_second: float) -> None:
        """Record the latest rate of one miner's flow."""
        self._rates[flow] = bytes_per_second, self.clock()

    def take_explained_seconds(self) -> float:
        """Return the wait that the new bytes since the last call explain.

        Only a quicker miner can show that a transfer is slow because of its own miner. Without one, the line
        may be as slow as the transport's floor.
        """
        size = self.new_bytes - self._explained_bytes
        self._explained_bytes = self.new_bytes
        now = self.clock()
        proven = max((rate for rate, at in self._rates.values() if now - at < RATE_SECONDS), default=0.0)
        return size / max(FLOOR_BYTES_PER_SECOND, proven / SLOW_FACTOR)

    async def give_way(self, transfer: TransferProgress, is_needed: Callable[[], bool]) -> None:
        """Pause a long transfer while older ones fill the line, so that their miners can begin sooner."""
        paused_at = self.clock()
        seconds = paused_at - transfer.began_at
        if not transfer.may_give_way or seconds < TRIAL_SECONDS:
            return
        transfer.may_give_way = False
        before = self.wire_bytes
        # Without the floor, a line that has carried nothing would count as full for ever.
        full_rate = FULL_SHARE * max(FLOOR_BYTES_PER_SECOND, (before - transfer.wire_bytes_before) / seconds)
        while transfer not in self.transfers[:LEADERS] and is_needed():
            if self.wire_bytes - before < full_rate * (self.clock() - paused_at - RECOVERY_SECONDS):
                return
            await asyncio.sleep(CHECK_SECONDS)

    def view(self) -> TransferView | None:
        """Return the progress since the line became busy; None without a transfer. Any thread may call it."""
        missing: dict[Hashable, int] = {}
        for each in self.transfers.copy():
            key = each.key or each
            missing[key] = max(0, missing.get(key, each.size) - each.moved)
        if not missing:
            return None
        moved = self.new_bytes - self._bytes_before
        seconds = self.clock() - self._busy_since
        return TransferView(moved, moved + sum(missing.values()), round(moved / seconds) if seconds else 0)


class ClientLine:
    """Both directions of a job's traffic.

    Attributes
    ----------
    outputs
        The outputs that some miner is sending, by id and size. Miners with the same one share the work.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.up = LineDirection(clock)
        self.down = LineDirection(clock)
        self.outputs: WeakValueDictionary[tuple[bytes, int], Assembly] = WeakValueDictionary()

    @property
    def new_bytes(self) -> int:
        """The data in both directions that has counted as progress."""
        return self.up.new_bytes + self.down.new_bytes

    @property
    def is_busy(self) -> bool:
        """Whether other messages may be waiting behind data."""
        return self.up.is_busy or self.down.is_busy
