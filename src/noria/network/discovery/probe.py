"""Short connections under a temporary identity.

A node's own transport reuses an open connection to a peer and never connects to its own peer ID. A probe
always opens a new connection, so it shows which peer listens at an address right now.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Final

from noria.network.config import TransportConfig
from noria.network.errors import DialFailed
from noria.network.peers import PeerId
from noria.network.transport import Transport

PROBE_SECONDS: Final = 3.0
"""Time limit for the connection and its handshake."""


@asynccontextmanager
async def probe(config: TransportConfig, address: str) -> AsyncIterator[tuple[Transport, PeerId]]:
    """Connect to an address, and yield the temporary transport and the authenticated peer.

    Parameters
    ----------
    config
        The node's configuration, which supplies the network's name and its protocols.
    address
        A multiaddress. If it ends in a peer ID, the probe accepts no other peer.

    Raises
    ------
    DialFailed
        If the connection fails or takes longer than `PROBE_SECONDS`.
    TransportError
        If the address is malformed, or the system cannot create a transport.
    """
    settings = replace(config, listen=(), external=(), bootstrap=(), mdns=False, peers_wanted=0)
    async with await Transport.start(secrets.token_bytes(32), settings) as transport:
        try:
            async with asyncio.timeout(PROBE_SECONDS):
                peer = await transport.dial(address)
        except TimeoutError:
            raise DialFailed(f"no answer within {PROBE_SECONDS:g} s") from None
        yield transport, peer
