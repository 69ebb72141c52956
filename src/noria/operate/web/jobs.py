"""``jobs_*``: the user's jobs, from the journal.

Calls name a job by its row in the journal. Its number is missing at first, and repeats on other chains.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextlib import closing
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final, TypeVar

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
from noria.market.requester.job_summary import JobSummary
from noria.market.requester.journal import JobJournal, JournalError, StoredJob, journal_path
from noria.market.requester.machine_names import machine_of
from noria.market.requester.unit_listing import GROUP_RANKS, START, ListedUnit, UnitKey, UnitListing
from noria.native.reports import without_reports
from noria.operate.submitted.watching import explain_script
from noria.operate.web.images import NoImage, read_image
from noria.operate.web.scripts import known_script, refresh_script
from noria.operate.web.upstream import Visitor
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.types import Address
from noria.rpc.errors import ParamError, server_error
from noria.rpc.methods.explorer import page_size
from noria.rpc.params import TEXT, BoolArg, Codec, CountArg, an_object, nullable
from noria.rpc.registry import Registry

registry: Final = Registry()

ROWS_MAX: Final = 200
CHAIN_SECONDS: Final = 3.0
"""Longest time for which the node may delay the journal's data."""
_NO_ROW: Final = 2**62
_T = TypeVar("_T")


def _key(text: str) -> UnitKey:
    if not re.fullmatch(r"[012]-[0-9]{1,10}-[0-9]{1,18}", text):
        raise ParamError("not a key from jobs_units")
    return UnitKey(*map(int, text.split("-")))


KeyArg = Annotated[UnitKey, Codec(str, _key, TEXT)]


@registry.method("jobs_list", an_object("Page of jobs"))
async def list_jobs(visitor: Visitor, before: CountArg = _NO_ROW, count: CountArg = 50) -> dict[str, Any]:
    """Return up to 200 of the user's jobs, newest first."""
    count = page_size(count, ROWS_MAX)
    before = min(before, _NO_ROW)

    def read(journal: JobJournal) -> list[dict[str, Any]]:
        rows = []
        for stored in journal.jobs(limit=count + 1, before=before):
            with closing(UnitListing(journal, stored.id)) as listing:
                rows.append(_job_row(stored, listing.summary()))
        return rows

    rows = await _read(read) or []
    return {"next": rows[count - 1]["id"] if len(rows) > count else None, "jobs": rows[:count]}


@registry.method("jobs_show", nullable(an_object("Job")))
async def show(visitor: Visitor, job: CountArg) -> dict[str, Any] | None:
    """Return a job's progress, money, explanation and state on the chain."""
    if (stored := await _stored(job)) is None:
        return None
    (found, problem), _ = await asyncio.gather(
        _on_chain(visitor, stored), refresh_script(visitor.upstream, stored)
    )
    shown = with_chain(stored, found)
    latest = await _read(lambda journal: job_store.find_job(journal, stored.number))
    summary = await _read_units(job, UnitListing.summary)
    row = _job_row(shown, summary)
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
        "is_latest": latest is not None and latest.id == stored.id,
    }


@registry.method("jobs_explain", nullable(an_object("Explanation")))
async def explain(visitor: Visitor, job: CountArg) -> dict[str, Any] | None:
    """Return a job's state in words, and the reasons why it waits."""
    if (stored := await _stored(job)) is None:
        return None
    found, problem = (None, "") if stored.is_alive else await _on_chain(visitor, stored)
    await refresh_script(visitor.upstream, stored)
    return {"job": stored.number, **_explanation(with_chain(stored, found), found, problem)}


@registry.method("jobs_units", an_object("Page of units"))
async def units(
    visitor: Visitor,
    job: CountArg,
    failed: BoolArg = False,
    after: KeyArg = START,
    count: CountArg = ROWS_MAX,
) -> dict[str, Any]:
    """Return up to 200 of a job's receipts, those of failed units first."""
    count = page_size(count, ROWS_MAX)
    found = await _read_units(job, lambda listing: listing.page(after, count + 1, only_failed=failed)) or []
    rows = [_unit_row(unit) for unit in found[:count]]
    return {"next": rows[-1]["key"] if len(found) > count else None, "units": rows}


@registry.method("jobs_results", an_object("Page of results"))
async def results(
    visitor: Visitor, job: CountArg, after: CountArg = 0, count: CountArg = ROWS_MAX
) -> dict[str, Any]:
    """Return up to 200 of a job's units with their inputs, those of each kind of failure first."""
    count = page_size(count, ROWS_MAX)
    after = min(after, _NO_ROW)
    found = await _read_units(job, lambda listing: listing.result_page(after, count + 1)) or []
    checksummed = cache(checksum_address)
    rows = [
        _unit_row(unit)
        | {
            "input": result.label,
            "miners": [checksummed(Address(each)) for each in re.findall(rb"(?s).{20}", result.miners)],
            "price_wei": result.cost,
            "is_counted": bool(result.is_counted),
        }
        for result, unit in found[:count]
    ]
    return {"next": found[count - 1][0].rank if len(found) > count else None, "units": rows}


@registry.method("jobs_log", nullable(TEXT))
async def log(visitor: Visitor, job: CountArg, key: KeyArg) -> str | None:
    """Return the beginning of a unit's log, followed by its traceback if it raised."""
    found = await _read_units(job, lambda listing: listing.log(key))
    if found is None or (stored := await _stored(job)) is None:
        return None
    is_native = (view := job_store.view_of(stored)) is not None and view.is_native
    return (without_reports(found) if is_native else found).decode(errors="replace")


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
async def output(visitor: Visitor, job: CountArg, key: KeyArg) -> dict[str, Any] | None:
    """Return the path of a unit's output, and its content if it is an image."""
    unit = await _read_units(job, lambda listing: listing.find(key))
    if unit is None or unit.output is None:
        return None
    try:
        media_type, content = await asyncio.to_thread(read_image, unit.output, unit.receipt.output_id)
    except NoImage as error:
        return {"path": _shown(unit.output), "type": None, "base64": None, "problem": str(error)}
    return {"path": _shown(unit.output), "type": media_type, "base64": content, "problem": ""}


async def _read(read: Callable[[JobJournal], _T]) -> _T | None:
    """Open the journal for each call, because it may appear or be replaced. Return None without one."""

    def run() -> _T | None:
        if not journal_path().exists():
            return None
        with job_store.opened_journal() as journal:
            return read(journal)

    try:
        return await asyncio.to_thread(run)
    except (JournalError, OperationError, OSError) as error:
        raise server_error(str(error)) from error


async def _read_units(job: int, read: Callable[[UnitListing], _T]) -> _T | None:
    def run(journal: JobJournal) -> _T:
        with closing(UnitListing(journal, min(job, _NO_ROW))) as listing:
            return read(listing)

    return await _read(run)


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


def _job_row(stored: StoredJob, summary: JobSummary | None) -> dict[str, Any]:
    row = job_store.job_values(stored) | {"id": stored.id, "genesis_root": format_data(stored.chain)}
    row["shown"] = progress_values(stored)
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
        msgspec.structs.asdict(each) | {"after": index * GROUP_RANKS}
        for index, each in enumerate(found.failures)
        if each.units
    ]
    return {
        "step_seconds": found.step_seconds,
        "done": found.done,
        "lanes": [{"k": k, **msgspec.structs.asdict(lane)} for k, lane in sorted(found.lanes.items())],
        "failures": sorted(failures, key=lambda each: -each["units"]),
    }


def _unit_row(unit: ListedUnit) -> dict[str, Any]:
    receipt = unit.receipt
    return {
        "key": "-".join(map(str, unit.key)),
        "unit": format_data(receipt.unit_id),
        "miner": checksum_address(receipt.miner),
        "k": receipt.k,
        "index": receipt.index,
        "status": "raised" if unit.has_raised else receipt.status.name.lower(),
        "fuel": str(receipt.fuel),
        "output_id": format_data(receipt.output_id),
        "price_wei": unit.price,
        "milliseconds": unit.milliseconds,
        "log_bytes": unit.log_bytes,
        "output": _shown(unit.output),
    }


def _shown(path: Path | None) -> str | None:
    return None if path is None else bytes(path).decode(errors="replace")
