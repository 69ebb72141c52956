"""``jobs_*``: the user's jobs, from the journal.

Calls name a job by its row in the journal. Its number is missing at first, and repeats on other chains.
"""

from __future__ import annotations

import asyncio
import base64
import math
import os
import re
import stat
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from noria.account.jobs import store as job_store
from noria.account.jobs.chain import read_on_chain
from noria.account.jobs.charges import with_chain
from noria.account.jobs.progress import progress_summary, progress_values
from noria.account.machines.known import recall_names
from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import JobOnChain, chain_values
from noria.client.disputes.reading import read_disputes, unread_disputes
from noria.client.disputes.report import dispute_values
from noria.client.logs.following import last_lines
from noria.jail.driver.terms import LOG, ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.call_table import CallTable, call_values, read_calls
from noria.market.requester.job_summary import JobSummary
from noria.market.requester.journal import JobJournal, JournalError, StoredJob, journal_path
from noria.market.requester.machine_names import machine_of
from noria.market.requester.unit_listing import UnitListing
from noria.native.reports import without_reports
from noria.operate.submitted.calls import fetch_calls
from noria.operate.submitted.link import link_to
from noria.operate.submitted.records import folder_of, readable_record_of
from noria.operate.submitted.watching import LogText, explain_script, log_pieces, script_values
from noria.operate.web.upstream import Upstream, Visitor
from noria.primitives.errors import BadArgument, Error, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.text import log_text
from noria.rpc.errors import server_error
from noria.rpc.methods.explorer import page_size
from noria.rpc.params import CountArg, HashArg, TextArg, an_object, nullable
from noria.rpc.registry import Registry
from noria.work.units.ids import blob_id

registry: Final = Registry()

ROWS_MAX: Final = 200
CHAIN_SECONDS: Final = 3.0
"""Longest time for which the node may delay the journal's data."""
_NO_ROW: Final = 2**62
_T = TypeVar("_T")


@registry.method("jobs_list", an_object("Page of jobs"))
async def list_jobs(visitor: Visitor, before: CountArg = _NO_ROW, count: CountArg = 50) -> dict[str, Any]:
    """Return up to 200 of the user's jobs, newest first."""
    count = page_size(count, ROWS_MAX)
    before = min(before, _NO_ROW)

    def read(journal: JobJournal) -> list[dict[str, Any]]:
        rows = []
        for stored in journal.jobs(limit=count + 1, before=before):
            with closing(UnitListing(journal, stored.id)) as listing:
                rows.append(_job_row(stored, listing.summary(), _is_latest(journal, stored)))
        return rows

    rows = await _read(read) or []
    return {"next": rows[count - 1]["id"] if len(rows) > count else None, "jobs": rows[:count]}


@registry.method("jobs_find", nullable(an_object("Entry")))
async def find(visitor: Visitor, number: CountArg) -> dict[str, Any] | None:
    """Return the id and the chain of the latest job with this number."""
    stored = await _read(lambda journal: journal.find(number))
    return None if stored is None else {"id": stored.id, "genesis_root": format_data(stored.chain)}


@registry.method("jobs_show", nullable(an_object("Job")))
async def show(visitor: Visitor, job: CountArg) -> dict[str, Any] | None:
    """Return a job's progress, money, explanation and state on the chain."""
    if (stored := await _stored(job)) is None:
        return None
    (found, problem), _ = await asyncio.gather(
        _on_chain(visitor, stored), refresh_script(visitor.upstream, stored)
    )
    shown = with_chain(stored, found)
    summary = await _read_units(job, UnitListing.summary)
    row = _job_row(shown, summary, bool(await _read(lambda journal: _is_latest(journal, stored))))
    for place in row.get("places", ()):
        place["shown_name"] = machine_of(place["miner"])
    return {
        **row,
        **_forecast(stored),
        "explanation": _explanation(shown, found, problem),
        "chain": found and chain_values(found),
        "chain_problem": problem,
        "audits": job_store.audit_story(stored),
        "disputes": await _disputes(visitor, stored),
        "results": _shown(await _read_units(job, UnitListing.results)),
        "summary": summary and _summary(summary),
    }


@registry.method("jobs_explain", nullable(an_object("Explanation")))
async def explain(visitor: Visitor, job: CountArg) -> dict[str, Any] | None:
    """Return a job's state in words, and the reasons why it waits."""
    if (stored := await _stored(job)) is None:
        return None
    found, problem = (None, "") if stored.is_alive else await _on_chain(visitor, stored)
    await refresh_script(visitor.upstream, stored)
    return {"job": stored.number, **_explanation(with_chain(stored, found), found, problem)}


@registry.method("jobs_calls", an_object("Page of calls"))
async def calls(
    visitor: Visitor, job: CountArg, offset: CountArg = 0, selector: TextArg = "", count: CountArg = 50
) -> dict[str, Any]:
    """Return how many of a job's calls are in each state, and up to 200 rows, running and failed first."""
    count = page_size(count, ROWS_MAX)
    offset = min(offset, _NO_ROW)
    counts, rows = await _read_calls(job, selector=selector or None, offset=offset, count=count + 1)
    cursor = offset + count if len(rows) > count else None
    return {"counts": counts, "next": cursor, "calls": list(map(call_values, rows[:count]))}


@registry.method("jobs_call", nullable(an_object("Call")))
async def call(visitor: Visitor, job: CountArg, key: TextArg) -> dict[str, Any] | None:
    """Return one row of ``jobs_calls`` with its log, which ends with the traceback if the call raised."""
    _, rows = await _read_calls(job, selector=key, count=1, with_logs=True)
    return call_values(rows[0]) | {"log": log_text(rows[0].log)} if rows else None


@registry.method("jobs_lines", an_object("Lines"))
async def lines(visitor: Visitor, job: CountArg, count: CountArg = 30) -> dict[str, Any]:
    """Return up to 200 of the latest lines that a job's calls have printed, also those that still run."""
    count = page_size(count, ROWS_MAX)
    stored = await _stored(job)
    if stored is not None and (printed := await refresh_script(visitor.upstream, stored)) is not None:
        return {"lines": [{"label": "script", "text": text} for text in printed[-count:]]}
    found = await _read(lambda journal: last_lines(journal, min(job, _NO_ROW), count)) or []
    return {"lines": [{"label": label, "text": text} for label, text in found]}


@registry.method("jobs_output", nullable(an_object("Output")))
async def output(visitor: Visitor, job: CountArg, unit: HashArg) -> dict[str, Any] | None:
    """Return the path of a unit's output, and its content if it is an image."""
    if (found := await _read_units(job, lambda listing: listing.output(unit))) is None:
        return None
    path, output_id = found
    try:
        media_type, content = await asyncio.to_thread(read_image, path, output_id)
    except NoImage as error:
        return {"path": _shown(path), "type": None, "base64": None, "problem": str(error)}
    return {"path": _shown(path), "type": media_type, "base64": content, "problem": ""}


async def _read(read: Callable[[JobJournal], _T]) -> _T | None:
    """Open the journal for each call, because it may appear or be replaced. Return None without one."""

    def run() -> _T | None:
        if not journal_path().exists():
            return None
        with job_store.opened_journal() as journal:
            return read(journal)

    try:
        return await asyncio.to_thread(run)
    except (JournalError, OperationError, BadArgument, OSError) as error:
        raise server_error(str(error)) from error


async def _read_units(job: int, read: Callable[[UnitListing], _T]) -> _T | None:
    def run(journal: JobJournal) -> _T:
        with closing(UnitListing(journal, min(job, _NO_ROW))) as listing:
            return read(listing)

    return await _read(run)


async def _read_calls(job: int, **options: Any) -> CallTable:
    if (stored := await _stored(job)) is None:
        return CallTable({}, [])
    clean = without_reports if (view := job_store.view_of(stored)) and view.is_native else bytes
    found = await _read(lambda journal: read_calls(journal, stored, clean=clean, **options))
    return found or CallTable({}, [])


async def _stored(job: int) -> StoredJob | None:
    def find(journal: JobJournal) -> StoredJob | None:
        for stored in journal.jobs(limit=1, before=min(job + 1, _NO_ROW)):
            if stored.id == job:
                job_store.view_of(stored)  # Reports a damaged snapshot.
                recall_names(stored.chain)
                return stored
        return None

    return await _read(find)


async def _on_chain(visitor: Visitor, stored: StoredJob) -> tuple[JobOnChain | None, str]:
    """Return the job's state on the chain, or None and the reason."""
    if stored.number is None:
        return None, "the job has not been opened on the chain"
    try:
        async with asyncio.timeout(CHAIN_SECONDS), visitor.upstream.connected() as access:
            found = await read_on_chain(access, stored)
    except TimeoutError:
        return None, f"the node did not answer within {CHAIN_SECONDS:g} s"
    except ChainAccessError as error:
        return None, str(error)
    return found, "" if found else f"{access.url} does not have this job: select its network with --node"


async def _disputes(visitor: Visitor, stored: StoredJob) -> list[dict[str, Any]]:
    if not (evidence := await _read(lambda journal: journal.evidence(stored.id))):
        return []
    try:
        async with asyncio.timeout(CHAIN_SECONDS), visitor.upstream.connected() as access:
            found = await read_disputes(access, stored, evidence)
    except (TimeoutError, ChainAccessError) as error:
        found = unread_disputes(evidence, str(error) or "the node did not answer in time")
    return [dispute_values(each) for each in found]


def _explanation(stored: StoredJob, found: JobOnChain | None, problem: str) -> dict[str, Any]:
    if script := known_script(stored):
        return asdict(explain_script(script))
    return asdict(job_store.explain_job(stored, found, problem)) | {"shown_summary": progress_summary(stored)}


def _is_latest(journal: JobJournal, stored: StoredJob) -> bool:
    """Return whether the job's number means this row in commands and in the pages' addresses."""
    return stored.number is not None and job_store.find_job(journal, stored.number).id == stored.id


def _job_row(stored: StoredJob, summary: JobSummary | None, is_latest: bool) -> dict[str, Any]:
    row = job_store.job_values(stored) | {"id": stored.id, "genesis_root": format_data(stored.chain)}
    row |= {"shown": progress_values(stored), "is_latest": is_latest}
    if script := known_script(stored):
        row["script"] = script
    # A job of an earlier release has results, but no count of its failures.
    unknown = None if row["done"] else 0
    row["done_but_failed"] = sum(each.units for each in summary.failures) if summary else unknown
    for values in (row, *row.get("places", ())):
        values["fuel"] = str(values["fuel"])
    return row


def _forecast(stored: StoredJob) -> dict[str, Any]:
    """Extrapolate the time and cost of a running job from its finished units."""
    view = job_store.view_of(stored)
    if view is None or not view.done or job_store.display_state(stored) != "running":
        return {"seconds_left": None, "expected_wei": None}
    left = max(view.units - view.done - view.failed - view.stopped, 0)
    rate = sum(each.units_per_second for each in view.assignments if each.state == "ready")
    # Results that still wait for a replica are paid for already, so count results instead of units.
    results = max(sum(each.done for each in view.assignments), 1)
    missing = min(max((view.done + left) * view.replicas - results, 0), left * view.replicas)
    return {
        "seconds_left": round(missing / rate) if rate else None,
        "expected_wei": str(int(view.spent) * (results + missing) // results),
    }


def _summary(found: JobSummary) -> dict[str, Any]:
    failures = [
        msgspec.structs.asdict(each) | {"message": log_text(each.message)}
        for each in found.failures
        if each.units
    ]
    return {
        "step_seconds": found.step_seconds,
        "done": found.done,
        "lanes": [{"k": k, **msgspec.structs.asdict(lane)} for k, lane in sorted(found.lanes.items())],
        "failures": sorted(failures, key=lambda each: -each["units"]),
    }


def _shown(path: Path | None) -> str | None:
    return None if path is None else bytes(path).decode(errors="replace")


# Reads a unit's output file if it is an image that a page may display.


IMAGE_BYTES_MAX: Final = (8 << 20) - 1
_SIGNATURES: Final = {
    "image/png": rb"\x89PNG\r\n\x1a\n",
    "image/jpeg": rb"\xff\xd8\xff",
    "image/webp": rb"(?s)RIFF.{4}WEBP",
}


class NoImage(Error):
    """The output cannot be displayed; the message says why."""


def read_image(path: Path, output_id: bytes) -> tuple[str, str]:
    """Return the media type and the content in base64, or raise `NoImage`.

    The content must match the receipt, so a file that has replaced the output is never sent.
    """
    try:
        # Opening a pipe would otherwise wait for a writer.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise NoImage("it is not a regular file")
            data = file.read(IMAGE_BYTES_MAX + 1)
    except OSError as error:
        raise NoImage(f"the file cannot be read: {error.strerror}") from error
    media_type = next((name for name, start in _SIGNATURES.items() if re.match(start, data)), None)
    if media_type is None:
        raise NoImage("it is not a PNG, JPEG or WebP image")
    if len(data) > IMAGE_BYTES_MAX:
        raise NoImage("the image has 8 MiB or more")
    if blob_id(data) != output_id:
        raise NoImage("the file has changed since the job wrote it")
    return media_type, base64.b64encode(data).decode()


# What the pages show of a submitted script. They poll, so its host is asked only now and then.


FRESH_SECONDS: Final = 5.0
ASK_SECONDS: Final = 3.0
"""Longest time for which a host may delay a page. A long log is read further at the next poll."""
TAIL_BYTES: Final = 32 << 10


@dataclass(slots=True)
class _Sighting:
    """A host's latest answers. `tail` is the end of the first `offset` bytes of the log."""

    state: ScriptState | None = None
    problem: str = "it was not asked"
    tail: bytes = b""
    offset: int = 0
    asked_at: float = -math.inf
    asking: asyncio.Lock = field(default_factory=asyncio.Lock)


_SIGHTINGS: Final[dict[str, _Sighting]] = {}


def known_script(stored: StoredJob) -> dict[str, Any] | None:
    """Return the values of a job's script without asking its host, or None for another job."""
    if (record := readable_record_of(stored)) is None:
        return None
    seen = _SIGHTINGS.get(record.name) or _Sighting()
    return script_values(record, seen.state, seen.problem)


async def refresh_script(upstream: Upstream, stored: StoredJob) -> list[str] | None:
    """Ask a script's host if that is due, and return the log's latest lines. Return None for another job."""
    if (record := readable_record_of(stored)) is None:
        return None
    seen = _SIGHTINGS.setdefault(record.name, _Sighting())
    async with seen.asking:
        if record.is_collected:
            with suppress(OSError), (folder_of(record.name) / LOG).open("rb") as file:
                file.seek(max(0, file.seek(0, 2) - TAIL_BYTES))
                seen.tail = file.read()
            seen.state = record.ending
        elif time.monotonic() > seen.asked_at + FRESH_SECONDS:
            await _ask(upstream, stored, record, seen)
            seen.asked_at = time.monotonic()
    return LogText().of(seen.tail).splitlines()


async def _ask(upstream: Upstream, stored: StoredJob, record: ScriptRecord, seen: _Sighting) -> None:
    problem = "its machine has not answered in time"
    try:
        async with (
            asyncio.timeout(ASK_SECONDS),
            upstream.connected() as access,
            link_to(access, record) as link,
        ):
            seen.state = await link.state()
            problem = ""
            if seen.state is not None:
                async for piece in log_pieces(link, seen.offset):
                    seen.offset += len(piece)
                    seen.tail = (seen.tail + piece)[-TAIL_BYTES:]
                with job_store.opened_journal() as journal:
                    await fetch_calls(link, journal, stored)
    except TimeoutError:
        pass
    except (OperationError, ChainAccessError, JournalError) as error:
        problem = problem and str(error)
    seen.problem = problem
