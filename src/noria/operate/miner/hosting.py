"""``noria miner leave-app``: gives up one hosted application."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from noria.bindings.sending import send_transaction
from noria.cli.mining.account import ConfigOption, DirOption, miner_account
from noria.cli.shared.node_access import NodeOption, connected
from noria.execution.system_contracts import HOSTING
from noria.primitives.errors import OperationError


def leave_app(
    name: Annotated[str, typer.Argument(help="The application, as `noria miner status` lists it.")],
    folder: DirOption = None,
    config: ConfigOption = None,
    node: NodeOption = None,
) -> None:
    """Stop hosting one application, for ever.

    The other hosts replace this one. The node deletes its copy once the successor has joined, or after seven
    days.
    """
    from noria.hosting.hub import calls, views

    account = miner_account(folder, config)
    app = calls.app_id(name.encode(errors="replace").decode())

    async def leave() -> None:
        async with connected(node, pays=True) as access:
            if app not in await views.read_hosted(access, account.address):
                raise OperationError(f"this miner does not host {name!r:.50}: see `noria miner status`")
            await send_transaction(access, account, HOSTING, calls.leave_call(app))

    asyncio.run(leave())
    print(f"this miner no longer hosts {name}, and will not be drawn for it again")
