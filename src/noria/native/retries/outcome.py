"""How one attempt of a call has ended, and on which machines. A miner wrote all of its text."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from noria.client.files.diagnostics.advice import correct
from noria.functions.results.decode import file_advice, has_raised
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_result
from noria.market.requester.errors import plain_text
from noria.market.requester.machine_names import machine_name
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.connections.refusals import add_notes
from noria.native.reports import CallReport, without_reports
from noria.native.result import NativeResult
from noria.primitives.types import Address
from noria.work.errors import MalformedResult
from noria.work.guest.container import parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.reports import split_prints
from noria.work.units.receipts import Status

RAN_ON: Final = "The call ran on "
"""With this, the command line finds the note among an error's others."""
DATA_SET: Final = (
    "Calls on {} do not see this file. If it belongs to a data set that other machines have, ask the owner "
    "to offer its folder with --native-path. To send a file of your own, pass it as a Path, or name it in "
    "files= or its package in packages=. To write it, create its folder in the call."
)
TEXT_BYTES: Final = 400


def has_failed(call: Call, result: NativeResult) -> bool:
    """Return whether an attempt has raised, crashed or reached a limit."""
    if result.status != Status.OK:
        return True
    return not call.command and has_raised(result.output[4:32])


def is_late(result: NativeResult, report: CallReport) -> bool:
    """Return whether an attempt has reached its time limit, or the signal before that."""
    return result.status == Status.OUT_OF_FUEL or report.is_signalled


def miners_of(result: VerifiedResult) -> tuple[Address, ...]:
    """Return the miners that have run an attempt; none if this machine's own jail did."""
    return tuple(each.receipt.miner for each in result.replicas)


def name_machines(error: Exception, last: Sequence[Address], earlier: Collection[Address]) -> None:
    """Add to a call's error the machines of its `last` and `earlier` attempts. Its type and text stay."""
    if not last:
        return
    names = " and ".join(map(machine_name, last))
    if type(error) is FileNotFoundError and _may_lack_data_set(error):
        correct(error, DATA_SET.format(names))
    before = f" Earlier attempts ran on {', '.join(map(machine_name, earlier))}." if earlier else ""
    add_notes(error, [f"{RAN_ON}{names}.{before}"])


def _may_lack_data_set(error: FileNotFoundError) -> bool:
    """Return whether a call has missed a file outside its folder, and no more exact advice explains that."""
    if file_advice(error) not in getattr(error, "__notes__", ()):
        return False
    # NumPy's readers name the file only in their message.
    return not isinstance(error.filename, str) or error.filename.startswith("/")


def failure_text(result: NativeResult) -> str:
    """Return one line about a failed attempt: its exception, or its reason and the last line of its log."""
    try:
        stated = split_result(result.status, result.output)[0]
        if result.status == Status.OK:
            raised = parse_raised(split_prints(stated)[1][9:])
            name = raised.kind.partition("#")[0].rpartition(":")[2]
            return plain_text(f"{name}: {raised.message}")
    except (MalformedValue, MalformedResult):
        return "an exception that cannot be read"
    line = without_reports(result.log).rstrip().rpartition(b"\n")[2]
    parts = (plain_text(each[:TEXT_BYTES].decode(errors="replace")) for each in (stated, line))
    return ": ".join(filter(None, parts))
