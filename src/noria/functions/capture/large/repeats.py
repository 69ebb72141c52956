"""Let the calls of one unit of the plain runtime share a long value, instead of each holding a copy.

A walk finds shared lists by itself, but only after it has encoded every copy. It never looks for repeated
bytes, text and tuples, because they have no identity to preserve.
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.buffers import GROUP_BUFFER_MIN, WRAPPER_VALUES_MAX
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.work.guest import container
from noria.work.guest.encoder import SCALARS

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

STRINGS: Final = frozenset({bytes, str, bytearray})
TRACKED: Final = frozenset({list, dict, set})
"""The containers that a walk can rebuild as one object."""
CONTAINERS: Final = TRACKED | {tuple, frozenset}
APART_MAX: Final = 4
"""Values with steps of their own take two of an order's 16 parts each, so a longer list stays whole."""
DEPTH_MAX: Final = 4
"""This reaches the attribute of an object in a tuple. A deeper search would slow maps of nested items."""


def repeated_values(calls: Sequence[Sequence[Any]], *, is_isolated: bool) -> dict[int, object]:
    """Return the long values that occur more than once among some calls, by `id`.

    Equal bytes or texts map to the first of them. Calls share a byte array only if their unit `is_isolated`,
    and so ends when one of them changes it.
    """
    firsts: dict[object, object] = {}
    found: dict[int, object] = {}
    counts: Counter[int] = Counter()
    for value in _long_values(calls):
        kind = type(value)
        if is_isolated or kind is not bytearray:
            first = firsts.setdefault((kind, value), value) if kind in (bytes, str) else value
            found[id(value)] = first
            counts[id(first)] += 1
    return {key: first for key, first in found.items() if counts[id(first)] > 1 and _is_sharable(first)}


def share_objects(calls: Sequence[Sequence[Any]]) -> bool:
    """Return whether an object that may change is among the arguments of two calls."""
    if SCALARS.issuperset(map(type, chain.from_iterable(calls))):
        return False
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


def visit_repeated(graph: FunctionCapture, value: Any) -> int:
    """Return the step of one of the `repeated_values` that is not `TRACKED`, and add it if it is new."""
    if id(value) in graph.numbers:
        return graph.numbers[id(value)]
    if type(value) is frozenset:
        graph.seen.sets.append(value)
    # The format has no step for a constant, so this one computes ``min([value])``.
    least = StepRef(graph.add((container.IMPORT, "builtins", "min")))
    return graph.add((container.CALL, encode_with_refs((least, ([value],), {}))), value)


def _long_values(calls: Sequence[Sequence[Any]]) -> Iterator[Any]:
    """Yield the long arguments, and the long values that the others wrap."""
    level = list(chain.from_iterable(calls))
    for _ in range(DEPTH_MAX):
        if (SCALARS - STRINGS).issuperset(map(type, level)):
            return
        wrappers = []
        visits: Counter[int] = Counter()
        for value in level:
            kind = type(value)
            if kind in STRINGS:
                if len(value) >= GROUP_BUFFER_MIN:
                    yield value
            elif kind in CONTAINERS and len(value) > WRAPPER_VALUES_MAX:
                yield value
            elif kind not in SCALARS and not issubclass(kind, (type, FunctionType, ModuleType)):
                visits[id(value)] += 1
                if is_whole := kind in TRACKED and len(value) > APART_MAX:
                    yield value
                # A second visit shows that the contents repeat, unless the wrapper is shared as a whole.
                if visits[id(value)] <= (1 if is_whole else 2):
                    wrappers.append(value)
        level = [value for wrapper in wrappers for value in _contents(wrapper)]


def _contents(wrapper: object) -> list[Any]:
    """Return what a short container or an object holds. An object's ``__dict__`` must not count as shared."""
    held = gc.get_referents(wrapper)
    if type(wrapper) in CONTAINERS:
        return held
    held = [value for each in held for value in (each.values() if type(each) is dict else (each,))]
    return held if len(held) <= WRAPPER_VALUES_MAX else []


def _is_sharable(value: Any) -> bool:
    """Return False for a tuple or frozen set with contents that need a walk."""
    if type(value) not in (tuple, frozenset):
        return True
    waiting = [value]
    while waiting:
        inner = [item for item in waiting.pop() if type(item) not in SCALARS]
        if any(type(item) is not tuple for item in inner):
            return False
        waiting += inner
    return True
