"""Let arguments refer to instances inside a captured function's data.

In ``executor.map(graph.distance, graph.nodes)``, each argument is also part of the function's data. A copy
would be a different node, so ``node in self.nodes`` would be false. The capture therefore records a path to
every instance that compares by identity, and the arguments part follows that path instead of copying.
"""

from __future__ import annotations

import dataclasses
import functools
import operator
from collections import defaultdict, deque
from collections.abc import Iterator
from types import MethodType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.origins import CannotTravel, Origin, origin_of
from noria.functions.capture.recipes import StepRef
from noria.work.guest.encoder import SCALARS
from noria.work.guest.kinds import is_ordinary

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

OWN_STEPS_MAX: Final = 4096
"""Maximum number of instances that get their own steps because no path leads to them."""

ObjectPath = int | tuple[Any, ...]
"""A step number, or (parent path, callee, further arguments...)."""


class Aliases:
    """An index of the instances in a function's data that its arguments may refer to."""

    def __init__(self) -> None:
        self._paths: dict[int, ObjectPath] = {}
        self._states: dict[int, tuple[object, ...]] = {}
        self._is_pinned = False

    def index(self, graph: FunctionCapture) -> None:
        """Record paths after the walk of a function.

        Instances without a path, such as members of a set, are marked as shared. The next walk then gives
        each its own step.
        """
        sent = graph.seen.met | {id(one): one for one in graph.kept}
        kinds = {kind for kind in graph.classes.values() if _needs_identity(graph, kind)}
        instances = {key: one for key, one in sent.items() if type(one) in kinds}
        if not instances:
            return
        self._states = {key: _state(one) for key, one in instances.items()}
        roots: list[tuple[object, ObjectPath]] = [
            (sent[key], number) for key, number in graph.numbers.items()
        ]
        roots += [
            (value, (owner, getattr, name))
            for value, owner, name in graph.locations.values()
            if not hasattr(type(value), "__get__")
        ]
        _search(roots, sent, self._paths)
        covered = dict(self._paths)
        pathless = {}
        for key, one in instances.items():
            if key not in covered and key not in graph.seen.shared:
                pathless[key] = one
                _search([(one, 0)], sent, covered)
        if len(pathless) <= OWN_STEPS_MAX:
            graph.seen.again.update(pathless)

    def pin(self) -> list[int]:
        """Return the ids of the indexed instances, and ignore later assignments to their attributes."""
        self._is_pinned = True
        return list(self._states)

    def __contains__(self, value: object) -> bool:
        """Whether `value` is an indexed instance whose attributes have not been reassigned since."""
        before = self._states.get(id(value))
        return before is not None and (self._is_pinned or [*map(id, before)] == [*map(id, _state(value))])

    def visit(self, graph: FunctionCapture, value: object, needed_by: str) -> int:
        """Add the steps that find an indexed instance, and return the last step's number."""
        what = f"an instance of {type(value).__qualname__}"
        if id(value) not in self._paths:
            raise CannotTravel(
                what,
                "it is also in the function's data, where the sandbox cannot locate it",
                "keep such instances in a list or dictionary",
                needed_by,
            )

        def follow(path: ObjectPath) -> int:
            if isinstance(path, int):
                return path
            if id(path) not in graph.numbers:
                parent, callee, *arguments = path
                number = graph.add_call(what, needed_by, callee, StepRef(follow(parent)), *arguments)
                graph.numbers[id(path)] = number
            return graph.numbers[id(path)]

        return follow(self._paths[id(value)])


def _needs_identity(graph: FunctionCapture, kind: Any) -> bool:
    """Whether the code could distinguish an instance of a user's class from its copy."""
    if hasattr(kind, "__get__") or origin_of(kind.__module__, graph.guest) is not Origin.PROJECT:
        return False
    return _is_record(kind) and (kind.__eq__ is object.__eq__ or graph.compares_identity)


def _is_record(kind: type) -> bool:
    return dataclasses.is_dataclass(kind) or (isinstance(kind.__module__, str) and is_ordinary(kind))


def _state(value: Any) -> tuple[object, ...]:
    return tuple(child for child, _ in _children(value, 0))


def _search(
    roots: list[tuple[object, ObjectPath]], sent: dict[int, object], paths: dict[int, ObjectPath]
) -> None:
    """Add the shortest path to each object that was sent and is reachable from `roots`."""
    queue = deque(roots)
    while queue:
        value, path = queue.popleft()
        if id(value) not in paths and (id(value) in sent or type(value) in (tuple, dict)):
            paths[id(value)] = path
            queue.extend(_children(value, path))


def _children(value: Any, path: ObjectPath) -> Iterator[tuple[object, ObjectPath]]:
    kind = type(value)
    if kind in (list, tuple, deque):
        if not SCALARS.issuperset(map(type, value)):
            yield from ((item, (path, operator.getitem, index)) for index, item in enumerate(value))
    elif kind in (dict, defaultdict):
        yield from _children(list(value), (path, list))
        yield from _children(list(value.values()), ((path, dict.values), list))
    elif kind in (MethodType, functools.partial):
        names = ("__self__",) if kind is MethodType else ("args", "keywords")
        yield from ((getattr(value, name), (path, getattr, name)) for name in names)
    elif dataclasses.is_dataclass(kind):
        for field in dataclasses.fields(kind):
            yield getattr(value, field.name, None), (path, getattr, field.name)
    elif _is_record(kind):
        attributes = (path, vars)
        yield from ((item, (attributes, operator.getitem, name)) for name, item in vars(value).items())
