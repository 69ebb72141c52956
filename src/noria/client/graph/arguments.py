"""Find the futures in a call's arguments, and freeze everything else until their values arrive."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

from noria.client.calls import PreparedFunction
from noria.client.graph.values import IMMUTABLE, copied, has_only_attributes
from noria.functions.capture.recipes import guest_function, sent_from
from noria.functions.captured import Arguments
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.encoder import MAX_DEPTH, SCALARS
from noria.work.guest.kinds import UnencodableValue

Plan: TypeAlias = tuple[Any, Any]
"""How to build a value: ``("copy", value)``, ``("future", index)``, or a container's type and its plans."""
Prepare: TypeAlias = Callable[[Callable[..., Any]], PreparedFunction]

CONTAINERS: Final = frozenset({list, tuple, dict})


@sent_from("arguments.py", 1)
def _call_with(function: Callable[..., Any], plan: Plan, *values: object) -> Any:
    def build(kind: Any, content: Any) -> Any:
        if kind == "copy":
            return content
        return values[content] if kind == "future" else kind([build(*part) for part in content])

    positional, named = build(*plan)
    return function(*positional, **named)


CALL_WITH: Final = guest_function(_call_with)


class OpenArguments:
    """The arguments of one call, with gaps for the values of its distinct `futures`."""

    def __init__(self, positional: Sequence[object], named: Mapping[str, object]) -> None:
        self.futures: dict[Future[Any], int] = {}
        self._plans: dict[int, Plan | None] = {}
        self._plan = self._find((tuple(positional), dict(named)), 0)
        self._plans.clear()

    def filled(self, values: list[object]) -> Arguments:
        """Return the arguments with a value in place of each future, of which there must be one."""
        assert self._plan is not None
        return _filled(self._plan, values)

    def freeze(
        self, fn: Callable[..., Any], prepare: Prepare
    ) -> tuple[PreparedFunction, Callable[[list[object]], Arguments]]:
        """Copy the function and the other arguments now.

        Return the function to call, and a function that turns the futures' values into its arguments.

        Raises
        ------
        CannotTravel, UnencodableValue
            If the function or another argument cannot be sent.
        ArchiveTooLarge
            If they are too large.
        """
        function = prepare(fn)
        plan = self._plan
        assert plan is not None
        if _is_plain(plan, _held(function)):
            return function, partial(_filled, copied(plan, {}))

        # A copy would miss the variables of a lambda, and separate an object from the globals that name it.
        # So these arguments are sent as part of the function, although calls then cannot share that part.
        def bind(plan: Plan, classes: list[type] | None = None) -> PreparedFunction:
            bound = partial(CALL_WITH, fn, plan)
            vars(bound)["__qualname__"] = function.name
            if classes:
                vars(bound)["classes"] = tuple(dict.fromkeys(classes))
            prepared = prepare(bound)
            prepared.kind = function.kind
            return prepared

        refusal: Exception = ArchiveTooLarge(
            f"the other arguments of {function.name} are too large to wait for a future; use result()"
        )
        whole: PreparedFunction | None = None
        try:
            with suppress(ArchiveTooLarge):
                whole = bind(plan)
            # Files cost more fuel than arguments do, so they are the last resort.
            if whole is not None and not _has_files(whole):
                return whole, lambda values: (values, {})
            # The arguments have a higher size limit than the function.
            for classes in (None, list[type]()):
                plain: list[object] = []
                with suppress(ArchiveTooLarge):
                    others = self._without_plain(plan, _held(function), plain, classes)
                    # The classes of the moved objects stay with the function, which freezes them.
                    rest = bind(others, classes)
                    if not _has_files(rest) and _is_plain(plain, _held(rest), classes):
                        return rest, partial(_after_values, copied(plain, {}))
            if whole is not None:
                return whole, lambda values: (values, {})
        except UnencodableValue as error:
            refusal = error
        # This error names the argument as the user wrote it.
        function.call(*_filled(plan, [None] * len(self.futures)))
        raise refusal

    def _without_plain(
        self, plan: Plan, held: set[int], plain: list[object], classes: list[type] | None, depth: int = 0
    ) -> Plan:
        """Move a plan's plain values to `plain`, which then follows the values of the futures."""
        kind, content = plan
        if kind == "future":
            return plan
        if kind == "copy":
            if _is_plain(plan, held, classes):
                plain.append(content)
                return "future", len(self.futures) + len(plain) - 1
            # Only tuples and the table of named arguments have no identity to lose.
            if (kind := type(content)) is not tuple and depth > 1:
                return plan
            content = [("copy", item) for item in (content.items() if kind is dict else content)]
        return kind, [self._without_plain(part, held, plain, classes, depth + 1) for part in content]

    def _find(self, value: Any, depth: int) -> Plan | None:
        """Return the plan of a value that contains futures. The encoder refuses those that it misses."""
        kind = type(value)
        if kind not in CONTAINERS:
            is_future = issubclass(kind, Future)
            return ("future", self.futures.setdefault(value, len(self.futures))) if is_future else None
        items = value.values() if kind is dict else value
        if SCALARS.issuperset(map(type, items)) or depth > MAX_DEPTH:
            return None
        if id(value) not in self._plans:
            # A container may contain itself.
            self._plans[id(value)] = None
            found = [self._find(item, depth + 1) for item in items]
            if any(found):
                parts = [plan or ("copy", item) for plan, item in zip(found, items, strict=True)]
                if kind is dict:
                    parts = [(tuple, [("copy", key), part]) for key, part in zip(value, parts, strict=True)]
                self._plans[id(value)] = kind, parts
        return self._plans[id(value)]


def _filled(plan: Plan, values: list[object]) -> Arguments:
    arguments: Arguments = _call_with(lambda *positional, **named: (positional, named), plan, *values)
    return arguments


def _after_values(frozen: list[object], values: list[object]) -> Arguments:
    return [*values, *frozen], {}


def _has_files(function: object) -> bool:
    """Return whether a function is for the sandbox, and too large for an archive."""
    return isinstance(function, PreparedFunction) and function.has_files


def _held(function: PreparedFunction) -> set[int]:
    return set(map(id, function.objects))


def _is_plain(data: object, held: set[int], classes: list[type] | None = None) -> bool:
    """Whether a plan or list has only immutable values, and plain containers whose ids are not `held`.

    With `classes`, the user's objects count as containers, and the list receives their classes.
    """
    seen: set[int] = set()
    waiting: list[tuple[Any, int]] = [(data, 0)]
    while waiting:
        value, depth = waiting.pop()
        if value is list or value is tuple or value is dict or id(value) in seen:
            continue
        if id(value) in held or depth > MAX_DEPTH:
            return False
        seen.add(id(value))
        if type(value) not in CONTAINERS:
            if classes is None or not has_only_attributes(type(value)):
                return False
            classes.append(type(value))
            value = vars(value)
        items = [*value, *value.values()] if type(value) is dict else value
        waiting += [(item, depth + 1) for item in items if type(item) not in IMMUTABLE]
    return True
