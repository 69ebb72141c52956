"""Let a global set of strings keep the order that it has in the script. Both tiers run this code.

A worker hashes strings with another seed, and Python offers no way to pass the script's random one on. The
set therefore gets a subclass that knows the order. Its copies and the sets derived from it are plain.

The sandbox gets it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import sys
from itertools import chain, filterfalse
from types import ModuleType
from typing import Any

ENCODERS = ("noria_guest.encoder", "noria.work.guest.encoder")
"""The names of the encoder of results in the sandbox and in a jail."""


def _subclass(kind: Any) -> Any:
    class SetInOrder(kind):  # type: ignore[misc]
        __slots__ = ("_order",)
        _order: dict[Any, None]

        def __iter__(self) -> Any:
            added = filterfalse(self._order.__contains__, kind.__iter__(self))
            return chain(filter(self.__contains__, self._order), added)

        def __reduce__(self) -> Any:
            return kind, (list(self),)

        def __repr__(self) -> str:
            text = f"{{{repr(list(self))[1:-1]}}}" if self else ""
            return text if self and kind is set else f"{kind.__name__}({text})"

    def pop(self: Any) -> Any:
        for member in self:
            self.remove(member)
            self._order.pop(member, None)
            return member
        return kind.pop(self)

    if kind is set:
        SetInOrder.pop = pop
    # A pool returns an instance as a pickle if its class has such a method from any other module.
    SetInOrder.__reduce__.__module__ = "builtins"
    SetInOrder.__name__ = SetInOrder.__qualname__ = kind.__name__
    return SetInOrder


SUBCLASSES: dict[Any, Any] = {kind: _subclass(kind) for kind in (set, frozenset)}


def keep_orders(orders: Any) -> None:
    """Replace sets. Each order has a module, a variable, an attribute or an empty text, and the members."""
    for encoder in filter(None, map(sys.modules.get, ENCODERS)):
        for kind, subclass in SUBCLASSES.items():
            encoder.WRITERS[subclass] = lambda writer, members, kind=kind: writer.unordered(kind(members))
    made: dict[int, Any] = {}
    for module, name, attribute, members in orders:
        owner: Any = sys.modules.get(module)
        variables = vars(ModuleType)["__dict__"].__get__(owner) if owner else {}
        if attribute:
            owner, name = variables.get(name), attribute
            variables = getattr(owner, "__dict__", {})
        plain = variables.get(name)
        if type(plain) in SUBCLASSES:
            # Two names of one set stay that.
            _, ordered = made.setdefault(id(plain), (plain, SUBCLASSES[type(plain)](plain)))
            ordered._order = dict.fromkeys(members)
            if isinstance(owner, type):
                type.__setattr__(owner, name, ordered)
            else:
                variables[name] = ordered
