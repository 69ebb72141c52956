"""Convert function calls to units of the Python runtime, and their outputs to results."""

from __future__ import annotations

import builtins
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from types import FunctionType
from typing import Any, Final, TypeVar

from noria.client.errors import failure
from noria.work.functions import Call, CapturedFunction, capture, decode_result
from noria.work.guest.kinds import UnencodableValue
from noria.work.receipts import Status
from noria.work.workers import Outcome

T = TypeVar("T")


def _call_each(function: Callable[..., T], calls: Iterable[tuple[Any, ...]]) -> list[T]:
    return [function(*call) for call in calls]


CALL_EACH: Final = FunctionType(
    _call_each.__code__, {"__name__": "noria_calls", "__builtins__": builtins}, "call_each"
)
"""Calls a function several times in one unit.

This package's functions cannot be sent, so it belongs to a module that exists only in the sandbox.
"""


def prepare(function: Callable[..., Any], calls_per_unit: int = 1) -> tuple[str, CapturedFunction]:
    """Capture a function once for many calls.

    Parameters
    ----------
    function
        The function to run in the sandbox.
    calls_per_unit
        If above 1, the captured function takes a list of argument tuples and returns a list.

    Returns
    -------
    str, CapturedFunction
        The function's display name and its serialised form.

    Raises
    ------
    CannotTravel
        If the function cannot be serialised.
    """
    if calls_per_unit > 1:
        return prepare_with(CALL_EACH, function)
    try:
        captured = capture(function)
    except UnencodableValue as error:
        # The serialiser's frames would not help the user.
        raise error.with_traceback(None) from None
    return captured.name, captured


def prepare_with(caller: Callable[..., Any], function: Callable[..., Any]) -> tuple[str, CapturedFunction]:
    """Capture a function inside a wrapper that calls it repeatedly, such as `CALL_EACH`.

    Raises
    ------
    CannotTravel
        If the function cannot be serialised.
    """
    try:
        return capture(function).name, capture(partial(caller, function))
    except UnencodableValue as error:
        raise error.with_traceback(None) from None


def encode(captured: CapturedFunction, positional: Sequence[object], named: Mapping[str, object]) -> Call:
    """Encode the arguments of a call to a captured function.

    Raises
    ------
    UnencodableValue, CannotTravel
        If an argument cannot be serialised; the message names it.
    ArchiveTooLarge
        If the function and its arguments are too large together.
    """
    try:
        return captured.call(positional, named)
    except UnencodableValue as error:
        raise error.with_traceback(None) from None


def conclusion(name: str, call: Call) -> Callable[[Outcome], Any]:
    """Return a function that decodes a unit's outcome: it returns the call's result or raises its error."""
    classes = call.classes

    def conclude(outcome: Outcome) -> Any:
        if outcome.status != Status.OK:
            raise failure(name, outcome.status, outcome.fuel, outcome.seconds, outcome.log)
        return decode_result(outcome.output, classes)

    return conclude
