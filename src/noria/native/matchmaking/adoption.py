"""Decide whether a native job that lingers is as good as a new one.

A native job cannot replace a miner. Its adopter therefore asks for offers as a new job does, and takes the
job only if that has the very miners that it would hire, and if each of them will go on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from noria.client.linger.lingering import UNUSED_PART, LingerState
from noria.jail.protocol.calls import Call
from noria.market.messages import MalformedWorkMessage, Welcome
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
    WorkTransport,
)
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.lifecycle.parking import ParkedChannel
from noria.native.matchmaking.search import MinerOffer
from noria.primitives.types import Address


async def reason_against_miners(
    config: JobConfig,
    offers: Mapping[Address, MinerOffer],
    call: Call,
    chain: JobContract,
    transport: WorkTransport,
    snapshot: LingerState,
) -> str:
    """Return why a program with these chosen `offers` and this first `call` needs a new job, if it does."""
    plan = config.plan
    channels = snapshot.job.channels
    prices = {miner: offer.price for miner, offer in offers.items()}
    if prices != {each.miner: each.price for each in channels}:
        return "a new job would have other miners or prices"
    # The unused caps may lie at miners that do not fit the call.
    spare = plan.budget - plan.replicas * call.fuel_limit * max(prices.values())
    unused = sum(snapshot.caps) - sum(snapshot.spent)
    if unused > max(plan.share * plan.miners, min(spare, plan.budget // UNUSED_PART)):
        return "too much of its budget is bound to single miners"
    terms = snapshot.job.configure(config).terms(snapshot.job.number, transport.peer_id)

    async def goes_on(channel: ParkedChannel) -> bool:
        with suppress(MinerRefused, NotReachable, MalformedWorkMessage):
            if channel.earlier and (contact := await chain.contact(channel.miner)):
                connection = Connection(transport, config.protocol)
                await connection.connect_for_work(channel.miner, contact)
                hello = terms.hello(channel.index)
                welcome = await connection.ask(hello, Welcome, timeout_seconds=ANSWER_SECONDS)
                return welcome.window > 0 and not channel.earlier.contradicts(welcome)
        return False

    return "" if all(await asyncio.gather(*map(goes_on, channels))) else "a miner has ended or forgotten it"
