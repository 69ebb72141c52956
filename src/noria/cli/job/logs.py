"""``noria job logs`` and ``receipts``, which read only the journal, except for a submitted script."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from noria.account.jobs.store import detached_words, find_job, is_adopted, job_values, opened_journal
from noria.account.machines.known import recall_names
from noria.cli.job.options import JobArgument
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import NodeOption
from noria.cli.shared.output import CliOutput, note
from noria.client.logs.following import follow_entries
from noria.client.logs.publisher import labelled
from noria.client.logs.store import LogEntry, read_entries
from noria.client.receipts.stored import unit_logs, verified_receipt_values
from noria.market.requester.journal_rows import StoredReceipt
from noria.market.requester.machine_names import machine_of
from noria.market.requester.status import confidentiality
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument
from noria.primitives.text import log_text

app = typer.Typer()
UnitOption = Annotated[
    str | None,
    typer.Option(help="Show only units whose id starts with this prefix.", metavar="HEX", show_default="all"),
]


@command(
    app, "logs", examples=["noria job logs", "noria job logs --follow", "noria job logs 12 --unit 5655aa8a"]
)
def logs(
    number: JobArgument = None,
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
    from noria.native.reports import without_reports
    from noria.operate.submitted.records import find_record

    if (record := find_record(number)) is not None:
        if unit is not None:
            raise BadArgument(
                "a submitted script has one log, with the lines of all its calls: remove --unit"
            )
        submitted.logs(record, node, follows=follow, as_json=json_output)
        return
    if follow and _follow(number, _prefix(unit), as_json=json_output):
        return
    found, values = _receipts(number, unit)
    by_unit = unit_logs(found, without_reports if values["native"] else bytes)
    for unit_id, log in by_unit.items():
        text = "\n".join(f"{unit_id.hex()[:8]}  {line}" for line in log_text(log).splitlines())
        CliOutput(text, {"unit": unit_id.hex(), "log": log}).print(as_json=json_output)
    if values["confidential"]:
        note("the logs of a confidential job are not stored: see its results, or future.log")
    elif unit is None and _printing_units(number) - {receipt.unit for receipt in found}:
        note("units without a result have printed lines: add --follow to see them")
    elif not by_unit:
        note("no log output")


def _follow(number: int | None, prefix: str, *, as_json: bool) -> bool:
    """Print a job's lines until it ends, and return whether it had any."""
    has_lines = False
    with opened_journal() as journal:
        stored = find_job(journal, number)
        if job_values(stored)["confidential"]:
            raise BadArgument("a confidential job has no live logs: see its results, or future.log")
        for entry in follow_entries(journal, stored.id):
            if entry.unit.hex().startswith(prefix) or not entry.unit:
                has_lines = has_lines or bool(entry.unit)
                _entry_output(entry).print(as_json=as_json)
        if detached_words(find_job(journal, stored.number)):
            note("the job is detached: lines arrive only while its script runs")
    return has_lines


def _entry_output(entry: LogEntry) -> CliOutput:
    values = {"unit": entry.unit.hex() or None, "label": entry.label, "log": f"{entry.text}\n"}
    return CliOutput(labelled(entry.label, entry.text.split("\n")), values)


def _printing_units(number: int | None) -> set[bytes]:
    with opened_journal() as journal:
        return {
            entry.unit for entry in read_entries(journal.path, find_job(journal, number).id) if entry.unit
        }


@command(app, "receipts", examples=["noria job receipts", "noria job receipts 12 --json"])
def receipts(number: JobArgument = None, unit: UnitOption = None, json_output: JsonOption = False) -> None:
    """List a job's receipts and verify their signatures.

    Each receipt shows a unit's miner, status, fuel and price. To save complete receipts that third parties
    can verify, use `noria job run --receipts FOLDER` or `future.receipt.save`.
    """
    found, _ = _receipts(number, unit)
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


def _receipts(number: int | None, unit: str | None) -> tuple[list[StoredReceipt], dict[str, Any]]:
    """Return a job's receipts and its `job_values`. Print a notice about its tier."""
    prefix = _prefix(unit)
    with opened_journal() as journal:
        stored = find_job(journal, number)
        recall_names(stored.chain)
        rows = (
            [stored]
            if number is None
            else [
                row for row in journal.with_key(stored.session_key) if row.id == stored.id or is_adopted(row)
            ]
        )
        found = [receipt for row in rows for receipt in journal.receipts(row.id)]
    if len(rows) > 1:
        note(f"{len(rows)} scripts have shared job {number}, and all are shown, the oldest first")
    values = job_values(stored)
    for line in filter(None, [*confidentiality(values["confidential"]), values["native"]]):
        note(line)
    chosen = [receipt for receipt in found if receipt.unit.hex().startswith(prefix)]
    if unit is not None and not chosen:
        raise BadArgument(f"the job has no unit {unit}: list its units with `noria job receipts`")
    return chosen, values
