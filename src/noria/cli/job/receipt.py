"""``noria receipt``: verification of receipt files."""

from __future__ import annotations

import asyncio
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from noria.cli.run.display import TERMINAL
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.cli.shared.output import CliOutput
from noria.client.receipt_files import CheckedFile, verify_receipt_file
from noria.client.receipts.enclaves import enclave_values
from noria.client.receipts.payments import ReceiptPayment, read_payment
from noria.operate.receipt_rerun import CannotRerun, rerun
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from noria.primitives.text import printable

app = typer.Typer(help="Verify miners' receipts offline.", no_args_is_help=True)


@command(app, "verify", examples=["noria receipt verify receipt.json", "noria receipt verify *.json --paid"])
def verify(
    files: Annotated[
        list[Path],
        typer.Argument(
            help="Files from `noria job run --receipts`, `noria model serve` or `future.receipt.save`."
        ),
    ],
    json_output: JsonOption = False,
    run: Annotated[
        bool | None, typer.Option("--run/--no-run", help="Require or skip running a model's unit again.")
    ] = None,
    paid: Annotated[
        bool, typer.Option("--paid", help="Also ask a node, and fail unless the chain has paid each miner.")
    ] = False,
    node: NodeOption = None,
) -> None:
    """Verify receipt files. Only --paid needs a node.

    Checks the ids, signatures, result commitments and Merkle paths to approved batches. For a confidential
    unit it also checks each enclave's quote and signature. Stops with exit code 1 at the first invalid file.

    A valid receipt proves which miners signed a result. Evidence that the result is *correct* comes from
    running the unit again, or from the agreement of several miners. If the file holds a model's answer and
    the model is installed, this command runs the unit again and prints the prompt and the answer.
    """
    payments = asyncio.run(_read_payments(files, node)) if paid else {}
    for file in files:
        _report(file, run, payments.get(file, [])).print(as_json=json_output)
    if unproven := [file for file, found in payments.items() if set(found) != {ReceiptPayment.PAID}]:
        raise OperationError(
            f"the chain does not prove the payment for {len(unproven):,} of {len(payments):,} files: "
            f"see the report of {unproven[0]}"
        )


async def _read_payments(files: list[Path], node: str | None) -> dict[Path, list[ReceiptPayment]]:
    payments = {}
    async with requester_access(node) as access:
        for file in files:
            checked = verify_receipt_file(file)
            if checked.genesis_root != access.genesis_root:
                raise OperationError(f"{file} is from another chain than {access.url}: pass its --node")
            payments[file] = [await read_payment(access, checked, each) for each in checked.replicas]
    return payments


def _report(file: Path, run: bool | None, payments: list[ReceiptPayment]) -> CliOutput:
    checked = verify_receipt_file(file)
    has_inputs = checked.input is not None or checked.folder is not None
    again = None
    remarks = []
    if run or (run is None and has_inputs):
        try:
            again = rerun(file, checked, TERMINAL)
            remarks = again.lines()
        except CannotRerun as reason:
            if run:
                raise
            remarks = [f"the answer itself is NOT checked: {reason}"]
    values: dict[str, Any] = {"file": str(file), **receipt_values(checked)}
    if has_inputs:
        values["rerun"] = again and asdict(again)
    for miner, payment in zip(values["miners"], payments, strict=False):
        miner["payment"] = payment.name.lower()
        remarks.append(f"payment of {miner['miner']}: {payment.value}")
    text = "\n  ".join([f"{file}: valid", *_lines(checked), *remarks])
    return CliOutput(text, values)


def receipt_values(checked: CheckedFile) -> dict[str, Any]:
    """Return a verified receipt file's contents as JSON values."""
    return {
        "valid": True,
        "function": checked.function,
        "genesis_root": "0x" + checked.genesis_root.hex(),
        "job": checked.job,
        "unit": "0x" + checked.unit_id.hex(),
        "program": "0x" + checked.program.hex(),
        **({} if checked.folder is None else {"folder": "0x" + checked.folder.hex()}),
        "input_id": "0x" + checked.input_id.hex(),
        "fuel_limit": checked.fuel_limit,
        "status": checked.status.name.lower(),
        "output_id": "0x" + checked.output_id.hex(),
        "fuel": checked.fuel,
        "own_run": checked.own_run,
        "miners": [
            {
                "miner": checksum_address(replica.miner),
                "k": replica.k,
                "index": replica.index,
                "price_wei": str(replica.price),
                "sealed": replica.is_sealed,
                "batch": None if replica.batch_root is None else "0x" + replica.batch_root.hex(),
                "enclave": None if replica.enclave is None else enclave_values(replica.enclave),
            }
            for replica in checked.replicas
        ],
    }


def _lines(checked: CheckedFile) -> list[str]:
    called = f"function {checked.function} (according to the requester)" if checked.function else ""
    where = f"job {checked.job} on chain 0x{checked.genesis_root.hex()}"
    return [printable(line) for line in (where, called, *checked.lines()) if line]
