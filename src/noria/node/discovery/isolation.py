"""Explains why a node has no peers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from noria.network.discovery.peer_lists import socket_of
from noria.network.discovery.probe import probe
from noria.network.errors import TURNED_AWAY, TransportError
from noria.network.transport import Transport

NAMED_MAX: Final = 3
IDENTIFY_SECONDS: Final = 1.0
_CHECK_PORT: Final = (
    "Check the address, that a node of this network runs there, and that no firewall blocks the port"
)
_CHECK_ADDRESS: Final = "Check the address"
_WAIT: Final = "The node keeps trying; if this lasts, name another peer with --bootstrap"


async def explain_isolation(transport: Transport, addresses: Sequence[str]) -> str:
    """Probe the first addresses, and return one line with each machine, its port and the remedy."""
    found = await asyncio.gather(*(_diagnose(transport, address) for address in addresses[:NAMED_MAX]))
    reasons = dict.fromkeys(reason for reason, _ in found)
    # A node that answers shows that this machine gets out, so its remedy goes first.
    remedy = min((remedy for _, remedy in found), key=(_WAIT, _CHECK_PORT, _CHECK_ADDRESS).index)
    return f"waiting for peers: {'; '.join(reasons)}. {remedy}"


async def _diagnose(transport: Transport, text: str) -> tuple[str, str]:
    """Return why an address gives no peer, and the remedy."""
    bare, _, expected = text.partition("/p2p/")
    address = socket_of(bare)
    if address is None:
        return f"{bare} cannot be resolved", _CHECK_ADDRESS
    node = f"the node at {address.ip}, port {address.port},"
    try:
        async with probe(transport.config, bare) as (_, peer):
            pass
    except TransportError as error:
        if error.is_hangup:
            return f"{node} closes the connection: {TURNED_AWAY}", _WAIT
        cause = f"{error.cause:.100}"
        return f"{address.ip} does not accept connections on port {address.port} ({cause})", _CHECK_PORT
    if peer == transport.peer_id:
        return f"{node} has this node's own peer id", _CHECK_ADDRESS
    if expected and peer != expected:
        return f"{node} has the peer id {peer}, not {expected}", _CHECK_ADDRESS
    # The peer may have started since the last dial. Connect now: the caller then discards this explanation.
    with suppress(TransportError):
        await transport.dial(address.text(peer))
    await asyncio.sleep(IDENTIFY_SECONDS)
    return f"{node} answers, but is on another chain, is full, or is blocked", _WAIT
