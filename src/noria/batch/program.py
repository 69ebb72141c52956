"""The unit of a WebAssembly program on this machine, and its report."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.unit_io import read_input
from noria.batch.units import STATUS_NAMES, UnitLimits
from noria.client.futures import CallFuture
from noria.client.random_streams import RandomStreams
from noria.client.wasm.inspection import read_module
from noria.functions.preludes.patch_code import warn_if_unpatched
from noria.primitives.errors import BadArgument
from noria.work.attachments import attachments
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import blob_id, program_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome, ProgramSource, UnitFuture

INPUT_BYTES_MAX: Final = 256 << 20
MAGIC: Final = b"\0asm"


def program_unit(
    path: Path,
    input_file: str | None,
    folder: UnitFolder,
    limits: UnitLimits,
    streams: RandomStreams | None = None,
) -> CallFuture[Outcome]:
    """Read a program and its input, and return their unit for `WorkerPool.put`.

    Units that share `streams` get different random numbers, even for equal inputs.
    """
    module = read_module(path)
    given = read_input(input_file, INPUT_BYTES_MAX)
    source = _source(module, path.resolve())
    if source.id == pinned(SCIENCE).program_id:
        warn_if_unpatched(given)
    fuel = limits.fuel
    if b"random_get" in module:
        fuel -= (streams or RandomStreams(limits.seed)).fuel_offset(source.id + blob_id(given), fuel)
    return CallFuture(source, given, fuel, lambda outcome: outcome, 0, folder.unit())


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
        "log": outcome.log.decode(errors="replace"),
    }
    return report | (output_fields(outcome.output) if with_output and outcome.status == Status.OK else {})


def output_fields(output: bytes) -> dict[str, str]:
    """Return the JSON field for an output: text if it is UTF-8, otherwise base64."""
    try:
        return {"output": output.decode()}
    except UnicodeDecodeError:
        return {"output_base64": base64.b64encode(output).decode()}
