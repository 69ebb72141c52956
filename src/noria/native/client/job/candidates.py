"""Find the miners that could run a call, and put them in the order of preference."""

from __future__ import annotations

import math

from noria.native.client.assignment.attempts import NativeUnit
from noria.native.client.assignment.state import NativeAssignment
from noria.primitives.types import Address


def candidates(
    unit: NativeUnit, miners: list[NativeAssignment]
) -> tuple[list[NativeAssignment], dict[Address, str]]:
    """Return the miners that could run one more replica of a unit, and why the others cannot."""
    problems = {}
    for each in miners:
        miner = each.claimant.miner
        if miner not in unit.problems and (problem := each.objection(unit)):
            problems[miner] = problem
    problems |= unit.problems
    taken = problems.keys() | {each.assignment.claimant.miner for each in unit.attempts}
    return [each for each in miners if each.claimant.miner not in taken], problems


def by_preference(unit: NativeUnit, miners: list[NativeAssignment]) -> list[NativeAssignment]:
    """Return the miners with room: first those that are idle and need no higher cap, and the emptiest."""
    roomy = [each for each in miners if each.room.fits(unit.call)]
    if len(roomy) < 2:
        return roomy
    return sorted(
        roomy,
        key=lambda each: (
            each is not unit.next_miner,
            not each.room.can_start(unit.call),
            each.is_busy,
            # A miner without a report shows other jobs only when a call waits there, so calls try all.
            each.left_at if each.report.queue is None and unit.attempts else -math.inf,
            each.payment.slack < unit.work.fuel_limit * each.budget.price,
            -each.room.left()[0],
        ),
    )
