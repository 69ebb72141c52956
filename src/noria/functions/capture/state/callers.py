"""Let the thread that encodes a later part of a submission see the state of the thread that began it."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from typing import Any, Final, ParamSpec, TypeVar
from weakref import WeakKeyDictionary

P = ParamSpec("P")
T = TypeVar("T")


class _ThreadLocalAttributes(threading.local):
    """One thread's attributes of each `threading.local` that it has sent.

    No other thread could look them up in that object, so the thread records them here for those that follow.
    """

    def __init__(self) -> None:
        self.attributes: WeakKeyDictionary[threading.local, dict[str, Any]] = WeakKeyDictionary()


_KNOWN: Final = _ThreadLocalAttributes()
_CALLERS: Final[ContextVar[WeakKeyDictionary[threading.local, dict[str, Any]]]] = ContextVar("callers")


def in_this_context(function: Callable[P, T]) -> Callable[P, T]:
    """Return a function that any thread can call, and that sees this thread's context variables.

    They hold the `decimal` context and NumPy's settings, which are sent with a call.
    """
    context = copy_context()
    context.run(_CALLERS.set, _CALLERS.get(_KNOWN.attributes))
    # Only one thread at a time may enter a context.
    return lambda *positional, **named: context.copy().run(function, *positional, **named)


def callers_attributes(local: threading.local) -> dict[str, Any] | None:
    """Return the attributes that the submitting thread sees, or None if it has never sent this object."""
    _KNOWN.attributes[local] = vars(local)
    return _CALLERS.get(_KNOWN.attributes).get(local)
