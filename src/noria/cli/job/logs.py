"""``noria job logs`` and ``receipts``, which read only the journal, except for a submitted script."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Final

import typer

from noria.account.jobs.store import detached_words, find_job, is_adopted, job_values, opened_journal
from noria.account.machines.known import recall_names
from noria.cli.job.options import CallOption, JobArgument
from noria.cli.job.report import abridged
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import NodeOption
from noria.cli.shared.output import CliOutput, note
from noria.client.logs.following import follow_entries, last_lines
from noria.client.logs.publisher import labelled
from noria.client.logs.store import LogEntry
from noria.client.receipts.stored import verified_receipt_values
from noria.market.requester.call_table import ListedCall, call_values, read_calls, split_selector, unit_rows
from noria.market.requester.journal import JobJournal, StoredJob
from noria.market.requester.machine_names import machine_of
from noria.market.requester.status import confidentiality
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument
from noria.primitives.text import log_text

app = typer.Typer()
INPUT_MAX: Final = 40
_NO_UNIT: Final = "the job has no unit {}: list its units with `noria job receipts`"
UnitOption = Annotated[
    str | None,
    typer.Option(help="Show only units whose id starts with this prefix.", metavar="HEX", show_default="all"),
]


@command(app, "logs", examples=["noria job logs", "noria job logs --follow", "noria job logs 12 --line 7"])
def logs(
    number: JobArgument = None,
    call: CallOption = None,
    unit: UnitOption = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Print the latest lines, and new ones until the job ends.")
    ] = False,
    json_output: JsonOption = False,
    node: NodeOption = None,
) -> None:
    """Print each call's log, up to 16 KiB. The logs of a confidential job are not stored.

    For a submitted script, print its whole output, which the member that runs it has.
    """
    from noria.cli.job import submitted
    from noria.operate.submitted.records import find_record

    record = find_record(number)
    if record is not None and (unit is not None or (call is not None and follow)):
        raise BadArgument("for a submitted script, give only --follow, or only --line or --item")
    if record is not None and call is None:
        submitted.logs(record, node, follows=follow, as_json=json_output)
    elif not (follow and _follow(number, _prefix(unit), call, as_json=json_output)):
        _print_logs(number, unit, call, node, as_json=json_output)


def _print_logs(
    number: int | None, unit: str | None, call: str | None, node: str | None, *, as_json: bool
) -> None:
    from noria.cli.job import submitted
    from noria.native.reports import without_reports

    with opened_journal() as journal:
        if number is not None and call is not None and journal.find(number) is None:
            number = asyncio.run(submitted.locate_job(journal, node, number, for_calls=True)).number
        jobs, values = _jobs(journal, number, is_last_only=call is not None)
        asyncio.run(submitted.update_calls(journal, jobs[-1], node))
        clean = without_reports if values["native"] else bytes
        has_lines = bool(last_lines(journal, jobs[-1].id, 1))
        rows: list[ListedCall] = []
        for job in jobs:
            if unit is None:
                rows += read_calls(journal, job, selector=call, with_logs=True, clean=clean).rows
            else:
                rows += [
                    row for row in unit_rows(journal, job, clean) if row.unit.hex().startswith(_prefix(unit))
                ]
    if not rows and (unit or call):
        raise BadArgument(
            _NO_UNIT.format(unit) if unit else f"no call {call} is listed: see `noria job show --all`"
        )
    for row in sorted((row for row in rows if row.log), key=lambda row: row.id):
        label = f"{row.name}: {abridged(call_values(row)['input'], INPUT_MAX)}".removesuffix(": ")
        text = labelled(label, log_text(row.log).removesuffix("\n").split("\n"))
        CliOutput(text, {"unit": row.unit.hex() or None, "label": label, "log": row.log}).print(
            as_json=as_json
        )
    if values["confidential"]:
        note("the logs of a confidential job are not stored: see its results, or future.log")
    elif any(row.state in ("running", "unknown") for row in rows) or (has_lines and not rows):
        note("calls without a result may have printed more: add --follow to see the latest lines")
    elif not any(row.log for row in rows):
        note("no log output")
    if values["native"] and call is not None and not any(row.log for row in rows):
        note("a command's log has only its standard error; its standard output returns when it exits")


def _follow(number: int | None, prefix: str, call: str | None, *, as_json: bool) -> bool:
    """Print a job's lines until it ends, and return whether it had any."""
    has_lines = False
    wanted = None if call is None else split_selector(call)[0]
    with opened_journal() as journal:
        stored = find_job(journal, number)
        if job_values(stored)["confidential"]:
            raise BadArgument("a confidential job has no live logs: see its results, or future.log")
        for entry in follow_entries(journal, stored.id):
            row = ListedCall.labelled(-1, entry.label)
            is_wanted = wanted is None or row.first <= wanted <= row.last
            if (is_wanted and entry.unit.hex().startswith(prefix)) or not entry.unit:
                has_lines = has_lines or bool(entry.unit)
                _entry_output(entry).print(as_json=as_json)
        if detached_words(find_job(journal, stored.number)):
            note("the job is detached: lines arrive only while its script runs")
    return has_lines


def _entry_output(entry: LogEntry) -> CliOutput:
    values = {"unit": entry.unit.hex() or None, "label": entry.label, "log": f"{entry.text}\n"}
    return CliOutput(labelled(entry.label, entry.text.split("\n")), values)


@command(app, "receipts", examples=["noria job receipts", "noria job receipts 12 --json"])
def receipts(number: JobArgument = None, unit: UnitOption = None, json_output: JsonOption = False) -> None:
    """List a job's receipts and verify their signatures.

    Each receipt shows a unit's miner, status, fuel and price. To save complete receipts that third parties
    can verify, use `noria job run --receipts FOLDER` or `future.receipt.save`.
    """
    prefix = _prefix(unit)
    with opened_journal() as journal:
        stored = (receipt for job in _jobs(journal, number)[0] for receipt in journal.receipts(job.id))
        found = [receipt for receipt in stored if receipt.unit.hex().startswith(prefix)]
    if unit is not None and not found:
        raise BadArgument(_NO_UNIT.format(unit))
    for row in map(verified_receipt_values, found):
        miner = machine_of(row["miner"])
        text = (
            f"{row['unit'][2:10]}  {miner} {row['k']}/{row['index']:<6} {row['status']:<12} "
            f"{row['fuel']:>15,} fuel  {exact_amount(int(row['price_wei']))}"
        )
        CliOutput(text, row).print(as_json=json_output)


def _prefix(unit: str | None) -> str:
    prefix = "" if unit is None else unit.removeprefix("0x").lower()
    if not all(letter in "0123456789abcdef" for letter in prefix):
        raise BadArgument(f"--unit must be a prefix of hexadecimal digits, not {unit!r:.80}")
    return prefix


def _jobs(
    journal: JobJournal, number: int | None, *, is_last_only: bool = False
) -> tuple[list[StoredJob], dict[str, Any]]:
    """Return a job's row for each script that has shared it, and its `job_values`. Note its tier."""
    stored = find_job(journal, number)
    recall_names(stored.chain)
    shared = [stored] if number is None or is_last_only else journal.with_key(stored.session_key)
    rows = [row for row in shared if row.id == stored.id or is_adopted(row)]
    if len(rows) > 1:
        note(f"{len(rows)} scripts have shared job {number}, and all are shown, the oldest first")
    values = job_values(stored)
    for line in filter(None, [*confidentiality(values["confidential"]), values["native"]]):
        note(line)
    return rows, values
