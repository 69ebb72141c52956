"""What is lost with a local network's folder."""

from __future__ import annotations

import asyncio
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.execution.spec.chain_spec import ChainSpec
from noria.hosting.hub.views import open_apps
from noria.light.genesis import genesis_root_of
from noria.node.devnet.layout import Network
from noria.primitives.errors import Error
from noria.primitives.formatting import count_of
from noria.primitives.types import ZERO_ADDRESS

READ_SECONDS: Final = 10.0


async def describe_contents(network: Network) -> str:
    """Name the folder, its chain, and the open applications of all owners. A broken network is no error."""
    nodes = count_of(len(network.nodes), "node")
    text = f"{network.folder}, with the keys of {nodes} and all balances, jobs and contracts of their chain"
    urls = [node.rpc_url for node in network.nodes]
    try:
        # Another network may have taken the ports of stopped nodes.
        root = genesis_root_of(ChainSpec.load(network.spec, is_stored=True))
        async with asyncio.timeout(READ_SECONDS), RpcAccess(*urls, genesis_root=root) as access:
            names = [app.name for app in await open_apps(access, ZERO_ADDRESS)]
    except (Error, OSError, ValueError):
        return f"{text}, and any applications, which only a running node can list"
    if not names:
        return text
    apps = count_of(len(names), "open application")
    return f"{text}, and the code and data of {apps}: {', '.join(names)} (`noria app backup` saves one)"
