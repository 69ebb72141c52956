"""Find the miners that could run a call, and put them in the order of preference."""

from __future__ import annotations

import math

from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.holders import HOLDERS, sample_of
from noria.native.assignment.state import NativeAssignment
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
    """Return the miners with room: first those that are idle and need no higher cap.

    Among those, the one with most of the call's files comes first, and then the emptiest.
    """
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
            -_saved_bytes(unit, each),
            -each.room.left()[0],
        ),
    )


def _saved_bytes(unit: NativeUnit, miner: NativeAssignment) -> int:
    """Return about how much of a call's files a miner has; 0 unless the call could start there at once."""
    if unit.work.folder is None:
        return 0
    if unit.marks is None:
        unit.marks = sample_of(unit.work.folder.folder)
    held_bytes = HOLDERS.held_bytes(miner.claimant.miner, unit.marks)
    # An order leaves only after the uploads of those before it.
    is_free = held_bytes and miner.room.can_start(unit.call) and not miner.channel.up.transfers
    return held_bytes if is_free else 0
