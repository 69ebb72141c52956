"""Find the long values of built-in types within globals and objects.

No code runs when such a value is loaded, and it cannot lead back to an object that holds it. A pickle may
therefore begin with it, which makes its bytes independent of its neighbours.
"""

from __future__ import annotations

import copyreg
import gc
import pickle
from collections.abc import Iterable, Sequence
from functools import partial
from types import MethodType, SimpleNamespace
from typing import Any, Final

from noria.functions.capture.buffers import WRAPPER_VALUES_MAX
from noria.native.image.origins import SCRIPT, ModuleTransferPolicy, TransferMode, module_of
from noria.native.image.sink import PickleInterrupted
from noria.native.pickling import CODE, PoolFunction
from noria.native.values.packing import PIECE_BYTES, is_framed

CONTAINERS: Final = (list, tuple, dict, set, frozenset)
HOLDERS: Final = (partial, MethodType, SimpleNamespace, PoolFunction)
HOOKS: Final = frozenset({"__reduce__", "__reduce_ex__", "__getstate__"})
VISITS_MAX: Final = 256
"""The most objects that are searched within one value, so that a large graph costs little."""


def long_plain_values(
    values: Iterable[object], origins: ModuleTransferPolicy, visited: set[int]
) -> list[object]:
    """Return the long containers of plain data in the pickles of these values, except the visited ones."""
    found: list[object] = []
    for value in values:
        queue: list[Any] = [value]
        for one in queue:
            if id(one) in visited:
                continue
            visited.add(id(one))
            if type(one) in CONTAINERS and len(one) > WRAPPER_VALUES_MAX:
                if _is_long_and_plain(one):
                    found.append(one)
            elif len(queue) < VISITS_MAX:
                queue += _pickled_parts(one, origins)[:VISITS_MAX]
    return found


def _pickled_parts(value: object, origins: ModuleTransferPolicy) -> Sequence[object]:
    """Return what a value holds, unless its pickle may leave some of that out."""
    kind = type(value)
    if kind not in CONTAINERS and kind not in HOLDERS and not _is_record(kind, origins):
        return ()
    # Unlike the attributes, the collector shows slots and items too, and runs none of the user's code.
    return gc.get_referents(value)


def _is_record(kind: type, origins: ModuleTransferPolicy) -> bool:
    """Return whether a class is the user's own, and leaves its pickle to Python."""
    if issubclass(kind, CODE) or kind in copyreg.dispatch_table:
        return False
    return all(
        HOOKS.isdisjoint(vars(base)) and origins.way(module_of(base) or SCRIPT) is TransferMode.COPY
        for base in kind.__mro__
        if base not in (object, tuple)
    )


def _is_long_and_plain(value: object) -> bool:
    meter = _FrameMeter()
    try:
        _PlainPickler(meter, 5).dump(value)
    except (PickleInterrupted, RecursionError):
        return False
    return meter.size >= PIECE_BYTES


class _FrameMeter:
    """Counts the bytes of a pickle's small values. Large ones travel on their own anyway."""

    def __init__(self) -> None:
        self.size = 0

    def write(self, data: object) -> None:
        if isinstance(data, bytes) and is_framed(data):
            self.size += len(data)


class _PlainPickler(pickle.Pickler):
    def reducer_override(self, value: object) -> Any:
        raise PickleInterrupted
