"""Which miners may be asked for their labels. One of release 0.7.0 would punish that request."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from noria.market.requester.assignment.connection import Connection
from noria.primitives.releases import release_of

FIRST_RELEASE: Final = (0, 8)
AGENT_SECONDS: Final = 2.0
"""A peer names its release one round trip after the dial. This also covers a relay and a busy machine."""
POLL_SECONDS: Final = 0.01


async def knows_labels(connection: Connection) -> bool:
    """Return whether a connected miner is known to understand `Native.wants_labels`.

    A job keeps an offer for long, so a guess that was made too early would cost the machine its labels.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(AGENT_SECONDS):
            while not connection.agent:
                await asyncio.sleep(POLL_SECONDS)
    return (release_of(connection.agent) or (0, 0)) >= FIRST_RELEASE
