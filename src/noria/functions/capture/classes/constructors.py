"""Tell whether calling a subclass of a compiled type gives the same object as skipping its constructors."""

from __future__ import annotations

import ast
import inspect
from functools import lru_cache
from types import FunctionType
from typing import Any

from noria.functions.capture.analysis.warnings import callee
from noria.functions.capture.origins import attribute_of
from noria.functions.capture.source import SourceMissing, function_source
from noria.primitives.syntax import parse_quietly


def only_stores(value: Any, arguments: tuple[Any, ...]) -> bool:
    """Return whether an object's class, called with the `arguments` of its base, only passes them on.

    The class may also set attributes that the object has, because the object's own values replace them.
    """
    kind = type(value)
    if type(kind).__call__ is not type.__call__:
        return False
    harmless = {"super", "__init__", *attribute_of(value, "__dict__", ())}
    try:
        for owner in kind.__mro__:
            new = inspect.unwrap(vars(owner).get("__new__"))  # type: ignore[arg-type]
            if type(new) is FunctionType:
                inspect.signature(new).bind(kind, *arguments)
                if not _only_forwards(function_source(new).text):
                    return False
            init = vars(owner).get("__init__")
            if type(init) is FunctionType:
                inspect.signature(init).bind(value, *arguments)
                if not harmless.issuperset(init.__code__.co_names):
                    return False
    except (TypeError, SourceMissing):
        return False
    return True


@lru_cache(maxsize=256)
def _only_forwards(text: str) -> bool:
    """Whether the only call in a ``__new__`` is that of its base, with its own first parameters."""
    nodes = list(ast.walk(parse_quietly(text)))
    calls = [node for node in nodes if isinstance(node, ast.Call) and callee(node) != "super"]
    if len(calls) != 1 or callee(calls[0]) != "__new__":
        return False
    # The text of a method with a closure begins with an enclosing function.
    signature = [node for node in nodes if isinstance(node, ast.arguments)][-1]
    parameters = [one.arg for one in (*signature.posonlyargs, *signature.args)]
    if signature.vararg is not None:
        parameters.append(f"*{signature.vararg.arg}")
    given = list(map(ast.unparse, calls[0].args))
    is_complete = len(given) == 3 or given[-1].startswith("*")
    return is_complete and given == parameters[: len(given)]
