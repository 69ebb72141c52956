"""Find the sent globals that need more than a copy, on both tiers: random generators and sets of strings."""

from __future__ import annotations

import dis
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import pairwise
from marshal import dumps
from types import CodeType, FunctionType
from typing import Any, TypeAlias

from noria.functions.capture.analysis.listed_sets import SETS, listed_orders, listed_test
from noria.functions.capture.origins import attribute_of
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.primitives.hashes import blake3
from noria.work.carried.generator_guest import generators_in
from noria.work.carried.set_guest import has_plain_pickle, orders_in

SentOrder: TypeAlias = tuple[str, str, str, tuple[Any, ...]]
"""An entry for `set_guest.keep_orders`."""


def global_generators(variables: NamedGlobals) -> list[object]:
    """Return the generators that `generator_guest` will find in these variables."""
    modules = {module for module, _ in variables}
    values = (namespace.get(name) for (_, name), namespace in variables.items())
    return [generator for value in values for generator in generators_in(value, modules)]


def set_orders(
    variables: NamedGlobals, code: Iterable[object], searched: dict[int, Any] | None = None
) -> tuple[SentOrder, ...]:
    """Return the orders of the sets of strings in these variables. `searched` saves a second search.

    A variable counts unless the functions in `code` use it only after ``in``, as with most large sets.
    """
    code = list(code)
    places = list(_places(variables, set(map(id, code))))
    used = frozenset[str]().union(*(_used_whole(one.__code__) for one in code if type(one) is FunctionType))
    wanted = {id(value): value for _, name, attribute, value in places if (attribute or name) in used}
    searched = {} if searched is None else searched
    searched |= {key: (value, orders_in(value)) for key, value in wanted.items() if key not in searched}
    found = {key: searched[key][1] for key in wanted if searched[key][1]}
    # A set that is only tested may also be part of a container, and must stay one object.
    return tuple(
        (module, name, attribute, found.get(id(value), ()))
        for module, name, attribute, value in places
        if id(value) in found or (found and type(value) in SETS)
    )


def order_digests(variables: NamedGlobals, code: Iterable[object]) -> dict[str, str]:
    """Return `SymbolTable.contents` for the sets whose order, which varies by process, may reach a result."""
    code = list(code)
    is_listed = listed_test(code)
    return {
        f"the order of the set {attribute or name} (use sorted)": f"v2:{blake3(dumps(orders, 2)).hex()[:16]}"
        for _, name, attribute, value in _places(variables, set(map(id, code)))
        if is_listed(attribute or name, type(value) in SETS)
        and (orders := listed_orders(value, attribute or name, is_listed))
    }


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
        kind = type(value)
        if id(value) in sent if issubclass(kind, type) else id(kind) in sent and has_plain_pickle(kind):
            yield from ((module, name, *item) for item in list(attribute_of(value, "__dict__", {}).items()))
            if kind.__base__ is object and not hasattr(kind, "__slots__"):
                continue
        yield module, name, "", value
