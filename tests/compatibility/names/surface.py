"""What other people's programs use of Noria: names in Python, commands, JSON-RPC methods, settings.

``python -m tests.compatibility.names.surface`` writes it as JSON. ``surface.json`` is that of release 0.1.0,
``surface-2.json`` that of 0.2.0, and so on. Programs written for any of them must go on working.
"""

from __future__ import annotations

import importlib
import inspect
import json
from collections.abc import Iterator
from dataclasses import fields
from typing import Any, Final

import typer.main

import noria
from noria.cli.main import app
from noria.node.config import NodeConfig
from noria.rpc.methods import registry_for

DOCUMENTED: Final = {
    "noria": " ".join(noria.__all__),
    "noria.attestation.quotes": "verify_quote",
    "noria.attestation.simulator": "SimulatedMachine",
    "noria.cli.endpoint": "Endpoint",
    "noria.cli.errors": "CommandError describe report",
    "noria.cli.main": "main",
    "noria.cli.network": "node_status",
    "noria.cli.node_access": "connected",
    "noria.client.child.errors": (
        "ChildError ClaimRefused DepositRefused InvalidChildName LeftOut OperatorFailed StillWaiting "
        "UnknownChild UnsafeRecipient"
    ),
    "noria.client.errors": (
        "MemoryLimitReached OutOfFuel OutputLimitReached ProgramFailed StackLimitReached Status UnitFailed"
    ),
    "noria.client.model_market": "open_model_job",
    "noria.client.network_futures": "NetworkFuture",
    "noria.client.oracle.account": "OracleAccount",
    "noria.client.oracle.names": "find_feed",
    "noria.client.oracle.requests": "await_answer",
    "noria.client.oracle.trust": "require_panel",
    "noria.client.receipt_files": "JobReceipt verify_receipt_file",
    "noria.account.wallet": "Wallet open_wallet",
    "noria.execution.chain": "ExecutionChain",
    "noria.execution.consensus_state": "ConsensusState",
    "noria.execution.dev_chain": "DevChain",
    "noria.joblib": "NoriaBackend",
    "noria.market.contract_events": "PAID_TOPIC job_topic",
    "noria.market.requester.errors": (
        "BudgetSpent JobClosed JobError JobNotOpened JobStalled MinerLost MinersUnreachable NoAgreement "
        "NoEnclave NoMachine NoMiners NotFunded OpeningOverdue UnitCancelled UnitRefused"
    ),
    "noria.market.sending": "TransactionSender",
    "noria.node.devnet.layout": "load_network",
    "noria.node.devnet.processes": "stop_nodes write_pid_file",
    "noria.node.programs": "runtime_programs",
    "noria.oracle.source_file": "read_source",
    "noria.oracle.source_urls": "encode_arguments",
    "noria.primitives.addresses": "checksum_address create_address",
    "noria.primitives.amounts": "format_amount",
    "noria.primitives.hashes": "keccak256",
    "noria.primitives.types": "Address Hash32 NOR Wei",
    "noria.rpc": "Backend DevAccounts RpcConfig RpcServer",
    "noria.work.archive": "parse",
    "noria.work.attachments": "attach",
    "noria.work.batches": "BATCH_RECEIPTS_MAX Batch build_batch",
    "noria.work.folders": "compiled_folder",
    "noria.functions.captured": "capture decode_result",
    "noria.work.ids": "program_id",
    "noria.work.models.builtin": "BUILT_IN",
    "noria.work.models.download": "download",
    "noria.work.models.importer": "import_model",
    "noria.work.models.store": "ModelStore",
    "noria.work.receipts": "Receipt Status",
    "noria.work.workers": "Outcome ProgramSource UnitFuture WorkerPool",
}
"""What README, documents and examples import."""

Surface = dict[str, dict[str, Any]]


def surface() -> Surface:
    """Describe today's code."""
    return {
        "python": dict(_python()),
        "commands": dict(_commands(typer.main.get_command(app), "noria")),
        "rpc": {
            method.name: [[parameter.name, parameter.required] for parameter in method.params]
            for method in registry_for(development=True, consensus=True)
        },
        "settings": {setting.name: str(setting.type) for setting in fields(NodeConfig)},
    }


def broken(before: Surface, now: Surface) -> list[str]:
    """List what programs written for one surface cannot do with another."""
    found = [
        f"{kind}: {name} is gone" for kind in before for name in before[kind] if name not in now.get(kind, {})
    ]
    kept = [
        (kind, name, old, now[kind][name])
        for kind in before
        for name, old in before[kind].items()
        if name in now.get(kind, {})
    ]
    for kind, name, old, new in kept:
        if kind == "python":
            found += [f"{kind}: {name}{problem}" for problem in _broken_call(old, new)]
        elif kind == "commands":
            found += [f"{kind}: {name} no longer takes {option}" for option in old if option not in new]
            found += [
                f"{kind}: {name} needs {option} now"
                for option, is_required in new.items()
                if is_required and not old.get(option)
            ]
        elif kind == "rpc":
            if [each[0] for each in new[: len(old)]] != [each[0] for each in old]:
                found.append(f"{kind}: {name} takes other parameters")
            if sum(each[1] for each in new) > sum(each[1] for each in old):
                found.append(f"{kind}: {name} needs more parameters")
    return found


def _broken_call(old: list[list[str]] | None, new: list[list[str]] | None) -> Iterator[str]:
    """Compare two lists of parameters: name, kind, and whether it is required."""
    if old is None:
        return
    if new is None:
        yield " cannot be called any more"
        return
    kinds = {kind for _, kind, _ in new}
    places = [name for name, kind, _ in new if kind in ("either", "position")]
    for place, name in enumerate(name for name, kind, _ in old if kind in ("either", "position")):
        if places[place : place + 1] != [name] and "*" not in kinds:
            yield f" takes {name} no longer as argument {place + 1}"
    named = {name for name, kind, _ in new if kind in ("either", "name")}
    for name, kind, _ in old:
        if kind in ("either", "name") and name not in named and "**" not in kinds:
            yield f" takes no {name} any more"
    known = {name for name, _, need in old if need == "required"}
    yield from (f" needs {name} now" for name, _, need in new if need == "required" and name not in known)


def _python() -> Iterator[tuple[str, list[list[str]] | None]]:
    for module_name, names in DOCUMENTED.items():
        module = importlib.import_module(module_name)
        for name in names.split():
            value = getattr(module, name)
            yield f"{module_name}.{name}", _parameters(value)
            if inspect.isclass(value):
                for member in dir(value):
                    if not member.startswith("_"):
                        yield f"{module_name}.{name}.{member}", _parameters(getattr(value, member, None))


def _parameters(value: object) -> list[list[str]] | None:
    if not callable(value):
        return None
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return None
    kinds = {
        inspect.Parameter.POSITIONAL_ONLY: "position",
        inspect.Parameter.POSITIONAL_OR_KEYWORD: "either",
        inspect.Parameter.VAR_POSITIONAL: "*",
        inspect.Parameter.KEYWORD_ONLY: "name",
        inspect.Parameter.VAR_KEYWORD: "**",
    }
    return [
        [
            each.name,
            kinds[each.kind],
            "required" if each.default is each.empty and "*" not in kinds[each.kind] else "optional",
        ]
        for each in parameters
    ]


def _commands(command: Any, path: str) -> Iterator[tuple[str, dict[str, bool]]]:
    # A renamed option is required only in its oldest spelling, which comes last: scripts need no new word.
    required = {parameter.name for parameter in command.params if parameter.required}
    oldest = {parameter.name: parameter for parameter in command.params}
    yield (
        path,
        {
            word: parameter.name in required and parameter is oldest[parameter.name]
            for parameter in command.params
            for word in (*parameter.opts, *parameter.secondary_opts)
        },
    )
    for name, child in getattr(command, "commands", {}).items():
        yield from _commands(child, f"{path} {name}")


def written(found: Surface) -> str:
    """Write a surface as JSON, one name a line."""
    kinds = [
        f"{json.dumps(kind)}: {{\n"
        + ",\n".join(f"{json.dumps(name)}: {json.dumps(names[name])}" for name in sorted(names))
        + "\n}"
        for kind, names in found.items()
    ]
    return "{\n" + ",\n".join(kinds) + "\n}"


if __name__ == "__main__":
    print(written(surface()))
