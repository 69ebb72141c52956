"""Gives up an application that a miner hosts."""

from __future__ import annotations

from noria.bindings.access import ChainAccess
from noria.bindings.sending import send_transaction
from noria.execution.system_contracts import HOSTING
from noria.hosting.hub import calls, views
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey


async def stop_hosting(access: ChainAccess, account: PrivateKey, name: str) -> None:
    """Leave an application for ever, or raise `OperationError` if the miner does not host it."""
    app = calls.app_id(name.encode(errors="replace").decode())
    if app not in await views.read_hosted(access, account.address):
        raise OperationError(f"this miner does not host {name!r:.50}: see `noria miner status`")
    await send_transaction(access, account, HOSTING, calls.leave_call(app))
