"""The options and the output of ``noria program``."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria._core import INSTRUMENTER_VERSION, InvalidProgram, instrument
from noria._core import inspect as inspect_module
from noria.cli.run.program import read_module
from noria.cli.shared.command import JsonOption
from noria.cli.shared.errors import EXIT_FAILURE
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, amount_option
from noria.primitives.errors import OperationError
from noria.work.attachments import attachments
from noria.work.results.decode import printable
from noria.work.units.ids import program_id

app = typer.Typer(help="Inspect and publish WebAssembly programs.", no_args_is_help=True)

PAGE_BYTES: Final = 65_536
ADVICE: Final = {
    "not-webassembly": "compile for wasm32-wasi to get a core module in the binary format",
    "invalid": "build it again, or copy it again: it may have been cut short",
    "feature": "build it without this feature: no -pthread, -mtail-call and the like",
    "limit": "make it smaller: split large functions, shrink tables and memories",
    "import": "build it for wasm32-wasi: programs may import only WASI preview 1",
    "reserved-export": "rename the export",
    "not-a-command": "build a command, with a main function, not a library or reactor: it must export _start",
    "unsupported": "this engine cannot run it; others may",
    "compiler": "the module is valid but fails to compile here: report a bug and attach the module",
}


@app.command(
    "inspect",
    epilog=examples("noria program inspect program.wasm", "noria program inspect program.wasm --json"),
)
def inspect(
    path: Annotated[Path, typer.Argument(help="A WebAssembly module.", metavar="FILE")],
    json_output: Annotated[bool, typer.Option("--json", help="Print JSON instead of a table.")] = False,
) -> None:
    """Show a program's details and check that the sandbox accepts it.

    Prints the program's id, size, memory, features, imports and exports. If the sandbox refuses the program,
    the command prints the reason, the file offset and a remedy, and exits with code 1.
    """
    found = examine(read_module(path))
    if json_output:
        print(json.dumps({"file": str(path), **found}, indent=2))
    else:
        _print(path, found)
    if not found["accepted"]:
        raise typer.Exit(EXIT_FAILURE)


@app.command(
    "publish",
    epilog=examples(
        "noria program publish program.wasm --royalty '5000 wei' --note 'path tracer'",
        "noria program publish program.wasm",
    ),
)
def publish(
    path: Annotated[Path, typer.Argument(help="A WebAssembly module.", metavar="FILE")],
    royalty: Annotated[
        str,
        typer.Option(help="Royalty per fuel that requesters pay you.", metavar="AMOUNT"),
    ] = "0 wei",
    note: Annotated[str, typer.Option(help="Public description, such as a link to the source.")] = "",
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Publish a program on chain and set its royalty.

    Requesters then pay you the royalty if they name your address with `--developer`. The chain records only
    the program's id, royalty and note; requesters supply the module. Publish again to change the royalty for
    future jobs.
    """
    from noria.client.programs.registry import publish_program

    found = examine(read_module(path))
    if not found["accepted"]:
        raise OperationError(f"{path} would be refused by every miner: {found['refusal']['message']}")
    wei = amount_option(royalty, "--royalty")
    metadata = note.encode(errors="surrogateescape")
    answer = asyncio.run(publish_program(node, bytes.fromhex(found["program"]), wei, metadata))
    if json_output:
        print(json.dumps(answer))
    else:
        print(f"{answer['program']} {answer['action']} in block {answer['block']}")
        print(printable(f"royalty {answer['royalty']} per fuel, paid to {answer['developer']}"))


@app.command("list", epilog=examples("noria program list", "noria program list --json"))
def list_programs(node: NodeOption = None, json_output: JsonOption = False) -> None:
    """List the chain's pinned and published programs."""
    from noria.client.programs.registry import read_programs

    rows = asyncio.run(read_programs(node))
    if json_output:
        print(json.dumps({"programs": rows}, indent=2))
        return
    for row in rows:
        origin = "pinned" if row["pinned"] else f"by {row['developer']}, {row['royalty']} per fuel"
        print(printable(f"{row['program']}  {origin}" + (f"  {row['note']}" if row["note"] else "")))
    if not rows:
        typer.echo("no programs: publish one with `noria program publish FILE`", err=True)


def examine(module: bytes) -> dict[str, Any]:
    """Inspect a module and return the findings as JSON values.

    Parameters
    ----------
    module
        The file's contents, which need not be valid WebAssembly.

    Returns
    -------
    dict
        ``accepted``, ``program`` and ``bytes``, plus either the module's properties or ``refusal``.
    """
    start: dict[str, Any] = {"accepted": True, "program": program_id(module).hex(), "bytes": len(module)}
    try:
        info = inspect_module(module)
        instrumented = len(instrument(module))
        blobs = attachments(module)
    except InvalidProgram as error:
        kind, message = error.args
        # The validator gives the place only in its text.
        offset = re.search(r"offset 0x([0-9a-f]+)", message)
        function = re.search(r"function (\d+)\)", message)
        return start | {
            "accepted": False,
            "refusal": {
                "kind": kind,
                "message": message,
                "offset": int(offset[1], 16) if offset else None,
                "function": int(function[1]) if function else None,
                "advice": ADVICE.get(kind, "see docs/protocol/sandbox.md"),
            },
        }
    runs = ("_start", "function") in info["exports"]
    memory = info["memory_pages"]
    return start | {
        "command": runs,
        "functions": info["functions"],
        "instructions": info["instructions"],
        "instrumented_bytes": instrumented,
        "instrumenter_version": INSTRUMENTER_VERSION,
        "memory_bytes": None if memory is None else memory[0] * PAGE_BYTES,
        "memory_bytes_max": None if memory is None or memory[1] is None else memory[1] * PAGE_BYTES,
        "tables": [list(table) for table in info["tables"]],
        "features": [name for name in ("simd", "relaxed_simd", "exceptions") if info[name]],
        "start_function": info["start"],
        "initial_beyond_limit": info["initial_beyond_limit"],
        "imports": [f"{module}.{name}" for module, name in info["imports"]],
        "exports": [name for name, _ in info["exports"]],
        "blobs": [{"name": blob.name, "id": blob.id.hex(), "bytes": blob.size} for blob in blobs],
    }


def _print(path: Path, found: dict[str, Any]) -> None:

    def row(name: str, value: object) -> None:
        print(f"{name + ':':<14} {printable(str(value))}")

    row("program", found["program"])
    row("file", f"{path}, {found['bytes']:,} bytes")
    if not found["accepted"]:
        refusal = found["refusal"]
        row("refused", f"{refusal['message']} [{refusal['kind']}]")
        row("remedy", refusal["advice"])
        return
    row("code", f"{found['functions']:,} functions, {found['instructions']:,} instructions")
    row(
        "instrumented",
        f"{found['instrumented_bytes']:,} bytes, instrumenter version {found['instrumenter_version']}",
    )
    row("memory", _memory(found["memory_bytes"], found["memory_bytes_max"]))
    row("features", ", ".join(found["features"]).replace("_", " ") or "baseline only")
    row(
        "imports",
        ", ".join(name.removeprefix("wasi_snapshot_preview1.") for name in found["imports"]) or "none",
    )
    row("exports", ", ".join(found["exports"][:20]) + (" …" if len(found["exports"]) > 20 else "") or "none")
    for blob in found["blobs"]:
        row("blob", f"{blob['name']}, {blob['bytes']:,} bytes, {blob['id']}")
    if found["initial_beyond_limit"]:
        row("profile", "accepted, but its initial memory or table is too large: every run ends with status 3")
    elif not found["command"]:
        row("profile", "accepted, but not a command (no _start): `noria run` cannot run it")
    else:
        row("profile", "accepted: ready for `noria run`")


def _memory(size: int | None, most: int | None) -> str:
    if size is None:
        return "none"
    return f"{size:,} bytes initially, {'1 GiB' if most is None else f'{most:,} bytes'} at most"
