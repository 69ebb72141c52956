"""Observe which globals a call changes. Both tiers run this code, which calls none of the user's.

The sandbox gets it in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import sys
from collections import deque
from functools import partial
from itertools import count, islice
from operator import is_
from types import FunctionType, ModuleType
from typing import Any

# These limits for each variable keep the comparison near a millisecond. Beyond them, only lengths count.
OPENED_MAX = 200
ITEMS_MAX = 20_000
BUFFER_BYTES_MAX = 262_144
ATOMS = {int, float, str, bytes, bool, type(None)}
CONTAINERS: Any = (dict, list, set, tuple, deque)
ITERATORS: Any = (type(iter([])), type(iter(())), type(iter(range(0))))


def observe(module: Any, own: Any) -> Any:
    """Return a function that names the module's variables which have changed since now.

    It looks into containers, arrays, and the functions, classes and instances of the modules in `own`.
    """
    # The module's class may report a use of `vars` as the call's own.
    variables = vars(ModuleType)["__dict__"].__get__(module)
    before = _states(variables, own)
    return lambda: [name for name, now in _states(variables, own).items() if _differs(before.get(name), now)]


def _states(variables: Any, own: Any) -> Any:
    return {
        name: _state(value, own)
        for name, value in list(variables.items())
        if name[:2] != "__" and not issubclass(type(value), ModuleType)
    }


def _state(value: Any, own: Any) -> Any:
    """Return the objects within a value, and the lengths and bytes that must stay equal."""
    parts = [value]
    facts: list[Any] = []
    room = BUFFER_BYTES_MAX
    for one in islice(parts, OPENED_MAX):
        kind = type(one)
        if kind in ATOMS:
            continue
        if kind is FunctionType:
            parts += _held_by(one) if one.__module__ in own else ()
            continue
        for base in CONTAINERS:
            if issubclass(kind, base):
                facts.append(base.__len__(one))
                items = dict.values(one) if base is dict else base.__iter__(one)
                parts += islice(items, max(0, ITEMS_MAX - len(parts)))
        if issubclass(kind, type):
            if one.__module__ in own:
                # Python keeps caches under names such as `__slotnames__` and `_value2member_map_`.
                parts += [part for name, part in vars(one).items() if name[-1:] != "_"]
        elif kind.__dictoffset__ and (kind.__module__ in own or kind.__module__ in ("types", "argparse")):
            attributes = object.__getattribute__(one, "__dict__")
            # A member of a `Flag` caches its inverse.
            parts += [part for name, part in attributes.items() if name != "_inverted_"]
        elif kind is count:
            facts.append(repr(one))
        elif kind in ITERATORS:
            facts.append(one.__length_hint__())
        elif kind.__name__ in ("DataFrame", "Series") and kind.__module__.partition(".")[0] == "pandas":
            facts.append(one.shape)
        elif kind is bytearray:
            facts += len(one), one[:room]
            room -= len(facts[-1])
        elif (kind.__module__, kind.__name__) == ("numpy", "ndarray") and type(one.base).__name__ != "mmap":
            # The copy of shared memory, which lies in a map, has a warning of its own.
            flat = one.ravel("K") if one.flags.forc else one.flat
            facts.append(flat[: room // (one.itemsize or 1)].tobytes())
            room -= len(facts[-1])
    return parts, facts


def _held_by(function: Any) -> Any:
    """Return a function's attributes, defaults and closed-over values. A cell may be empty."""
    held = [*vars(function).values(), function.__defaults__, function.__kwdefaults__]
    return held + _listed(cell.cell_contents for cell in function.__closure__ or ())


def _differs(before: Any, now: Any) -> bool:
    if before is None:
        return True
    old, old_facts = before
    new, new_facts = now
    if old_facts != new_facts or len(old) != len(new):
        return True
    return not (all(map(is_, old, new)) or all(map(_is_same, old, new)))


def _is_same(old: Any, new: Any) -> Any:
    return old is new or (type(old) is type(new) and type(old) in ATOMS and old == new)


def watch(modules: Any, has_initializer: bool) -> None:
    """As a step in the sandbox, let the result begin with a notice if the call changes these modules."""
    harness: Any = sys.modules["noria_guest.harness"]
    plain = harness.encode
    finders: list[Any] = []

    def begin() -> None:
        finders.extend(
            _listed(observe(sys.modules[name], modules) for name in modules if name in sys.modules)
        )

    def encode(value: Any, **options: Any) -> Any:
        data = plain(value, **options)
        names = options.get("path") == "result" and _listed(name for find in finders for name in find())
        if not names:
            return data
        head = f"missed: changed:{names[0]:.100}".encode(errors="replace")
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
    # Each unit repeats the initializer, so its changes are not lost. `state_guest.initialized` runs it
    # within the call, from the end of a list.
    for one in sys._getframe(1).f_locals["self"].objects:
        if type(one) is partial and _is_initialized(one.func):
            one.args[0].insert(0, (begin, ()))


def _is_initialized(function: Any) -> bool:
    is_helper = type(function) is type(watch) and function.__module__ == "noria_calls"
    return is_helper and function.__name__ == "initialized"


def _listed(items: Any) -> list[Any]:
    """Give up on an error, such as a lack of memory, because observing must not fail a call."""
    try:
        return list(items)
    except Exception:
        return []
