"""``noria_group``: invitations. Only the members of a group serve it."""

from __future__ import annotations

from noria.node.group.errors import WrongCode
from noria.node.group.messages import METHOD, WRONG_CODE
from noria.node.group.reception import Reception
from noria.primitives.hexes import format_data
from noria.rpc.context import Context
from noria.rpc.errors import RpcError
from noria.rpc.params import DATA, DataArg
from noria.rpc.registry import Registry


def group_registry(reception: Reception) -> Registry:
    """Return the method through which a member answers invitations."""
    registry = Registry()

    @registry.method(METHOD, DATA)
    async def group(context: Context, message: DataArg) -> str:
        """Answer a request that is authenticated with the group's code."""
        try:
            return format_data(await reception.answer(message))
        except WrongCode as error:
            raise RpcError(WRONG_CODE, str(error)) from None

    return registry
