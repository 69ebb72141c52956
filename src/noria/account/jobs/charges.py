"""Applies the chain's charge to a stored job, and divides it among the scripts that have shared the job."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec

from noria.account.jobs.store import is_adopted, view_of
from noria.bindings.market.job_on_chain import JobOnChain
from noria.bindings.market.values import JobState
from noria.market.requester.journal import StoredJob
from noria.market.requester.status import AssignmentView, JobView
from noria.primitives.addresses import checksum_address

_STATES: Final = {JobState.CLOSING: "closing", JobState.ENDED: "closed"}


def with_chain(stored: StoredJob, found: JobOnChain | None) -> StoredJob:
    """Return a job with the chain's state and charge, unless its process still reports them."""
    if found is None or stored.is_alive:
        return stored
    job = found.job
    view = view_of(stored) or JobView(
        stored.state,
        checksum_address(stored.requester),
        stored.budget,
        str(job.max_price),
        job.miners,
        job.replicas,
        lacks_units=True,
    )
    has_ended = job.state is JobState.ENDED
    is_shared = is_adopted(stored) or int(view.spent_earlier) > 0
    # A snapshot of release 0.5.0 does not say which miners the earlier scripts have paid.
    can_divide = is_shared and has_ended and any(each.received is not None for each in view.assignments)
    if can_divide:
        view = _without_void_receipts(view, found)
    if is_adopted(stored):
        if not has_ended:
            return stored
        view = _adopted_view(view, found) if can_divide else view
        return replace(stored, view=msgspec.json.encode(msgspec.structs.replace(view, is_settled=True)))
    state = _STATES.get(job.state, stored.state)
    earlier = _charged_earlier(view, found) if can_divide else int(view.spent_earlier)
    # The chain's total includes what earlier scripts spent before this one adopted the job.
    charged = found.committed - earlier
    is_exact = can_divide or (has_ended and not earlier)
    assignments = tuple(_with_charge(each, found, is_exact=is_exact) for each in view.assignments)
    earned = sum(int(each.earned) for each in assignments)
    # The chain's charge is that of one number. The job's former numbers come on top.
    promised = int(view.promised)
    noted = int(view.spent) - promised
    view = msgspec.structs.replace(
        view,
        job=job.number,
        state=_STATES.get(job.state, view.state),
        assignments=assignments,
        spent=str(promised + (charged if is_exact else max(charged, earned, noted))),
        spent_earlier=str(earlier),
        is_settled=has_ended,
        # The process writes its snapshot twice a second, so a killed one has not noted its last results.
        lacks_units=view.lacks_units or charged > noted,
    )
    return replace(stored, number=job.number, state=state, view=msgspec.json.encode(view))


def _with_charge(assignment: AssignmentView, found: JobOnChain, *, is_exact: bool) -> AssignmentView:
    """Return an assignment with the chain's charge. Unless that is exact, uncommitted receipts count too."""
    if assignment.received is None:
        # An older snapshot does not say how much of the chain's amount belongs to earlier scripts.
        return assignment
    charged = _charged_since(assignment, found)
    earned = charged if is_exact else max(charged, int(assignment.earned))
    return msgspec.structs.replace(assignment, earned=str(earned))


def _without_void_receipts(view: JobView, found: JobOnChain) -> JobView:
    """Forget the receipts from before a reorganisation that has changed the job's number or a price."""
    prices = {row.k: row.price + found.job.royalty for row in found.assignments}
    assignments = []
    for each in view.assignments:
        is_valid = view.job == found.job.number and int(each.price) == prices.get(each.index)
        assignments.append(each if is_valid else msgspec.structs.replace(each, received="0", earlier="0"))
    return msgspec.structs.replace(view, assignments=tuple(assignments))


def _adopted_view(view: JobView, found: JobOnChain) -> JobView:
    """Return the final snapshot of a script whose job a later script has continued."""
    # A job lingers only once all its receipts have arrived, so any further charge is a later script's.
    assignments = tuple(
        msgspec.structs.replace(each, earned=str(min(_charged_since(each, found), int(each.received or 0))))
        for each in view.assignments
    )
    return msgspec.structs.replace(
        view,
        assignments=assignments,
        spent=str(sum(int(each.earned) for each in assignments)),
        spent_earlier=str(_charged_earlier(view, found)),
    )


def _charged_earlier(view: JobView, found: JobOnChain) -> int:
    """Return the chain's charge for earlier scripts. A miner commits in order, so that comes first."""
    return sum(min(_committed(each, found), int(each.earlier)) for each in view.assignments)


def _charged_since(assignment: AssignmentView, found: JobOnChain) -> int:
    """Return what a miner has committed beyond the receipts of earlier scripts."""
    return max(0, _committed(assignment, found) - int(assignment.earlier))


def _committed(assignment: AssignmentView, found: JobOnChain) -> int:
    for row in found.assignments:
        if row.k == assignment.index and checksum_address(row.miner) == assignment.miner:
            return row.committed
    return 0
