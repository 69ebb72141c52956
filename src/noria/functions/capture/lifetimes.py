"""Declare what a fork and a roll-back do to each field of a `FunctionCapture`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, fields
from typing import Any, TypeVar

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class StateLifetime:
    """How long the value of one field lasts.

    Attributes
    ----------
    inherit
        Makes a fork's value from its parent's. With None, a fork starts afresh.
    truncate
        Whether a roll-back removes the entries since its mark. The walk may then only append to the value.
    """

    inherit: Callable[[Any], object] | None
    truncate: bool


def state(make: Callable[[], T], *, inherit: Callable[[Any], object] | None, truncate: bool) -> T:
    """Return a dataclass field that starts as ``make()``, and has a `StateLifetime`."""
    return field(init=False, default_factory=make, metadata={StateLifetime: StateLifetime(inherit, truncate)})


def same(value: T) -> T:
    """Let a fork share a value with its parent."""
    return value


def lifetimes_of(kind: type[Any]) -> dict[str, StateLifetime]:
    """Return the lifetime of each field except the parameters. Raise `KeyError` if one lacks it."""
    return {each.name: each.metadata[StateLifetime] for each in fields(kind) if not each.init}
