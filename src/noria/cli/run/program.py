"""One run of a WebAssembly program: stdin is the input, stdout the output, stderr the log."""

from __future__ import annotations

import base64
import json
import sys
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.tasks import ProgramTask
from noria.cli.run.display import (
    STATUS_NAMES,
    UnitLimits,
    UnitNotOk,
    read_input,
    run_unit,
    show_log,
    summary,
    writer,
)
from noria.client.futures import CallFuture
from noria.client.random_streams import RandomStreams
from noria.primitives.errors import BadArgument
from noria.work.attachments import attachments
from noria.work.preludes.patch_code import warn_if_unpatched
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import blob_id, program_id
from noria.work.units.logs import marked
from noria.work.units.receipts import Status
from noria.work.workers import Outcome, ProgramSource, UnitFuture

MODULE_BYTES_MAX: Final = 256 << 20
INPUT_BYTES_MAX: Final = 256 << 20
MAGIC: Final = b"\0asm"


def run_program(
    path: Path, task: ProgramTask, folder: UnitFolder, limits: UnitLimits, *, as_json: bool
) -> None:
    """Run a program once and write its output.

    Raises
    ------
    UnitNotOk
        If the unit's status is not ok.
    InvalidProgram, MachineFailure, CacheFailure
        If the program could not run.
    """
    module = read_module(path)
    output = task.output
    given = read_input(task.input, INPUT_BYTES_MAX)
    source = _source(module, path.resolve())
    if source.id == pinned(SCIENCE).program_id:
        warn_if_unpatched(given)
    fuel = limits.fuel
    if limits.seed is not None and b"random_get" in module:
        fuel -= RandomStreams(limits.seed).fuel_offset(source.id + blob_id(given), fuel)
    with writer(output) as write:
        future = CallFuture(source, given, fuel, lambda outcome: outcome, 0, folder.unit())
        run_unit(path.name, lambda pool: pool.put(future), limits.seconds)
        outcome = future.result()
        if outcome.status == Status.OK and (output is not None or not as_json):
            write(outcome.output)
    if as_json:
        files = {"files": sorted(future.files)} if future.files else {}
        print(json.dumps(unit_report(future, outcome, with_output=output is None) | files))
    else:
        show_log(marked(outcome.log))
        print(summary(outcome.status, outcome.fuel, outcome.seconds), file=sys.stderr)
    folder.save(future.files, future.receipt.unit_id, task.files)
    require_ok(path.name, outcome.status)


def require_ok(name: str, status: Status) -> None:
    """Raise `UnitNotOk` for any other status."""
    if status != Status.OK:
        raise UnitNotOk.of(name, status)


def _source(module: bytes, path: Path) -> ProgramSource:
    """Locate a program's blobs, if it has any: in an installed model that has them all, or else beside it."""
    needed = {blob.id for blob in attachments(module)}
    if not needed:
        return ProgramSource(program_id(module), path)
    from noria.inference.models.store import ModelStore

    models = ModelStore().installed()
    folders = (model.folder for model in models if needed <= {model.model_id, model.tokeniser_id})
    return ProgramSource(program_id(module), path, next(folders, path.parent))


def is_program(target: Path) -> bool:
    """Return whether a file is WebAssembly rather than Python. Its magic bytes override its suffix."""
    if target.is_dir():
        raise BadArgument(f"{target} is a folder: pass a WebAssembly program or a Python script")
    if target.exists() and not target.is_file():
        raise BadArgument(f"{target} is not a regular file and cannot be read twice: save it to a file")
    with target.open("rb") as stream:
        start = stream.read(4)
    if start == MAGIC or target.suffix == ".wasm":
        return True
    if target.suffix in (".py", ".pyw"):
        return False
    hint = (
        "compile the text format with wat2wasm"
        if target.suffix == ".wat"
        else "a script's name must end in .py"
    )
    raise BadArgument(f"{target} is neither a WebAssembly program nor a Python script: {hint}")


def read_module(path: Path) -> bytes:
    """Read a module of at most `MODULE_BYTES_MAX` bytes."""
    with path.open("rb") as stream:
        module = stream.read(MODULE_BYTES_MAX + 1)
    if len(module) > MODULE_BYTES_MAX:
        raise BadArgument(
            f"{path} exceeds the program size limit of {MODULE_BYTES_MAX} bytes: pass a smaller module"
        )
    return module


def unit_report(future: UnitFuture[Outcome], outcome: Outcome, *, with_output: bool) -> dict[str, Any]:
    """Return the JSON fields that describe a finished unit."""
    record = future.record
    assert record is not None
    report: dict[str, Any] = {
        "status": int(outcome.status),
        "ending": STATUS_NAMES[outcome.status],
        "fuel": outcome.fuel,
        "seconds": round(outcome.seconds, 6),
        "program": future.program.id.hex(),
        "unit": record.unit_id.hex(),
        "output_id": record.output_id.hex(),
        "output_bytes": len(outcome.output),
        "log": marked(outcome.log).decode(errors="replace"),
    }
    return report | (output_fields(outcome.output) if with_output and outcome.status == Status.OK else {})


def output_fields(output: bytes) -> dict[str, str]:
    """Return the JSON field for an output: text if it is UTF-8, otherwise base64."""
    try:
        return {"output": output.decode()}
    except UnicodeDecodeError:
        return {"output_base64": base64.b64encode(output).decode()}
