"""Tell a user who is about to leave which machines will not work on the job, or may drop its calls."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from noria.market.requester.errors import plain_text
from noria.market.requester.machine_names import machine_name
from noria.native.assignment.attempts import NativeUnit
from noria.native.detached.assignment import PrepaidAssignment
from noria.native.detached.book import JobRecord
from noria.native.matchmaking.sleepers import ASLEEP
from noria.primitives.formatting import count_of
from noria.primitives.times import format_time
from noria.primitives.types import Address

NAMED_MAX: Final = 8
"""The most machines that one sentence names."""
RESTING: Final = "rests, or is otherwise closed to this job"


def machine_remarks(
    assignments: Sequence[PrepaidAssignment], record: JobRecord, unit: NativeUnit
) -> tuple[str, ...]:
    """Return sentences about a job's machines. `unit` is any of its unfinished calls."""
    return (*_waiting(assignments, record), *_unused(assignments, record, unit))


def _waiting(assignments: Sequence[PrepaidAssignment], record: JobRecord) -> Iterator[str]:
    for each in assignments:
        if each.is_resting and (count := min(each.report.queued, len(each.attempts))):
            name = machine_name(each.claimant.miner)
            words = f' It says: "{each.report.note}".' if each.report.note else ""
            cause = " No working machine could take them." if each.is_last_resort else ""
            yield (
                f"{name} {RESTING}, and has {count_of(count, 'waiting call')}.{words}{cause} A call that has "
                f"not begun by {format_time(record.parked.plan.deadline)} does not run."
            )


def _unused(assignments: Sequence[PrepaidAssignment], record: JobRecord, unit: NativeUnit) -> Iterator[str]:
    reasons = dict(record.left_out)
    for each in assignments:
        if not each.attempts and (reason := _why_unused(each, unit)):
            reasons[each.claimant.miner] = reason
    by_reason = defaultdict[str, list[Address]](list)
    for miner, reason in reasons.items():
        by_reason[plain_text(reason)].append(miner)
    for reason, miners in by_reason.items():
        yield f"Left out: {_names(miners)}, {'which' if len(miners) == 1 else 'each of which'} {reason}."
    if reasons:
        yield "Calls do not move to a machine that becomes available later."


def _why_unused(assignment: PrepaidAssignment, unit: NativeUnit) -> str:
    """Return why a hired miner has no calls; nothing if there were only too few."""
    if objection := assignment.objection(unit):
        return objection
    if not assignment.channel.is_ready:
        return ASLEEP
    return RESTING if assignment.is_resting or assignment.is_closing else ""


def _names(miners: Sequence[Address]) -> str:
    names = ", ".join(map(machine_name, miners[:NAMED_MAX]))
    return names if len(miners) <= NAMED_MAX else f"{names} and {len(miners) - NAMED_MAX:,} more"
