"""Give a native job's waiting calls to its miners."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from concurrent.futures import CancelledError
from typing import Final

from noria.jail.protocol.shapes import shape_of
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.native.assignment.ahead import may_go_ahead, takes_ahead
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.room import UNITS_MAX
from noria.native.assignment.state import NativeAssignment
from noria.native.job.absences import SleeperWait
from noria.native.job.candidates import by_preference, candidates
from noria.native.job.funding import NativeFunding
from noria.native.job.moves import CallMover
from noria.native.job.recruiting import Recruiter
from noria.native.job.reserving import ask_for_forecasts, places_to_reserve
from noria.native.job.units import NativeUnitTable, likeness
from noria.native.matchmaking.search import no_machine
from noria.native.matchmaking.software import SoftwareSurvey

FILL_SECONDS_PER_CALL: Final = 0.00005
"""Placing looks at every call in flight, so a job with many of them places new ones less often."""


class NativePlacement:
    """Places a job's units after each change, except while `is_paused` says that results cannot be stored."""

    def __init__(
        self,
        lifecycle: JobLifecycle[NativeAssignment],
        units: NativeUnitTable,
        funding: NativeFunding,
        recruiter: Recruiter | None,
        survey: SoftwareSurvey,
        is_paused: Callable[[], bool],
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._units = units
        self._funding = funding
        self._mover = CallMover(lifecycle, funding)
        self._recruiter = recruiter
        self._absences = None if recruiter is None else SleeperWait(lifecycle, units, recruiter)
        self._survey = survey
        self._is_paused = is_paused
        self._promised_gpus = set[NativeAssignment]()
        """The miners whose next free GPUs go to an older unit."""
        self._without_room = set[Hashable]()
        """The `likeness` of the units whose miners are all taken in this pass."""

    async def run(self) -> None:
        """Make a pass after each change, until cancelled."""
        while True:
            self._units.changed.clear()
            self._fill()
            await self._units.changed.wait()
            if (calls := max((len(each.attempts) for each in self._assignments), default=0)) > UNITS_MAX:
                await asyncio.sleep(FILL_SECONDS_PER_CALL * calls)

    def _fill(self) -> None:
        """Take back the calls of miners that have left, place the waiting units, and raise the caps."""
        if not self._assignments:
            return
        for assignment in self._lifecycle.roster.everyone:
            if assignment.channel.is_over:
                for attempt in [each for each in assignment.attempts.values() if not each.is_cancelled]:
                    assignment.cancel(attempt)
                    self._units.on_change(attempt.unit)
            assignment.room.move_up()
        if not self._is_paused():
            self._funding.lacks_money = False
            self._promised_gpus.clear()
            self._without_room.clear()
            # These miners are saving their free cores for an older unit, so younger ones must not take them.
            promised = self._mover.move()
            ready = [each for each in self._assignments if each.channel.is_ready]
            ready = [each for each in ready if each.is_open] or ready
            self._place_line(ready, promised)
            self._mover.hand_over([each for each in ready if each not in promised])
        for assignment in self._assignments:
            self._follow_queue(assignment)
            self._funding.fund(assignment)

    def _place_line(self, ready: list[NativeAssignment], promised: set[NativeAssignment]) -> None:
        """Place the units in their order. Those whose miners are all taken can only go into a gap."""
        line = self._units.first_in_line()
        gaps = [each for each in ready if each.forecast.gap is not None]
        are_all_taken = False
        for unit in line:
            is_urgent = unit not in self._units.waiting
            if are_all_taken or (not is_urgent and likeness(unit) in self._without_room):
                if any(each.room.fits_gap(unit.call) for each in gaps):
                    self._place(unit, promised, line)
                continue
            self._place(unit, promised, line)
            are_all_taken = unit in self._units.waiting and all(_is_taken(each, promised) for each in ready)

    def _place(self, unit: NativeUnit, promised: set[NativeAssignment], line: list[NativeUnit]) -> None:
        """Give a unit to as many miners as it lacks, or else keep some of them from younger units."""
        if not self._units.limit.admits(unit):
            return
        ready = (each.claimant.miner for each in self._assignments if each.channel.is_ready)
        if self._survey.holds(unit.call, ready):
            return
        count = self._lifecycle.config.replicas - len(unit.attempts)
        fitting, problems = candidates(unit, self._assignments)
        if self._absences is not None and self._absences.takes(unit, fitting, problems):
            return
        if len(fitting) < count:
            self._units.fail(unit, no_machine(problems, self._lifecycle.config.replicas))
            return
        keepers = [each for each in fitting if unit.work.unit_id in each.kept]
        usable = self._usable(unit, fitting, count)
        others = [each for each in usable if each not in keepers]
        if unit.call.gpus:
            others = [each for each in others if each not in self._promised_gpus]
        # A call in a gap ends before any older one could have that room, or stays beside the reservation.
        free = [each for each in others if each not in promised or each.room.fits_gap(unit.call)]
        roomy = by_preference(unit, free)
        if (lacking := count - len(keepers) - len(roomy)) > 0:
            roomy += places_to_reserve(unit, [each for each in free if each not in roomy], line)[:lacking]
        chosen = self._funding.payable(unit, [*keepers, *roomy], count)
        if unit.began_at is None:
            unit.expected_seconds = self._units.times.expected_seconds(unit)
        # While an older unit waits for room, the queues must run empty.
        ahead = [] if promised else self._queues_for(unit, others, count - len(chosen))
        if sum(each in keepers for each in chosen) < (kept := min(count, len(keepers))):
            self._wait(unit, kept, keepers, promised)  # Another miner would charge for the call again.
        elif len(chosen) + len(ahead) < count:
            self._wait(unit, count, fitting, promised)
            if promised and not unit.attempts and all(_is_taken(each, promised) for each in usable):
                self._without_room.add(likeness(unit))
        # Joined calls cannot be withdrawn one by one, so they begin even if they are ordered ahead.
        elif (chosen or unit.work.calls > 1) and not self._units.begin(unit):
            self._units.fail(unit, CancelledError())
        else:
            if unit.began_at is None:
                unit.began_at = self._lifecycle.clock()
            for assignment, is_presumed_paid in chosen.items():
                assignment.start(unit, is_presumed_paid=is_presumed_paid)
            for assignment in ahead:
                assignment.start_ahead(unit)
            self._units.dequeue(unit)

    def _usable(self, unit: NativeUnit, miners: list[NativeAssignment], count: int) -> list[NativeAssignment]:
        """Leave out the closed miners, unless a call needs their machines or the money in their caps."""
        opened = [each for each in miners if each.is_open]
        if len(opened) == len(miners) or len(self._funding.payable(unit, opened, count)) == count:
            return opened
        return miners

    def _queues_for(
        self, unit: NativeUnit, miners: list[NativeAssignment], count: int
    ) -> list[NativeAssignment]:
        """Return up to `count` miners at which to order a unit ahead, the shortest queue first."""
        if count <= 0 or not may_go_ahead(unit.call):
            return []
        # An early upload must not slow one that a core waits for. The last units wait for the first free
        # miner, because a recall would waste their uploads.
        may_upload = (
            unit in self._units.waiting
            and len(self._units.waiting) >= len(self._assignments)
            and all(one.is_accepted or one.is_ahead for each in self._assignments for one in each.pending)
        )
        willing = [each for each in miners if takes_ahead(each, unit, may_upload=may_upload)]
        full = [each for each in willing if not each.room.fits(unit.call)]
        return sorted(full, key=lambda each: len(each.attempts) / max(1, each.machine.cores))[:count]

    def _follow_queue(self, assignment: NativeAssignment) -> None:
        """Mark the calls whose turn has come as running, and recall those that wait too long for it."""
        for attempt in assignment.pending:
            if attempt.is_ahead:
                if self._mover.should_recall(attempt):
                    assignment.recall(attempt)
            elif not self._units.begin(attempt.unit):
                self._units.fail(attempt.unit, CancelledError())

    def _wait(
        self, unit: NativeUnit, count: int, fitting: list[NativeAssignment], promised: set[NativeAssignment]
    ) -> None:
        """Let a unit wait, and promise it the miners with most room. Fail it if money can never suffice."""
        if not self._funding.provide(unit, count, fitting):
            return
        # Otherwise, smaller calls would take each core that becomes free.
        usable = self._usable(unit, fitting, count)
        ready = [each for each in usable if each.channel.is_ready and each not in promised]
        if unit.call.gpus:
            # A call that waits for a GPU leaves the cores to others.
            self._promised_gpus.update(each for each in ready if not each.room.has_gpus(unit.call))
            ready = [each for each in ready if each not in self._promised_gpus]
        promised.update(sorted(ready, key=lambda each: each.room.left(), reverse=True)[:count])

    def seek_room(self) -> None:
        """Tell each miner of the oldest call that could come to it, and look for further miners."""
        movable = (one.unit for each in self._assignments for one in each.pending if one.should_move)
        oldest = sorted(movable, key=lambda unit: unit.began_at or 0.0)
        units = [] if self._is_paused() else [*oldest, *self._units.first_in_line()]
        unlike: dict[Hashable, NativeUnit] = {}
        for unit in units:
            unlike.setdefault((likeness(unit), *(each.assignment for each in unit.attempts)), unit)
        for assignment in self._assignments:
            fitting = (unit for unit in unlike.values() if assignment.may_take(unit))
            assignment.set_wanted(next((shape_of(unit.call) for unit in fitting), None))
        ask_for_forecasts(self._assignments, units)
        if self._recruiter is not None:
            self._recruiter.tick(units)


def _is_taken(miner: NativeAssignment, promised: set[NativeAssignment]) -> bool:
    """Return whether no younger unit can go to a miner. After any promise, none is ordered ahead."""
    return miner in promised or (bool(promised) and miner.room.left()[0] <= 0)
