"""Keep the calls of an automatic chunk from changing each other's arguments and results.

The scientific runtime does that itself. In the plain one, a chunk is one call of `CALL_ISOLATED`.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterable
from types import FunctionType, ModuleType
from typing import Any, Final

from noria.work.capture.recipes import guest_function, sent_from
from noria.work.guest.encoder import SCALARS


@sent_from("chunks.py", 1)
def _call_apart(
    function: Callable[..., Any], calls: Iterable[Any], fuel: int, is_shared: bool
) -> tuple[list[Any], bool]:
    from time import perf_counter_ns

    end, has_raised = perf_counter_ns() + fuel, False
    room = 8 << 20
    results: list[Any] = []
    marks: dict[int, bytes] = {}
    code: dict[int, Any] = {}
    kinds: list[Any] = []

    def refer(_: Any, value: Any) -> Any:
        if isinstance(value, (type, type(refer))):
            code[id(value)] = value
            return breakpoint, (id(value),)
        return NotImplemented

    def find(self: Any, module: str, name: str) -> Any:
        return code.get if name == "breakpoint" else super(type(self), self).find_class(module, name)

    def mark(value: Any) -> bytes:
        if not kinds:
            pickle = __import__("_pickle")
            kinds.append(type("Writer", (pickle.Pickler,), {"reducer_override": refer}))
            kinds.append(type("Reader", (pickle.Unpickler,), {"find_class": find}))
            kinds.append(__import__("io").BytesIO)
        try:
            kinds[0](file := kinds[2](), 4).dump(value)
        except Exception:
            return b""
        return bytes(file.getvalue())

    for call in calls:
        before = is_shared and mark(call)
        try:
            results.append(function(*call))
        except Exception:
            if not results:
                raise
            has_raised = True
            break
        if type(results[-1]) not in (int, float, str, bytes, bool, type(None)):
            if not (marked := mark(results[-1])):
                break
            marks[len(results) - 1] = marked
            room -= len(marked)
        else:
            room -= results[-1].__sizeof__()
        if (is_shared and (not before or mark(call) != before)) or room < 0 or perf_counter_ns() > end:
            break
    for position, marked in marks.items():
        if position + 1 < len(results) + has_raised and mark(results[position]) != marked:
            results[position] = kinds[1](kinds[2](marked)).load()
    return results, has_raised


CALL_ISOLATED: Final = guest_function(_call_apart)
"""Acts like `CALL_SOME`, but restores a result that a later call has changed, such as a reused list.

The unit ends after a result that it could not restore and, with `is_shared`, after a call that has changed
its arguments. It also ends after 8 MiB of results, twice what a chunk aims for, so that results which
suddenly grow exceed neither the output nor the memory.
"""


def share_objects(calls: Iterable[tuple[Any, ...]]) -> bool:
    """Return whether an object that may change is among the arguments of two calls."""
    owners: dict[int, int] = {}
    for position, call in enumerate(calls):
        waiting = [value for value in call if type(value) not in SCALARS]
        while waiting:
            value = waiting.pop()
            if id(value) in owners:
                if owners[id(value)] != position:
                    return True
            elif not isinstance(value, type | FunctionType | ModuleType):
                owners[id(value)] = position
                waiting += [part for part in gc.get_referents(value) if type(part) not in SCALARS]
    return False
