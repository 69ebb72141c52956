"""The unit for one call of a Python script's function, and its result."""

from __future__ import annotations

import glob
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.inputs.json_values import Arguments
from noria.batch.observing import for_script
from noria.batch.results import FileResults
from noria.batch.units import ADVICE, STATUS_NAMES, UnitLimits
from noria.client.dispatch.labels import call_label
from noria.client.files.errors import FileNotSent
from noria.client.files.report import FileReport
from noria.client.files.unit_files import UnitFiles
from noria.client.futures import CallFuture
from noria.client.random_streams import RandomStreams
from noria.functions.capture.scripts import ScriptFunction, read_script
from noria.functions.capture.versions import NATIVE_SCRIPTS, VersionPair, version_notes
from noria.functions.results.decode import (
    RemoteError,
    RemoteTraceback,
    decode_result,
    file_advice,
    has_exited,
    notices_of,
)
from noria.primitives.differences import NAMES, Allowed, is_unallowed
from noria.primitives.errors import OperationError
from noria.work.runtimes import ensure_installed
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
    "file, create its folder first or name it with --writes"
)
HAVE_ADVICE: Final = (FileNotFoundError.__name__, ModuleNotFoundError.__name__)
"""These errors name a miss themselves, but an empty listing or a default may end in any other."""


@dataclass(frozen=True, slots=True)
class CallFailure:
    """The error of a failed call."""

    type: str
    message: str
    traceback: str | None = None


@dataclass(frozen=True, slots=True)
class CallResult:
    """The outcome of one call: a result, which may be None, or a failure.

    `observed` has the untrusted ``notices`` of its observers, and the files that it has ``sought``.
    """

    result: Any
    failure: CallFailure | None
    log: str
    observed: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(slots=True)
class ScriptLine:
    """A line that is to run, with the id of its record and the key of its random stream.

    `size` is that of its encoded arguments, and `is_alone` says that it must not share a unit.
    """

    number: int
    arguments: Arguments
    unit: str
    stream: bytes
    size: int
    is_alone: bool = False

    def label(self, function: str) -> str:
        """Return the name of the line's unit in logs and in a job's table of calls."""
        return f"line {self.number}: {call_label(function, *self.arguments)}"


def script_unit(path: Path, function: str, folder: UnitFolder, limits: UnitLimits) -> CallFuture[CallResult]:
    """Return the unit that calls a script's function without arguments, for `WorkerPool.put`."""
    called = folder.function(read_script(path), function)
    runtime = python_runtime(called.runtime)
    streams = RandomStreams(limits.seed)
    archive = line_archive(called, called.call((), {}), streams, 1)
    return unit_of(runtime, folder.observed(archive), limits.fuel, folder, called.versions)


def line_archive(
    called: ScriptFunction, call: bytes, streams: RandomStreams, line: int, *, as_source: bool = False
) -> bytes:
    """Give a call the random stream of its line, unless that is secret.

    The helpers become bytecode. With `as_source`, they stay as releases up to 0.5.0 sent them.
    """
    if called.keys and not streams.is_secret:
        call = called.keyed(call, streams.key(call, line), as_source=as_source)
    return call if as_source else called.compiled(call)


def python_runtime(name: str) -> ProgramSource:
    """Return a runtime, which is installed at its first use."""
    runtime = ensure_installed(name)
    return ProgramSource(runtime.program_id, runtime.path)


def unit_of(
    runtime: ProgramSource,
    archive: bytes,
    fuel: int,
    folder: UnitFolder,
    versions: Collection[VersionPair] = (),
    *,
    is_line: bool = False,
) -> CallFuture[CallResult]:
    """Create the unit for one call. A failed call resolves to a `CallResult` instead of raising."""
    files = folder.unit(archive, is_line=is_line)
    decode = partial(decode_outcome, versions=versions)
    return CallFuture(runtime, archive, fuel, decode, 0, files)


def decode_outcome(outcome: Outcome, versions: Collection[VersionPair] = ()) -> CallResult:
    """Decode a unit's outcome into a result or a failure, whose traceback names the `versions`.

    Only `reviewed` judges the call's notices.
    """
    log = outcome.log.decode(errors="replace")
    if outcome.status != Status.OK:
        name = outcome.status.name.title().replace("_", "")
        return CallResult(
            None, CallFailure(name, f"{STATUS_NAMES[outcome.status]}: {ADVICE[outcome.status]}"), log
        )
    observed = {"notices": notices_of(outcome.output)}
    try:
        text = decode_result(outcome.output, allowed=Allowed(NAMES))
        return CallResult(json.loads(text), None, log, observed)
    except RemoteError as error:
        if has_exited(outcome.output):
            return CallResult(None, None, log, observed)
        kind = error.kind.removeprefix("builtins:").replace(":", ".")
        message = error.message
        notes = version_notes(versions, error, NATIVE_SCRIPTS)
        cause = error.__cause__
    except Exception as error:
        kind = type(error).__qualname__
        message = for_script(str(error)) if is_unallowed(error) else str(error)
        cause = error.__cause__
        advice = NO_PACKAGES if type(error) is ModuleNotFoundError else _advice(error)
        notes = [advice, *version_notes(versions, error, NATIVE_SCRIPTS)]
        if not type(error).__module__.startswith(("builtins", "noria.")):
            kind = f"{type(error).__module__}.{kind}"
    ending = "".join(f"{note}\n" for note in notes if note)
    traceback = cause.text + ending if isinstance(cause, RemoteTraceback) else None
    return CallResult(None, CallFailure(kind, message, traceback), log, observed)


def reviewed(answer: CallResult, files: UnitFiles, folder: UnitFolder, line: int | None = None) -> CallResult:
    """Return a call's outcome, or a failure if it has met a difference. Its files then have no place."""
    assert folder.observer is not None
    notices = folder.observer.sifted(answer.observed.get("notices", ()))
    try:
        folder.judge(notices, files.returned, files.report, line)
    except Warning as error:
        if not is_unallowed(error):
            raise
        files.abandoned |= files.returned
        files.returned = {}
        if answer.failure is None or answer.failure.type not in HAVE_ADVICE:
            traceback = answer.failure.traceback if answer.failure else None
            failure = CallFailure(type(error).__name__, for_script(str(error)), traceback)
            return CallResult(None, failure, answer.log)
    # A later run would take the call's own result for a file that it has missed.
    own = set() if FileNotSent.__name__ in folder.allowed else set(map(glob.escape, files.returned))
    sought = [one for one in dict.fromkeys(files.report.inputs(list(files.returned))) if one not in own]
    return replace(answer, observed={"notices": notices, "sought": sought, "rooted": files.report.rooted})


def review_stored(results: FileResults, folder: UnitFolder) -> None:
    """Raise `OperationError` if an earlier run's line would now fail.

    Running it again would only replace a result that the user may still allow with the same failure.
    """
    for line, observed in results.observations():
        report = FileReport(observed["sought"], rooted=observed["rooted"], is_observed=True)
        try:
            folder.judge(observed["notices"], results.files_of(line), report, line)
        except Warning as error:
            if not is_unallowed(error):
                raise
            raise OperationError(
                f"{results.path.name} has a result for line {line} that would now fail, so choose another "
                f"--output after you have corrected this: {for_script(str(error))}"
            ) from None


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
    if answer.failure is None and (
        observed := {key: texts for key, texts in answer.observed.items() if texts}
    ):
        report["observed"] = observed
    return report | ({"log": answer.log} if answer.log else {})
