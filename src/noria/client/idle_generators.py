"""Find the random generators that are sent with a function although its code cannot reach them.

A library's minimiser may hold its sampler, and send a method that only evaluates the user's model. All of the
sampler is sent then, but a warning of repeated random numbers would be false.
"""

from __future__ import annotations

import gc
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Final

from noria.client.random_streams import generator_states
from noria.client.survey import attributes, is_own, uses, variables_of

CODE: Final = (FunctionType, type)
CONTAINERS: Final = (list, tuple, dict, set)
IMPLICIT: Final = ("__call__", "__getattr__", "__getitem__", "__iter__", "__next__", "__enter__")
"""The methods that run although no code names them."""


def idle_generators(function: object, objects: Sequence[object]) -> list[object]:
    """Return the generators in libraries' objects to which no attribute that the call's code names leads.

    `objects` are all that are sent with the function. The libraries are those whose code is among them.
    """
    sent = {id(one) for one in objects}
    holders = {id(one): one for one in objects if id(type(one)) in sent and not is_own(type(one))}
    held = [
        part for one in holders.values() for part in attributes(one).values() if generator_states([part], 0)
    ]
    if not held:
        return []
    names = _reachable_names(function, objects)
    reached: dict[int, object] = {}
    waiting = [function, *(one for one in objects if issubclass(type(one), CODE) and is_own(one))]
    while waiting:
        value = waiting.pop()
        if id(value) in reached or issubclass(type(value), ModuleType):
            continue
        reached[id(value)] = value
        if id(value) in holders and not issubclass(type(value), CONTAINERS):
            waiting += [part for name, part in attributes(value).items() if name in names]
        elif type(value) is FunctionType:
            waiting += variables_of(value, uses(value.__code__)[0]) if id(value) in sent else ()
        elif id(value) in sent or not issubclass(type(value), type):
            waiting += filter(gc.is_tracked, gc.get_referents(value))
    return [generator for generator in held if id(generator) not in reached]


def _reachable_names(function: object, objects: Sequence[object]) -> set[str]:
    """Return the names in the code that a call may run. A name leads to every sent function that has it."""
    by_name: defaultdict[str, list[FunctionType]] = defaultdict(list)
    for one in objects:
        if type(one) is FunctionType:
            by_name[one.__name__].append(one)
    # Code calls the functions in its data under other names.
    instances = [one for one in objects if not issubclass(type(one), (*CODE, ModuleType))]
    stored = [part for one in instances for part in attributes(one).values()]
    wrapped = [one.__func__ for one in objects if type(one) is MethodType]
    wrapped += [one.func for one in objects if type(one) is partial]
    waiting = [one for one in (function, *stored, *wrapped) if type(one) is FunctionType]
    waiting += [one for name in IMPLICIT for one in by_name[name]]
    waiting += [one for group in by_name.values() for one in group if is_own(one)]
    names: set[str] = set()
    while waiting:
        new = set(uses(waiting.pop().__code__)[0]) - names
        names |= new
        waiting += [one for name in new for one in by_name[name]]
    return names
