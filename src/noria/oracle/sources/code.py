"""Turns the user's own Python function into the code of a source.

Unlike a captured function, the result is a short module that anyone can read on chain.
"""

from __future__ import annotations

import ast
import inspect
import re
import symtable
import sys
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from types import FunctionType, ModuleType

from noria.oracle.sources.errors import InvalidSource


def function_code(function: object) -> tuple[str, str]:
    """Return a function's name, and its source with the imports, constants and helpers that it uses.

    Raises
    ------
    InvalidSource
        If it needs anything else.
    """
    if not isinstance(function, FunctionType) or not function.__name__.isidentifier():
        raise InvalidSource("a source's function must be defined with def, not as a lambda or an object")
    return function.__name__, "\n".join(_define(function.__name__, function, {}))


def _define(name: str, value: object, defined: dict[str, object]) -> Iterator[str]:
    """Yield the statements that bind a name, after those that they depend on."""
    if name in defined:
        if defined[name] is not value:
            raise InvalidSource(f"the function and its helpers use {name} for two things: rename one")
        return
    defined[name] = value
    if statement := _import(name, value) or _constant(name, value):
        yield statement + "\n"
    elif isinstance(value, FunctionType) and value.__code__.co_name == name:
        text = _text(value)
        scope = {**value.__globals__, **inspect.getclosurevars(value).nonlocals}
        table = symtable.symtable("from __future__ import annotations\n" + text, name, "exec")
        for used in sorted(set(_global_names(table)) & scope.keys()):
            yield from _define(used, scope[used], defined)
        yield text
    else:
        raise InvalidSource(
            f"{name} cannot be part of a source: use only the standard library, literal constants and plain "
            "functions, or define it inside the function"
        )


def _import(name: str, value: object) -> str | None:
    module = getattr(value, "__module__", None) or ""
    member = getattr(value, "__name__", "")
    if isinstance(value, ModuleType):
        module = member
        statement = f"import {member}"
    elif member and getattr(sys.modules.get(module), member, None) is value:
        statement = f"from {module} import {member}"
    else:
        return None
    if module.partition(".")[0] not in sys.stdlib_module_names:
        return None
    return statement if member == name else f"{statement} as {name}"


def _constant(name: str, value: object) -> str | None:
    if isinstance(value, Decimal):
        return f"import decimal\n{name} = decimal.{value!r}"
    if isinstance(value, re.Pattern):
        return f"import re\n{name} = re.compile({value.pattern!a}, {int(value.flags)})"
    with suppress(ValueError, SyntaxError):
        literal = ast.parse(ascii(value), mode="eval")
        # The order of a set varies between runs, and the source's name would vary with it.
        if any(isinstance(node, ast.Set) for node in ast.walk(literal)):
            return None
        if ast.literal_eval(literal) == value:
            return f"{name} = {value!a}"
    return None


def _text(function: FunctionType) -> str:
    try:
        text = inspect.getsource(function)
    except OSError:
        raise InvalidSource(f"{function.__name__} has no source: define it in a file or a notebook") from None
    # Removing the indentation would also change strings that span lines.
    return "if True:\n" + text if text[0].isspace() else text


def _global_names(table: symtable.SymbolTable) -> Iterator[str]:
    yield from (one.get_name() for one in table.get_symbols() if one.is_global() and one.is_referenced())
    for child in table.get_children():
        yield from _global_names(child)
