"""Let a sent set of strings keep the order that it has in the script. Both tiers run this code.

A worker hashes strings with another seed, and Python offers no way to pass the script's random one on. The
set therefore gets a subclass that knows the order. Its copies and the sets derived from it are plain.

The sandbox gets it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import sys
from contextlib import suppress
from functools import lru_cache, partial
from hashlib import sha256
from itertools import chain, filterfalse
from operator import is_
from struct import pack, unpack
from types import FunctionType, MemberDescriptorType, MethodType, ModuleType, SimpleNamespace
from typing import Any

ENCODERS = ("noria_guest.encoder", "noria.work.guest.encoder")
"""The names of the encoder of results in the sandbox and in a jail."""
SCALARS = {type(None), bool, int, float, str, bytes}
DEPTH_MAX = 100
"""A longer chain of objects would take too much of Python's stack."""


def _subclass(kind: Any) -> Any:
    class SetInOrder(kind):  # type: ignore[misc]
        __slots__ = ("_order",)
        _order: Any
        """A dictionary, or until the first iteration a function that returns its keys."""

        def __iter__(self) -> Any:
            if callable(order := getattr(self, "_order", ())):
                order = self._order = dict.fromkeys(order())
            return chain(
                filter(self.__contains__, order), filterfalse(order.__contains__, kind.__iter__(self))
            )

        def __reduce__(self) -> Any:
            return kind, (list(self),)

        def __repr__(self) -> str:
            text = f"{{{repr(list(self))[1:-1]}}}" if self else ""
            return text if self and kind is set else f"{kind.__name__}({text})"

    def pop(self: Any) -> Any:
        for member in self:
            self.remove(member)
            getattr(self, "_order", {}).pop(member, None)
            return member
        return kind.pop(self)

    if kind is set:
        SetInOrder.pop = pop
    # A pool returns an instance as a pickle if its class has such a method from any other module.
    SetInOrder.__reduce__.__module__ = "builtins"
    SetInOrder.__name__ = SetInOrder.__qualname__ = kind.__name__
    return SetInOrder


SUBCLASSES: dict[Any, Any] = {kind: _subclass(kind) for kind in (set, frozenset)}


def has_order(members: Any) -> bool:
    """Return whether a set has only plain members, and an order that depends on the hash seed."""
    parts = list(members)
    for part in parts if tuple in map(type, members) else ():
        parts += part if type(part) is tuple else ()
    kinds = set(map(type, parts)) - {tuple}
    return len(members) > 1 and kinds <= SCALARS and not kinds.isdisjoint((str, bytes))


def _sorted(members: Any) -> tuple[Any, bytes]:
    """Return the members in an order that every process agrees on, and a hash of them."""
    members = sorted(members, key=ascii)
    return members, sha256(ascii(members).encode()).digest()[:16]


@lru_cache(maxsize=4)
def _order_of(members: Any) -> tuple[bytes, bytes]:
    ranked, digest = _sorted(members)
    positions = {member: position for position, member in enumerate(ranked)}
    return digest, pack(f"<{len(members)}I", *map(positions.get, members))


def _replacer(orders: Any) -> Any:
    """Return a `replace` for `_replaced`. Only a call that iterates a set pays for sorting it."""
    known = dict(orders)
    sizes = {len(positions) // 4 for positions in known.values()}

    def listed(plain: Any) -> Any:
        members, digest = _sorted(plain)
        positions = known.get(digest, b"")
        return map(members.__getitem__, unpack(f"<{len(positions) // 4}I", positions))

    def replace(plain: Any, _name: str) -> Any:
        if len(plain) not in sizes:
            return plain
        kind = type(plain)
        for encoder in filter(None, map(sys.modules.get, ENCODERS)):
            encoder.WRITERS[SUBCLASSES[kind]] = lambda writer, members: writer.unordered(kind(members))
        ordered = SUBCLASSES[kind](plain)
        ordered._order = partial(listed, plain)
        return ordered

    return replace


def keep_orders(places: Any) -> None:
    """Replace globals. A place has a module, a variable, an attribute or an empty text, and its orders."""
    replace = _replacer(chain.from_iterable(place[-1] for place in places))
    # Two names of one set stay that.
    seen: dict[int, Any] = {}
    for module, name, attribute, _ in places:
        owner: Any = sys.modules.get(module)
        variables = vars(ModuleType)["__dict__"].__get__(owner) if owner else {}
        if attribute:
            owner, name = variables.get(name), attribute
            variables = getattr(owner, "__dict__", {})
        plain = variables.get(name)
        if (ordered := _replaced(plain, replace, seen)) is not plain:
            if isinstance(owner, type):
                type.__setattr__(owner, name, ordered)
            else:
                variables[name] = ordered


def orders_in(value: Any, wanted: Any = None) -> tuple[Any, ...]:
    """In the script, return the orders of the sets in a value.

    Each has a hash of the members, and their positions in a sorted list. So it shows no member of a set that
    is not sent. `wanted` selects sets. It also gets the name of the nearest attribute that leads to each.
    """
    orders: dict[bytes, bytes] = {}

    def note(plain: Any, name: str) -> Any:
        if wanted is None or wanted(plain, name):
            orders.setdefault(*_order_of(tuple(plain)))
        return plain

    _replaced(value, note, {})
    return tuple(orders.items())


def with_orders(value: Any, orders: Any) -> Any:
    """In a call, return arguments whose sets have the `orders_in` the script."""
    known = dict(orders)
    return _replaced(value, _replacer(known), {}) if known else value


def install(of_globals: Any, orders: Any) -> None:
    """As a step in the sandbox, give orders to the sets that are built so far, and to those decoded later."""
    keep_orders(of_globals)
    if orders:
        program = sys._getframe(1).f_locals["self"]
        decode = program.value
        with_orders(program.objects, orders)
        program.value = lambda data: with_orders(decode(data), orders)


def _replaced(value: Any, replace: Any, seen: dict[int, Any], name: str = "", depth: int = DEPTH_MAX) -> Any:
    """Replace the sets in containers and plain objects, without running the user's code.

    Only a tuple is made anew. `seen` has each visited value with its replacement.
    """
    if id(value) in seen:
        return seen[id(value)][1]
    seen[id(value)] = value, value
    kind = type(value)
    visit = partial(_replaced, replace=replace, seen=seen, name=name, depth=depth - 1)
    if kind in SUBCLASSES and has_order(value):
        seen[id(value)] = value, replace(value, name)
    elif kind is MethodType:
        visit(value.__self__)
    elif kind is partial:
        state = value.__reduce__()[2]
        if (new := visit(state)) is not state:
            value.__setstate__(new)
    else:
        keys, parts, put = _parts(value)
        if depth <= 0 or SCALARS.issuperset(map(type, parts)):
            return value
        names = keys if put is object.__setattr__ else [name] * len(parts)
        pairs = zip(parts, names, strict=True)
        made = [part if type(part) in SCALARS else visit(part, name=name) for part, name in pairs]
        if put is not None:
            for key, part, new in zip(keys, parts, made, strict=False):
                if new is not part:
                    put(value, key, new)
        elif not all(map(is_, parts, made)):
            seen[id(value)] = value, tuple.__new__(kind, made)
    return seen[id(value)][1]


def _parts(value: Any) -> tuple[Any, Any, Any]:
    """Return the keys and parts of a value, and the function that replaces one."""
    kind = type(value)
    if issubclass(kind, dict):
        return [*dict.keys(value)], [*dict.values(value)], dict.__setitem__
    if issubclass(kind, list):
        return range(list.__len__(value)), list.copy(value), list.__setitem__
    if issubclass(kind, tuple):
        return (), [*tuple.__iter__(value)], None
    if not (has_plain_pickle(kind) or hasattr(kind, "__dataclass_fields__") or kind is SimpleNamespace):
        return (), (), None
    found: dict[str, Any] = {}
    for base in kind.__mro__:
        for name, slot in vars(base).items() if "__slots__" in vars(base) else ():
            with suppress(AttributeError):
                found |= {name: slot.__get__(value)} if type(slot) is MemberDescriptorType else {}
    with suppress(AttributeError):
        found |= object.__getattribute__(value, "__dict__")
    return [*found], [*found.values()], object.__setattr__


def has_plain_pickle(kind: type) -> bool:
    """Return whether a copy of an instance has just its attributes."""
    hooks = "__getstate__", "__reduce__", "__reduce_ex__"
    is_code = issubclass(kind, (type, ModuleType, FunctionType))
    return not is_code and all(getattr(kind, hook) is getattr(object, hook) for hook in hooks)
