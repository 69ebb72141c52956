"""The events of a running miner."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from noria.bindings.access import ChainAccessError
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, per_core_hour, short_amount
from noria.primitives.text import one_line
from noria.primitives.types import Wei

if TYPE_CHECKING:
    from noria.market.miner.assignment import Assignment
    from noria.market.miner.payment.earnings import AssignmentEarnings, Totals
    from noria.node.view import NodeView
    from noria.oracle.panel.reporter import Reporter


WARNING_EVENT: Final = "warning"
HEALTH_EVENTS: Final = ("standing", "signing", "storage")
"""The events of `HealthEvents`, which can come at any step of a start."""
HEALTH_SECONDS: Final = 1.0


class Event(NamedTuple):
    """Something that has happened: its name, a line for people, and JSON values for programs."""

    name: str
    text: str
    values: Mapping[str, Any]


class EventReporter:
    """Passes events to a callback."""

    def __init__(self, on_event: Callable[[Event], None]) -> None:
        self._on_event = on_event
        self._last_waiting_text = ""

    def report(self, event: str, text: str, **values: object) -> None:
        """Report an event."""
        self._on_event(Event(event, text, values))

    def wait(self, event: str, text: str, **values: object) -> None:
        """Report a waiting event, unless it repeats the previous one."""
        if text != self._last_waiting_text:
            self._last_waiting_text = text
            self.report(event, text, **values)

    def warn(self, text: str) -> None:
        """Report a problem that does not stop the miner."""
        self.report(WARNING_EVENT, text)


class HealthEvents:
    """Reports each change of a node's storage faults, and of its miner's standing and signing hold.

    With `has_onboarding`, it leaves the states before the registration to that, which gives more detail.
    """

    def __init__(self, events: EventReporter, *, has_onboarding: bool) -> None:
        self._events = events
        self._skipped = ("syncing", "unregistered") if has_onboarding else ()
        self._last = dict.fromkeys(HEALTH_EVENTS, "")

    async def run(self, view: NodeView) -> None:
        """Report until cancelled."""
        while True:
            await asyncio.sleep(HEALTH_SECONDS)
            # The output may be a file on the full disk, and the reports must go on afterwards.
            with suppress(OSError):
                self.report(view)

    def report(self, view: NodeView) -> None:
        """Report what is new since the last call."""
        self._problem("storage", "; ".join(view.storage_faults()), "the node can use its files again")
        if miner := view.own_miner():
            self._problem("signing", miner["held"], "this miner signs again once it is in sync")
        standing = view.standing
        if standing and standing.state not in self._skipped and standing.line != self._last["standing"]:
            self._last["standing"] = standing.line
            self._events.report("standing", standing.line, standing=standing.to_json())

    def _problem(self, event: str, problem: str, relief: str) -> None:
        if problem and problem != self._last[event]:
            self._events.warn(problem)
        elif self._last[event] and not problem:
            self._events.report(event, relief)
        self._last[event] = problem


class OracleEvents:
    """Reports the changes of a reporter's state, and asks the faucet once for the bond of its seat."""

    def __init__(self, events: EventReporter, use_faucet: Callable[[Wei], Awaitable[bool]]) -> None:
        self._events = events
        self._use_faucet = use_faucet
        self._last: dict[str, Any] = {"reason": "", "problems": []}
        self._has_asked = False

    async def report(self, oracle: Reporter | None) -> None:
        """Report what is new since the last call."""
        if oracle is None:
            return
        if oracle.seat.missing and not self._has_asked:
            self._has_asked = True
            try:
                if await self._use_faucet(oracle.seat.missing):
                    return
            except ChainAccessError as error:
                self._events.warn(f"the faucet did not pay for the oracle's seat: {error}")
        status = oracle.status()
        if status["reason"] != self._last["reason"]:
            self._events.report("oracle", f"oracle: {status['reason']}", **status)
        for problem in status["problems"]:
            if problem not in self._last["problems"]:
                self._events.warn(f"oracle: {problem}")
        self._last = status


class CourtEvents:
    """Reports the changes of a miner's jury duty and of its pause."""

    def __init__(self, events: EventReporter) -> None:
        self._events = events
        self._totals = (0, "0")
        self._problem = ""
        self._notice: str | None = None

    def report(self, jury: Mapping[str, Any] | None, notice: str | None) -> None:
        """Report what is new since the last call."""
        if notice != self._notice:
            self._notice = notice
            if notice:
                self._events.report("paused", notice, reason=notice)
            else:
                self._events.report("resumed", "this miner takes work again")
        if jury is None:
            return
        if (totals := (jury["answered"], jury["earnedWei"])) != self._totals:
            self._events.report("jury", jury_line(jury), answered=totals[0], earned_wei=totals[1])
        if jury["problem"] not in ("", self._problem):
            self._events.warn(f"jury: {jury['problem']}")
        self._totals = totals
        self._problem = jury["problem"]


class NativeEvents:
    """Tells the owner whose programs begin to run on the machine."""

    def __init__(self, events: EventReporter) -> None:
        self._events = events
        self._known: set[int] = set()

    def report(self, assignments: Iterable[Assignment]) -> None:
        """Report the native jobs whose requesters have connected since the last call."""
        jobs = {each.record.job: each for each in assignments if each.is_native and each.peer is not None}
        for job in sorted(jobs.keys() - self._known):
            requester = checksum_address(jobs[job].job.requester)
            text = f"job {job}: runs native calls for {requester}"
            self._events.report("native", text, job=job, requester=requester)
        self._known = set(jobs)


@dataclass(frozen=True, slots=True)
class MinerSnapshot:
    """A snapshot of a miner's earnings and consensus activity.

    Attributes
    ----------
    assignments
        Earnings of recent assignments, keyed by job and assignment index.
    totals
        Lifetime totals over all assignments.
    blocks, votes
        Blocks produced and votes cast since the node started.
    """

    assignments: dict[tuple[int, int], AssignmentEarnings]
    totals: Totals
    blocks: int
    votes: int


def jury_line(status: Mapping[str, Any]) -> str:
    """Describe a juror from its status in the RPC."""
    earned = short_amount(int(status["earnedWei"]))
    return f"jury: {count_of(status['answered'], 'unit')} answered, {earned} earned"


def court_lines(jury: Mapping[str, Any] | None, notice: str | None) -> list[str]:
    """Describe a local network's miner, if it has had dealings with the court."""
    lines = [f"{notice} with this node's --config"] if notice else []
    if jury and (jury["answered"] or jury["problem"]):
        lines.append("; ".join(filter(None, [jury_line(jury), jury["problem"]])))
    return [one_line(line) for line in lines]


def enclave_line(status: Mapping[str, Any], registered_until: int | None) -> str:
    """Describe an enclave from its status in the RPC."""
    name = "simulated enclave" if status["simulated"] else "enclave"
    if not status["ready"]:
        return f"waiting for the {name}: {status['problem']}"
    registered = "not registered on chain"
    if registered_until is not None:
        registered = time.strftime("registered until %Y-%m-%d %H:%M", time.localtime(registered_until))
    problem = f"; {status['problem']}" if status["problem"] else ""
    return f"{name} ready: status {status['status']}, platform {status['platform']}, {registered}{problem}"


def changes(before: MinerSnapshot, after: MinerSnapshot, *, has_bond: bool = True) -> Iterator[Event]:
    """Yield the events between two snapshots, ordered by job. The block lottery needs a bond."""
    for (job, k), now in sorted(after.assignments.items()):
        yield from _assignment_events(job, k, before.assignments.get((job, k)), now, has_bond=has_bond)
    if after.blocks > before.blocks:
        made = after.blocks - before.blocks
        yield Event(
            "block",
            f"produced {count_of(made, 'block')}, {after.blocks:,} since the start",
            {"blocks": made},
        )


def _assignment_events(
    job: int, k: int, old: AssignmentEarnings | None, new: AssignmentEarnings, *, has_bond: bool
) -> Iterator[Event]:
    where = {"job": job, "k": k}
    if old is None:
        text = f"job {job} has work for this miner (assignment {k}) at {per_core_hour(new.price)}"
        yield Event("job", text, where | {"price_wei": str(new.price)})
    committed = new.committed - (old.committed if old else 0)
    if committed > 0:
        text = f"job {job}: committed work worth {short_amount(committed)} on chain"
        yield Event("committed", text, where | {"wei": str(committed)})
    paid = new.paid - (old.paid if old else 0)
    if paid > 0:
        yield Event("paid", f"job {job} paid {short_amount(paid)}", where | {"wei": str(paid)})
    credited = new.credited - (old.credited if old else 0)
    if credited > 0 and has_bond:
        text = f"job {job}: {credited:,} fuel credited for the block lottery"
        yield Event("credited", text, where | {"weight": credited})
    if new.state in ("ended", "gone") and (old is None or old.state != new.state):
        text = f"job {job} ended: {count_of(new.receipts, 'unit')}, {short_amount(new.earned)} earned"
        if new.paid < new.earned:
            text += f", {short_amount(new.earned - new.paid)} of it unpaid"
        if new.state == "gone":
            text = f"job {job} is no longer on the chain"
        yield Event(new.state, text, where | {"units": new.receipts, "earned_wei": str(new.earned)})


def report_reachability(reporter: EventReporter, status: dict[str, Any], last: str) -> str:
    """Report how requesters reach a miner whose port is or was closed. Return the latest reported line."""
    if status["summary"] == last or not (last or status["relays"] or status["state"] == "private"):
        return last
    reporter.report("reachability", status["summary"], state=status["state"], relays=status["relays"])
    return str(status["summary"])
