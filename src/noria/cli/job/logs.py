"""``noria job logs`` and ``receipts``, which read only the journal."""

from __future__ import annotations

import json
from typing import Annotated, Any

import typer

from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.client.stored_jobs.store import JobArgument, find_job, job_values, opened_journal
from noria.market.requester.journal import StoredReceipt
from noria.market.requester.status import confidentiality
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import InvalidKey, recover_address
from noria.primitives.types import Signature
from noria.work.results.decode import printable
from noria.work.units.receipts import ReceiptError, decode_receipt

app = typer.Typer()
UnitOption = Annotated[
    str | None,
    typer.Option(help="Show only units whose id starts with this prefix.", metavar="HEX", show_default="all"),
]


@app.command("logs", epilog=examples("noria job logs", "noria job logs 12 --unit 5655aa8a"))
def logs(number: JobArgument = None, unit: UnitOption = None, json_output: JsonOption = False) -> None:
    """Print the beginning of each unit's log. The logs of a confidential job are not stored."""
    printed = set()
    found, is_confidential = _receipts(number, unit)
    for receipt in found:
        # All replicas of a unit have the same log.
        if receipt.unit in printed or not receipt.log:
            continue
        printed.add(receipt.unit)
        text = receipt.log.decode(errors="replace")
        if json_output:
            print(json.dumps({"unit": receipt.unit.hex(), "log": text}))
            continue
        for line in printable(text).splitlines():
            print(f"{receipt.unit.hex()[:8]}  {line}")
    if is_confidential:
        typer.echo("the logs of a confidential job are not stored: see its results, or future.log", err=True)
    elif not printed:
        typer.echo("no log output", err=True)


@app.command("receipts", epilog=examples("noria job receipts", "noria job receipts 12 --json"))
def receipts(number: JobArgument = None, unit: UnitOption = None, json_output: JsonOption = False) -> None:
    """List a job's receipts and verify their signatures.

    Each receipt shows a unit's miner, status, fuel and price. To save complete receipts that third parties
    can verify, use `noria job run --receipts FOLDER` or `future.receipt.save`.
    """
    found, _ = _receipts(number, unit)
    for stored in found:
        row = _receipt_values(stored)
        if json_output:
            print(json.dumps(row))
        else:
            price = exact_amount(int(row["price_wei"]))
            print(
                f"{row['unit'][2:10]}  {row['miner']} {row['k']}/{row['index']:<6} {row['status']:<12} "
                f"{row['fuel']:>15,} fuel  {price}"
            )


def _receipts(number: int | None, unit: str | None) -> tuple[list[StoredReceipt], bool]:
    """Return a job's receipts and whether it is confidential. Print a notice about its tier."""
    prefix = "" if unit is None else unit.removeprefix("0x").lower()
    if not all(letter in "0123456789abcdef" for letter in prefix):
        raise BadArgument(f"--unit must be a prefix of hexadecimal digits, not {unit!r:.80}")
    with opened_journal() as journal:
        stored = find_job(journal, number)
        found = journal.receipts(stored.id)
    values = job_values(stored)
    protection = values["confidential"]
    for line in filter(None, [*confidentiality(protection), values["native"]]):
        typer.echo(line, err=True)
    chosen = [receipt for receipt in found if receipt.unit.hex().startswith(prefix)]
    if unit is not None and not chosen:
        raise BadArgument(f"the job has no unit {unit}: list its units with `noria job receipts`")
    return chosen, bool(protection)


def _receipt_values(stored: StoredReceipt) -> dict[str, Any]:
    try:
        receipt = decode_receipt(stored.receipt)
        signer = recover_address(receipt.leaf().hash, Signature(stored.signature))
    except (ReceiptError, InvalidKey) as error:
        raise OperationError(f"a receipt in the journal is damaged: {error}") from None
    if signer != receipt.miner:
        raise OperationError(
            f"receipt {receipt.index} of assignment {receipt.k} in the journal is not signed by its miner"
        )
    return {
        "unit": "0x" + receipt.unit_id.hex(),
        "miner": checksum_address(receipt.miner),
        "job": receipt.job,
        "k": receipt.k,
        "index": receipt.index,
        "status": receipt.status.name.lower(),
        "fuel": receipt.fuel,
        "weight": receipt.weight,
        "output_id": "0x" + receipt.output_id.hex(),
        "price_wei": stored.price,
        "milliseconds": stored.milliseconds,
        "sealed": stored.seal is not None,
        "receipt": "0x" + stored.receipt.hex(),
        "signature": "0x" + stored.signature.hex(),
    }
