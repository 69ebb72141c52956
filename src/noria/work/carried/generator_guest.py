"""Observe whether a call draws from a random generator in its globals. Both tiers run this code.

The sandbox gets it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import gc
import random
import sys
from functools import partial
from hashlib import sha256
from itertools import islice
from types import FunctionType, ModuleType
from typing import Any

# These limits for each variable keep the search well below a millisecond.
OPENED_MAX = 200
ITEMS_MAX = 64
REPORTED_MAX = 8
"""A list of notices has no room for more."""


def generators_in(value: Any, own: Any) -> list[Any]:
    """Return the generators that a value holds. Of functions and classes, only the modules in `own` count."""
    numpy: Any = sys.modules.get("numpy.random")
    kinds = (random.Random, numpy.RandomState, numpy.BitGenerator) if numpy else random.Random
    # Each call gets its own stream for these.
    seen = {id(vars(random)["_inst"]), id(numpy and numpy.mtrand._rand)}
    found = []
    parts = [value]
    for one in islice(parts, OPENED_MAX):
        kind = type(one)
        if id(one) in seen or issubclass(kind, (ModuleType, random.SystemRandom)):
            continue
        seen.add(id(one))
        if issubclass(kind, kinds):
            found.append(one)
        elif kind is not FunctionType and not issubclass(kind, type):
            parts += filter(gc.is_tracked, gc.get_referents(one)[:ITEMS_MAX])
        elif one.__module__ in own:
            parts += vars(one).values()
            parts += (one.__defaults__, one.__kwdefaults__, one.__closure__) if kind is FunctionType else ()
    return found


def observe(modules: Any) -> Any:
    """Return a function that ends the observation of these modules.

    It lists the variable and the hash of the first state of each generator that has given numbers since now.
    One that the call has seeded anew does not count.
    """
    watched: dict[int, Any] = {}
    for module in sorted(sys.modules.keys() & modules):
        # The module's class may report a use of `vars` as the call's own.
        for name, value in sorted(vars(ModuleType)["__dict__"].__get__(sys.modules[module]).items()):
            for one in generators_in(value, modules) if name[:2] != "__" else ():
                if id(one) not in watched:
                    watch = _watch_standard if isinstance(one, random.Random) else _watch_numpy
                    watched[id(one)] = f"{module}.{name}".removeprefix("__main__."), *watch(one)
    return lambda: [
        (name, sha256(repr(start).encode()).hexdigest()[:32])
        for name, start, has_drawn in watched.values()
        if has_drawn()
    ]


def _watch_standard(generator: Any) -> Any:
    read = partial(random.Random.getstate, generator)
    start = read()
    states: list[Any] = []

    def restart(name: str, /, *arguments: Any, **named: Any) -> Any:
        has_drawn()
        return getattr(generator, name)(*arguments, **named)

    def has_drawn() -> bool:
        if not states:
            states.append(read())
            for name in ("seed", "setstate"):
                vars(generator).pop(name, None)
        return bool(states[0] != start)

    vars(generator).update(seed=partial(restart, "seed"), setstate=partial(restart, "setstate"))
    return start, has_drawn


def _watch_numpy(generator: Any) -> Any:
    bits = getattr(generator, "_bit_generator", generator)
    state = bits.state
    # `RandomState.seed` removes the seed sequence, so one that has none gets a mark in its place.
    if bits._seed_seq is None and type(bits.__getstate__()) is tuple:
        bits.__setstate__((state, generator))
    mark = bits._seed_seq

    def has_drawn() -> bool:
        now = bits.state
        # Draws never change the increment of NumPy's default generator, but another seed does.
        is_same_stream = bits._seed_seq is mark and now["state"].get("inc") == state["state"].get("inc")
        if bits._seed_seq is generator:
            bits.__setstate__((now, None))
        return bool(is_same_stream) and listed(now) != listed(state)

    return listed(state), has_drawn


def listed(state: Any) -> Any:
    """Return the state of one of NumPy's generators as plain lists."""
    if isinstance(state, dict):
        return [listed(each) for each in state.values()]
    return state.tolist() if hasattr(state, "tolist") else state


def watch(modules: Any, has_initializer: bool) -> None:
    """As a step in the sandbox, let the result begin with a notice for each generator that has drawn."""
    harness: Any = sys.modules["noria_guest.harness"]
    plain = harness.encode
    ends: list[Any] = []

    def begin() -> None:
        ends.append(observe(modules))

    def encode(value: Any, **options: Any) -> Any:
        drawn = ends and options.get("path") == "result" and ends[0]()
        data = plain(value, **options)
        if not drawn:
            return data
        head = "\0".join(f"missed: drew:{state} {name:.100}" for name, state in drawn[:REPORTED_MAX]).encode()
        return b"\x7f" + len(head).to_bytes(4, "big") + head + data

    harness.encode = encode
    # Otherwise that module would add its notices a second time.
    hook = getattr(sys.modules.get("noria_patches.notices"), "_hook", [None])
    if hook[0] is plain:
        hook[0] = encode
    # Tracebacks omit the frames of the harness's package.
    globals()["__package__"] = "noria_guest"
    if not has_initializer:
        begin()
        return
    # `state_guest.initialized` runs the initializer within the call, from the end of a list.
    for one in sys._getframe(1).f_locals["self"].objects:
        if type(one) is partial and getattr(one.func, "__name__", "") == "initialized":
            one.args[0].insert(0, (begin, ()))
