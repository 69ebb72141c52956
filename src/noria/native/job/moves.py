"""Move a native call that does not run at its miner to a better one.

A call that waits for its turn loses that turn if it moves, so it leaves only for a miner that can start it
now. A call is *stranded* if its turn will not come, because its miner is away, rests or works for its owner.
Any other queue is then better. A large call also leaves for a much sooner start: see `reserving`.
"""

from __future__ import annotations

from collections.abc import Hashable

from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.transfer.handover import HANDOVERS_MAX, quicker_miners
from noria.native.assignment.ahead import AHEAD_SECONDS, OVERDUE_SECONDS
from noria.native.assignment.attempts import MOVE_SECONDS, Attempt, NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.connections.repeats import count_interruption
from noria.native.job.candidates import by_preference, candidates
from noria.native.job.funding import NativeFunding
from noria.native.job.reserving import note_move, sooner_miner
from noria.native.job.units import likeness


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
                if attempt.has_run_long:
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
