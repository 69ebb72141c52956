"""Finds an address at which the owner's browser reaches an application."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from ipaddress import ip_address
from socket import gethostname
from typing import Final
from urllib.parse import urlsplit

from noria.account.providers.network_access import ADVISORY_SECONDS, RequesterAccess
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import SavedNetworkError, load_network
from noria.bindings.access import ChainAccessError, TrailingAccess
from noria.primitives.system.interfaces import interface_addresses

_PUBLIC: Final = re.compile(r"https://\{name\}\.[a-z0-9.-]{1,253}")
"""A gateway with a domain. Any other serves names below ``localhost``, which only its own machine reaches."""


async def address_of(access: RequesterAccess, name: str) -> str | None:
    """Return an application's URL at the node's gateway, or else at a public one of the user's group."""
    if isinstance(access, TrailingAccess):
        return None  # Nodes name their gateways only by RPC.
    url = await _gateway_of(access)
    if not (url and (_PUBLIC.fullmatch(url) or _is_this_machine(access.url))):
        url = await _public_gateway_of_group(access)
    return url.replace("{name}", name) or None


def gateway_advice(name: str) -> str:
    """Return what an owner can do if `address_of` finds no gateway."""
    return (
        f"this machine knows no gateway that it can reach: visit {name} with `noria app open {name}`. "
        f"A machine that runs a gateway serves it there, by default at http://{name}.localhost:PORT. Start "
        "one with `noria network up --gateway 8088` on a group's member, or with `noria node --gateway 8088`"
    )


async def _gateway_of(access: RpcAccess) -> str:
    with suppress(ChainAccessError):
        if isinstance(url := (await access.ask("noria_status", kind=dict)).get("gateway"), str):
            return url
    return ""


async def _public_gateway_of_group(access: RpcAccess) -> str:
    try:
        group = load_network()
    except SavedNetworkError:
        return ""  # The user has named the node, or the connection to it would have failed.
    if group is None or group.genesis_root != access.genesis_root:
        return ""

    async def ask(node: str) -> str:
        with suppress(ChainAccessError, TimeoutError):
            other = RpcAccess(node, genesis_root=access.genesis_root)
            async with asyncio.timeout(ADVISORY_SECONDS), other:
                return await _gateway_of(other)
        return ""

    urls = await asyncio.gather(*(ask(node) for node in group.rpc_urls if node != access.url))
    return next(filter(_PUBLIC.fullmatch, urls), "")


def _is_this_machine(node: str) -> bool:
    host = urlsplit(node).hostname or ""
    try:
        return ip_address(host).is_loopback or host in interface_addresses()
    except (ValueError, OSError):
        return host in ("localhost", gethostname().lower())
