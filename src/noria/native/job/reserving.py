"""Choose the miner at which a large call reserves, by the miners' forecasts.

A call is *large* if it needs several cores, their share of the memory, or a GPU. Among smaller calls of its
job, it would never find enough room at once. So it is ordered where it can start soonest, even if the job's
own calls still run there. The miner reserves for it, and reports the gap that the smaller calls may use.

A forecast may be false. A miner that has let a call wait in vain is therefore expected to let it wait as long
again, whatever it says, and a miner that has missed a promised start loses the call at once.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import shape_of
from noria.market.messages import FORECAST_SHAPES_MAX
from noria.market.room import fits
from noria.native.assignment.attempts import Attempt, NativeUnit
from noria.native.assignment.forecast import ExpectedWait
from noria.native.assignment.state import NativeAssignment
from noria.native.job.candidates import candidates

MARGIN_SECONDS: Final = 60.0
"""A smaller gain is not worth a move, and a promised start counts as missed only after this time."""
MOVE_FACTOR: Final = 2
"""A move loses the call's turn. So after its first one, it needs a wait that is this many times shorter."""
PROMISE_FACTOR: Final = 10
"""A call gives up a promised start for a mere estimate only if that is this many times sooner."""


def is_large(call: Call, miner: NativeAssignment) -> bool:
    """Return whether the end of one small call may leave too little room for a call at a miner."""
    machine = miner.machine
    return call.cores > 1 or call.gpus > 0 or call.memory_bytes * machine.cores >= 2 * machine.memory_bytes


def ask_for_forecasts(miners: list[NativeAssignment], line: Iterable[NativeUnit]) -> None:
    """Ask the miners about the oldest large calls that wait, at one of them or in the job's `line`."""
    queued = [one.unit for each in miners for one in each.pending if one.queued_seconds]
    units = [*sorted(queued, key=lambda unit: unit.began_at or 0.0), *line]
    kinds = {(shape_of(unit.call), unit.work.kind, unit.work.wish): unit for unit in units}.values()
    for miner in miners:
        large = [unit for unit in kinds if is_large(unit.call, miner) and not miner.objection(unit)]
        shapes = dict.fromkeys(shape_of(unit.call) for unit in large)
        miner.forecast.ask(tuple(islice(shapes, FORECAST_SHAPES_MAX)))


def places_to_reserve(
    unit: NativeUnit, miners: list[NativeAssignment], line: Sequence[NativeUnit]
) -> list[NativeAssignment]:
    """Return the miners at which a unit without room should reserve, the soonest first.

    `line` has the job's units without a miner. A sweep of equal calls reserves nowhere, because each of them
    does best to wait for the first call that ends.
    """
    waits = {each: wait.seconds for each in miners if (wait := _wait_at(unit, each)) is not None}
    # A miner without a forecast may be the best. The job then saves its own room there.
    if not waits or max(miners, key=lambda each: (each.room.left(), each in waits)) not in waits:
        return []
    has_smaller = any(_is_smaller(each.call, unit.call) for each in line)
    willing = [each for each in waits if _may_reserve(unit.call, each, has_smaller=has_smaller)]
    return sorted(willing, key=waits.__getitem__)


def sooner_miner(attempt: Attempt, miners: list[NativeAssignment], now: float) -> NativeAssignment | None:
    """Return one of a job's miners at which a waiting call would start much sooner than where it is."""
    unit = attempt.unit
    source = attempt.assignment
    if not is_large(unit.call, source) or not source.is_open or source.machine.has_agents:
        return None
    here = _wait_of(attempt, now)
    if here is None:
        return None
    waits = {}
    for each in miners:
        there = _wait_at(unit, each) if each.is_open and each is not source else None
        if there is None:
            continue
        factor = MOVE_FACTOR if unit.moves else 1
        if here.is_certain and not there.is_certain:
            factor = PROMISE_FACTOR
        if factor * there.seconds + MARGIN_SECONDS < here.seconds and _may_reserve(unit.call, each):
            waits[each] = there.seconds
    fitting = [each for each in candidates(unit, miners)[0] if each in waits] if waits else []
    return min(fitting, key=waits.__getitem__, default=None)


def note_move(attempt: Attempt, target: NativeAssignment) -> None:
    """Record that a call leaves for a sooner miner, so that no forecast lures it straight back."""
    unit = attempt.unit
    there = _wait_at(unit, target)
    expected_seconds = 0.0 if there is None else there.seconds
    miner = attempt.assignment.claimant.miner
    unit.least_waits[miner] = max(attempt.queued_seconds, MOVE_FACTOR * expected_seconds)


def _wait_of(attempt: Attempt, now: float) -> ExpectedWait | None:
    """Return for how much longer a call will wait where it is. Only its miner's first promise counts."""
    call = attempt.unit.call
    waiting = attempt.assignment.room.not_begun()
    if next((each for each in waiting if shape_of(each.unit.call) == shape_of(call)), None) is not attempt:
        return None  # The forecast is that of an earlier call.
    said = attempt.assignment.forecast.wait_of(call)
    if said is not None and said.is_certain and attempt.promised_at is None:
        attempt.promised_at = now + said.seconds
    if attempt.promised_at is None:
        return ExpectedWait(max(attempt.queued_seconds, 0.0 if said is None else said.seconds), False)
    if now > attempt.promised_at + MARGIN_SECONDS:
        return ExpectedWait(math.inf, False)
    # Calls end before their limits, so the promised time usually moves forward.
    return ExpectedWait(min(attempt.promised_at - now, math.inf if said is None else said.seconds), True)


def _wait_at(unit: NativeUnit, miner: NativeAssignment) -> ExpectedWait | None:
    """Return for how long a unit would wait at a miner, by its word and by the unit's experience."""
    said = miner.forecast.wait_of(unit.call)
    least_seconds = unit.least_waits.get(miner.claimant.miner)
    if least_seconds is None or (said is not None and said.seconds >= least_seconds):
        return said
    return ExpectedWait(least_seconds, False)


def _may_reserve(call: Call, miner: NativeAssignment, *, has_smaller: bool = False) -> bool:
    """Return whether a call may wait at a miner. `has_smaller` says that smaller calls could use its gap."""
    if not all(_is_smaller(each.unit.call, call) for each in miner.room.not_begun()):
        return False
    if miner.room.fits(call):
        return True
    has_smaller = has_smaller or any(_is_smaller(each.unit.call, call) for each in miner.pending)
    return has_smaller and miner.room.takes_orders and miner.forecast.wait_of(call) is not None


def _is_smaller(call: Call, other: Call) -> bool:
    """Return whether the room of a call would not be enough for the other."""
    return not fits(shape_of(other), shape_of(call))
