"""One call of a Python script's function in the sandbox."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.cli.run.display import (
    ADVICE,
    STATUS_NAMES,
    UnitLimits,
    UnitNotOk,
    run_unit,
    show_log,
    summary,
    writer,
)
from noria.client.futures import CallFuture
from noria.client.random_streams import RandomStreams
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line
from noria.work.capture.scripts import ScriptFunction, read_script
from noria.work.functions import RemoteError, RemoteTraceback, decode_result
from noria.work.results.decode import file_advice, has_exited
from noria.work.runtimes import ensure_installed
from noria.work.units.logs import marked
from noria.work.units.receipts import Status
from noria.work.workers import Outcome, ProgramSource

NO_PACKAGES: Final = (
    "a script gets the modules beside it and those of `noria runtime list`, but no installed package: copy a "
    "pure Python package beside the script, or send it with Executor(packages=[...])"
)
NO_OBJECTS: Final = (
    "to keep an object such as a model, write it to a file in the script and pass --output-dir; unpickle "
    "that file only if you trust the miners"
)
NO_FILE: Final = (
    "a script sees only the files that --files names, by their paths from the current folder; to write a "
    "file, create its folder first"
)


@dataclass(frozen=True, slots=True)
class CallFailure:
    """The error of a failed call."""

    type: str
    message: str
    traceback: str | None = None


@dataclass(frozen=True, slots=True)
class CallResult:
    """The outcome of one call: a result, which may be None, or a failure."""

    result: Any
    failure: CallFailure | None
    log: str


def run_script(
    path: Path, function: str, output: Path | None, folder: UnitFolder, limits: UnitLimits, *, as_json: bool
) -> None:
    """Call a function without arguments. Its return value is the output and its printed text is the log.

    Raises
    ------
    OperationError
        If the function raised an exception, or the unit's status is not ok.
    """
    called = folder.function(read_script(path), function)
    runtime = python_runtime(called.runtime)
    archive = line_archive(called, called.call((), {}), RandomStreams(limits.seed), 1)
    with writer(output) as write:
        future = unit_of(runtime, archive, limits.fuel, folder)
        run_unit(path.name, lambda pool: pool.put(future), limits.seconds)
        answer = future.result()
        if answer.failure is None and not as_json and answer.result is not None:
            write(json.dumps(answer.result, ensure_ascii=False).encode(errors="backslashreplace") + b"\n")
    record = future.record
    assert record is not None
    if as_json:
        report = result_record(answer, record.fuel, record.unit_id.hex(), future.files)
        print(json.dumps(report | {"seconds": round(record.seconds, 6)}))
    else:
        show_log(marked(record.log))
        if answer.failure is not None and answer.failure.traceback:
            show_log(answer.failure.traceback.encode(errors="backslashreplace"))
        ending = summary(record.status, record.fuel, record.seconds)
        if answer.failure is not None and record.status == Status.OK:
            ending = ending.replace(STATUS_NAMES[Status.OK], "raised an exception", 1)
        print(ending, file=sys.stderr)
    folder.save(future.files, record.unit_id)
    if answer.failure is not None:
        message = ": ".join(filter(None, (path.name, answer.failure.type, one_line(answer.failure.message))))
        raise UnitNotOk(record.status, message) if record.status != Status.OK else OperationError(message)


def line_archive(called: ScriptFunction, call: bytes, streams: RandomStreams, line: int) -> bytes:
    """Give a call the random stream of its line, which is the same in every run, unless that is secret."""
    return called.keyed(call, streams.key(call, line)) if called.keys and not streams.is_secret else call


def python_runtime(name: str) -> ProgramSource:
    """Return a runtime. Only ``python`` is installed automatically."""
    runtime = ensure_installed(name)
    return ProgramSource(runtime.program_id, runtime.path)


def unit_of(runtime: ProgramSource, archive: bytes, fuel: int, folder: UnitFolder) -> CallFuture[CallResult]:
    """Create the unit for one call. A failed call resolves to a `CallResult` instead of raising."""
    return CallFuture(runtime, archive, fuel, decode_outcome, 0, folder.unit())


def decode_outcome(outcome: Outcome) -> CallResult:
    """Decode a unit's outcome into a result or a failure."""
    log = marked(outcome.log).decode(errors="replace")
    if outcome.status != Status.OK:
        name = outcome.status.name.title().replace("_", "")
        return CallResult(
            None, CallFailure(name, f"{STATUS_NAMES[outcome.status]}: {ADVICE[outcome.status]}"), log
        )
    advice = ""
    try:
        return CallResult(json.loads(decode_result(outcome.output)), None, log)
    except RemoteError as error:
        if has_exited(outcome.output):
            return CallResult(None, None, log)
        kind = error.kind.removeprefix("builtins:").replace(":", ".")
        message = error.message
        cause = error.__cause__
    except Exception as error:
        kind, message, cause = type(error).__qualname__, str(error), error.__cause__
        advice = NO_PACKAGES if type(error) is ModuleNotFoundError else _advice(error)
        if not type(error).__module__.startswith(("builtins", "noria.")):
            kind = f"{type(error).__module__}.{kind}"
    traceback = cause.text + (advice and f"{advice}\n") if isinstance(cause, RemoteTraceback) else None
    return CallResult(None, CallFailure(kind, message, traceback), log)


def _advice(error: Exception) -> str:
    if type(error) is TypeError and str(error).startswith("JSON has no form for"):
        return NO_OBJECTS
    return NO_FILE if type(error) is FileNotFoundError else file_advice(error)


def result_record(answer: CallResult, fuel: int, unit: str, files: Iterable[str]) -> dict[str, Any]:
    """Return a call's result or error, fuel, unit id, returned files and log as JSON values."""
    report: dict[str, Any] = {}
    if answer.failure is None:
        report["result"] = answer.result
    else:
        report["error"] = {"type": answer.failure.type, "message": answer.failure.message}
        if answer.failure.traceback:
            report["error"]["traceback"] = answer.failure.traceback
    report |= {"fuel": fuel, "unit": unit}
    if names := sorted(files):
        report["files"] = names
    return report | ({"log": answer.log} if answer.log else {})
