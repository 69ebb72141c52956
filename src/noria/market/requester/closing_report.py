"""The lines that report a finished job's work, cost and refund. This module does no I/O."""

from __future__ import annotations

from noria.market.requester.errors import NOT_OPENED, OPENING_MAY_COME
from noria.market.requester.machine_names import machine_of
from noria.market.requester.status import (
    LINGERING,
    PROBATION_UNITS,
    AssignmentView,
    JobView,
    confidentiality,
    linger_note,
    miners_expected,
    native_lines,
    rough_duration,
    usage_words,
)
from noria.primitives.amounts import short_amount
from noria.primitives.formatting import count_of


def closing_lines(view: JobView) -> list[str]:
    """Return printable lines about the work done and its cost; empty if there were no units."""
    if not view.units:
        return []
    if view.job is None and view.state == "opening":
        return [NOT_OPENED if view.is_asking else OPENING_MAY_COME]
    miners = sum(assignment.done > 0 for assignment in view.assignments)
    spent = short_amount(int(view.spent))
    budget = short_amount(int(view.budget))
    work = f"{count_of(view.done, 'unit')} by {count_of(miners, 'miner')}"
    line = f"job {view.job}: {work} in {view.seconds:.1f} s, {usage_words(view)}{spent} of {budget}"
    banned = [assignment for assignment in view.assignments if assignment.state == "banned"]
    return [
        line,
        *confidentiality(view.confidential),
        *native_lines(view),
        *shortfalls(view),
        *audit_lines(view),
        *void_lines(view),
        *(f"{machine_of(assignment.miner)} was banned: {assignment.reason}" for assignment in banned),
        *(refund_lines(view) if view.state == LINGERING else []),
    ]


def shortfalls(view: JobView) -> list[str]:
    """Return a line for each way in which fewer miners worked on a job, or answered, than it asked for."""
    lines = []
    reached = sum(assignment.workers > 0 for assignment in view.assignments)
    if view.done and reached < miners_expected(view):
        lines.append(f"the job had room for {count_of(view.miners, 'miner')}, but only {reached} took part")
    if view.substituted:
        lines.append(
            f"this machine ran {view.substituted:,} of {view.done:,} units itself, because fewer than "
            f"{count_of(view.replicas, 'miner')} ran them"
        )
    charging = [each for each in view.assignments if _may_owe_results(view, each)]
    unanswered = sum(max(0, int(each.allowed) - int(each.earned)) for each in charging)
    if view.state == "closing" and unanswered:
        amount = short_amount(unanswered)
        lines.append(
            f"until the refund, a dishonest miner could take prepayments, which total {amount}"
            if view.detached and not view.detached.calls
            else f"miners may charge {amount} more, for results that did not arrive"
        )
    if view.detached and int(view.detached.earlier):
        lines.append(
            f"the folder's earlier detached jobs have cost {short_amount(int(view.detached.earlier))}"
        )
    return [*lines, *charge_lines(view)]


def _may_owe_results(view: JobView, assignment: AssignmentView) -> bool:
    # Vouchers run ahead of verified and of short calls, and only a dishonest miner collects that advance.
    return assignment.state == "banned" or (view.is_native and not assignment.has_delivered)


def charge_lines(view: JobView) -> list[str]:
    """Explain how a job's cost differs from its receipts, and name the miners that are the cause."""
    lines = []
    if promised := int(view.promised):
        lines.append(
            f"the cost includes {short_amount(promised)} that the job had promised before a reorganisation, "
            "although miners may collect less"
        )
    # The receipts of a detached job's remaining calls are still at the miners.
    if view.state not in ("closing", "closed", LINGERING) or (view.detached and view.detached.calls):
        return lines
    for each in view.assignments:
        if each.received not in (None, each.earned):
            lines.append(describe_charge(each))
        # `shortfalls` counts the vouchers of miners that may owe results.
        if (
            int(each.demanded) > int(each.earned)
            and view.state != "closed"
            and not _may_owe_results(view, each)
        ):
            rest = short_amount(int(each.allowed) - int(each.earned))
            lines.append(
                f"{machine_of(each.miner)} has demanded more than its receipts, and can charge another "
                f"{rest} until the refund: `noria job show {view.job}` then gives the final cost"
            )
    return lines


def describe_charge(assignment: AssignmentView) -> str:
    """Say by how much a miner's charge differs from its receipts."""
    assert assignment.received is not None
    excess = int(assignment.earned) - int(assignment.received)
    difference = f"{short_amount(abs(excess))} {'more' if excess > 0 else 'less'}"
    miner = machine_of(assignment.miner)
    return f"{miner} has charged {difference} than the receipts that this machine has counted"


def refund_lines(view: JobView) -> list[str]:
    """Return the line that says when a finished job's unspent budget returns, if it is still locked."""
    if view.state == LINGERING:
        return [f"the job {linger_note(view.job, view.linger_seconds)}"]
    if view.state != "closing":
        return []
    # The promised money lies in another opening, which has its own refund.
    rest = short_amount(max(0, int(view.budget) - int(view.spent) + int(view.promised)))
    command = f"`noria job cancel {view.job}`"
    if view.refund_seconds is None:
        return [f"the unspent {rest} stays locked until your next job or {command} closes the job"]
    when = rough_duration(view.refund_seconds)
    return [f"the unspent {rest} returns by itself in about {when}; {command} claims it if it does not"]


def audit_lines(view: JobView) -> list[str]:
    """Return lines about a job's audits and their consequences; none for a job without audits."""
    if not view.audit or not view.units:
        return []
    lines = [f"audits checked {view.audited:,} of {view.units:,} units"]
    if view.audited > 2 * view.audit * view.units:
        lines.append(
            f"that is more than {100 * view.audit:g}%, because audits check all failures and each miner's "
            f"first {PROBATION_UNITS} results, and then ever fewer"
        )
    if view.replicated:
        lines.append(f"{view.replicated:,} ran on two miners, because the court does not cover them")
    if view.invalid:
        lines.append(f"miners signed {_results(view.invalid, 'invalid')}")
    if view.rerun:
        lines.append(f"{_results(view.rerun, 'earlier')} ran again, and {view.corrected:,} changed")
    if view.unchecked:
        lines.append(f"{_results(view.unchecked, 'earlier')} could not run again and may be wrong")
    return lines


def void_lines(view: JobView) -> list[str]:
    """Return a line if a job without audits has returned results that turned out wrong or doubtful.

    Unlike a job with audits, it does not replace them with corrections.
    """
    if view.audit or not (count := view.corrected + view.unchecked):
        return []
    return [f"do not use {_results(count, 'returned')} that a second run has not confirmed"]


def _results(count: int, kind: str) -> str:
    return f"{count:,} {kind} result{'' if count == 1 else 's'}"
