"""The account of the oracle's commands that send transactions."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from noria.cli.shared.node_access import connected
from noria.cli.shared.output import note
from noria.node.logs import configure_logging
from noria.oracle.client.account import OracleAccount
from noria.primitives.keys import PrivateKey

INTERRUPTED: Final = "a transaction that was sent can still take effect; see `noria oracle list`"


@asynccontextmanager
async def paying_account(key: PrivateKey, node: str | None) -> AsyncIterator[OracleAccount]:
    """Connect for an account whose progress goes to standard error."""
    configure_logging("warning")
    async with connected(node, pays=True) as access:
        yield OracleAccount(access, key, note)
