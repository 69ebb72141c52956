"""The events that `noria mine` prints."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TextIO

from noria.bindings.access import ChainAccessError
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.formatting import count_of, per_core_hour, short_amount
from noria.primitives.text import one_line
from noria.primitives.types import Wei

if TYPE_CHECKING:
    from noria.market.miner.assignment import Assignment
    from noria.market.miner.payment.earnings import AssignmentEarnings, Totals
    from noria.oracle.panel.reporter import Reporter


class EventReporter:
    """Prints events to standard output, as text or as one JSON object per line."""

    def __init__(self, *, as_json: bool) -> None:
        self._as_json = as_json
        self._last_waiting_text = ""

    def report(self, event: str, text: str, **values: object) -> None:
        """Print an event: its name and values in JSON mode, otherwise its text."""
        if self._as_json:
            _print(json.dumps({"event": event, "time": round(time.time(), 3), **values}), sys.stdout)
        else:
            _print(f"{time.strftime('%H:%M:%S')}  {one_line(text)}", sys.stdout)

    def wait(self, event: str, text: str, **values: object) -> None:
        """Print a waiting event, unless it repeats the previous one."""
        if text != self._last_waiting_text:
            self._last_waiting_text = text
            self.report(event, text, **values)

    def warn(self, text: str) -> None:
        """Print a warning to standard error."""
        _print(f"warning: {one_line(text)}", sys.stderr)


def _print(line: str, stream: TextIO) -> None:
    """Print a line. The miner outlasts a full disk under its redirected output."""
    try:
        print(line, file=stream, flush=True)
    except OSError as error:
        if not is_disk_full(error):
            raise


class OracleEvents:
    """Prints the changes of a reporter's state, and asks the faucet once for the bond of its seat."""

    def __init__(self, events: EventReporter, use_faucet: Callable[[Wei], Awaitable[bool]]) -> None:
        self._events = events
        self._use_faucet = use_faucet
        self._last: dict[str, Any] = {"reason": "", "problems": []}
        self._has_asked = False

    async def report(self, oracle: Reporter | None) -> None:
        """Print what is new since the last call."""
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


class NativeEvents:
    """Tells the owner whose programs begin to run on the machine."""

    def __init__(self, events: EventReporter) -> None:
        self._events = events
        self._known: set[int] = set()

    def report(self, assignments: Iterable[Assignment]) -> None:
        """Print the native jobs whose requesters have connected since the last call."""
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


Event = tuple[str, str, dict[str, Any]]
"""An event's name, text and JSON values."""


def changes(before: MinerSnapshot, after: MinerSnapshot, *, has_bond: bool = True) -> Iterator[Event]:
    """Yield the events between two snapshots, ordered by job. The block lottery needs a bond."""
    for (job, k), now in sorted(after.assignments.items()):
        yield from _assignment_events(job, k, before.assignments.get((job, k)), now, has_bond=has_bond)
    if after.blocks > before.blocks:
        made = after.blocks - before.blocks
        yield (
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
        yield "job", text, where | {"price_wei": str(new.price)}
    committed = new.committed - (old.committed if old else 0)
    if committed > 0:
        text = f"job {job}: committed work worth {short_amount(committed)} on chain"
        yield "committed", text, where | {"wei": str(committed)}
    paid = new.paid - (old.paid if old else 0)
    if paid > 0:
        yield "paid", f"job {job} paid {short_amount(paid)}", where | {"wei": str(paid)}
    credited = new.credited - (old.credited if old else 0)
    if credited > 0 and has_bond:
        text = f"job {job}: {credited:,} fuel credited for the block lottery"
        yield "credited", text, where | {"weight": credited}
    if new.state in ("ended", "gone") and (old is None or old.state != new.state):
        text = f"job {job} ended: {count_of(new.receipts, 'unit')}, {short_amount(new.earned)} earned"
        if new.paid < new.earned:
            text += f", {short_amount(new.earned - new.paid)} of it unpaid"
        if new.state == "gone":
            text = f"job {job} is no longer on the chain"
        yield new.state, text, where | {"units": new.receipts, "earned_wei": str(new.earned)}


def report_reachability(reporter: EventReporter, status: dict[str, Any], last: str) -> str:
    """Print how requesters reach a miner whose port is or was closed. Return the latest printed line."""
    if status["summary"] == last or not (last or status["relays"] or status["state"] == "private"):
        return last
    reporter.report("reachability", status["summary"], state=status["state"], relays=status["relays"])
    return str(status["summary"])
