"""Group calls by function, on the assumption that they need similar amounts of fuel."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import partial
from types import CodeType
from typing import Any

from noria.functions.capture.origins import attribute_of


def kind_of(function: Callable[..., Any]) -> Hashable:
    """Return a function's code object, or its qualified name if it has none."""
    found: Any = function
    while isinstance(found, partial):
        found = found.func
    method = vars(type(found)).get("__call__")
    for holder in (found, attribute_of(found, "__func__"), method):
        code = attribute_of(holder, "__code__")
        if isinstance(code, CodeType):
            return code
    return attribute_of(found, "__module__"), attribute_of(found, "__qualname__", type(found).__qualname__)
