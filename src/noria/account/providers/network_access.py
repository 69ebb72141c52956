"""Connect to the user's network, keep its saved nodes current, and report its problems."""

from __future__ import annotations

import asyncio
import ipaddress
import math
import re
import shlex
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeAlias
from urllib.parse import urlsplit

import msgspec

from noria.account.providers.local_network import (
    NODE_VARIABLE,
    Candidate,
    NoNode,
    find_networks,
    local_networks,
)
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import NODES_MAX, GroupNetwork, SavedNetworkError, save_nodes
from noria.bindings.access import ChainAccessError, TrailingAccess
from noria.primitives.releases import release_problem
from noria.primitives.times import DAY_SECONDS, format_duration
from noria.primitives.voice import LOGGER

if TYPE_CHECKING:
    from noria.account.providers.light.access import LightAccess

ADVISORY_SECONDS: Final = 3.0
"""Time limit for a request whose answer is optional."""
FINALITY_LAG_MAX: Final = 4
"""Epochs without a final block that are still normal. A node's health check has the same limit."""
FINALITY_POLL_SECONDS: Final = 10.0
USUAL_STALL_SECONDS: Final = 3 * DAY_SECONDS
"""A group whose desktops sleep has no finality for a night or a weekend, and that needs no remedy."""
_REPORTED_URL: Final = re.compile(r"http://(?:([0-9.]{7,15})|\[([0-9a-fA-F]*:[0-9a-fA-F:]*)\]):([0-9]{1,5})")

RequesterAccess: TypeAlias = "RpcAccess | LightAccess"


class _Finality(msgspec.Struct):
    """The answer to ``noria_finality``."""

    lagEpochs: int


async def open_requester_access(node: str | None, warn: Callable[[str], None]) -> RequesterAccess:
    """Connect as a light client if the selected network has a folder for that, else as `open_access` does.

    A light client never falls back to RPC: a dishonest node could provoke that.
    """
    network = find_networks(node)[0]
    if network.folder is None:
        return await open_access(node, warn)
    # This import loads the consensus rules, which other clients do not need.
    from noria.account.providers.light.access import LightAccess

    group = network.group
    if group is not None:
        await _warn_of_local_network(group, warn)
    try:
        if group is not None and group.source:
            from noria.account.providers.public_network import open_public

            return await open_public(group, warn)
        return await LightAccess.open(network.folder, warn)
    except NodeUnreachable as error:
        if group is not None and group.own_sponsor is not None:
            raise _no_node(network, error) from error
        name = f"in {network.folder}" if group is None else group.name
        raise NoNode(
            f"no node answers for the network {name}: {error}. Check the connection, "
            f"{_renewal(group)}, or name a node that you trust with --node"
        ) from error


def _renewal(network: GroupNetwork | None) -> str:
    """Say how to get a network's current nodes."""
    if network is None or network.public is None:
        return "run `noria network use` with a new invitation"
    if not network.source:
        return "run `noria network up`"
    locator = f"{network.source}#0x{network.genesis_root.hex()}"
    return f"run `noria network use {shlex.quote(locator)}`"


async def open_access(node: str | None, warn: Callable[[str], None]) -> RpcAccess:
    """Connect by RPC to the network that `find_networks` selects for `node`.

    `warn` receives a message if the saved network takes precedence over a running local one.

    Raises
    ------
    NoNode
        If no node answers.
    ChainAccessError
        If the server is not a Noria node.
    """
    networks = find_networks(node)
    if not networks[0].urls:
        raise NoNode(
            f"{networks[0].folder} is a light client's folder, but this needs a node: name its RPC URL"
        )
    errors = []
    for network in networks:
        group = network.group
        access = RpcAccess(*network.urls, genesis_root=None if group is None else group.genesis_root)
        try:
            await access.start()
            await warn_of_other_release(access, warn)
            if group is not None:
                # On a public network, the nodes that one reports are strangers'.
                if group.public is None:
                    await _refresh_nodes(access, group)
                elif group.source:
                    from noria.account.providers.public_network import refresh_if_due

                    refresh_if_due(group)
                await _warn_of_local_network(group, warn)
        except BaseException as error:
            await access.close()
            if not isinstance(error, NodeUnreachable):
                raise
            errors.append(error)
        else:
            return access
    raise _no_node(networks[0], errors[0])


async def open_any_access(node: str | None, warn: Callable[[str], None]) -> RequesterAccess:
    """Connect by RPC, or else as a light client, which also reaches members that announce no RPC port."""
    try:
        return await open_access(node, warn)
    except NoNode:
        if find_networks(node)[0].folder is None:
            raise
    return await open_requester_access(node, warn)


def _no_node(network: Candidate, reason: Exception) -> NoNode:
    if network.group is not None and network.group.own_sponsor is not None:
        return NoNode(
            f"no node answers for the network {network.group.name}: {reason}. Start your own node with "
            "`noria network up`, and add --dir if you chose its folder"
        )
    if network.group is not None and network.group.public is None:
        return NoNode(
            f"no node answers for the network {network.group.name} at a saved RPC address: {reason}. Other "
            "members may still run. Check this machine's connection, name a running member's RPC URL with "
            "--node, run `noria network use` with its invitation, or leave with `noria network forget`"
        )
    if network.group is not None:
        return NoNode(
            f"no node answers for the network {network.group.name}: {reason}. Check this machine's "
            f"connection, {_renewal(network.group)}, or leave with `noria network forget`"
        )
    if _is_local(network.urls[0]):
        return NoNode(
            f"no node answers: {reason}. Start a network with `noria network up`, choose a group's with "
            f"`noria network use`, or name a node: node=…, --node or {NODE_VARIABLE}"
        )
    return NoNode(f"no node answers: {reason}. Check the address, the node's settings and the firewall")


def _is_local(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


async def warn_of_other_release(access: RpcAccess, warn: Callable[[str], None]) -> None:
    """Warn if a node says that it runs another release of Noria."""
    with suppress(ChainAccessError, TimeoutError):
        async with asyncio.timeout(ADVISORY_SECONDS):
            version = await access.ask("web3_clientVersion", kind=str)
        if problem := release_problem(version):
            warn(f"the node at {access.url} {problem}")


async def _warn_of_local_network(group: GroupNetwork, warn: Callable[[str], None]) -> None:
    for folder, urls in local_networks().items():
        with suppress(ChainAccessError, TimeoutError):
            async with asyncio.timeout(ADVISORY_SECONDS), RpcAccess(*urls) as local:
                if local.genesis_root != group.genesis_root:
                    warn(
                        f"using the network {group.name}, not the local one in {folder}: to use that, name "
                        f"its folder with --node or {NODE_VARIABLE}, or run `noria network forget`"
                    )
                    return


# ---------------------------------------------------------------- the saved nodes


async def _refresh_nodes(access: RpcAccess, group: GroupNetwork) -> None:
    # The node may be slow, and the state folder may be read-only. The saved nodes still work then.
    with suppress(ChainAccessError, TimeoutError, SavedNetworkError):
        async with asyncio.timeout(ADVISORY_SECONDS):
            reported = await access.ask("noria_nodes", kind=list[str])
        nodes = merge_nodes(group.nodes, reported, access.url)
        access.add_nodes(nodes)
        if nodes != group.nodes:
            await asyncio.to_thread(save_nodes, group.genesis_root, nodes)


def merge_nodes(saved: Sequence[str], reported: Sequence[str], source: str) -> tuple[str, ...]:
    """Merge the nodes that `source` reports into the saved ones.

    The user's first node stays first, and a new node never overtakes a known one that is still reported.
    Nodes that are no longer reported move to the end, where new ones displace them.
    """
    valid = [url for url in reported[: 4 * NODES_MAX] if _is_usable(url, source)]
    kept = [url for url in saved if url in (saved[0], source) or url in valid]
    return tuple(dict.fromkeys([*kept, *valid, *saved]))[:NODES_MAX]


def _is_usable(url: str, source: str) -> bool:
    """Accept only an IP address and port. Another machine cannot point this one at its own services."""
    if (match := _REPORTED_URL.fullmatch(url)) is None or not 0 < int(match[3]) < 1 << 16:
        return False
    try:
        address = ipaddress.ip_address(match[1] or match[2])
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    if address.is_loopback:
        return _is_local(source)
    return not (address.is_unspecified or address.is_link_local or address.is_multicast)


# ---------------------------------------------------------------- finality


async def finality_problem(access: RequesterAccess, usual_seconds: float = 0) -> str:
    """Return a warning if finality has stopped or cannot be verified; empty if the node does not say.

    A group's stall of up to `usual_seconds` is only logged. Callers that need no finality pass them.
    """
    if isinstance(access, TrailingAccess):
        observer = "this machine"
        lag = access.finality_lag_epochs
        if access.reported_lag_epochs <= FINALITY_LAG_MAX < lag:
            return (
                "the nodes report that blocks become final, but this machine cannot verify it, because the "
                f"miners have changed too much in the last {lag} epochs. Jobs still run: to count their "
                "payments as final, run `noria chain checkpoint` on a node that you trust, and save its line "
                f"as {Path(access.url, 'checkpoint')}"
            )
        lag = min(lag, access.reported_lag_epochs)
    else:
        try:
            async with asyncio.timeout(ADVISORY_SECONDS):
                lag = (await access.ask("noria_finality", kind=_Finality)).lagEpochs
        except (ChainAccessError, TimeoutError):
            return ""
        observer = access.url
    if lag <= FINALITY_LAG_MAX:
        return ""
    if access.is_group:
        seconds = lag * access.facts.epoch_seconds
        problem = (
            f"finality has stopped: {observer} has seen no block become final for "
            f"{format_duration(seconds)}. Jobs still run, but payments can be reverted. On a member, "
            "`noria status` says whom to start"
        )
        if seconds > usual_seconds:
            return problem
        LOGGER.debug("%s", problem)
        return ""
    return (
        f"finality has stopped: {observer} has seen no block become final for {lag} epochs. Jobs "
        "still run, but payments can be reverted: if any miners are offline, bring them back"
    )


async def watch_finality(access: RequesterAccess, warn: Callable[[str], None]) -> None:
    """Call `warn` once and return, as soon as two polls in a row find that finality has stopped.

    One poll does not suffice, because a machine that has just woken has not seen the latest blocks. A
    group's stall causes no warning: jobs open, pay and close in it, and a script cannot end it.
    """
    before = ""
    while not ((problem := await finality_problem(access, math.inf)) and before):
        before = problem
        await asyncio.sleep(FINALITY_POLL_SECONDS)
    warn(problem)
