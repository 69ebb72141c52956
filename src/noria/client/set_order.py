"""Refuse a call whose result may depend on the order of a set of strings among its arguments.

A forked worker hashes strings as the script does, and so lists such a set in much the same order. A sandbox
or a jail has another hash seed, and Python offers no way to pass the script's random one on.

The check reads the function's source with the call's own values in place of its variables. It follows the set
through attributes, items, loops and the user's helper functions, and runs none of the user's code.
"""

from __future__ import annotations

import ast
import inspect
from collections import ChainMap
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import lru_cache, partial
from itertools import islice, zip_longest
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, Final, TypeGuard

from noria.client.survey import attributes, closure, is_own, slots
from noria.functions.capture.analysis.edits import SET_MAKERS, ordered_expressions
from noria.functions.capture.analysis.warnings import callee, name_of
from noria.functions.capture.source import SourceMissing, function_source
from noria.functions.capture.state.sent_globals import has_text
from noria.functions.results.notices import SandboxWarning
from noria.primitives.differences import Allowed
from noria.primitives.syntax import parse_quietly
from noria.work.guest.encoder import SCALARS

CALLS_MAX: Final = 4
ITEMS_MAX: Final = 16
VALUES_MAX: Final = 64
"""To stay cheap, the search for sets reads so many calls of a unit, items of a container, and values."""
DEPTH_MAX: Final = 4
"""The check follows a set through so many nested calls."""
CHECKED_MAX: Final = 1024
TERMS_MIN: Final = 3
"""A sum of two floats is the same in both orders."""
COMPREHENSIONS: Final = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)

_harmless: Final[set[Hashable]] = set()
"""The calls that ignore the order, each as the code and the types among its function and arguments."""


def check_set_order(
    name: str,
    fn: Callable[..., Any],
    calls: Sequence[Sequence[Any]],
    kwargs: Mapping[str, Any],
    allowed: Allowed,
) -> None:
    """Check the first calls of one unit of the function `name`. `calls` has their positional arguments."""
    for args in calls[:CALLS_MAX]:
        if type(fn) is not FunctionType or kwargs or not SCALARS.issuperset(map(type, args)):
            _check(name, fn, args, kwargs, allowed)


def _check(
    name: str, fn: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any], allowed: Allowed
) -> None:
    values = _with_parts([fn, *args, *kwargs.values()])
    sets = list(filter(_is_set_of_strings, values))
    if not sets:
        return
    shape = tuple(one.__code__ if type(one) is FunctionType else type(one) for one in values)
    key = shape, tuple(kwargs), tuple(len(one) < TERMS_MIN for one in sets)
    if key in _harmless:
        return
    search = _SetOrderSearch(sets)
    tasks = [(fn, args, kwargs), *filter(_is_task, values)]
    places = (search.call(task[0], list(task[1]), dict(task[2]), DEPTH_MAX) for task in tasks)
    if place := next(filter(None, places), ""):
        allowed.check(
            SandboxWarning,
            f"a set of strings in the arguments of {name} has another order in the call than in this "
            f"process, and the result may depend on it: use sorted(...), or pass a list [used by {place}]",
        )
    elif len(_harmless) < CHECKED_MAX:
        _harmless.add(key)


def _with_parts(values: list[Any]) -> list[Any]:
    """Extend a list with the containers, objects and functions that its values hold."""
    for value in values:
        if len(values) >= VALUES_MAX:
            break
        kind = type(value)
        if kind is partial:
            values += value.func, *value.args, *value.keywords.values()
        elif kind is MethodType:
            values += value.__func__, value.__self__
        elif kind not in SCALARS and not issubclass(kind, type | FunctionType | ModuleType):
            parts = (*_items(value), *_fields(value).values())
            values += [part for part in parts if type(part) not in SCALARS]
    return values[:VALUES_MAX]


def _is_task(value: Any) -> bool:
    """Whether a value is a function with its arguments, as in a batch of joblib."""
    return type(value) is tuple and list(map(type, value[1:4])) == [tuple, dict] and callable(value[0])


def _is_set_of_strings(value: Any) -> bool:
    return issubclass(type(value), set | frozenset) and len(value) > 1 and any(map(has_text, _items(value)))


def _items(value: Any) -> list[Any]:
    """Return the first items of a builtin container, and the first values of a dictionary."""
    kind = type(value)
    if issubclass(kind, dict):
        return list(islice(dict.values(value), ITEMS_MAX))
    bases: tuple[Any, ...] = list, tuple, set, frozenset
    base = next((one for one in bases if issubclass(kind, one)), None)
    return list(islice(base.__iter__(value), ITEMS_MAX)) if base else []


def _fields(value: Any) -> dict[str, Any]:
    """Return the attributes of a namespace, or of an instance of the user's class."""
    kind = type(value)
    if not (is_own(kind) or kind.__name__.endswith("Namespace")):
        return {}
    found = attributes(value) | slots(value)
    if issubclass(kind, tuple):
        found |= zip(getattr(kind, "_fields", ()), _items(value), strict=False)
    return found


class _SetOrderSearch:
    """Looks for code that depends on the order of one of these sets."""

    def __init__(self, sets: Iterable[object]) -> None:
        self.sets = set(map(id, sets))
        self._visited: set[Hashable] = set()

    def call(self, fn: Any, args: list[Any], kwargs: dict[str, Any], depth: int) -> str:
        """Return the function and line at which a call depends on the order; empty if there is none."""
        kind = type(fn)
        if kind is partial:
            return self.call(fn.func, [*fn.args, *args], fn.keywords | kwargs, depth)
        if kind is MethodType:
            return self.call(fn.__func__, [fn.__self__, *args], kwargs, depth)
        if fn is list or fn is tuple:
            return fn.__name__ if args and id(args[0]) in self.sets else ""
        if kind is not FunctionType:
            method = inspect.getattr_static(kind, "__call__", None)
            return self.call(method, [fn, *args], kwargs, depth) if type(method) is FunctionType else ""
        key = fn, *map(id, (*args, *kwargs.values()))
        if not depth or key in self._visited:
            return ""
        self._visited.add(key)
        # A decorator's wrapper usually passes its arguments on.
        if "__wrapped__" in vars(fn):
            return self.call(vars(fn)["__wrapped__"], args, kwargs, depth - 1)
        if not is_own(fn):
            return ""
        try:
            source = function_source(fn)
            given = inspect.signature(fn).bind_partial(*args, **kwargs).arguments
        except (SourceMissing, TypeError):
            return ""
        tree, ordered = _parsed(source.text)
        reader = _SetUseVisitor(self, ChainMap({}, given, closure(fn), fn.__globals__), ordered, depth)
        reader.visit(tree)
        return reader.helper or (
            f"{fn.__qualname__}, line {source.line + reader.line - 1}" if reader.line else ""
        )


class _SetUseVisitor(ast.NodeVisitor):
    """Finds the first line of one function that depends on the order of a set.

    It reads the function in the order of its evaluation. An unknown value is None.

    Attributes
    ----------
    line, helper
        The first line that depends on the order, and the first such place in a function that this one calls.
    """

    def __init__(
        self, search: _SetOrderSearch, variables: ChainMap[str, Any], ordered: set[ast.expr], depth: int
    ) -> None:
        self.line = 0
        self.helper = ""
        self._search = search
        self._variables = variables
        self._ordered = ordered
        self._depth = depth

    def visit(self, node: ast.AST) -> None:
        """Read a node and its children."""
        if node in self._ordered and self._size_of_set(node):
            self._note(node)
        match node:
            case ast.Assign(targets, value):
                self.visit(value)
                for target in targets:
                    self._bind(target, self._value(value))
            case ast.For(target, items, body):
                self._loop(target, items)
                for statement in (*body, *node.orelse):
                    self.visit(statement)
                terms = [one.value for one in ast.walk(node) if _adds_to_variable(one)]
                self._check_sum(items, terms)
            case _ if isinstance(node, COMPREHENSIONS):
                for loop in node.generators:
                    self._loop(loop.target, loop.iter)
                for part in (node.key, node.value) if isinstance(node, ast.DictComp) else (node.elt,):
                    self.visit(part)
            case ast.Call():
                self.generic_visit(node)
                self._call(node)
            case _:
                self.generic_visit(node)

    def _call(self, node: ast.Call) -> None:
        first = node.args[0] if node.args else None
        if isinstance(first, ast.ListComp | ast.GeneratorExp) and callee(node) in ("sum", "mean"):
            for loop in first.generators:
                self._check_sum(loop.iter, [first.elt])
        elif first is not None and callee(node) == "join" and self._size_of_set(first):
            self._note(node)
        # `list` and `tuple` count by what becomes of their result, so they are not among these values.
        function = self._value(node.func)
        if function is not None and not self.helper:
            args = list(map(self._value, node.args))
            kwargs = {one.arg: self._value(one.value) for one in node.keywords if one.arg}
            self.helper = self._search.call(function, args, kwargs, self._depth - 1)

    def _check_sum(self, items: ast.expr, terms: list[ast.expr]) -> None:
        """Note a sum of floats, whose rounding depends on the order. That of integers does not."""
        if self._size_of_set(items) >= TERMS_MIN and any(map(self._is_float, terms)):
            self._note(items)

    def _is_float(self, term: ast.expr) -> bool:
        match term:
            case ast.BinOp(left, operator, right):
                return isinstance(operator, ast.Div) or self._is_float(left) or self._is_float(right)
            case ast.Call(function) if callee(term) == "float" or _is_math(self._value(function)):
                return True
        return isinstance(self._value(term), float)

    def _note(self, node: Any) -> None:
        self.line = self.line or node.lineno

    def _size_of_set(self, node: ast.AST) -> int:
        """Return the size of the set that an expression gives or is derived from; 0 for any other value."""
        value = self._value(node)
        return len(value) if id(value) in self._search.sets else 0

    def _loop(self, target: ast.expr, items: ast.expr) -> None:
        self.visit(items)
        value = self._value(items)
        self._bind(target, None if isinstance(value, dict) else self._sample(value))

    def _bind(self, target: ast.expr, value: Any) -> None:
        if isinstance(target, ast.Name):
            self._variables[target.id] = value
        elif isinstance(target, ast.Tuple | ast.List):
            for part, item in zip_longest(target.elts, _items(value)[: len(target.elts)]):
                self._bind(part, item)

    def _sample(self, container: Any) -> Any:
        """Return the item that stands for all: one of the sets if there is one, and otherwise the first."""
        items = _items(container)
        return next((item for item in items if id(item) in self._search.sets), items[0] if items else None)

    def _value(self, node: ast.AST) -> Any:
        """Return the value of an expression, or for a set that it derives from another, that other one."""
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                return self._variables.get(name)
            case ast.Attribute(owner, name):
                return _attribute(self._value(owner), name)
            case ast.Subscript(owner, key) | ast.Call(ast.Attribute(owner, "get"), [key, *_]):
                return self._item(self._value(owner), self._value(key))
            case ast.Call(ast.Attribute(owner, "values")):
                return _items(self._value(owner))
            case ast.Call(ast.Attribute(owner, "items")):
                return [(None, self._sample(self._value(owner)))]
            case ast.Call(ast.Name("enumerate"), [items, *_]):
                return [(0, self._sample(self._value(items)))]
            case ast.Call(function, given) if name_of(function) in {*SET_MAKERS, "copy"}:
                return self._first_set([getattr(function, "value", function), *given])
            case ast.BinOp(left, _, right):
                return self._first_set([left, right])
        return None

    def _first_set(self, nodes: list[ast.expr]) -> Any:
        return next((one for one in map(self._value, nodes) if id(one) in self._search.sets), None)

    def _item(self, container: Any, key: object) -> Any:
        if type(key) in (str, int) and isinstance(container, dict) and dict.__contains__(container, key):
            return dict.__getitem__(container, key)
        if type(key) is int and type(container) in (list, tuple) and key < len(container):
            return container[key]
        return self._sample(container)


def _attribute(owner: Any, name: str) -> Any:
    if issubclass(type(owner), ModuleType):
        return attributes(owner).get(name)
    if name in (fields := _fields(owner)):
        return fields[name]
    method = inspect.getattr_static(type(owner), name, None)
    return MethodType(method, owner) if type(method) is FunctionType else None


def _is_math(function: object) -> bool:
    return type(function) is BuiltinFunctionType and function.__module__ == "math"


def _adds_to_variable(node: ast.AST) -> TypeGuard[ast.AugAssign]:
    """Whether a statement is like ``total += x``. With ``totals[word] += x``, each word has its own sum."""
    return isinstance(node, ast.AugAssign) and not isinstance(node.target, ast.Subscript)


@lru_cache(maxsize=256)
def _parsed(text: str) -> tuple[ast.AST, set[ast.expr]]:
    """Return a function's syntax, and the expressions whose order may reach its result."""
    tree = parse_quietly(text)
    for node in ast.walk(tree):
        match node:
            # `ordered_expressions` takes each stored length for a numbering, as in ``ids[word] = len(ids)``.
            case ast.Assign([target], ast.Call(ast.Name("len"), [measured])):
                if name_of(getattr(target, "value", target)) != name_of(measured):
                    node.value = ast.Constant(0)
    return tree, ordered_expressions(tree)
