"""Give each scientific call of a group the function's data as it was sent, and build it anew only if needed.

This is the part of `group_guest` that plain units do not carry. Both run in one namespace, in compiled form.
After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import gc
import sys
import time
from functools import partial
from operator import is_
from types import CellType, CodeType, FunctionType
from typing import Any

np: Any = sys.modules.get("numpy")
science: Any = sys.modules.get("noria_work.science_guest.harness")

NUMBERS = {int, float, bool, type(None)}
IMMUTABLE = {*NUMBERS, complex, str, bytes, range, CodeType}
STATE_HOOKS = {"__slots__", "__new__", "__del__", "__setstate__", "__reduce__", "__reduce_ex__"}
NUMBER_BYTES_MAX = 32
"""The size that each result in a list of numbers counts as. A larger integer is encoded alone."""
HEADER_BYTES = 9
"""The runtime counts each result with the header of an output."""
# Beyond these limits, comparing a function's data costs more fuel than building it anew.
PARTS_MAX = 2000
ARRAY_BYTES_MAX = 1_048_576


def call_apart(function: Any, calls: Any, count: int, harness: Any, group: Any) -> Any:
    """Add the results of the calls to the group's, except the last one, which this returns.

    `harness` and `group` are the variables of `_run_call` and `_run_group`. These handle an exception, and
    after an early return they find the same limit exceeded, and end the unit.
    """
    tail = group["tail"]
    results = group["results"]
    size = group["size"]
    calls_per_collection = group["calls_per_collection"]
    end = None if tail.fuel is None else group["start"] + tail.fuel
    # The group's last part has the steps that each build needs, without those that install the preludes.
    preludes = science.container.parse_part(tail.calls[-1], science.ARGUMENTS_TAG, len(harness["steps"]))[0]
    # No packed argument names a type of integers, which `intent` would search the columns for.
    harness["arguments"] = b""
    is_unchanged = _watch(function, harness["program"], harness["steps"])
    numbers: list[Any] = []
    if is_unchanged:
        # The collections below then visit only what the calls have left, and not all rows and results.
        gc.freeze()
    for number, call in enumerate(calls, 1):
        value = function(*(_decode(call, harness) if type(call) is bytes else call))
        if number == count or (end and time.perf_counter_ns() > end):
            break
        is_reusable = is_unchanged and is_unchanged()
        # The preludes have nothing to add to a number from a call that has changed nothing.
        if is_reusable and type(value) in NUMBERS and value.__sizeof__() <= NUMBER_BYTES_MAX:
            data = None
        elif is_reusable and type(value) is np.float64:
            data = science.encode(value)
        else:
            data = science.harness.encode(value, path="result", class_name=harness["program"].class_name)
        size += HEADER_BYTES + len(data) if data else NUMBER_BYTES_MAX
        if size > science.MAX_BYTES:
            break
        if data:
            results.append(data)
            numbers = []
        else:
            if not numbers:
                results.append(numbers)
            numbers.append(value)
        value = None
        if not number % calls_per_collection:
            gc.collect()
        if not is_reusable:
            # A function that has changed its data will probably do so again, so the comparisons end.
            is_unchanged = function = None
            function = _build(harness, preludes)
    group["size"] = size
    return value


def _decode(call: bytes, harness: Any) -> Any:
    """Return a new copy of a call's arguments, and let `intent` search only these."""
    program = harness["program"]
    harness["arguments"] = call
    # `intent` keeps its findings for as long as this list is the same object.
    program.objects = program.objects.copy()
    return program.value(call)[0]


def _build(harness: Any, preludes: Any) -> Any:
    """Build the function as the runtime does for each part of a group."""
    for hook in science.HOOKS:
        setattr(*hook)
    program = harness["program"] = science.ScienceProgram(harness["program"].buffers, is_last=False)
    program.run(harness["steps"])
    function = program.value(harness["entry"])
    program.run(preludes)
    return function


def _watch(function: Any, program: Any, steps: Any) -> Any:
    """Return a test of whether all that the steps have built is still as now, or None if none is certain."""
    found = _mutable_parts(function, program, steps)
    if not found or not all(_is_lasting(program, step[1]) for step in steps if step[0] == "call"):
        return None
    holders, arrays = found
    old_parts = gc.get_referents(*holders)
    # `get_referents` omits the keys that are strings, and does not show where a list ends.
    tables = [one for one in holders if type(one) is dict]
    lists = [one for one in holders if type(one) is list]
    old_lengths = [*map(len, lists)]
    old_keys = [*map(tuple, tables)]
    old_layouts = _layouts(arrays)
    old_words = _words(arrays)
    # A call's warning replaces this function.
    old_encode = science.harness.encode

    def is_unchanged() -> bool:
        parts = gc.get_referents(*holders)
        if len(parts) != len(old_parts) or not all(map(is_, parts, old_parts)):
            return False
        if arrays and (_layouts(arrays) != old_layouts or np.count_nonzero(_words(arrays) != old_words)):
            return False
        if lists and [*map(len, lists)] != old_lengths:
            return False
        return science.harness.encode is old_encode and [*map(tuple, tables)] == old_keys

    return is_unchanged


def _layouts(arrays: Any) -> Any:
    return [(one.dtype, one.shape, one.strides, one.flags.num) for one in arrays]


def _words(arrays: Any) -> Any:
    """Copy the arrays' memory as 8-byte words, which cost far less fuel to compare than bytes."""
    data = b"".join([*[memoryview(one).tobytes("A") for one in arrays], bytes(7)])
    return np.frombuffer(data, np.int64, len(data) // 8)


def _mutable_parts(function: Any, program: Any, steps: Any) -> Any:
    """Return the containers and the arrays that the steps have built, or None if there is anything else."""
    # A new build would share what it imports too. The modules of Noria's helpers hold no data of a call.
    shared: list[Any] = [__builtins__]
    parts = [function]
    for step, made in zip(steps, program.objects, strict=False):
        if step[0] == "module":
            shared += made, made.__builtins__
            (shared if step[1] == "noria_calls" else parts).append(vars(made))
        else:
            (shared if step[0] == "import" else parts).append(made)
    seen = set(map(id, shared))
    holders = []
    arrays = []
    for one in parts:
        kind = type(one)
        if kind in IMMUTABLE or id(one) in seen or issubclass(kind, np.number):
            continue
        seen.add(id(one))
        if kind is np.ndarray and one.dtype.kind in "biufc" and not one.dtype.metadata:
            arrays.append(one)
        elif kind in (dict, list, tuple, frozenset, FunctionType, CellType, partial):
            holders.append(one)
            # A `partial` refers to its class.
            parts += [part for part in gc.get_referents(one)[:PARTS_MAX] if part is not kind]
        elif id(kind) in seen and _is_plain_class(kind):
            # Optimisers wrap the user's function in an instance of such an imported class.
            holders.append(one)
            parts += vars(one), *vars(one).values()
        else:
            return None
        if len(parts) >= PARTS_MAX:
            return None
    return (holders, arrays) if sum(one.nbytes for one in arrays) <= ARRAY_BYTES_MAX else None


def _is_plain_class(kind: type) -> bool:
    """Return whether a class is written in Python, and its instances are nothing but their ``__dict__``."""
    names = vars(kind)
    return kind.__bases__ == (object,) and "__firstlineno__" in names and STATE_HOOKS.isdisjoint(names)


def _is_lasting(program: Any, call: bytes) -> bool:
    """Return False for a step that may set a library's state, which each call must find as it was sent."""
    # These texts mark the compiled forms of the patches and of `extend`.
    if b"VPACKED\n" in call or b"cnoria_calls\nextend\n" in call:
        return True
    callee = program.value(call)[0]
    is_helper = type(callee) is FunctionType and callee.__module__ == "noria_calls"
    unpickle = sys.modules["noria_work.science_guest.loader"].unpickle
    return callee is partial or callee is unpickle or (is_helper and callee.__name__ == "extend")
