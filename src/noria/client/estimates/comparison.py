"""Compare results from the sandbox or a jail with results from the user's own interpreter."""

from __future__ import annotations

import contextlib
import gc
import multiprocessing
import os
import signal
import sys
import traceback
import warnings
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from reprlib import Repr
from typing import TYPE_CHECKING, Any, Final

import msgspec

from noria.client.errors import OutOfFuel, UnitFailed
from noria.client.estimates.mismatch import CHUNK, CLOSED, OVERFLOW, ROUNDING, TYPE
from noria.client.estimates.value_difference import first_mismatch
from noria.client.files.errors import NeedsOwnUnit
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.functions.results.decode import RemoteError
from noria.primitives.system import is_linux
from noria.primitives.text import printable
from noria.work.workers import MachineFailure

if TYPE_CHECKING:
    from multiprocessing.connection import Connection
    from multiprocessing.process import BaseProcess

    from noria.client.estimates.fresh_interpreter import FreshInterpreter
    from noria.client.futures import CallFuture
    from noria.client.network_futures import NetworkFuture

SANDBOX: Final = "sandbox"
JAIL: Final = "jail"
WAIT_SECONDS: Final = 60.0
"""A native call may take this long, plus `WAIT_FACTOR` times its time in the sandbox."""
WAIT_FACTOR: Final = 10
SHOWN: Final = 10
"""Maximum number of differences to print."""
SHOWN_LETTERS: Final = 200
"""Maximum number of characters to print per value."""
ADVICE: Final = {
    OVERFLOW: "Indices and counts have 32 bits in the sandbox: use astype('int64') before arithmetic.",
    "": "Results may differ because the function uses time, random numbers, files, the environment, or "
    "state from an earlier call, or because the sandbox has other versions.",
    CHUNK: "Calls that share a unit affect each other: keep no state between calls, or pass chunksize=1.",
    TYPE: "A narrower type can overflow with larger inputs: choose the type with astype.",
    ROUNDING: "The last digits of floats depend on the library's build. All miners give the same ones.",
    CLOSED: "A Remote is not compared with the native object: compare its answers, such as predictions.",
}
"""Advice for each cause, the most serious first."""
JAIL_ADVICE: Final = ADVICE | {
    OVERFLOW: ADVICE[""],
    ROUNDING: "The last digits of floats may depend on the number of threads, which follows cores_per_call.",
}

_short = Repr()
_short.maxstring = _short.maxother = _short.maxlong = SHOWN_LETTERS // 2


@dataclass(frozen=True, slots=True)
class Difference:
    """A call that gave different results on Noria and in this interpreter. Values are abbreviated.

    Parameters
    ----------
    argument
        The call's argument.
    native, sandbox
        The results in this interpreter and on Noria, or ``raises …`` for an exception.
    place
        Where the results first differ, such as ``result['x'][3]``; empty if they differ as a whole.
    native_part, sandbox_part
        The two values at that position.
    cause
        ``"32-bit overflow"``, ``"different type"``, ``"rounding"``, ``"closed object"`` or ``"in a chunk"``;
        empty if unknown.
    where
        Where Noria ran the call: ``"sandbox"``, or ``"jail"`` for `NativeExecutor`.
    """

    argument: str
    native: str
    sandbox: str
    place: str = ""
    native_part: str = ""
    sandbox_part: str = ""
    cause: str = ""
    where: str = SANDBOX

    def __str__(self) -> str:
        start = f"argument {self.argument}: "
        end = f" ({self.cause})" if self.cause else ""
        if not self.place:
            return f"{start}{self.native} here, {self.sandbox} in the {self.where}{end}"
        return f"{start}{self.place} is {self.native_part} here, {self.sandbox_part} in the {self.where}{end}"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The outcome of repeating Noria's calls in this interpreter.

    Parameters
    ----------
    compared
        Number of compared calls. The comparison stops after a native call that hangs or exits.
    differences
        The calls whose results differ.
    """

    compared: int
    differences: tuple[Difference, ...]

    def __str__(self) -> str:
        if not self.differences:
            return f"{self.compared} results compared with this interpreter: all equal"
        lines = [f"{self.compared} results compared with this interpreter: {len(self.differences)} different"]
        ranked = sorted(self.differences, key=lambda each: list(ADVICE).index(each.cause))
        lines += [f"  {difference}" for difference in ranked[:SHOWN]]
        if len(self.differences) > SHOWN:
            lines.append(f"  and {len(self.differences) - SHOWN} more")
        advice = JAIL_ADVICE if ranked[0].where == JAIL else ADVICE
        lines += dict.fromkeys(advice[difference.cause] for difference in ranked)
        return "\n".join(lines)


@dataclass(frozen=True, slots=True)
class SampleCall:
    """A call that has finished in the sandbox or a jail.

    Parameters
    ----------
    argument
        The call's argument.
    result, error
        Its return value or exception.
    seconds
        Its running time.
    """

    argument: object
    result: object
    error: BaseException | None
    seconds: float


def sample_call(argument: object, future: CallFuture[Any] | NetworkFuture[Any]) -> SampleCall:
    """Wait for a call and return its outcome.

    Raises
    ------
    UnitFailed, MachineFailure, CancelledError
        If the call neither returned nor raised.
    """
    error = future.exception()
    if isinstance(error, UnitFailed | MachineFailure):
        raise error
    return SampleCall(argument, future.result() if error is None else None, error, future.seconds)


def compare_calls(
    function: Callable[[Any], Any],
    calls: Sequence[SampleCall],
    setup: CallSetup = NO_SETUP,
    where: str = SANDBOX,
    run_chunk: Callable[[], Sequence[object]] | None = None,
) -> Comparison:
    """Repeat the calls, in order, in a fork of this process and compare the results.

    In a fork the function sees the current state, but cannot change this process's memory or hang it. Its
    printed output is discarded. On macOS a new interpreter takes the fork's place, so the function does not
    see what this process has changed in imported modules.

    `run_chunk` runs all calls again as one unit, in which they share more state. It is None if a map would
    not group them either.
    """
    receiver, sender = multiprocessing.Pipe(duplex=False)
    try:
        with sender:
            process = _start(function, calls, setup, sender)
    except BaseException:
        receiver.close()
        raise
    differences: list[Difference] = []
    compared = 0
    try:
        for call in calls:
            found, is_alive = _next_answer(process, receiver, call)
            compared += 1
            differences += [found] if found else []
            if not is_alive:
                break
    finally:
        process.kill()
        process.join()
        process.close()
        receiver.close()
    # An exception would replace the whole chunk.
    if run_chunk and len(calls) > 1 and not differences and all(call.error is None for call in calls):
        differences = _chunk_differences(calls, run_chunk)
    return Comparison(compared, tuple(replace(each, where=where) for each in differences))


def _chunk_differences(
    calls: Sequence[SampleCall], run_chunk: Callable[[], Sequence[object]]
) -> list[Difference]:
    """Compare a chunk's results with those of the single calls, which have proved equal to the fork's."""
    try:
        results = run_chunk()
    except (OutOfFuel, NeedsOwnUnit):
        # A map would split such a chunk, or report the same error.
        return []
    except MachineFailure:
        raise
    except Exception as error:
        sample = _text([call.argument for call in calls])
        return [Difference(sample, "no error", _outcome(None, error), cause=CHUNK)]
    found = (
        _difference(_text(call.argument), replace(call, result=result), call.result, None)
        for call, result in zip(calls, results, strict=True)
    )
    return [replace(each, cause=CHUNK) for each in found if each is not None]


def _start(
    function: Callable[[Any], Any], calls: Sequence[SampleCall], setup: CallSetup, sender: Connection
) -> BaseProcess | FreshInterpreter:
    if not is_linux():
        from noria.client.estimates.fresh_interpreter import FreshInterpreter

        return FreshInterpreter(_make_calls, (function, calls, setup), sender)
    context = multiprocessing.get_context("fork")
    process = context.Process(target=_make_calls, args=(function, calls, setup, sender), name="noria-compare")
    with warnings.catch_warnings():
        # Python warns that the child may deadlock on another thread's lock. Every wait for it has a timeout.
        warnings.simplefilter("ignore", DeprecationWarning)
        process.start()
    return process


def _next_answer(
    process: BaseProcess | FreshInterpreter, receiver: Connection, call: SampleCall
) -> tuple[Difference | None, bool]:
    """Wait for the comparison of one call; also return whether the child can continue."""
    limit = WAIT_SECONDS + WAIT_FACTOR * call.seconds
    from multiprocessing.connection import wait

    ready = wait([receiver, process.sentinel], limit)
    if receiver in ready or receiver.poll():
        with contextlib.suppress(EOFError, OSError):
            return msgspec.json.decode(receiver.recv_bytes(), type=Difference | None), True
    if ready:
        process.join()
        code = process.exitcode or 0
        native = f"ends the interpreter ({signal.Signals(-code).name if code < 0 else f'exit code {code}'})"
    else:
        native = f"does not end within {limit:.0f} seconds"
    return Difference(_text(call.argument), native, _outcome(call.result, call.error)), False


def _make_calls(
    function: Callable[[Any], Any], calls: Sequence[SampleCall], setup: CallSetup, sender: Connection
) -> None:
    """Run the calls in the child process and send each comparison to the parent."""
    try:
        # Do not finalise the parent's garbage in the child.
        gc.freeze()
        _drop_output()
        os.environ.update(setup.env)
        if setup.initializer is not None:
            setup.initializer(*setup.initargs)
        for call in calls:
            # The function may change its argument.
            argument = _text(call.argument)
            result = None
            error = None
            try:
                result = function(call.argument)
            except BaseException as raised:
                error = raised
            try:
                answer = msgspec.json.encode(_difference(argument, call, result, error))
            except Exception as failure:
                native = f"a result that cannot be compared ({type(failure).__name__})"
                shown = Difference(argument, native, _outcome(call.result, call.error))
                answer = msgspec.json.encode(shown)
            sender.send_bytes(answer)
    finally:
        # Skip the parent's exit handlers.
        os._exit(0)


def _drop_output() -> None:
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, 1)
    os.dup2(nothing, 2)
    sys.stdout = sys.stderr = os.fdopen(nothing, "w", encoding="utf-8")


def _difference(
    argument: str, call: SampleCall, result: object, error: BaseException | None
) -> Difference | None:
    """Compare a result or exception with that of the sandbox."""
    if isinstance(call.error, RemoteError) and error is not None and _is_kind(error, call.error):
        return None
    place = "result" if error is None and call.error is None else "error"
    native = result if error is None else error
    sandbox = call.result if call.error is None else call.error
    found = first_mismatch(native, sandbox, place)
    if found is None:
        return None
    shown = argument, _outcome(result, error), _outcome(call.result, call.error)
    if found.place == place:
        return Difference(*shown, cause=found.cause)
    return Difference(*shown, found.place, _text(found.first), _text(found.second), found.cause)


def _is_kind(error: BaseException, remote: RemoteError) -> bool:
    """Return whether an exception has the type name and message of a `RemoteError`."""
    kind = f"{type(error).__module__}:{type(error).__qualname__}"
    return (remote.kind, remote.message) == (kind, printable(str(error)))


def _outcome(result: object, error: BaseException | None) -> str:
    if error is None:
        return _text(result)
    first = traceback.format_exception_only(error)[0].strip().splitlines()[0]
    return _cut(f"raises {printable(first)}")


def _text(value: object) -> str:
    return _cut(printable(_short.repr(value)))


def _cut(text: str) -> str:
    return text if len(text) <= SHOWN_LETTERS else f"{text[:SHOWN_LETTERS]}…"
