"""The children of a network, and the names that this machine gives them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import Final

from noria.bindings.access import ParentAccess
from noria.childchain.client.keepers.consent import read_roster
from noria.childchain.client.names import KnownChild, find_child, known_children, lookup_child, remember_child
from noria.childchain.client.session import final_child
from noria.childchain.hub.keepers import Roster
from noria.childchain.hub.views import read_child, read_count
from noria.primitives.errors import OperationError
from noria.primitives.types import Address

LISTED_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class ListedChild:
    """A child whose creation is final. `locked` is the wei that users have deposited."""

    number: int
    name: str | None
    operator: Address | None
    locked: int
    keepers: Roster | None = None


async def read_children(access: ParentAccess) -> tuple[list[ListedChild], int]:
    """Return the children that this machine knows and the newest `LISTED_MAX`, and the number of all."""
    count = await read_count(access)
    final = await access.finalised_number()
    names = {each.number: each.name for each in known_children(access.genesis_root)}
    numbers = sorted({*names, *range(max(count - LISTED_MAX, 0) + 1, count + 1)})
    states = await asyncio.gather(*(read_child(access, number) for number in numbers))
    rosters = await asyncio.gather(*(read_roster(access, number) for number in numbers))
    children = [
        ListedChild(number, names.get(number), state.operator, state.locked, roster)
        for number, state, roster in zip(numbers, states, rosters, strict=True)
        if state is not None and state.created <= final
    ]
    return children, count


async def name_child(access: ParentAccess, number: int, name: str, url: str | None = None) -> KnownChild:
    """Remember a name, and the operator's URL if it is given. The child's creation must be final."""
    child = find_child(access.genesis_root, number)
    await final_child(access, child)
    if (other := lookup_child(child.parent, name)) is not None and other.number != number:
        raise OperationError(f"{name} is already child {other.number}: rename that one, or use another name")
    named = replace(child, name=name, url=url or child.url)
    remember_child(named)
    return named
