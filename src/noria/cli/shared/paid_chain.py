"""The line in which a command names the chain on which it is about to pay."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress

from noria.account.providers.local_network import NODE_VARIABLE, find_networks, local_networks
from noria.account.providers.network_access import ADVISORY_SECONDS
from noria.account.providers.rpc_access import ChainFacts, RpcAccess
from noria.account.providers.saved_network import SavedNetworkError, load_network
from noria.bindings.access import ChainAccessError
from noria.cli.shared.output import note, warn


async def name_chain(node: str | None, url: str, chain: ChainFacts | int, child: str | None = None) -> None:
    """Name a chain on standard error, and warn if the user chose none and another local chain answers.

    Parameters
    ----------
    node
        The value of ``--node``.
    url, chain
        The node in use, and its facts or only its chain id.
    child
        The name or number of the child chain, if the payment concerns one.
    """
    note(f"chain: {'' if child is None else f'child {child} of '}{describe_chain(url, chain)}")
    if node or os.environ.get(NODE_VARIABLE) or len(networks := find_networks()) < 2:
        return
    answers = [each for each in await asyncio.gather(*(_ask(each.urls) for each in networks)) if each]
    ours = {access.genesis_root for urls, access in answers if url in urls}
    for _, other in answers:
        if ours and other.genesis_root not in ours:
            warn(
                f"another chain answers on this machine, {describe_chain(other.url, other.facts)}: "
                f"to use that, pass --node {other.url} or set {NODE_VARIABLE}"
            )
            return


async def _ask(urls: tuple[str, ...]) -> tuple[tuple[str, ...], RpcAccess] | None:
    with suppress(ChainAccessError, TimeoutError):
        async with asyncio.timeout(ADVISORY_SECONDS), RpcAccess(*urls) as access:
            return urls, access
    return None


def describe_chain(url: str, chain: ChainFacts | int) -> str:
    """Describe a chain. Its id is not enough: `noria dev` and every local network share one."""
    number = chain if isinstance(chain, int) else chain.chain_id
    names = [f"the network in {folder}" for folder, urls in local_networks().items() if url in urls]
    with suppress(SavedNetworkError):
        if (group := load_network()) is not None and url in (*group.rpc_urls, group.folder):
            names.insert(0, group.name)
    if not isinstance(chain, int) and chain.parameters and not chain.programs:
        names = ["noria dev"]
    return f"{names[0]} (id {number}) at {url}" if names else f"id {number} at {url}"
