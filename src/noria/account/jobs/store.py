"""Lookup of the user's jobs in the journal and on chain, and their JSON form."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing, suppress
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from noria.account.providers.saved_network import node_for
from noria.account.wallet import Wallet, open_wallet
from noria.bindings.market.values import JobState
from noria.market.requester.closing_report import audit_lines, charge_lines
from noria.market.requester.detached_view import describe_calls_and_prepayment, describe_how_to_collect
from noria.market.requester.errors import OPENING_MAY_COME
from noria.market.requester.job_summary import JobSummary
from noria.market.requester.journal import (
    DELETED,
    DETACHED,
    WAITING,
    JobJournal,
    JournalError,
    StoredJob,
    journal_path,
)
from noria.market.requester.status import (
    ADOPTED,
    LINGERING,
    Explanation,
    JobView,
    Reason,
    core_hours,
    explain,
    linger_note,
    native_lines,
)
from noria.market.requester.unit_listing import UnitListing
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.times import format_iso_time
from noria.primitives.types import Hash32

if TYPE_CHECKING:
    from noria.bindings.market.job_on_chain import JobOnChain
FINAL_STATES: Final = ("closed", "failed")
ELSEWHERE: Final = "elsewhere"
"""The state of an open job that the journal lacks: another machine runs it, or its journal was lost."""
NETWORK_IS_GONE: Final = "ran on a local network that was deleted, so nothing is left to close or recover"


def opened_journal() -> closing[JobJournal]:
    """Open the user's job journal for a ``with`` block."""
    return closing(JobJournal())


def mark_deleted(spec: Path) -> None:
    """Mark the jobs of a local network that is about to be deleted. A damaged file prevents only the mark."""
    from noria.account.providers.light.folder import genesis_root_of
    from noria.execution.spec.chain_spec import ChainSpec
    from noria.execution.spec.checks import SpecError

    if journal_path().exists():
        with suppress(OSError, SpecError, JournalError), opened_journal() as journal:
            journal.mark_deleted(Hash32(genesis_root_of(ChainSpec.load(spec))))


def find_job(journal: JobJournal, number: int | None) -> StoredJob:
    """Return the job with this number, or the latest job if `number` is None.

    Raises
    ------
    BadArgument
        If the journal has no such job.
    """
    if number is not None:
        found = journal.find(number)
        if found is None:
            raise BadArgument(f"you have no job {number}: list your jobs with `noria job list`")
        return found
    latest = journal.jobs(limit=1)
    if not latest:
        raise BadArgument("no jobs yet: start one with `noria job run SCRIPT --map FILE`")
    return latest[0]


def node_of(stored: StoredJob) -> str | None:
    """Return the job's node, or None if any node of the saved network can answer for it."""
    return node_for(stored.chain, stored.node)


def wallet_of(stored: StoredJob) -> Wallet:
    """Open the user's wallet, or raise `OperationError` if another account owns the job."""
    wallet = open_wallet(create=False)
    if wallet.address != stored.requester:
        raise OperationError(
            f"the job belongs to {checksum_address(stored.requester)}, not to wallet {wallet}: set "
            "NORIA_WALLET to the owner's wallet folder"
        )
    return wallet


def audit_story(job: StoredJob) -> list[str]:
    """Return what the job's audits have found."""
    return [] if (view := view_of(job)) is None else audit_lines(view)


def view_of(job: StoredJob) -> JobView | None:
    """Return the job's last saved snapshot, if any."""
    if job.view is None:
        return None
    try:
        return msgspec.json.decode(job.view, type=JobView)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise OperationError(f"the journal's snapshot of job {job.number} cannot be read: {error}") from error


def is_adopted(job: StoredJob) -> bool:
    """Return whether a later program has continued this row's job."""
    return job.state in ("closed", DELETED) and (view := view_of(job)) is not None and view.state == ADOPTED


def linger_words(job: StoredJob) -> str:
    """Return the `linger_note` of a lingering job; empty for any other."""
    return linger_note(job.number, (job.lingers_until or 0) - time.time()) if job.is_lingering else ""


def detached_words(job: StoredJob) -> str:
    """Return the words about a detached job, without their subject; empty for any other."""
    if job.state != DETACHED or (view := view_of(job)) is None or view.detached is None:
        return ""
    calls = describe_calls_and_prepayment(view.detached, is_past=True)
    advice = describe_how_to_collect(job.number, view.detached)
    return f"is detached: at the last contact, {calls}. Its progress since then is unknown. {advice}"


def detached_words_of(number: int, chain: Hash32) -> str:
    """Return `detached_words` for a job on chain; empty if the user's journal is missing or damaged."""
    if journal_path().exists():
        with suppress(JournalError, OperationError), opened_journal() as journal:
            return detached_words(job) if (job := journal.find(number, chain)) else ""
    return ""


def waiting_words(job: StoredJob) -> str:
    """Return why a job is not opened while machines sleep, after its title; empty for any other."""
    if job.state != WAITING or not job.is_alive or (view := view_of(job)) is None:
        return ""
    return one_line(f"{job.title} (process {job.pid}): {view.problem}")


def waiting_words_on(chain: Hash32) -> list[str]:
    """Return the `waiting_words` of this machine's jobs on a chain. It creates no journal."""
    if not journal_path().exists():
        return []
    with opened_journal() as journal:
        return [words for job in journal.waits() if job.chain == chain and (words := waiting_words(job))]


def other_waits(journal: JobJournal, shown: StoredJob) -> tuple[Reason, ...]:
    """Return why the jobs other than `shown` are not opened. They have no number by which to ask."""
    others = (waiting_words(job) for job in journal.waits() if job.id != shown.id)
    return tuple(Reason("other-job-waits", f"Another job waits, {words}") for words in others if words)


def display_state(job: StoredJob) -> str:
    """Return the job's state, which is ``left`` if the job is orphaned."""
    if job.is_lingering:
        return LINGERING
    if job.state != DELETED and is_adopted(job):
        return ADOPTED
    return "left" if job.state in ("opening", "assigning", "running") and not job.is_alive else job.state


def job_values(job: StoredJob) -> dict[str, Any]:
    """Return the job's journal entry as JSON values."""
    saved = view_of(job)
    view = saved or JobView(job.state, "", job.budget, max_price="0", miners=0, replicas=0)
    answer: dict[str, Any] = {
        "job": job.number,
        "state": display_state(job),
        "title": job.title,
        "requester": checksum_address(job.requester),
        "node": job.node,
        "created": format_iso_time(job.created),
        "process": job.pid if job.is_alive else None,
        "budget_wei": view.budget,
        "spent_wei": view.spent,
        "spent_earlier_wei": view.spent_earlier,
        "charges": charge_lines(view),
        "lingering": linger_words(job),
        "detached": detached_words(job),
        "units": view.units,
        "done": view.done,
        "failed": view.failed,
        "stopped": view.stopped,
        "calls": view.calls,
        "calls_done": view.calls_done,
        "core_hours": core_hours(view),
        "fuel": view.fuel,
        "lacks_units": view.lacks_units,
        "unverified": list(job.unverified),
        "confidential": view.confidential,
        "native": "".join(native_lines(view)),
    }
    if saved is not None:
        answer |= {
            "replicas": view.replicas,
            "sample": view.sample,
            "choose": view.choose or None,
            "max_price_wei": view.max_price,
            "problem": view.problem,
            "places": [
                {
                    "k": assignment.index,
                    "miner": assignment.miner,
                    "state": assignment.state,
                    "reason": assignment.reason,
                    "note": assignment.note,
                    "price_wei": assignment.price,
                    "units": assignment.done,
                    "fuel": assignment.fuel,
                    "earned_wei": assignment.earned,
                    "received_wei": assignment.received,
                    "paid_wei": assignment.paid,
                }
                for assignment in view.assignments
            ],
        }
    return answer


def failure_values(journal: JobJournal, job: StoredJob, warn: Callable[[str], None]) -> dict[str, Any]:
    """Return how many finished units raised or ended with a bad status, and the first such failure.

    ``failed_on`` counts the attempts of each miner on which one has failed, even if a retry has mended it.
    """
    try:
        with closing(UnitListing(journal, job.id)) as listing:
            summary = listing.summary() or JobSummary()
    except JournalError as error:
        warn(f"the failures of job {job.number} are not shown: {error}")
        summary = JobSummary()
    failures = summary.failures
    failed_on = [
        {"miner": lane.miner, "failed": sum(lane.failed), "attempts": sum(lane.results)}
        for lane in summary.lanes.values()
        if any(lane.failed)
    ]
    text = ""
    if first := next((each for each in failures if each.units), None):
        where = "; ".join(filter(None, (first.label, first.place)))
        text = one_line(": ".join(filter(None, (first.kind, first.message))) + (where and f" ({where})"))
    return {
        "done_but_failed": sum(each.units for each in failures),
        "first_failure": text,
        "failed_on": sorted(failed_on, key=itemgetter("failed"), reverse=True),
    }


def usage_values(journal: JobJournal, job: StoredJob) -> dict[str, Any] | None:
    """Return the fields of the job's `JobUsage`, or None if it is unknown."""
    # `failure_values` reports a damaged summary.
    with suppress(JournalError), closing(UnitListing(journal, job.id)) as listing:
        if (summary := listing.summary()) and summary.usage.attempts:
            return msgspec.structs.asdict(summary.usage)
    return None


def explain_job(stored: StoredJob, found: JobOnChain | None, problem: str = "") -> Explanation:
    """Explain a job's state from its last snapshot and its on-chain state, or the `problem` with that."""
    view = view_of(stored)
    if view is None:
        name = "The job" if stored.number is None else f"Job {stored.number}"
        details = "no details were recorded"
        if stored.state == "opening" and stored.is_alive:
            details = "it asks machines for offers, or its transaction waits for a block"
        explanation = Explanation(f"{name} is {stored.state}: {details}.", ())
    else:
        explanation = explain(
            view if stored.lingers_until is None else replace(view, state=display_state(stored))
        )
    if stored.is_lingering:
        return Explanation(explanation.summary, (Reason(LINGERING, f"It {linger_words(stored)}."),))
    if view is not None and not stored.is_alive and (words := detached_words(stored)):
        return Explanation(explain(replace(view, state=DETACHED)).summary, (Reason(DETACHED, f"It {words}"),))
    if stored.state != DELETED and is_adopted(stored):
        text = "A later script has continued it, with an entry and a budget of its own."
        return Explanation(explanation.summary, (Reason(ADOPTED, text),))
    if stored.state == DELETED:
        summary = explanation.summary if view is None else explain(replace(view, state=DELETED)).summary
        return Explanation(summary, (Reason(DELETED, f"It {NETWORK_IS_GONE}."),))
    if stored.state == ELSEWHERE:
        text = (
            "It is not in this machine's journal. Unless another machine is running it, `noria job cancel "
            f"{stored.number}` closes it and recovers the rest."
        )
        return Explanation(explanation.summary, (Reason(ELSEWHERE, text),))
    if display_state(stored) not in ("left", "closing") or stored.is_alive:
        return explanation
    end = "noria job cancel" if stored.number is None else f"noria job cancel {stored.number}"
    if found is not None and found.job.state is JobState.ENDED:
        text = "It has ended on chain, and the unspent budget was refunded."
    elif found is not None and found.job.state is JobState.CLOSING:
        last = found.job.closing_block + found.close_blocks
        text = (
            f"The refund is due: a miner, the next job, or `{end}`, recovers the rest."
            if found.block > last
            else f"Miners can be paid until block {last} (now {found.block}); a miner, the next job, or "
            f"`{end}`, then recovers the rest."
        )
    elif found is not None:
        text = f"Its process has exited: its guard, the next job or `{end}` closes it and recovers the rest."
    elif stored.number is None and stored.opening_nonce is not None:
        text = f"Its process has exited; {OPENING_MAY_COME}."
    elif problem:
        text = f"Its process has exited, and its state on chain is unknown: {problem}."
    else:
        text = "Its process has exited, and the job was not found on chain."
    # The process has exited, so the reasons in its last snapshot are stale.
    return Explanation(explanation.summary, (Reason("left", text),))
