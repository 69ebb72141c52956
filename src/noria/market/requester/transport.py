"""The peer with which a requester dials miners."""

from __future__ import annotations

import secrets
from dataclasses import replace
from typing import Final

from noria.bindings.access import ChainAccess
from noria.market.protocol import WORK_LIMITS, work_protocol
from noria.network.config import ProtocolSpec, TransportConfig
from noria.network.transport import Transport
from noria.primitives.releases import own_version

DIALS_MAX: Final = 256
"""Most concurrent dials: several addresses for each miner that `noria price` asks."""


async def requester_transport(access: ChainAccess, *protocols: ProtocolSpec) -> Transport:
    """Start a peer that does not listen, with the work protocol and any further ones."""
    protocol = work_protocol(access.genesis_root)
    config = TransportConfig(
        network=access.genesis_root.hex(),
        agent=f"noria/v{own_version()}/requester",
        protocols=(protocol, *protocols),
        listen=(),
        peers_wanted=0,
        limits=replace(WORK_LIMITS, pending_connections=DIALS_MAX, connections=DIALS_MAX),
    )
    return await Transport.start(secrets.token_bytes(32), config)
