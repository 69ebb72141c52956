"""Run the calls of a group, whose arguments arrive as columns. `noria.work.preludes.groups` explains it.

The harnesses are pinned and have no hooks for this, so the code reads and sets their local variables. Units
carry this module in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import io
import pickle
import sys
import time
from types import FunctionType
from typing import Any

ATOMS = {int, float, complex, str, bytes, bool, type(None)}
RESULTS_BYTES_MAX = 8_388_608
"""Twice what a chunk aims for, so that results which suddenly grow exceed neither output nor memory."""


def install(frame: Any) -> None:
    """Make the harness call a loop in place of the function that it has built."""
    while "callee" not in frame.f_locals:
        frame = frame.f_back
    harness = frame.f_locals
    # A list lets the loop free the function and its data.
    built = [harness["callee"]]

    def run(turns: Any, is_ragged: bool, columns: Any, fuel: Any, is_shared: bool) -> Any:
        count = len(columns[0])
        calls = _calls(turns, is_ragged, columns)
        # A scientific unit has loaded `rebuild_guest` too.
        if call_apart := globals().get("call_apart"):
            return call_apart(built.pop(), calls, count, harness, frame.f_back.f_locals)
        if fuel is None:
            return [built[0](*call) for call in calls]
        return call_together(built[0], calls, fuel, is_shared)

    harness["callee"] = run


def _calls(turns: Any, is_ragged: bool, columns: Any) -> Any:
    """Yield each call's arguments, and keep none of them. Taking a turn begins the call's random stream."""
    rows = list(columns[0] if is_ragged else zip(*columns, strict=True))
    columns.clear()
    rows.reverse()
    return (rows.pop() for _ in turns)


def call_together(function: Any, calls: Any, fuel: int, is_shared: bool) -> tuple[list[Any], bool]:
    """Run an automatic chunk of the plain runtime. Return its results, and whether the next call raised.

    It restores a result that a later call has changed, such as a reused list. It ends after a result that it
    could not restore and, with `is_shared`, after a call that has changed its arguments.
    """
    # Sandbox clocks advance one nanosecond per fuel.
    clock = time.perf_counter_ns
    end = clock() + fuel
    has_raised = False
    room = RESULTS_BYTES_MAX
    results: list[Any] = []
    copies: dict[int, bytes] = {}
    for call in calls:
        before = is_shared and _pickled(call)
        try:
            result = function(*call)
        except Exception:
            if not results:
                raise
            has_raised = True
            break
        results.append(result)
        if type(result) in ATOMS:
            room -= result.__sizeof__()
        elif copy := _pickled(result):
            copies[len(results) - 1] = copy
            room -= len(copy)
        else:
            break
        if (is_shared and (not before or _pickled(call) != before)) or room < 0 or clock() > end:
            break
    for position, copy in copies.items():
        if position + 1 < len(results) + has_raised and _pickled(results[position]) != copy:
            results[position] = _CopyReader(io.BytesIO(copy)).load()
    return results, has_raised


_code: dict[int, Any] = {}
"""The functions and classes that pickles refer to, by `id`. The name `breakpoint` stands for a lookup."""


class _CopyWriter(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, (type, FunctionType)):
            return NotImplemented
        _code[id(value)] = value
        return breakpoint, (id(value),)


class _CopyReader(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return _code.get if name == "breakpoint" else super().find_class(module, name)


def _pickled(value: Any) -> bytes:
    file = io.BytesIO()
    try:
        _CopyWriter(file, 4).dump(value)
    except Exception:
        return b""
    return file.getvalue()


if __name__ == "noria_groups":
    # Tracebacks omit the frames of the harness's package.
    __package__ = "noria_guest"
    install(sys._getframe())
