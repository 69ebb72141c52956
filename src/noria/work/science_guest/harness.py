"""Run one unit of the scientific runtime: a call, or a group of calls that share nothing."""

from __future__ import annotations

import gc
import os
import random
import sys
import time
from typing import Any, Final

from ..guest import container, harness
from ..guest.container import ARGUMENTS_TAG, FUNCTION_TAG, OUTPUT_MAGIC, MalformedArchive, Raised, Step
from ..guest.decoder import MalformedValue
from ..guest.encoder import MAX_BYTES, Encoder, encode
from ..guest.kinds import UnencodableValue
from . import codec, layout, records
from .libraries import LIBRARIES, is_library_class, library, package_of
from .loader import ScienceProgram, refusal

HOOKS: Final = [
    (owner, name, getattr(owner, name))
    for owner, name in ((harness, "encode"), (harness, "describe"), (Encoder, "instance"))
]
"""The functions that an archive's steps may wrap, with their original values."""

GARBAGE_MAX: Final = 8 << 20
"""The bytes that the finished calls of a group may hold, counting the buffers and 1 MiB for each call."""

_write_standard: Final = Encoder.other


def warm_up() -> None:
    """Extend the runtime's encoder with scientific data, before the snapshot."""
    Encoder.other = _write_other  # type: ignore[method-assign]
    library("numpy.ma")
    library("zoneinfo")


def _write_other(self: Encoder, value: object) -> None:
    kind = type(value)
    if codec.is_scalar(value):
        codec.write_scalar(self, value)
    elif codec.is_plain_array(value):
        codec.write_array(self, value, self.byte_array)
    elif form := codec.form_of(value) or (package_of(kind) in LIBRARIES and records.form_of(value)):
        codec.write_form(self, value, form)
    elif package_of(kind) == "pandas" and isinstance(value, dict | list):
        self.write(dict(value) if isinstance(value, dict) else list(value))
    elif kind is type and issubclass(value, library("numpy").generic):  # type: ignore[arg-type]
        codec.write_form(self, value, ("scalar type", library("numpy").empty(0, value)))
    elif is_library_class(kind) and not isinstance(value, BaseException):
        raise refusal(kind)
    else:
        _write_standard(self, value)


def main() -> int:
    """Run the archive on file descriptor 0 and return the exit status."""
    archive = bytearray()
    while len(archive) <= container.MAX_ARCHIVE_BYTES and (piece := os.read(0, 1 << 16)):
        archive += piece
    random.seed(os.urandom(32))
    sys.stdout = sys.stderr
    try:
        output = run(archive)
    except (MalformedArchive, MalformedValue) as error:
        print(f"noria: {error}", file=sys.stderr)
        return harness.STATUS_BAD_INPUT
    finally:
        harness.flush()
    harness.write_all(1, output)
    return harness.STATUS_RAN


def run(archive: bytearray) -> bytes:
    """Run an archive of either version and return the output. The function may write to `archive`."""
    if archive.startswith(layout.MAGIC):
        function, buffers, tail = layout.split(memoryview(archive))
    else:
        function, arguments = container.split(bytes(archive))
        buffers, tail = [], layout.Tail((), (arguments,))
    steps, entry = container.parse_part(function, FUNCTION_TAG)
    if tail.is_group:
        return _run_group(steps, entry, buffers, tail)
    return _run_call(ScienceProgram(buffers, is_last=True), steps, entry, tail.calls[0])


def _run_group(steps: tuple[Step, ...], entry: bytes, buffers: list[memoryview], tail: layout.Tail) -> bytes:
    """Build the function anew for each call, until a call raises or the group's fuel is burned."""
    # Sandbox clocks advance one nanosecond per fuel.
    start = time.perf_counter_ns()
    results: list[bytes] = []
    size, has_raised = 32, False
    calls_per_collection = max(1, GARBAGE_MAX // (sum(map(len, buffers)) + (1 << 20)))
    for number, arguments in enumerate(tail.calls, 1):
        output = _run_call(ScienceProgram(buffers, number == len(tail.calls)), steps, entry, arguments)
        has_raised = output[8:9] == b"X"
        size += len(output)
        if has_raised or size > MAX_BYTES:
            if results and tail.fuel is not None:
                break
            error = UnencodableValue(f"longer than {MAX_BYTES} bytes", "use a smaller chunksize", "results")
            return output if has_raised else _raised(error, ScienceProgram([], is_last=True))
        results.append(output[9:])
        if tail.fuel is not None and time.perf_counter_ns() - start > tail.fuel:
            break
        for owner, name, original in HOOKS:
            setattr(owner, name, original)
        # Functions and their globals form cycles, which would keep every call's copy of the data.
        if number % calls_per_collection == 0:
            gc.collect()
    return OUTPUT_MAGIC + b"G" + encode((results, None if tail.fuel is None else has_raised))


def _run_call(program: ScienceProgram, steps: tuple[Step, ...], entry: bytes, arguments: bytes) -> bytes:
    more, call = container.parse_part(arguments, ARGUMENTS_TAG, len(steps))
    try:
        program.run(steps)
        callee = program.value(entry)
        program.run(more)
        positional, named = program.value(call)
        value = callee(*positional, **named)
        data: bytes = vars(harness)["encode"](value, path="result", class_name=program.class_name)
        return OUTPUT_MAGIC + b"V" + data
    except (MalformedArchive, MalformedValue):
        raise
    except BaseException as error:
        value = positional = named = None
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_globals.get("__package__") == __package__:
            frames = frames.tb_next
        return _raised(error.with_traceback(frames), program)


def _raised(error: BaseException, program: ScienceProgram) -> bytes:
    raised = harness.describe(error, program)
    if package_of(type(error)) in LIBRARIES:
        raised = _portable(raised, type(error))
    return container.pack_raised(raised)


def _portable(raised: Raised, kind: Any) -> Raised:
    """Reduce a library's exception to its message if its text depends on state that may not arrive."""
    plain = next(base for base in kind.__mro__ if not hasattr(base.__str__, "__code__"))
    if plain is kind and raised.arguments is not None:
        return raised
    attributes = None
    if kind is library("numpy.exceptions").AxisError:
        plain, attributes = kind, encode({"_msg": raised.message, "axis": None, "ndim": None})
    name = f"{plain.__module__}:{plain.__qualname__}"
    return raised._replace(kind=name, arguments=encode((raised.message,)), attributes=attributes)
