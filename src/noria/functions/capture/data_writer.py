"""Encode a function's data and preserve the identity of objects with several references."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Container, Iterable
from concurrent.futures import Future
from functools import cached_property, lru_cache
from types import FunctionType, MemberDescriptorType
from typing import Any, Final

from noria.functions.capture.origins import attribute_of
from noria.functions.capture.pickling_hooks import HookedValues
from noria.functions.capture.recipes import has_added_attributes, is_standard
from noria.primitives.errors import Error
from noria.work.guest.encoder import SCALARS, Encoder
from noria.work.guest.kinds import UnencodableValue

IMMUTABLE: Final = frozenset({tuple, frozenset, range, slice})
TABLES: Final = frozenset({dict, set, frozenset})
VALUES: Final = frozenset({"datetime", "decimal", "fractions", "uuid"})
"""Modules whose instances are immutable."""
NOT_REBUILT: Final = ("it cannot be rebuilt as a single object", "pass a copy")
MISPLACED_FUTURE: Final = (
    "a future stands for its value only in the arguments of submit, alone or in a list, tuple or dictionary",
    "pass it there, or use its result()",
)


class CyclicValue(Error):
    """A value contains itself."""


class Seen:
    """A record of the objects that a walk has encoded, which detects those with several references.

    Parameters
    ----------
    shared
        Objects that earlier walks saw more than once, by `id`. Each is built once and then referenced.
    """

    __slots__ = ("again", "aliases", "hooked", "met", "packages", "repeated", "sets", "shared")

    def __init__(self, shared: dict[int, object]) -> None:
        self.shared = shared
        self.again: dict[int, object] = {}
        """Newly discovered shared objects. If there are any, the walk must be repeated."""
        self.met: dict[int, object] = {}
        """All objects seen, by `id`. The references prevent ids from being reused."""
        self.repeated: set[int] = set()
        """Immutable instances seen more than once. They are copied unless they may be sentinels."""
        self.sets: list[Any] = []
        """The sets and frozen sets, whose order may differ in the sandbox."""
        self.packages: set[str] = set()
        """The libraries of the scientific values, including immutable ones such as timestamps."""
        self.aliases: Container[object] = ()
        """Instances that the function part already contains."""
        self.hooked: HookedValues | None = None
        """In a pool's call, the instances that their classes' hooks copy."""

    def is_hooked(self, value: object) -> bool:
        """Return whether an object's own ``__getstate__`` or its like must copy it."""
        return self.hooked is not None and value in self.hooked


class DataWriter(Encoder):
    """An encoder that records the objects it sees. The data may contain functions and classes.

    Parameters
    ----------
    class_name, reference
        The callbacks of `Encoder`.
    seen
        The record to update, common to all writers of a walk.
    complete
        Finishes a class before its instances are written as keys, because decoding calls its ``__hash__``.
    """

    def __init__(
        self,
        class_name: Callable[[type], str],
        reference: Callable[[object], int | None],
        seen: Seen,
        complete: Callable[[type], None],
    ) -> None:
        super().__init__(class_name, reference)
        self.seen = seen
        self.complete = complete

    def enter(self, value: object, count: int) -> None:
        """Open a container and record its identity."""
        Encoder.enter(self, value, count)
        kind = type(value)
        if kind is tuple:
            return
        if kind is list or _tracks_identity(kind):  # type: ignore[arg-type]
            if id(value) in self.seen.met:
                self.mark_shared(value)
            else:
                self.seen.met[id(value)] = value
        elif kind not in IMMUTABLE and kind.__module__ not in VALUES:
            if id(value) in self.seen.met:
                self.seen.repeated.add(id(value))
            self.seen.met[id(value)] = value
        if kind in TABLES:
            if kind is not dict:
                self.seen.sets.append(value)
            for key in set(map(type, value)) - SCALARS:  # type: ignore[call-overload]
                if issubclass(key, Future):
                    raise UnencodableValue(*MISPLACED_FUTURE)
                if _has_own_hash(key):
                    self.complete(key)

    def mark_shared(self, value: object) -> None:
        """Record an object as shared, unless it is nested in a newly discovered shared object."""
        around = self.active[:-1]
        if id(value) in around:
            raise CyclicValue(value)
        if id(value) not in self.seen.shared and self.seen.again.keys().isdisjoint(around):
            self.seen.again[id(value)] = value

    def ordinary(self, value: object) -> None:
        """Append an instance of an ordinary class, whose ``__dict__`` may itself be shared."""
        attributes = vars(value)
        if id(attributes) in self.seen.shared:
            self.refer(value, NOT_REBUILT)
            return
        if id(value) not in self.seen.met and id(attributes) in self.seen.met:
            self.seen.again[id(attributes)] = attributes
        self.seen.met[id(attributes)] = attributes
        Encoder.ordinary(self, value)

    def other(self, value: object) -> None:
        """Append a value whose exact type is not a basic one."""
        depth = len(self.active)
        if issubclass(type(value), Future):
            raise UnencodableValue(*MISPLACED_FUTURE)
        if not isinstance(type(value).__module__, str):
            # Extension modules can create metaclasses that the codec cannot identify.
            self.refer(value, ("it was made by compiled code", "use plain Python instead"))
            return
        if _has_further_state(value) or value in self.seen.aliases or self.seen.is_hooked(value):
            self.refer(value, NOT_REBUILT)
            return
        try:
            Encoder.other(self, value)
        except UnencodableValue as error:
            if error.steps or error.path or len(self.active) != depth or type(error) is not UnencodableValue:
                raise
            # The instance has state beyond its fields.
            self.refer(value, (error.reason, error.remedy))


class SharingWriter(DataWriter):
    """A writer that encodes known shared objects as references."""

    def write(self, value: object) -> None:
        """Append one value, or a reference to it."""
        if id(value) in self.seen.shared:
            self.refer(value, NOT_REBUILT)
        else:
            super().write(value)

    def items(self, values: Iterable[object]) -> None:
        """Append the values of a sequence."""
        index = 0
        try:
            for value in values:
                self.write(value)
                index += 1
        except UnencodableValue as error:
            error.steps.append(f"[{index}]")
            raise


def _has_further_state(value: Any) -> bool:
    """Whether the codec would write only the items or the fields of an object that holds more."""
    kind: Any = type(value)
    if isinstance(value, tuple):
        return bool(attribute_of(value, "__dict__"))
    if has_added_attributes(value):
        return True
    names = hidden_attributes(kind)
    return bool(names) and any(
        name in getattr(value, "__dict__", ()) if is_cached else hasattr(value, name)
        for name, is_cached in names
    )


@lru_cache(maxsize=1024)
def hidden_attributes(kind: Any) -> tuple[tuple[str, bool], ...]:
    """Return a dataclass's cached properties and its slots that are not fields, as (name, is cached)."""
    if not hasattr(kind, "__dataclass_fields__"):
        return ()
    return tuple(
        (name, type(held) is cached_property)
        for owner in kind.__mro__
        for name, held in vars(owner).items()
        if type(held) in (cached_property, MemberDescriptorType) and name not in kind.__dataclass_fields__
    )


@lru_cache(maxsize=1024)
def _tracks_identity(kind: Any) -> bool:
    if kind in IMMUTABLE:
        return False
    if "__dataclass_params__" in vars(kind):
        return not kind.__dataclass_params__.frozen or kind.__eq__ is object.__eq__
    return not issubclass(kind, tuple) and kind.__module__ not in VALUES


@lru_cache(maxsize=1024)
def _has_own_hash(kind: Any) -> bool:
    """Whether a class has a user-defined ``__hash__``."""
    own = kind.__hash__
    return isinstance(own, FunctionType) and not is_standard(own) and own.__code__.co_filename != "<string>"


def shared_within(value: object) -> dict[int, object]:
    """Return the containers that are reachable more than once from a value, including the value itself.

    This handles cyclic values, which the encoder cannot traverse.
    """
    met: dict[int, object] = {}
    again: dict[int, object] = {}
    waiting = [value]
    while waiting:
        one = waiting.pop()
        if type(one) in SCALARS or isinstance(one, type | FunctionType):
            continue
        if id(one) in met:
            again[id(one)] = one
            continue
        met[id(one)] = one
        if isinstance(one, dict):
            waiting += [*one.keys(), *one.values()]
        elif isinstance(one, list | tuple | set | frozenset):
            waiting += one
        waiting += attribute_of(one, "__dict__", {}).values()
        if dataclasses.is_dataclass(one):
            waiting += [getattr(one, field.name, None) for field in dataclasses.fields(one)]
    return {key: one for key, one in again.items() if not isinstance(one, tuple | frozenset)}
