"""Find the miners that could run a call, and put them in the order of preference."""

from __future__ import annotations

import math

from noria.native.client.assignment.attempts import NativeUnit
from noria.native.client.assignment.state import NativeAssignment
from noria.primitives.types import Address


def candidates(
    unit: NativeUnit, miners: list[NativeAssignment]
) -> tuple[list[NativeAssignment], dict[Address, str]]:
    """Return the miners that should run one more replica of a unit, and why the unfit ones cannot."""
    problems = {}
    for each in miners:
        miner = each.claimant.miner
        if miner not in unit.problems and (problem := each.objection(unit)):
            problems[miner] = problem
    problems |= unit.problems
    fitting = [each for each in miners if each.claimant.miner not in problems]
    # The miners that have the unit count too. Otherwise a waiting retry could move back to where it failed.
    if unit.failures is not None:
        fitting = unit.failures.preferred(unit, fitting)
    taken = {each.assignment.claimant.miner for each in unit.attempts}
    return [each for each in fitting if each.claimant.miner not in taken], problems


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
