"""Connect to an assignment's miner and greet it, again after each failure, until its channel is over."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccessError, MinerContact
from noria.market.messages import MalformedWorkMessage, Welcome
from noria.market.requester.assignment.channel import ChannelAssignment, ChannelState
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
)
from noria.market.requester.verification.claim_checks import InvalidClaim
from noria.primitives.backoff import Backoff

RETRY_SECONDS: Final = (0.2, 10.0)
"""First and longest delay before reconnecting."""


@dataclass(frozen=True, slots=True)
class MinerSession:
    """Keeps one miner connected. `find_miner` returns its addresses, or None if it is not registered."""

    assignment: ChannelAssignment
    connection: Connection
    find_miner: Callable[[], Awaitable[MinerContact | None]]

    async def run(self, exchange: Callable[[], Awaitable[None]]) -> None:
        """Greet the miner and run `exchange`, again after each failure, until the channel is over."""
        channel = self.assignment.channel
        connection = self.connection
        backoff = Backoff(*RETRY_SECONDS)
        while not channel.is_over:
            try:
                if (contact := await self.find_miner()) is None:
                    raise NotReachable("the miner is no longer registered")
                await connection.connect_for_work(channel.claimant.miner, contact)
                hello = channel.terms.hello(channel.claimant.index)
                channel.on_welcome(await connection.ask(hello, Welcome, timeout_seconds=ANSWER_SECONDS))
                backoff.reset()
                if not channel.is_over:
                    await exchange()
            except MinerRefused as refusal:
                channel.on_refused(refusal.name, str(refusal))
            except (NotReachable, MalformedWorkMessage, ChainAccessError) as error:
                connection.disconnected()
                if isinstance(error, ChainAccessError) and not channel.workers:
                    # The node has not given the miner's address, which says nothing about the miner.
                    channel.set_down(ChannelState.FINDING, str(error))
                else:
                    channel.on_disconnected(str(error))
            except InvalidClaim as error:
                self.assignment.on_invalid_claim(str(error))
            with suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_pause()):
                    await channel.ended.wait()
