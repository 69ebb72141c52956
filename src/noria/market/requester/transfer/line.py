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
TRIAL_SECONDS: Final = 3.0
"""An upload's *trial* lasts at most this long. It measures the line's total rate before the upload pauses."""
RETRIAL_FACTOR: Final = 4
"""Lost packets can stall the leaders briefly, so an upload pauses again, each time this much later."""
FULL_SHARE: Final = 0.7
RECOVERY_SECONDS: Final = 2.0
"""The others fill the line if they reach `FULL_SHARE` of that rate, after this time to speed up."""
HEAD_START_SHARE: Final = 0.5
HEAD_START_SECONDS_MAX: Final = 4.0
"""Once the leaders have some data, its other copies wait for this share of its time, up to this limit.

The leaders finish short calls meanwhile, which spares those copies. The line is idle only once for it.
"""
CHECK_SECONDS: Final = 0.2


@dataclass(slots=True, eq=False)
class TransferProgress:
    """The size of a transfer and its moved bytes, and the line's clock and traffic when it began."""

    flow: Hashable
    size: int
    moved: int
    began_at: float
    wire_bytes_before: int
    key: Hashable = None
    """Transfers with the same key bring parts of the same data."""
    content: bytes | None = None
    """The id of an upload's blob or folder. Only a transfer with one gives way."""
    failed_pauses: int = 0
    """How often the leaders have failed to fill the line. It then runs freely until `runs_until`."""
    runs_until: float = -inf
    other_copies: int = 0
    """The uploads of the same content that have ended since it began."""


class LineDirection:
    """The uploads or the downloads of one job.

    Flows stand in a queue, whose first `leaders` with a transfer never give way. A flow keeps its place until
    its miner has all data of an order, even if that takes several transfers or connections.

    Attributes
    ----------
    transfers
        Those in progress, the oldest first.
    new_bytes, wire_bytes
        The data that has counted as progress, and the traffic after compression.
    """

    def __init__(self, clock: Callable[[], float], leaders: int = 1) -> None:
        self.clock = clock
        self._leaders = leaders
        self._queue: dict[Hashable, float] = {}
        """For each flow, the rate at which the others fill the line; 0 before its trial has ended."""
        self._head_start: dict[bytes, float] = {}
        """Until when the latest content's copies wait. After a handover, a new transfer continues them."""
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

    def begin(self, flow: Hashable, size: int, key: Hashable) -> TransferProgress:
        """Record that a transfer of so many missing bytes begins."""
        if not self.is_busy:
            self._busy_since = self.clock()
            self._bytes_before = self.new_bytes
        transfer = TransferProgress(flow, size, 0, self.clock(), self.wire_bytes, key)
        self.transfers.append(transfer)
        self._queue.setdefault(flow, 0.0)
        return transfer

    def end(self, transfer: TransferProgress) -> None:
        """Record that a transfer has ended or failed."""
        self.transfers.remove(transfer)
        now = self._ended_at = self.clock()
        if transfer.content is None or transfer.moved < transfer.size:
            return
        head_start = min(HEAD_START_SECONDS_MAX, HEAD_START_SHARE * (now - transfer.began_at))
        for other in self.transfers:
            if other.content == transfer.content:
                other.other_copies += 1
                if other.other_copies == self._leaders:
                    self._head_start = {transfer.content: now + head_start}

    def leave_queue(self, flow: Hashable) -> None:
        """Let a flow's further data wait behind that of the others."""
        self._queue.pop(flow, None)

    def _leads(self, transfer: TransferProgress) -> bool:
        busy = {each.flow for each in self.transfers}
        # Work begins only with the last leader's copy, so no miner takes the place of a quicker leader.
        lacking = self._leaders - transfer.other_copies
        places = lacking if lacking > 0 else self._leaders
        return transfer.flow in [each for each in self._queue if each in busy][:places]

    def record_rate(self, flow: Hashable, bytes_per_second: float) -> None:
        """Record the latest rate of one miner's flow."""
        self._rates[flow] = bytes_per_second, self.clock()

    def rate_of(self, flow: Hashable) -> float:
        """Return a flow's recent bytes per second; 0 if they are unknown."""
        rate, measured_at = self._rates.get(flow, (0.0, -inf))
        return rate if self.clock() - measured_at < RATE_SECONDS else 0.0

    @property
    def best_rate(self) -> float:
        """The recent bytes per second of the quickest flow."""
        return max(map(self.rate_of, self._rates), default=0.0)

    def take_explained_seconds(self) -> float:
        """Return the wait that the new bytes since the last call explain.

        Only a quicker miner can show that a transfer is slow because of its own miner. Without one, the line
        may be as slow as the transport's floor.
        """
        size = self.new_bytes - self._explained_bytes
        self._explained_bytes = self.new_bytes
        return size / max(FLOOR_BYTES_PER_SECOND, self.best_rate / SLOW_FACTOR)

    def is_on_trial(self, transfer: TransferProgress) -> bool:
        """Return whether an upload runs beside the leaders, on a line that stays busy for long."""
        if transfer.content is None or self.clock() < transfer.runs_until or self._queue.get(transfer.flow):
            return False
        missing = sum(each.size - each.moved for each in self.transfers)
        return not self._leads(transfer) and missing > TRIAL_SECONDS * self._rate_during(transfer)

    def end_trial(self, transfer: TransferProgress) -> None:
        """Record the rate that the leaders must reach while this upload pauses."""
        self._queue[transfer.flow] = FULL_SHARE * self._rate_during(transfer)

    def _rate_during(self, transfer: TransferProgress) -> float:
        seconds = self.clock() - transfer.began_at
        rate = (self.wire_bytes - transfer.wire_bytes_before) / seconds if seconds else 0.0
        # Without the floor, a line that has carried nothing would always count as full.
        return max(FLOOR_BYTES_PER_SECOND, rate)

    async def give_way(self, transfer: TransferProgress, is_needed: Callable[[], bool]) -> None:
        """Pause an upload after its trial while the leaders fill the line, so that they can begin sooner."""
        if transfer.content is None or not (full_rate := self._queue.get(transfer.flow)):
            return
        since = self.clock()
        before = self.wire_bytes
        while is_needed():
            if self.clock() < self._head_start.get(transfer.content, -inf):
                since = self.clock()
                before = self.wire_bytes
            elif self._leads(transfer):
                return
            elif self.wire_bytes - before < full_rate * (self.clock() - since - RECOVERY_SECONDS):
                transfer.runs_until = self.clock() + TRIAL_SECONDS * RETRIAL_FACTOR**transfer.failed_pauses
                transfer.failed_pauses += 1
                self._queue[transfer.flow] = 0.0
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
    """Both directions of a job's traffic. Its work can begin once miners have so many `copies` of an input.

    Attributes
    ----------
    outputs
        The outputs that some miner is sending, by id and size. Miners with the same one share the work.
    """

    def __init__(self, clock: Callable[[], float], copies: int = 1) -> None:
        self.up = LineDirection(clock, copies)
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
