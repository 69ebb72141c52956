"""Decide which of one miner's orders may leave next, and what must be uploaded before it."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from noria.market.inline_folders import pack_inline
from noria.market.messages import DISK_FULL, InlineFolder
from noria.native.assignment.ahead import HEAVY_BYTES
from noria.native.assignment.attempts import Attempt, NativeUnit, OrderStage
from noria.native.assignment.payment import TOKEN_WEI
from noria.native.assignment.room import UNITS_MAX
from noria.work.files.manifest import FolderId

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment

RETRY_SECONDS: Final = 1.0


class NativeOutbox:
    """The orders that have not left for one miner. They leave in turn, each once the cap covers it.

    Attributes
    ----------
    uploaded, folder
        The ids of the blobs that the miner has, and of the folder that it got last.
    labels
        The machine's labels, or None if it has not told them since its latest greeting.
    lacks_room, busy_reason
        Whether the miner's latest answer was that it has no room; and its words, if it said that it is busy.
    """

    def __init__(self, assignment: NativeAssignment) -> None:
        self.assignment = assignment
        self.channel = assignment.channel
        self._budget = assignment.budget
        self.uploaded: set[bytes] = set()
        self.folder: FolderId | None = None
        self._started_folder: FolderId | None = None
        self.labels: tuple[str, ...] | None = None
        self.lacks_room = False
        self.busy_reason = ""
        self._retry_at = 0.0
        self._unsent: deque[tuple[Attempt, int]] = deque()
        """The next attempts to order, each with the fuel of the pending attempts up to itself."""

    @property
    def has_full_disk(self) -> bool:
        """Whether the miner's latest refusal was for its disk, so that no call's turn will come."""
        return self.lacks_room and self.busy_reason.endswith(DISK_FULL)

    def recount(self) -> None:
        """Note that a pending attempt has ended, reserves another amount, or must be sent again."""
        self._unsent.clear()

    def pause(self) -> None:
        """Let no order leave for a moment, because the miner would refuse it again."""
        self._retry_at = self.channel.clock() + RETRY_SECONDS

    def forget_uploads(self) -> None:
        """Note that the miner may have lost all inputs."""
        self.uploaded = set()
        self.folder = None

    def inline_files(self, unit: NativeUnit) -> InlineFolder | None:
        """Return a small folder for a unit's order. One that comes again is uploaded once for all units."""
        if (source := unit.work.folder) is None:
            return None
        is_repeated = source.folder.id in (self._started_folder, self.folder)
        self._started_folder = source.folder.id
        return None if is_repeated else pack_inline(source)

    def needs_upload(self, attempt: Attempt) -> bool:
        """Return whether a blob or a folder must go to the miner before an attempt's order."""
        work = attempt.unit.work
        lacks_blob = any(part.blob is not None and part.blob not in self.uploaded for part in work.parts)
        return lacks_blob or (attempt.inline_files is None and work.folder_id not in (None, self.folder))

    def has_labels_for(self, attempt: Attempt) -> bool:
        """Return whether the machine is known to have the labels that an attempt needs."""
        return attempt.unit.work.wish.labels.issubset(self.labels or ())

    def next_order(self) -> Attempt | None:
        """Return the oldest attempt that has not been sent, if the cap and the job's limit let it leave."""
        if self.channel.clock() < self._retry_at or self.cap_for_next_order() > self._budget.cap:
            return None
        return self._unsent[0][0] if self._unsent and self.assignment.limit.may_order else None

    def cap_for_next_order(self) -> int:
        """Return the least cap with which the oldest unsent attempt can leave; 0 if there is none."""
        while self._unsent and self._unsent[0][0].stage >= OrderStage.SENT:
            self._unsent.popleft()
        if not self._unsent:
            self._list_unsent()
        if not self._unsent:
            return 0
        attempt, fuel = self._unsent[0]
        return self._budget.received + (TOKEN_WEI if attempt.is_presumed_paid else fuel * self._budget.price)

    def _list_unsent(self) -> None:
        fuel = 0
        for attempt in self.assignment.pending:
            fuel += attempt.reserved_fuel
            if attempt.stage < OrderStage.SENT:
                self._unsent.append((attempt, fuel))

    def take_batch(self, first: Attempt) -> list[Attempt]:
        """Return `first` and the attempts that can join its order, and record that they leave."""
        first.reach(OrderStage.SENT)
        batch = [first]
        size = first.inline_bytes
        while len(batch) < UNITS_MAX and (attempt := self.next_order()) is not None:
            size += attempt.inline_bytes
            # No call of an order starts before all its data has arrived.
            if size > HEAVY_BYTES or self.needs_upload(attempt) or not self.has_labels_for(attempt):
                break
            attempt.reach(OrderStage.SENT)
            batch.append(attempt)
        return batch
