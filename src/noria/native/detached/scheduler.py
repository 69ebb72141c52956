"""Deal the calls of a detached job to its miners, so that all would finish at the same time."""

from __future__ import annotations

from collections.abc import Sequence

from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import usable_gpus
from noria.market.messages import NativeOffer
from noria.native.assignment.attempts import NativeUnit
from noria.native.detached.assignment import PrepaidAssignment


def machine_seconds(call: Call, machine: NativeOffer) -> float:
    """Return a call's time limit, divided by the number of such calls that a machine runs at once."""
    at_once = min(machine.cores // call.cores, machine.memory_bytes // call.memory_bytes)
    if call.gpus:
        at_once = min(at_once, usable_gpus(machine, call) // call.gpus)
    return call.seconds / max(1, at_once)


def queue_seconds(assignment: PrepaidAssignment) -> float:
    """Return how long a miner needs if each of its calls takes its whole limit."""
    return sum(machine_seconds(each.unit.call, assignment.machine) for each in assignment.pending)


class DetachedScheduler:
    """Chooses miners for a detached job's waiting calls, during one tick.

    Each call goes to the miner that would finish it first if all calls took their whole limits. The scheduler
    tracks the money too, so that it deals no call that cannot be prepaid. `available` is the job's wei that
    no cap holds.
    """

    def __init__(self, assignments: Sequence[PrepaidAssignment], available: int) -> None:
        self._seconds = {each: queue_seconds(each) for each in assignments}
        self._slack = {each: each.payment.slack for each in assignments}
        # A negative slack is money that calls from earlier ticks still need.
        self._spare = max(0, available + sum(min(0, slack) for slack in self._slack.values()))

    def can_pay(self, unit: NativeUnit, miner: PrepaidAssignment) -> bool:
        """Return whether a miner's cap covers a call's whole limit, or can be raised to do so."""
        return self._missing(unit, miner) <= self._spare

    def without_resting(
        self, unit: NativeUnit, miners: Sequence[PrepaidAssignment], *, may_lock: bool
    ) -> list[PrepaidAssignment]:
        """Return the miners that fit a call, without the resting ones unless only these can have it.

        A rest may outlast the deadline, and a sent call never moves. So a call rather waits for room at a
        working miner, and for its money if the job `may_lock` more.
        """
        if any(each.is_open and (may_lock or self.can_pay(unit, each)) for each in miners):
            return [each for each in miners if not each.is_resting]
        return list(miners)

    def choose(self, unit: NativeUnit, miners: Sequence[PrepaidAssignment]) -> PrepaidAssignment | None:
        """Return the miner that would finish a call first, among those with room and money.

        A retry waits for room at a miner where it has not failed, if such a miner takes calls.
        """
        able = [each for each in miners if each.takes(unit) and self.can_pay(unit, each)]
        if failed_on := unit.work.failed_on:
            able = [each for each in able if each.is_open and each.claimant.miner not in failed_on] or able
        return min(
            (each for each in able if len(each.attempts) < each.window),
            key=lambda each: self._seconds[each] + machine_seconds(unit.call, each.machine),
            default=None,
        )

    def give(self, unit: NativeUnit, miner: PrepaidAssignment) -> None:
        """Queue a call for its chosen miner."""
        self._spare -= self._missing(unit, miner)
        self._slack[miner] -= _reservation(unit, miner)
        self._seconds[miner] += machine_seconds(unit.call, miner.machine)
        miner.is_last_resort |= miner.is_resting and unit.work.unit_id not in miner.kept
        miner.start(unit)

    def _missing(self, unit: NativeUnit, miner: PrepaidAssignment) -> int:
        """Return the wei by which a miner's cap must rise for one more call."""
        return max(0, _reservation(unit, miner) - max(0, self._slack[miner]))


def _reservation(unit: NativeUnit, miner: PrepaidAssignment) -> int:
    """Return the wei that a call reserves at a miner. One that the miner has kept is presumed paid."""
    return 0 if unit.work.unit_id in miner.kept else unit.work.fuel_limit * miner.budget.price
