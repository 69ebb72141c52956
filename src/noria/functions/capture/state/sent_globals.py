"""Find the sent globals that need more than a copy, on both tiers: random generators and sets of strings."""

from __future__ import annotations

import dis
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FunctionType
from typing import Any, TypeAlias

from noria.functions.capture.analysis.edits import ordered_expressions
from noria.functions.capture.analysis.warnings import name_of
from noria.functions.capture.origins import attribute_of
from noria.functions.capture.source import SourceMissing, function_source
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.primitives.hashes import blake3
from noria.primitives.syntax import parse_quietly
from noria.work.carried.generator_guest import generators_in
from noria.work.carried.set_guest import has_order, has_plain_pickle

SentOrder: TypeAlias = tuple[str, str, str, tuple[Any, ...]]
"""An entry for `set_guest.keep_orders`."""


def global_generators(variables: NamedGlobals) -> list[object]:
    """Return the generators that `generator_guest` will find in these variables."""
    modules = {module for module, _ in variables}
    values = (namespace.get(name) for (_, name), namespace in variables.items())
    return [generator for value in values for generator in generators_in(value, modules)]


def set_orders(
    variables: NamedGlobals, code: Iterable[object], *, only_listed: bool = False
) -> tuple[SentOrder, ...]:
    """Return the orders of the sets of strings in these variables and in their attributes.

    A set counts unless the functions in `code` use it only after ``in``, as they do with most large sets.
    With `only_listed`, it counts only if their source shows that its order may reach a result.
    """
    code = list(code)
    sets = [entry for entry in _places(variables, set(map(id, code))) if type(entry[-1]) in (set, frozenset)]
    functions = [one for one in code if type(one) is FunctionType] if sets else []
    names = (_listed_by(one) if only_listed else _used_whole(one.__code__) for one in functions)
    iterated = frozenset[str]().union(*names)
    wanted = {id(members) for _, name, attribute, members in sets if (attribute or name) in iterated}
    return tuple(
        (module, name, attribute, tuple(members))
        for module, name, attribute, members in sets
        if id(members) in wanted and has_order(members)
    )


def order_digests(variables: NamedGlobals, code: Iterable[object]) -> dict[str, str]:
    """Return `SymbolTable.contents` for the sets whose order, which varies by process, may reach a result."""
    return {
        f"the order of the set {attribute or name} (use sorted)": blake3(repr(members).encode()).hex()[:16]
        for _, name, attribute, members in set_orders(variables, code, only_listed=True)
    }


def _listed_by(function: FunctionType) -> frozenset[str]:
    try:
        return _listed_in(function_source(function).text)
    except SourceMissing:
        # The special methods that a dataclass generates only store and compare its fields.
        return frozenset() if function.__name__.startswith("__") else _used_whole(function.__code__)


@lru_cache(maxsize=1024)
def _listed_in(text: str) -> frozenset[str]:
    return frozenset(filter(None, map(name_of, ordered_expressions(parse_quietly(text)))))


@lru_cache(maxsize=1024)
def _used_whole(code: CodeType) -> frozenset[str]:
    """Return the globals and attributes that code reads other than to look for a member."""
    steps = pairwise(dis.get_instructions(code))
    names = frozenset(
        step.argval for step, after in steps if step.opcode in dis.hasname and after.opname != "CONTAINS_OP"
    )
    return names.union(*(_used_whole(one) for one in code.co_consts if type(one) is CodeType))


def _places(variables: NamedGlobals, sent: set[int]) -> Iterator[tuple[str, str, str, Any]]:
    """Yield the variables, and the attributes that are sure to be sent with them."""
    for (module, name), namespace in variables.items():
        value = namespace.get(name)
        yield module, name, "", value
        kind = type(value)
        if id(value) in sent if issubclass(kind, type) else id(kind) in sent and has_plain_pickle(kind):
            yield from ((module, name, *item) for item in list(attribute_of(value, "__dict__", {}).items()))
