"""Tell from source whether a sent set's order may reach a result, which a resumed run must then not reuse.

A call cannot observe this, because `sorted` iterates a set too. Values are followed by their names alone.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from types import FunctionType, MethodType
from typing import Any, Final, TypeAlias

from noria.functions.capture.analysis.edits import ORDER_FREE, ordered_expressions
from noria.functions.capture.analysis.warnings import callee, name_of
from noria.functions.capture.source import SourceMissing, function_source
from noria.primitives.syntax import parse_quietly
from noria.work.carried.set_guest import orders_in

SETS: Final = (set, frozenset)
IsListed: TypeAlias = Callable[[str, bool], bool]
"""Gets a name, and whether it stands for the set itself rather than for a container."""


def listed_test(code: Iterable[object]) -> IsListed:
    """Return the test for these functions."""
    texts: list[str] = []
    unread: set[str] = set()
    for one in code:
        try:
            texts += [function_source(one).text] if type(one) is FunctionType else []
        except SourceMissing:
            # The special methods that a dataclass generates only store and compare its fields.
            if type(one) is FunctionType and not one.__name__.startswith("__"):
                unread.update(one.__code__.co_names, one.__code__.co_varnames)
    return lambda name, is_set: name in unread or name in _listed(tuple(texts))[is_set]


def listed_orders(value: object, name: str, is_listed: IsListed) -> tuple[Any, ...]:
    """Return the `orders_in` a variable that may reach a result."""
    return orders_in(value, lambda one, held: is_listed(held or name, bool(held) or one is value))


def listed_arguments(
    fn: Any, args: Sequence[Any], kwargs: Mapping[str, Any], code: Iterable[object]
) -> tuple[Any, ...]:
    """Return the `listed_orders` of a call's arguments, including those that `fn` carries."""
    while type(fn) in (partial, MethodType):
        if type(fn) is partial:
            fn, args, kwargs = fn.func, (*fn.args, *args), {**fn.keywords, **kwargs}
        else:
            fn, args = fn.__func__, (fn.__self__, *args)
    if type(call := inspect.getattr_static(type(fn), "__call__", None)) is FunctionType:
        fn, args = call, (fn, *args)
    if type(fn) is not FunctionType:
        return () if getattr(fn, "__name__", "") in ORDER_FREE else orders_in([args, kwargs])
    try:
        named = inspect.signature(fn).bind(*args, **kwargs).arguments
    except TypeError:
        return orders_in([args, kwargs])
    is_listed = listed_test([fn, *code])
    return tuple(order for name, value in named.items() for order in listed_orders(value, name, is_listed))


@lru_cache(maxsize=64)
def _listed(texts: tuple[str, ...]) -> tuple[set[str], set[str]]:
    """Return the names of which a part may be listed, and those that may be listed in any way."""
    trees = list(map(parse_quietly, texts))
    ordered = [one for tree in trees for one in ordered_expressions(tree)]
    nodes = [node for tree in trees for node in ast.walk(tree)]
    ordered += [
        one.args[0] for one in nodes if isinstance(one, ast.Call) and callee(one) == "join" and one.args
    ]
    flows = list(_flows(nodes))
    names = {name for one in ordered for name in _sources(one)}
    while more := {one for target, value in flows if target in names for one in _sources(value)} - names:
        names |= more
    # Listing a container does not list the sets in it.
    parts: list[ast.AST] = [
        one for one in ordered if not name_of(one) and callee(one) not in ("items", "keys", "values")
    ]
    parts += [value for target, value in flows if target in names]
    return {name for one in parts for name in _sources(one)}, names


def _flows(nodes: list[ast.AST]) -> Iterator[tuple[str | None, ast.AST]]:
    """Yield names, each with an expression that it may get its value from."""
    functions = {node.name: node for node in nodes if isinstance(node, ast.FunctionDef)}
    for name, function in functions.items():
        yield from ((name, one) for one in ast.walk(function) if isinstance(one, ast.Return))
    for node in nodes:
        match node:
            case (
                ast.Assign([target, *_], value)
                | ast.AnnAssign(target, _, ast.expr() as value)
                | ast.NamedExpr(target, value)
                | ast.For(target, value)
                | ast.comprehension(target, value)
            ):
                stored = (one for one in ast.walk(target) if type(getattr(one, "ctx", None)) is ast.Store)
                yield from ((name_of(one), value) for one in stored)
            case ast.Call(_, given, keywords):
                yield from ((one.arg, one.value) for one in keywords if one.arg)
                name = callee(node) or ""
                if called := functions.get("__init__" if name[:1].isupper() else name):
                    names = [one.arg for one in called.args.args if one.arg not in ("self", "cls")]
                    yield from zip(names, given, strict=False)


def _sources(node: ast.AST) -> Iterator[str]:
    """Yield the names whose order an expression may have."""
    if not isinstance(node, ast.Compare) and callee(node) not in ORDER_FREE:
        yield from filter(None, [name_of(node)])
        for child in ast.iter_child_nodes(node):
            yield from _sources(child)
