"""Leave out the methods of the user's classes that cannot be sent, if no call names them.

A class travels with all its methods, and one of these may open the pool itself. Each refusal notes the method
through which the walk has reached its object. The capture is then repeated with a placeholder for that
method. A method that names an omitted one is omitted too, and any other code that names one is refused.

This is the last resort. Whatever can be sent in another way, as for the scientific runtime, keeps its bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import replace
from functools import cache, cached_property
from typing import TYPE_CHECKING, Final, TypeVar

from noria.functions.capture.classes.class_recipes import is_method
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.recipes import sent_from
from noria.functions.capture.state.survey import GUEST, CaptureOptions

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

T = TypeVar("T")

OMITTED_MAX: Final = 32
"""Each omitted method costs another capture."""
CACHED: Final = type(cache(len))


@sent_from("methods.py", 1)
def _absent_method(text: str, is_property: bool) -> object:
    def absent(*positional: object, **named: object) -> None:
        raise ImportError(text)

    return property(absent) if is_property else staticmethod(absent)


def or_without_methods(encode: Callable[[CaptureOptions], T], options: CaptureOptions) -> T:
    """Encode a function or its arguments, and omit one more method after each refusal that has one."""
    while True:
        try:
            return encode(options)
        except CannotTravel as error:
            omitted = options.omitted_methods
            is_new = all(error.method != one.method for one in omitted)
            if not error.method or not is_new or len(omitted) >= OMITTED_MAX:
                raise
            # The copy has no traceback, which would keep the whole walk alive.
            options = replace(options, omitted_methods=(*omitted, _copy_of(error)))


def _copy_of(error: CannotTravel) -> CannotTravel:
    """Copy a refusal. Once Dask has loaded tblib, `copy.copy` would let both share their attributes."""
    result = type(error).__new__(type(error), *error.args)
    vars(result).update(vars(error))
    return result


def methods_of(kind: type) -> dict[int, str]:
    """Return the full names of a class's methods that can be omitted, by `id`."""
    return {
        id(value): f"{kind.__module__}:{kind.__qualname__}.{name}"
        for name, value in vars(kind).items()
        # Python calls the special methods although no code names them.
        if (is_method(value) or type(value) is CACHED) and not str(name).startswith("__")
    }


def visit_method(graph: FunctionCapture, value: object, needed_by: str) -> int | None:
    """Visit a method for its class. An omitted one becomes a placeholder that raises `ImportError`."""
    # Any other reference to the same object needs the real one.
    method = graph.methods.pop(id(value))
    for error in graph.options.omitted_methods:
        if error.method == method:
            # `gap_guest` knows the first words, and warns if the call catches this error.
            name = method.partition(":")[2]
            text = f"the method {name} was not sent, because of {error.what}: {error.reason}"
            is_property = isinstance(value, property | cached_property)
            return graph.add_call(name, needed_by, GUEST(_absent_method), text, is_property)
    outer = graph.method
    graph.method = method
    try:
        return graph.visit(value, needed_by)
    except CannotTravel as error:
        error.method = error.method or method
        raise
    finally:
        graph.method = outer


def refuse_omitted(graph: FunctionCapture, names: Container[object], user: str) -> None:
    """Raise the refusal of an omitted method that has one of these names. `user` is the method that asks."""
    for error in graph.options.omitted_methods:
        if error.method.rpartition(".")[2] in names:
            refusal = _copy_of(error)
            refusal.method = user
            raise refusal
