"""Resuming for `Executor` and `LocalExecutor`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.files.report import FileReport
from noria.client.files.unit_files import SCRATCH, UnitFiles
from noria.client.futures import local_receipt
from noria.client.network_futures import outcome_of
from noria.client.resume.identity.fingerprint import FunctionIdentity
from noria.client.resume.identity.sandbox import SandboxIdentities
from noria.client.resume.identity.sources import later_metadata_in
from noria.client.resume.record import ResultRecord
from noria.client.resume.symbols import Code, SymbolTable
from noria.client.resume.tier import DecodedResult, Encode
from noria.client.returned_objects import Conclusion
from noria.functions.capture.pickled import SentCode
from noria.functions.capture.state.sent_globals import order_digests
from noria.functions.captured import Call
from noria.functions.results.positions import widens_positions
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.types import Wei
from noria.work.errors import MalformedResult
from noria.work.runtimes import SCIENCE
from noria.work.units.ids import blob_id
from noria.work.workers import Outcome, UnitFuture, UnitRecord


def saving(
    record: ResultRecord, unit: UnitFuture[Any], conclude: Callable[[Outcome], Any]
) -> Callable[[Outcome], Any]:
    """Let a local unit save its result once `conclude` has accepted it. It must still have its input."""
    input_id = blob_id(unit.input)
    folder = None if unit.folder is None else unit.folder.folder.id

    def conclude_and_save(outcome: Outcome) -> Any:
        value = conclude(outcome)
        assert unit.record is not None
        result = VerifiedResult(
            unit_id=unit.record.unit_id,
            program=unit.program.id,
            input_id=input_id,
            fuel_limit=unit.fuel_limit,
            status=outcome.status,
            output=outcome.output,
            fuel=outcome.fuel,
            log=outcome.log,
            replicas=(),
            own_run=True,
            cost=Wei(0),
            seconds=outcome.seconds,
            folder=folder,
        )
        record.save(result, value)
        return value

    return conclude_and_save


class SandboxTier:
    """The `ResumeTier` of `Executor` and `LocalExecutor`.

    `require` is `JobInputs.require` if the executor has a job, and None if it is local.
    """

    name = "sandbox"

    def __init__(self, sandbox: SandboxCalls, require: Callable[[str, str], None] | None = None) -> None:
        self.identity = SandboxIdentities(sandbox).of
        self._sandbox = sandbox
        self._require = require
        self._contents = later_metadata_in(sandbox.choice.bundle) if sandbox.choice.bundle else {}

    def old_identity(self, _fn: Any, _present: FunctionIdentity) -> None:
        """Return None, because release 0.4.0 identified the sandbox's functions in the same way."""

    def encoder(self, fn: Callable[..., Any]) -> Encode:
        """Copy a function now, and return an encoder that treats each call as the executor's first unit."""
        choice = self._sandbox.choice
        captured = choice.capture(fn)

        def encode(values: Sequence[object], runtime: str) -> Call:
            call = captured.call(values)
            if call.runtime == SCIENCE and choice.name is None and self._require is not None:
                # The script's later calls may rely on the runtime that this one chose when it ran.
                self._require(captured.name, SCIENCE)
            return captured.for_science().call(values) if runtime == SCIENCE != call.runtime else call

        return encode

    def code(self, sent: Call) -> Code:
        """Label classes by their names in the unit, and the code for pickles by its step numbers."""
        groups: dict[object, Mapping[Any, object]] = {
            "class": sent.classes,
            "table": sent.tables,
            "function": sent.code.function,
        }
        return {
            f"{group} {label}": one
            for group, members in (*groups.items(), *enumerate(sent.code.arguments))
            for label, one in members.items()
        }

    def symbols(self, sent: Call) -> SymbolTable:
        """Return a unit's symbol table, still without names."""
        positions = len(sent.code.arguments)
        variables = {key: names for bound, _, _ in sent.unsent.walks for key, names in bound.items()}
        return SymbolTable(
            {},
            sent.runtime,
            positions,
            sent.passes_positions,
            widens_positions(sent),
            contents=self._contents | order_digests(variables, sent.code),
        )

    def decode(
        self, name: str, sent: Call, symbols: SymbolTable, code: Code, result: VerifiedResult
    ) -> DecodedResult:
        """Decode a stored result as the answer to `sent`, or raise `MalformedResult`."""
        unit = UnitFiles(None if result.folder is None else SCRATCH)
        outcome, files, _ = unit.split(outcome_of(result))
        groups: defaultdict[str, dict[Any, Any]] = defaultdict(dict)
        for label in symbols.names:
            group, _, member = label.partition(" ")
            if group not in ("class", "table"):
                if label in code:
                    groups[group][int(member)] = code[label]
            elif code.get(label) in (sent.classes if group == "class" else sent.tables).values():
                groups[group][member] = code[label]
            elif member.encode() in outcome.output:
                raise MalformedResult(f"the class {member} is no longer sent")
        arguments = tuple(groups[str(position)] for position in range(symbols.positions))
        draws: list[tuple[str, str]] = []
        call = replace(
            sent,
            unsent=replace(sent.unsent, on_draw=lambda _, variable, state: draws.append((variable, state))),
            classes=groups["class"],
            tables=groups["table"],
            code=SentCode(0, groups["function"], arguments),
            runtime=symbols.runtime,
            has_pickles=True,
            passes_positions=symbols.passes_positions,
            widens_positions=symbols.widens_positions,
        )
        value = Conclusion(self._sandbox.objects, name, name, call)(outcome)
        return DecodedResult(value, result.log, files, unit.prints_in(result.output), draws)

    def file_report(self, result: VerifiedResult) -> FileReport:
        """Read the report before the output."""
        return UnitFiles(None if result.folder is None else SCRATCH).split(outcome_of(result))[2]

    def receipt(self, name: str, result: VerifiedResult) -> object:
        """Return the miners' receipts, or a local executor's own."""
        if self._require is not None:
            from noria.client.receipt_files import JobReceipt

            return JobReceipt(name, result)
        output_id = blob_id(result.output)
        return local_receipt(UnitRecord(result.unit_id, output_id, result.status, result.fuel, 0, b""), 0)
