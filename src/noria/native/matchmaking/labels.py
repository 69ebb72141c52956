"""Which miners may be asked for their labels. One of release 0.7.0 would punish that request."""

from __future__ import annotations

from typing import Final

from noria.market.requester.assignment.connection import Connection, await_agent
from noria.primitives.releases import release_of

FIRST_RELEASE: Final = (0, 8)


async def knows_labels(connection: Connection) -> bool:
    """Return whether a connected miner is known to understand `Native.wants_labels`.

    A job keeps an offer for long, so a guess that was made too early would cost the machine its labels.
    """
    return (release_of(await await_agent(connection)) or (0, 0)) >= FIRST_RELEASE
