"""Work out what more a miner can take, from its offer, its latest report and the job's own calls."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Self

from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import shape_of, usable_gpus
from noria.market.messages import Collected, QueueState
from noria.market.protocol import units_ahead
from noria.market.requester.assignment.result_poller import POLLS_MAX
from noria.market.requester.errors import plain_text
from noria.market.room import fits, without
from noria.native.assignment.attempts import Attempt

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment

UNITS_MAX: Final = 64
"""Most calls at an ordinary miner, which starts no more than that before it is paid."""
LARGE_SHARE: Final = 1.25
"""The cores that a job orders for each worker of a large miner."""


@dataclass(frozen=True, slots=True)
class MinerReport:
    """What a miner has last said about a job's calls. The default stands for a miner that is away.

    A miner with agents describes no `queue`, and so does not say which calls are `waiting`.
    """

    running: int = 0
    queued: int = 0
    held: int = 0
    note: str = ""
    queue: QueueState | None = None
    waiting: frozenset[int] = frozenset()

    @classmethod
    def of(cls, answer: Collected) -> Self:
        """Return the report in the answer to a poll."""
        queue = answer.queue
        waiting = frozenset(queue.waiting if queue else ())
        return cls(answer.running, answer.queued, answer.held, plain_text(answer.note), queue, waiting)

    def may_wait(self, attempt: Attempt) -> bool:
        """Return whether an accepted call may not have begun."""
        return self.queue is None or attempt.number in self.waiting


class NativeRoom:
    """The room that one miner has for further calls of a job."""

    def __init__(self, assignment: NativeAssignment) -> None:
        self._assignment = assignment
        self._channel = assignment.channel

    @property
    def units_max(self) -> int:
        """The most calls that the miner gets at once."""
        return max(UNITS_MAX, units_ahead(self._channel.workers, self._channel.window))

    @property
    def takes_orders(self) -> bool:
        """Whether the miner starts calls, and has neither too many calls nor too many results to send."""
        miner = self._assignment
        is_full = len(miner.attempts) >= self.units_max or len(miner.inbox.in_transit) > self._cores
        return self._channel.is_ready and not (is_full or miner.is_closing)

    @property
    def _cores(self) -> int:
        """The cores to order for. A large miner may have grown, and grows only while some calls wait."""
        return max(self._assignment.machine.cores, math.ceil(LARGE_SHARE * self._channel.large_workers))

    def _occupants(self) -> list[Attempt]:
        """Return the attempts that take room, or will."""
        return [each for each in self._assignment.pending if not (each.is_kept or each.is_released)]

    def left(self) -> tuple[int, int]:
        """Return the cores and the memory that further calls may take."""
        if not self.takes_orders:
            return 0, 0
        machine = self._assignment.machine
        calls = [each.unit.call for each in self._occupants()]
        # The miner does not say which results it holds, so the smallest calls count as finished.
        held = self._assignment.report.held
        cores = sorted(call.cores for call in calls)[held:]
        memory = sorted(call.memory_bytes for call in calls)[held:]
        memory_bytes = machine.memory_bytes * self._cores // max(1, machine.cores)
        return self._cores - sum(cores), memory_bytes - sum(memory)

    @property
    def has_any(self) -> bool:
        """Whether some call may fit."""
        return self.left()[0] > 0 or self._assignment.forecast.gap is not None

    def fits(self, call: Call) -> bool:
        """Return whether this job's other calls leave enough of the miner for a call, or its gap does."""
        cores, memory = self.left()
        if call.cores <= cores and call.memory_bytes <= memory and self.has_gpus(call):
            return True
        return self.fits_gap(call)

    def fits_gap(self, call: Call) -> bool:
        """Return whether a call could start now in the room that is idle until a large call starts."""
        miner = self._assignment
        if miner.forecast.gap is None or miner.outbox.lacks_room:
            return False
        room = miner.forecast.room_in_gap(call)
        if not (fits(shape_of(call), room) and self.takes_orders):
            return False
        calls = [each.unit.call for each in self.not_begun()]
        rivals = [shape_of(each) for each in calls if fits(shape_of(each), miner.forecast.room_in_gap(each))]
        return fits(shape_of(call), without(room, rivals))

    def not_begun(self) -> list[Attempt]:
        """Return the attempts that wait at the miner, or that its report does not know yet."""
        report = self._assignment.report
        pending = [each for each in self._assignment.pending if not each.is_released]
        known = report.running + report.queued + report.held
        return [each for each in pending[:known] if report.may_wait(each)] + pending[known:]

    def has_gpus(self, call: Call) -> bool:
        """Return whether this job's other calls leave enough of the miner's GPUs for a call."""
        if not call.gpus:
            return True
        machine = self._assignment.machine
        others = sorted((each.unit.call for each in self._occupants()), key=lambda each: each.gpus)
        calls = [call, *others[self._assignment.report.held :]]
        large = sum(each.gpus for each in calls if each.gpu_memory_bytes >= call.gpu_memory_bytes)
        total = sum(each.gpus for each in calls)
        return large <= usable_gpus(machine, call) and total <= max(call.gpus, machine.gpus)

    def can_start(self, call: Call) -> bool:
        """Return whether no other job would delay a call, as far as the miner shows that."""
        miner = self._assignment
        report = miner.report
        if self.fits_gap(call):
            return True
        if report.queue is not None and report.queue.room.cores < call.cores:
            return False
        if report.queue is None or miner.outbox.lacks_room:
            return not miner.is_busy
        pending = [each for each in miner.pending if not each.is_released]
        # The report does not know the youngest orders yet.
        unreported = pending[report.running + report.queued + report.held :]
        free = without(report.queue.room, (shape_of(each.unit.call) for each in unreported))
        return fits(shape_of(call), free)

    def follow_report(self) -> None:
        """Note which of the calls that were ordered ahead have begun, according to the miner's new report.

        Orders overtake each other, so such a call may have taken the room of an older one, which is then
        ahead in its place.
        """
        report = self._assignment.report
        sent = [each for each in self._assignment.attempts.values() if each.is_sent and not each.is_released]
        # A report also lacks a call whose order has arrived after it. That is ruled out if it counts all
        # calls, or once the polls that were open at the call's acceptance have been answered.
        counts_all = report.running + report.queued + report.held >= len(sent)
        for attempt in sent:
            may_wait = report.may_wait(attempt) or not attempt.is_accepted
            attempt.unlisted = 0 if may_wait else attempt.unlisted + 1
            if attempt.is_ahead and attempt.unlisted > (0 if counts_all else POLLS_MAX):
                attempt.is_ahead = False
                placed = (each for each in reversed(sent) if each.unit.is_short and not each.is_ahead)
                if overtaken := next(filter(report.may_wait, placed), None):
                    overtaken.is_ahead = True

    def move_up(self) -> None:
        """Note which of the calls that were ordered ahead have room now. The oldest are likely to begin."""
        cores = self._assignment.machine.cores
        memory_bytes = self._assignment.machine.memory_bytes
        for attempt in sorted(self._occupants(), key=lambda each: each.is_ahead):
            cores -= attempt.unit.call.cores
            memory_bytes -= attempt.unit.call.memory_bytes
            if cores < 0 or memory_bytes < 0:
                return
            attempt.is_ahead = False
