"""Snapshots of a job and readable explanations of its status. This module does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import msgspec

from noria.attestation.quotes import SIMULATED_NOTICE
from noria.bindings.market.values import ASSIGN_AFTER_BLOCKS, ASSIGN_WITHIN_BLOCKS
from noria.market.messages import CORES_RESERVED
from noria.market.requester.assignment.relay_limits import RELAYED_BLOB_BYTES_MAX, RELAYED_UNITS_MAX
from noria.market.requester.detached_view import (
    DetachedView,
    describe_calls_and_prepayment,
    describe_how_to_collect,
)
from noria.market.requester.machine_names import machine_of
from noria.market.requester.waits import WaitView
from noria.primitives.amounts import format_amount, short_amount
from noria.primitives.formatting import FUEL_PER_CORE_SECOND, count_of, hours_text
from noria.primitives.types import Wei

LINGERING: Final = "lingering"
ADOPTED: Final = "adopted"
"""The states of a program's job while it waits for the next program, and once that has taken it."""
SILENT_SECONDS: Final = 5.0
"""The explanation mentions a miner that has not answered for this long."""
SHOWN_UPLOAD_BYTES: Final = 1_000_000
"""Smaller transfers end too soon to be shown."""
_RULES: Final = {"lot": "miners chosen by lot", "best": "miners chosen by speed"}
_NOT_READY: Final = {
    "finding": ("no-contact", "has no known address yet{because}"),
    "unreachable": ("unreachable", "cannot be reached{because}"),
    "greeting": ("greeting", "has not accepted the job yet{because}"),
    "attesting": ("attesting", "has no enclave with the job's key yet{because}"),
    "silent": ("silent", "does not answer{because}; its units go to others"),
    "banned": ("banned", "is banned{because}"),
    "closed": ("place-closed", "takes no more units{because}"),
}
"""The name and the words of the `Reason` for each state of an assignment."""

PROBATION_UNITS: Final = 10
"""All of a miner's results are audited until this many are confirmed or pending."""


class TransferView(msgspec.Struct, frozen=True):
    """A snapshot of a job's uploads or downloads since their last pause, in bytes before compression.

    The total covers the transfers that have begun.
    """

    moved_bytes: int
    total_bytes: int
    bytes_per_second: int


class AssignmentView(msgspec.Struct, frozen=True):
    """A snapshot of one assignment. Amounts are wei as decimal text.

    Attributes
    ----------
    index
        The assignment's index in its job; ``k`` in JSON.
    miner
        The miner's checksummed address.
    price
        Wei per fuel, including the royalty.
    cap, allowed, earned, committed, paid
        The cap, the voucher total, what the miner has charged, and the totals committed and paid on chain.
    state
        ``finding``, ``unreachable``, ``greeting``, ``attesting``,
        ``ready``, ``silent``, ``banned`` or ``closed``.
    reason
        Why the state is not ``ready``.
    note
        The miner's own status text.
    workers, window
        Number of units that the miner runs at once, and the most that it accepts.
    ordered, running, queued, held
        This job's units at the miner: in total, and by state.
    done, fuel
        Number and total fuel of the miner's verified results.
    units_per_second
        Recent throughput; 0 if unknown.
    silent_seconds
        Time since the miner's last answer.
    relayed
        Whether the miner is connected only through a relay.
    sent_bytes, upload_bytes
        The progress of the current upload; 0 between uploads.
    lacks_room
        Whether files wait until the miner has room.
    has_delivered
        Whether a native miner has had an advance, and owes no result.
    files_problem
        Why the miner gets no files, or no large ones; empty if it gets all.
    sits_out
        Whether the miner gets no units now, because it has been late or was outvoted.
    received
        The price of the receipts that have arrived; None in a snapshot of release 0.5.0 or earlier.
    demanded
        The part of `allowed` that the miner has demanded.
    earlier
        What earlier programs have paid the miner in a job that has lingered. The other amounts leave it out.
    """

    index: int = msgspec.field(name="k")
    miner: str
    price: str
    cap: str
    state: str
    allowed: str = "0"
    earned: str = "0"
    committed: str = "0"
    paid: str = "0"
    reason: str = ""
    note: str = ""
    workers: int = 0
    window: int = 0
    ordered: int = 0
    running: int = 0
    queued: int = 0
    held: int = 0
    done: int = 0
    fuel: int = 0
    units_per_second: float = 0.0
    silent_seconds: float = 0.0
    relayed: bool = False
    sent_bytes: int = 0
    upload_bytes: int = 0
    lacks_room: bool = False
    files_problem: str = ""
    sits_out: bool = False
    received: str | None = None
    demanded: str = "0"
    earlier: str = "0"
    has_delivered: bool = False

    @property
    def k(self) -> int:
        """Another name for `index`."""
        return self.index


class JobView(msgspec.Struct, frozen=True):
    """A snapshot of a job. Amounts are wei as decimal text.

    Attributes
    ----------
    state
        ``new``, ``opening``, ``assigning``, ``running``, ``lingering``, ``closing``, ``closed`` or
        ``failed``.
    job
        The job's number, once it is open.
    requester
        Checksummed address of the paying account.
    balance
        The account's balance; None if unknown.
    budget, free, spent
        The total in escrow, the part not yet in a cap, and what the job has paid, also for results that
        have not arrived. `spent` includes `promised`.
    max_price
        Highest price in wei per fuel.
    miners, replicas, sample
        Requested assignments, miners per unit, and share of units re-executed locally.
    is_directed
        Whether the user named the miners.
    opened_block, head_block
        Numbers of the opening block and the head; 0 if unknown.
    units, done, failed, stopped, waiting
        Units submitted, verified, failed, cancelled, and not yet sent to a miner. Releases without `stopped`
        counted cancelled units as failed.
    calls, calls_done
        The executor's calls, and those that have returned or raised; None if unknown. A unit may hold many.
    fuel
        Total fuel of the verified units.
    max_running, held_back
        The most calls that run at once, or 0 for any number; and the `waiting` units that this holds back.
    retried
        The failed attempts that were repeated, as the journal has them. `units` and `done` include them.
    waits
        Why a native job's other calls wait, at its miners and in the script.
    assignments
        The job's assignments; ``places`` in JSON.
    problem
        The latest error, if it persists.
    seconds
        Time since the job started.
    substituted
        Verified units that fewer than `replicas` miners ran, and that this machine ran instead.
    confidential
        ``attested`` or ``simulated`` if the job runs in enclaves; empty for an ordinary job.
    audit, audited
        Requested share of audits, and the number of units that were chosen for one.
    invalid
        Number of signed results that another result contradicts.
    rerun, corrected, unchecked
        Results that came under suspicion after they were returned: those that ran again, those of them that
        changed, and those that could not run again.
    refund_seconds
        About how long the refund takes after the closing; None unless the chain has confirmed the closing.
    is_settled, lacks_units
        Whether `spent` is the chain's final charge, and whether that includes units that are not counted.
    assign_blocks
        For how many blocks after its opening the job can be assigned; 0 if unknown.
    replicated
        In a job with audits, the units that ran on two miners instead, because the court does not cover them.
    is_group
        Whether the job's chain is a group's.
    is_native
        Whether the units run in jails, so that no result is verified.
    detached
        What the miners of a detached job hold; None for any other job.
    spent_earlier
        What earlier programs have spent in an adopted job. All other amounts and counts leave them out.
    linger_seconds
        How long the job lingers after its program; 0 if it has closed.
    choose
        The rule by which a verified job chooses its miners, ``lot`` or ``best``; empty if it is unknown.
    is_asking
        Whether the client is drawing miners and asking them, before it opens the job.
    upload, download
        The progress of the transfers in each direction; None if there is none.
    promised
        The most that miners may collect under the job's former numbers, after a reorganisation.
    note
        What a started call on this machine waits for. A miner's note is in its assignment.
    """

    state: str
    requester: str
    budget: str
    max_price: str
    miners: int
    replicas: int
    job: int | None = None
    balance: str | None = None
    free: str = "0"
    spent: str = "0"
    sample: float = 0.0
    is_directed: bool = False
    opened_block: int = 0
    head_block: int = 0
    units: int = 0
    done: int = 0
    failed: int = 0
    waiting: int = 0
    fuel: int = 0
    assignments: tuple[AssignmentView, ...] = msgspec.field(default=(), name="places")
    problem: str = ""
    seconds: float = 0.0
    stopped: int = 0
    substituted: int = 0
    confidential: str = ""
    audit: float = 0.0
    audited: int = 0
    invalid: int = 0
    rerun: int = 0
    corrected: int = 0
    unchecked: int = 0
    refund_seconds: float | None = None
    is_settled: bool = False
    lacks_units: bool = False
    assign_blocks: int = 0
    replicated: int = 0
    is_native: bool = False
    spent_earlier: str = "0"
    linger_seconds: float = 0.0
    detached: DetachedView | None = None
    choose: str = ""
    is_asking: bool = False
    upload: TransferView | None = None
    download: TransferView | None = None
    promised: str = "0"
    max_running: int = 0
    held_back: int = 0
    waits: tuple[WaitView, ...] = ()
    retried: int = 0
    note: str = ""
    calls: int | None = None
    calls_done: int | None = None
    is_group: bool = False

    @property
    def places(self) -> tuple[AssignmentView, ...]:
        """Another name for `assignments`."""
        return self.assignments


@dataclass(frozen=True, slots=True)
class Reason:
    """One reason why a job is delayed.

    Attributes
    ----------
    name
        Machine-readable name, such as ``no-miner``.
    message
        Readable text, with a remedy if there is one.
    """

    name: str
    message: str


@dataclass(frozen=True, slots=True)
class Explanation:
    """A job's status in words.

    Attributes
    ----------
    summary
        State, progress and cost in one line.
    reasons
        Causes of delay, most important first; empty if there are none.
    """

    summary: str
    reasons: tuple[Reason, ...]

    def __str__(self) -> str:
        return "\n".join([self.summary, *(f"- {reason.message}" for reason in self.reasons)])


def explain(view: JobView) -> Explanation:
    """Explain a job's status from its snapshot."""
    return Explanation(_summary(view), tuple(_reasons(view)))


def as_prose(explanation: Explanation) -> str:
    """Return an explanation's sentences in one line, for a warning."""
    sentences = [explanation.summary, *(reason.message for reason in explanation.reasons)]
    return " ".join(each if each.endswith(".") else f"{each}." for each in sentences)


def progress_note(view: JobView) -> str:
    """Return a status text for the progress bar; empty once results arrive and little data moves."""
    if view.state == "assigning" or view.is_asking:
        return "drawing miners"
    if view.state in ("new", "opening"):
        return "opening the job"
    if note := transfer_note(view) or preparation_note(view):
        return note
    if view.state == "running" and not view.done:
        notes = {assignment.note for assignment in view.assignments if assignment.note}
        return notes.pop() if notes else "waiting for the first result"
    return ""


def preparation_note(view: JobView) -> str:
    """Return what a started native call waits for, such as an installation; empty if none waits."""
    notes = (each.note for each in view.assignments if view.is_native and each.running)
    return view.note or next(filter(None, notes), "")


def transfer_note(view: JobView) -> str:
    """Return the bytes and rates of a job's long transfers; empty if it has none."""
    return ", ".join(
        f"{verb} {_megabytes(each.moved_bytes, each.total_bytes)} at {each.bytes_per_second / 1e6:,.2f} MB/s"
        for verb, each in (("uploading", view.upload), ("downloading", view.download))
        if each is not None and each.total_bytes >= SHOWN_UPLOAD_BYTES
    )


def linger_note(job: int | None, seconds: float) -> str:
    """Return the words about a lingering job, without their subject."""
    return f"lingers for {rough_duration(seconds)}, for your next script; `noria job cancel {job}` closes it"


def miners_expected(view: JobView) -> int:
    """Return how many miners a job should have. Under the lot, a few large ones may hold all tickets."""
    if view.choose == "lot" and not view.is_directed:
        return min(view.miners, view.replicas + 1)
    # The default has spare miners. A small network that still provides one of them deserves no remark.
    if len(view.assignments) > view.replicas and view.miners == view.replicas + 2:
        return min(view.miners, len(view.assignments))
    return view.miners


def rough_duration(seconds: float) -> str:
    """Format a waiting time in seconds, minutes or hours."""
    if seconds < 120:
        return f"{max(1, seconds):.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7_200 else f"{seconds / 3_600:.0f} h"


def confidentiality(protection: str) -> list[str]:
    """Return the line that describes a value of `JobView.confidential`; none for an ordinary job."""
    if not protection:
        return []
    return ["confidential, in attested enclaves" if protection == "attested" else SIMULATED_NOTICE]


def core_hours(view: JobView) -> float | None:
    """Return the work that a group's miners have done, with all replicas. Elsewhere, only money counts."""
    fuel = max(view.fuel, sum(each.fuel for each in view.assignments))
    return fuel / (3600 * FUEL_PER_CORE_SECOND) if view.is_group else None


def usage_words(view: JobView) -> str:
    """Return the core hours with which the costs of a group's job begin; nothing for another job."""
    return "" if (hours := core_hours(view)) is None else f"{hours_text(hours)} core hours, "


def native_lines(view: JobView) -> list[str]:
    """Return the line that says that a native job's results are not verified; none for another job."""
    if not view.is_native:
        return []
    compared = f", only compared between {view.replicas} miners" if view.replicas > 1 else ""
    return [f"native results are not verified{compared}"]


def _summary(view: JobView) -> str:
    name = "The job" if view.job is None else f"Job {view.job}"
    units = f"{view.done} of {view.units} units done" if view.units else "no units yet"
    if view.lacks_units:
        units = f"at least {units}" if view.units else "no record of its units"
    money = f"{_money(view.spent)} of {_money(view.budget)} spent"
    rule = [_RULES[view.choose]] if view.choose in _RULES else []
    marks = [*rule, *confidentiality(view.confidential), *native_lines(view)]
    verb = "has" if view.state == "failed" else "is"
    return "; ".join([f"{name} {verb} {view.state}: {units}, {usage_words(view)}{money}", *marks]) + "."


def _reasons(view: JobView) -> Iterator[Reason]:
    if view.problem:
        yield Reason("problem", view.problem)
    if (held := view.detached) and held.calls and view.state in ("running", "parked", "detached"):
        yield Reason(
            "detached", f"{describe_calls_and_prepayment(held)}. {describe_how_to_collect(view.job, held)}"
        )
    if view.state in ("new", "opening"):
        yield _before_open(view)
    elif view.state == "assigning":
        yield _before_assigned(view)
    elif view.state == "running":
        yield from _while_running(view)
    elif view.state == "closing":
        message = "The job is over; the rest is paid back once the miners have committed their last batches."
        yield Reason("closing", message)


def _before_open(view: JobView) -> Reason:
    if view.balance is not None and int(view.balance) < int(view.budget):
        return Reason(
            "not-funded",
            f"{view.requester} has {_money(view.balance)}, the budget is {_money(view.budget)}: send it "
            "money (`noria wallet faucet` on a local network or a group's), or use a smaller budget.",
        )
    if view.state == "new":
        return Reason("no-units", "The job is opened when the first call is submitted.")
    if view.is_asking:
        return Reason("asking-miners", "The job is drawing miners, and waits for their answers.")
    return Reason("waiting-for-block", "The job is being opened: its transaction waits for a block.")


def _before_assigned(view: JobView) -> Reason:
    missing = view.opened_block + ASSIGN_AFTER_BLOCKS - view.head_block
    if missing > 0:
        message = f"The miners are drawn {ASSIGN_AFTER_BLOCKS} blocks after the opening: {missing} to go."
        return Reason("not-assigned", message)
    within = view.assign_blocks or ASSIGN_WITHIN_BLOCKS
    if view.head_block - view.opened_block > within:
        message = f"The job was not assigned within {within} blocks: its budget will be paid back."
        return Reason("expired", message)
    if view.problem:
        return Reason(
            "no-miner",
            f"No miner was drawn that asks for at most {_price(view.max_price)}: raise max_price "
            "(`noria price` shows what miners ask), or wait for others to join.",
        )
    return Reason("waiting-for-block", "The miners are being drawn: the transaction waits for a block.")


def _while_running(view: JobView) -> Iterator[Reason]:
    ready = [each for each in view.assignments if each.state == "ready" and not each.sits_out]
    if not view.assignments:
        # A job only runs once it has miners, so this says nothing about prices.
        yield Reason("reading-miners", "The job is open, and has yet to read its miners from the chain.")
    elif len(view.assignments) < miners_expected(view) and not view.is_directed:
        yield Reason(
            "fewer-miners",
            f"{len(view.assignments)} of {view.miners} miners were drawn: no other is available for at most "
            f"{_price(view.max_price)}.",
        )
    if view.assignments and len(ready) < view.replicas:
        message = (
            f"{len(ready)} of {len(view.assignments)} miners are ready, but each unit needs {view.replicas}."
        )
        yield Reason("too-few-miners", message)
    yield from (Reason("waiting", each.sentence) for each in view.waits)
    if view.held_back:
        units = count_of(view.held_back, "unit")
        yield Reason("limit", f"The limit max_running={view.max_running} (--jobs) holds back {units}.")
    if note := transfer_note(view):
        yield Reason("transfer", f"The job is {note}.")
    for assignment in view.assignments:
        yield from _of_assignment(view, assignment)
    if int(view.free) == 0 and ready and all(map(_is_at_cap, ready)):
        message = f"The budget of {_money(view.budget)} is used up: add to it with executor.top_up(…)."
        yield Reason("budget-spent", message)
    # An ordered unit that is not queued may be finished, and wait for another miner's commitment.
    is_busy = all(each.workers and each.ordered and each.queued and not each.running for each in ready)
    waits_for_files = any(each.upload_bytes or each.lacks_room for each in ready)
    # A miner may name another cause, such as a cluster that has yet to start its agents.
    has_other_cause = waits_for_files or any(each.note for each in ready)
    if ready and is_busy and not has_other_cause and view.done < view.units:
        yield Reason("all-busy", "All miners are busy with other jobs: the units wait in their queues.")
    if not view.units or view.done + view.failed + view.stopped >= view.units:
        yield Reason("idle", "Nothing is left to do: the job waits for more calls, or to be closed.")
    elif not view.waits:
        yield from _last_units(view)


def _last_units(view: JobView) -> list[Reason]:
    """Name the miners that hold the last units, once too few are left to keep every miner busy."""
    if view.waiting or view.units - view.done - view.failed - view.stopped > len(view.assignments):
        return []
    return [
        Reason(
            "holds-units",
            f"{_subject(each)} has {each.ordered} of the last units: "
            f"{each.running} running, {each.queued} queued, {each.held} waiting for payment.",
        )
        for each in view.assignments
        if each.ordered
    ]


def _subject(assignment: AssignmentView) -> str:
    """Return the words with which a sentence about an assignment begins."""
    if (name := machine_of(assignment.miner)) != assignment.miner:
        return f"Machine {name}"
    return f"Miner {assignment.miner} (assignment {assignment.index})"


def _is_at_cap(assignment: AssignmentView) -> bool:
    return assignment.held > 0 and int(assignment.allowed) >= int(assignment.cap)


def _of_assignment(view: JobView, assignment: AssignmentView) -> Iterator[Reason]:
    miner = _subject(assignment)
    if assignment.state in _NOT_READY:
        name, words = _NOT_READY[assignment.state]
        if view.detached:
            words = words.replace("go to others", "wait for it")
        elif view.is_native:
            words = words.replace("go to others", "go to others if it stays away")
        because = f": {assignment.reason}" if assignment.reason else ""
        yield Reason(name, f"{miner} {words.format(because=because)}.")
        return
    if assignment.sits_out:
        yield Reason("sits-out", f"{miner} gets no units now, because it has been late or was outvoted.")
    if _is_at_cap(assignment):
        message = f"{miner} holds {count_of(assignment.held, 'result')}: its share of the budget is used up."
        yield Reason("cap-reached", message)
    elif assignment.held:
        yield Reason(
            "held", f"{miner} holds {count_of(assignment.held, 'result')} until its next payment voucher."
        )
    if assignment.upload_bytes >= SHOWN_UPLOAD_BYTES:
        progress = _megabytes(assignment.sent_bytes, assignment.upload_bytes)
        yield Reason("uploading", f"{miner} is receiving data: {progress}.")
    if assignment.lacks_room:
        yield Reason("no-room", f"{miner} has no room for further files until some of its units end.")
    if assignment.files_problem:
        yield Reason("no-files", f"{miner} is passed over for files: {assignment.files_problem}.")
    # The reasons of the waiting calls say the same in more detail.
    is_explained = bool(view.waits) and assignment.note == CORES_RESERVED
    if assignment.note and view.done < view.units and not is_explained:
        yield Reason("note", f"{miner} says: {assignment.note}")
    if assignment.silent_seconds > SILENT_SECONDS and assignment.ordered:
        yield Reason("slow", f"{miner} has not answered for {assignment.silent_seconds:.0f} seconds.")
    if assignment.relayed:
        yield Reason(
            "relayed",
            f"{miner} works through a relay, because the routers have allowed no direct connection: it "
            f"gets {RELAYED_UNITS_MAX} units at a time, and data above {RELAYED_BLOB_BYTES_MAX >> 20} "
            "MiB only if other miners are missing.",
        )


def _megabytes(part: int, whole: int) -> str:
    return f"{part / 1e6:,.1f} of {whole / 1e6:,.1f} MB"


def _money(text: str) -> str:
    return short_amount(int(text))


def _price(text: str) -> str:
    return f"{format_amount(Wei(int(text)))} per fuel"
