"""Retries requests that a peer has temporarily refused."""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from noria.network.errors import OverBudget
from noria.network.peers import PeerId

PAUSE_SECONDS: Final = 0.5
PAUSES_MAX: Final = 20
"""Default number of retries. An honest but busy peer recovers quickly."""


class RequestSender(Protocol):
    """The part of a transport that sends requests."""

    async def request(
        self, peer: PeerId, protocol: str, data: bytes, *, timeout_seconds: float | None = None
    ) -> bytes:
        """Send a request to a connected peer and return its response."""
        ...


async def request_with_retry(
    transport: RequestSender,
    peer: PeerId,
    protocol: str,
    data: bytes,
    *,
    timeout_seconds: float | None = None,
    pauses_max: int = PAUSES_MAX,
) -> bytes:
    """Send a request, and retry after a pause while the peer responds with `OverBudget`.

    Parameters
    ----------
    transport, peer, protocol, data, timeout_seconds
        As for `TransportProtocol.request`. The timeout applies to each attempt.
    pauses_max
        Maximum number of retries, `PAUSE_SECONDS` apart.

    Raises
    ------
    TransportError
        As for `TransportProtocol.request`, including `OverBudget` if the last attempt is refused too.
    """
    for _ in range(pauses_max):
        try:
            return await transport.request(peer, protocol, data, timeout_seconds=timeout_seconds)
        except OverBudget:
            await asyncio.sleep(PAUSE_SECONDS)
    return await transport.request(peer, protocol, data, timeout_seconds=timeout_seconds)
