"""Connect a stored result to this run's functions and classes.

A result refers to them by labels, such as step numbers, which differ between runs. Its `SymbolTable` gives
each label a name. A name is looked up only in the code that the present call would send, so a manipulated
folder cannot choose other classes. Stored records call a symbol table a ``legend``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Annotated, Final, NamedTuple, TypeAlias

import msgspec

from noria.client.diagnostics import Filter

Code: TypeAlias = Mapping[str, object]
"""The functions and classes of a unit, by their labels."""

DUPLICATE_MARK: Final = "#"
"""Precedes the number that tells apart functions or classes with the same qualified name."""


class SetOrder(NamedTuple):
    """The order in which a call got a set: digests of its members or their hashes, sorted and as sent."""

    members: bytes
    order: bytes


class SymbolTable(msgspec.Struct, frozen=True):
    """The names behind a unit's labels, and what else is needed to decode its result without its input.

    `names` maps each label to ``module:qualname``. `noria.functions.captured.Call` explains the other fields.
    """

    names: dict[str, str]
    runtime: str = ""
    positions: Annotated[int, msgspec.Meta(le=1 << 24)] = 0
    """The number of the unit's encoded calls. Each call numbers the steps of its arguments separately."""
    passes_positions: bool = False
    """Whether the code may return array indices, as ``argsort`` does. They have 32 bits in the sandbox."""
    widens_positions: bool = False
    """Whether decoding gives such indices their native 64 bits. See `noria.functions.results.positions`."""
    sets: tuple[SetOrder, ...] = ()
    optional: dict[str, bool] = {}
    """The optional dependencies of a native unit's packages, and whether miners install each."""
    zone: str = ""
    """The time zone that a native unit got from the client. It is empty for UTC."""
    contents: dict[str, str] = {}
    """Digests of what no fingerprint covers, such as a secret's value, by the words for it in an error.

    One of the form ``kind:content`` is compared only with those of its kind.
    """
    filters: tuple[Filter, ...] | None = None
    """The script's warning filters; None in the folders of releases that did not record them."""

    def changes(self, present: SymbolTable, *, is_on_miners: bool) -> list[str]:
        """Name what no fingerprint covers, but is known to differ in the `present` call."""
        pairs = ((name, old, present.contents.get(name, old)) for name, old in self.contents.items())
        found = [
            name for name, old, new in pairs if old != new and old.split(":")[:-1] == new.split(":")[:-1]
        ]
        if self.zone != present.zone:
            found.append(f"the time zone, from {self.zone or 'UTC'} to {present.zone or 'UTC'}")
        if self.filters is not None and _are_stricter(present.filters or (), self.filters):
            found.append("the warning filters")
        # This machine's jail has all packages, whatever the script imports.
        for name, is_installed in present.optional.items() if is_on_miners else ():
            if self.optional.get(name, is_installed) != is_installed:
                found.append(f"the use of the optional package {name}")
        return found

    def is_reordered(self, present: SymbolTable) -> bool:
        """Return whether a set of the `present` call may have had another order in this unit."""
        stored = _by_members(self.sets)
        return any(
            # A unit may hold equal sets of other calls.
            stored[members] != orders and len({*stored[members], *orders}) > 1
            for members, orders in _by_members(present.sets).items()
            if members in stored
        )

    def resolved(self, present: Code, *, trusts_order: bool) -> Code:
        """Return the `present` functions and classes by their stored labels.

        Those that share a name differ only in their order, so they are left out unless `trusts_order` is set.
        """
        known = by_name(present.values())
        return {
            label: known[name]
            for label, name in self.names.items()
            if name in known and (trusts_order or DUPLICATE_MARK not in name)
        }


def _are_stricter(present: tuple[Filter, ...], stored: tuple[Filter, ...]) -> bool:
    """Return whether a warning might now end a call that has succeeded under the `stored` filters."""
    errors = {one for one in present if one[0] == "error"}
    ignored = {one for one in stored if one[0] == "ignore"}
    return bool(errors) and not (errors.issubset(stored) and ignored.issubset(present))


def _by_members(sets: Iterable[SetOrder]) -> dict[bytes, list[bytes]]:
    orders: dict[bytes, list[bytes]] = {}
    for members, order in sets:
        orders.setdefault(members, []).append(order)
    return orders


def by_name(code: Iterable[object]) -> dict[str, object]:
    """Give each function and class a name of its own."""
    groups: defaultdict[str, dict[int, object]] = defaultdict(dict)
    for one in code:
        groups[f"{getattr(one, '__module__', '')}:{getattr(one, '__qualname__', '')}"][id(one)] = one
    return {
        name if len(group) == 1 else f"{name}{DUPLICATE_MARK}{number}/{len(group)}": one
        for name, group in groups.items()
        for number, one in enumerate(group.values())
    }
