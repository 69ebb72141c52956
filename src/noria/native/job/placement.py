"""Give a native job's waiting calls to its miners."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Hashable
from concurrent.futures import CancelledError
from typing import Final

from noria.jail.protocol.shapes import shape_of
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.transfer.handover import HANDOVERS_MAX, quicker_miners
from noria.native.assignment.ahead import AHEAD_SECONDS, OVERDUE_SECONDS, may_go_ahead, takes_ahead
from noria.native.assignment.attempts import MOVE_SECONDS, Attempt, NativeUnit
from noria.native.assignment.room import UNITS_MAX
from noria.native.assignment.state import NativeAssignment
from noria.native.connections.repeats import count_interruption
from noria.native.job.candidates import by_preference, candidates
from noria.native.job.funding import NativeFunding
from noria.native.job.recruiting import Recruiter
from noria.native.job.reserving import ask_for_forecasts, note_move, places_to_reserve, sooner_miner
from noria.native.job.units import NativeUnitTable, likeness
from noria.native.matchmaking.search import no_machine
from noria.native.matchmaking.sleepers import AwaitedMachine
from noria.native.matchmaking.software import SoftwareSurvey, has_software
from noria.primitives.types import Address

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
                self._units.wait_again(attempt.unit)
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


# Keep the calls of a group's job that fit no hired machine that is awake, while another may come.


ASLEEP_SECONDS: Final = 20.0
"""A hired miner counts as asleep after this long, which spares the user a message for a quick restart."""


class SleeperWait:
    """Lets such calls wait without any money or room, and fails them when nobody is left to wait for."""

    def __init__(
        self, lifecycle: JobLifecycle[NativeAssignment], units: NativeUnitTable, recruiter: Recruiter
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._units = units
        self._recruiter = recruiter
        self._sleepers = recruiter.hiring.sleepers

    def takes(self, unit: NativeUnit, fitting: list[NativeAssignment], problems: dict[Address, str]) -> bool:
        """Return whether a unit with these `candidates` cannot be placed, so that it waits or has failed."""
        replicas = self._lifecycle.config.replicas
        count = replicas - len(unit.attempts)
        asleep = [each for each in fitting if self._absent_seconds(each) >= ASLEEP_SECONDS]
        missing = count - (len(fitting) - len(asleep))
        has_failed = missing > 0 and self._has_failed(unit)
        if missing <= 0 or (has_failed and len(fitting) >= count):
            unit.sleepers = ()
            return False
        # Nothing is decided until a round has ended, because a sleeper may have woken since the last one.
        if self._recruiter.may_hire(unit) or self._recruiter.is_due:
            return True
        machines, reasons = self._judge(unit, asleep)
        problems = problems | self._recruiter.shortfalls(unit) | reasons
        unit.sleepers = self._sleepers.wait_for(unit.call, [] if has_failed else machines, missing, problems)
        if not unit.sleepers:
            self._units.fail(unit, no_machine(problems, replicas))
        return True

    def _absent_seconds(self, assignment: NativeAssignment) -> float:
        since = assignment.channel.down_since
        return 0.0 if since is None else self._lifecycle.clock() - since

    def _has_failed(self, unit: NativeUnit) -> bool:
        """Return whether a miner that stays could not run a call. A sleeper would probably do no better."""
        staying = (each for each in self._assignments if not (each.is_closing or each.channel.is_over))
        return any(each.claimant.miner in unit.problems for each in staying)

    def _judge(
        self, unit: NativeUnit, asleep: list[NativeAssignment]
    ) -> tuple[list[AwaitedMachine], dict[Address, str]]:
        """Return the sleepers that a unit may wait for, and why it would not wait for the others."""
        machines, problems = self._sleepers.judge(unit.call, unit.work, unit.added_at)
        # A hired miner's offer is known, so only `asleep` says whether it fits.
        hired = {each.claimant.miner for each in self._assignments if each.has_offer.is_set()}
        problems = {miner: problem for miner, problem in problems.items() if miner not in hired}
        machines = [each for each in machines if self._recruiter.has_seat_for(each.miner)]
        for each in asleep:
            miner = each.claimant.miner
            if has_software(each.software, unit.call):
                # The watchdog limits this wait, like that for any other turn.
                machines.append(AwaitedMachine(miner, is_sure=True, since=math.inf))
                continue
            verdict = self._sleepers.judge_one(
                miner, unit.call, unit.work, unit.added_at, absent_seconds=self._absent_seconds(each)
            )
            if isinstance(verdict, str):
                problems[miner] = verdict
            else:
                machines.append(verdict)
        return machines, problems


# Move a native call that does not run at its miner to a better one.
#
# A call that waits for its turn loses that turn if it moves, so it leaves only for a miner that can start it
# now. A call is *stranded* if its turn will not come, because its miner is away, rests or works for its
# owner. Any other queue is then better. A large call also leaves for a much sooner start: see `reserving`.


class CallMover:
    """Takes calls from the miners at which they wait for other jobs, for a long call, or for their data."""

    def __init__(self, lifecycle: JobLifecycle[NativeAssignment], funding: NativeFunding) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._funding = funding

    def move(self) -> set[NativeAssignment]:
        """Move calls to better miners, the oldest first. Return the miners that await a recalled call."""
        awaited = self._awaited_targets()
        movable = [one for each in self._assignments for one in each.attempts.values() if one.should_move]
        roomy = [each for each in self._assignments if movable and each.is_open and each.room.has_any]
        suited: dict[Hashable, list[NativeAssignment]] = {}
        for attempt in sorted(movable, key=lambda each: each.unit.began_at or 0.0):
            unit = attempt.unit
            source = attempt.assignment
            # A machine that suits none of a sweep's calls always has room, so it is ruled out only once.
            if (key := likeness(unit)) not in suited:
                holders = [each.assignment for each in unit.attempts]
                fitting = {*candidates(unit, self._assignments)[0], *holders} if roomy else set()
                suited[key] = [each for each in roomy if each in fitting]
            miners = [each for each in suited[key] if each not in awaited]
            better = self._better_miner(attempt, miners) or self._sooner_miner(attempt, awaited)
            for target, is_presumed_paid in better.items():
                if source.is_open:
                    unit.moves += 1
                source.left_at = self._lifecycle.clock()
                # The call may begin just now. An advance would then pay for it, and servers would see it
                # twice. A miner that ignores the recall loses the call the next time.
                may_recall = (source.payment.has_advance or unit.call.connect) and source.takes_recalls
                if may_recall and attempt.is_sent and not attempt.is_recalled:
                    unit.next_miner = target
                    awaited.add(target)
                    source.recall(attempt)
                    continue
                # One that is back in a queue has spent its time on an installation.
                if attempt.has_run_long and not attempt.queued_seconds:
                    count_interruption(unit)
                source.cancel(attempt)
                if unit.work.may_repeat():
                    target.start(unit, is_presumed_paid=is_presumed_paid)
                else:
                    source.on_change(unit)
        return awaited

    def _awaited_targets(self) -> set[NativeAssignment]:
        """Return the miners for which a call has just been recalled. Nothing else may take their room."""
        return {
            attempt.unit.next_miner
            for each in self._assignments
            if each.channel.clock() - each.left_at < MOVE_SECONDS
            for attempt in each.pending
            if attempt.is_recalled and attempt.unit.next_miner is not None and each.report.may_wait(attempt)
        }

    def should_recall(self, attempt: Attempt) -> bool:
        """Return whether a call that was ordered ahead has waited too long for its turn."""
        # A recall takes a round trip, in which a queue of short calls would have ended.
        if attempt.is_recalled or attempt.ahead_seconds <= AHEAD_SECONDS:
            return False
        if not attempt.is_sent and attempt.assignment.channel.up.transfers:
            return False  # `hand_over` knows whether it pays to abandon an upload.
        unit = attempt.unit
        is_overdue = unit.is_short and attempt.ahead_seconds > OVERDUE_SECONDS
        return is_overdue or bool(self._better_miner(attempt, self._assignments))

    def _better_miner(self, attempt: Attempt, miners: list[NativeAssignment]) -> dict[NativeAssignment, bool]:
        """Return at most one of the `miners` to which a call should move, in the form of `payable`."""
        unit = attempt.unit
        if attempt.assignment.is_open:
            targets = [each for each in miners if each.room.can_start(unit.call)]
        else:
            targets = [each for each in miners if each.is_open]
        if not targets:
            return {}
        fitting = [each for each in candidates(unit, self._assignments)[0] if each in targets]
        return self._first_payable(unit, by_preference(unit, fitting))

    def _sooner_miner(self, attempt: Attempt, awaited: set[NativeAssignment]) -> dict[NativeAssignment, bool]:
        """Return at most one miner at which a large call would wait much less, in the form of `payable`."""
        target = sooner_miner(attempt, self._assignments, self._lifecycle.clock())
        if target is None or target in awaited:
            return {}
        if payable := self._first_payable(attempt.unit, [target]):
            note_move(attempt, target)
        return payable

    def _first_payable(
        self, unit: NativeUnit, miners: list[NativeAssignment]
    ) -> dict[NativeAssignment, bool]:
        """Return the first of the miners that the job can pay for a unit, or else ask for the money."""
        if not (payable := self._funding.payable(unit, miners, 1)) and miners:
            self._funding.lacks_money = True
            self._funding.request_money(unit, 1, miners)
        return payable

    def hand_over(self, free: list[NativeAssignment]) -> None:
        """Move the calls that wait for an upload to `free` miners that would have their data much sooner."""
        receiving = [each for each in self._assignments if each.channel.up.transfers]
        idle = [each for each in free if receiving and each.room.left()[0] > 0 and not each.is_busy]
        for attempt in [attempt for each in receiving if idle for attempt in each.pending]:
            unit = attempt.unit
            is_bound = attempt.may_have_begun or attempt.is_kept
            if is_bound or unit.handovers >= HANDOVERS_MAX * self._lifecycle.config.replicas:
                continue
            fitting = [each for each in candidates(unit, self._assignments)[0] if each in idle]
            roomy = [each for each in fitting if each.room.fits(unit.call) and each.room.can_start(unit.call)]
            outboxes = quicker_miners(unit.work, attempt.assignment.outbox, [each.outbox for each in roomy])
            quicker = [each.assignment for each in outboxes]
            for target, is_presumed_paid in self._funding.payable(unit, quicker, 1).items():
                unit.handovers += 1
                attempt.assignment.cancel(attempt)
                target.start(unit, is_presumed_paid=is_presumed_paid)
