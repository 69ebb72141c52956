"""Who runs what in the user's group. Only `noria web` serves this, because it has a member's key."""

from __future__ import annotations

from typing import Any, Final

from noria.operate.network.group.activity import find_named, member_folder, read_group_activity
from noria.operate.web.upstream import Visitor
from noria.primitives.errors import Error
from noria.rpc.errors import server_error
from noria.rpc.params import TEXT, TextArg, an_object, array_of, nullable
from noria.rpc.registry import Registry

registry: Final = Registry()


@registry.method("group_activity", nullable(array_of(an_object("Machine"))))
async def activity(visitor: Visitor) -> list[dict[str, Any]] | None:
    """Return each machine's running and waiting work, or null outside a group."""
    try:
        async with visitor.upstream.connected() as access:
            if not access.facts.is_group:
                return None
            return await read_group_activity(access, member_folder())
    except Error as error:
        raise server_error(f"the machines' work is unknown: {error}") from error


@registry.method("group_find", array_of(TEXT))
async def find(visitor: Visitor, name: TextArg) -> list[str]:
    """Return the addresses of the group's machines or members that have this name."""
    try:
        async with visitor.upstream.connected() as access:
            return await find_named(access, member_folder(), name) if access.facts.is_group else []
    except Error as error:
        raise server_error(f"the group's names are unknown: {error}") from error
