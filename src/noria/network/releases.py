"""Learns a connected peer's release, and refuses the requests of a peer with another one.

The release is part of the agent string, which the transport exchanges beside any protocol. It is therefore
readable even if the peer's messages are not. It rests on the peer's own word, so it must never relax a check
or raise a payment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Protocol

from noria.network.errors import Refusal
from noria.network.peers import PeerId, PeerInfo
from noria.primitives.releases import release_refusal

AGENT_SECONDS: Final = 3.0
"""An agent string arrives one round trip after the dial. This also covers a relay and a busy machine."""
POLL_SECONDS: Final = 0.005
OTHER_RELEASE: Final = "old-version"
"""The name of the refusal. Clients of every release know that a repeated request would not help."""


class PeerSource(Protocol):
    """The part of a transport that describes its peers."""

    def peers(self) -> Sequence[PeerInfo]:
        """Return the connected peers."""
        ...


def agent_of(transport: PeerSource, peer: PeerId | None) -> str | None:
    """Return a peer's agent string, which is empty until it has arrived; None without a connection."""
    return next((info.agent for info in transport.peers() if info.peer == peer), None)


async def await_agent(transport: PeerSource, peer: PeerId | None) -> str:
    """Return a peer's agent string, or nothing if the peer leaves or does not send it in time."""
    agent = None
    with suppress(TimeoutError):
        async with asyncio.timeout(AGENT_SECONDS):
            while (agent := agent_of(transport, peer)) == "":
                await asyncio.sleep(POLL_SECONDS)
    return agent or ""


async def refuse_other_release(transport: PeerSource, peer: PeerId, role: str) -> None:
    """Raise `Refusal` if a peer has another release. `role` is the word for this machine in the message."""
    if refusal := release_refusal(await await_agent(transport, peer), role):
        raise Refusal(f"{OTHER_RELEASE}: {refusal}")
