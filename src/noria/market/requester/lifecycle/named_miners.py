"""Find out which miners a job can name."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.market.views import read_eligible_price, read_miner_terms
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import Connection, NotReachable, OtherRelease, WorkTransport
from noria.market.requester.confidential.enclave_search import ASKED_AT_ONCE
from noria.primitives.types import Address

RELEASE_SECONDS: Final = 3.0
"""How long an opening waits to learn the miners' releases. One that is switched off costs all of it."""


@dataclass(frozen=True, slots=True)
class HiringTerms:
    """A miner's ask price in wei per fuel, and the capacity that its bond covers."""

    price: int
    capacity: int


async def hiring_terms(
    access: ChainAccess, miner: Address, max_price: int | None, banned: Container[Address]
) -> HiringTerms | str:
    """Return the terms of a miner that can be hired, or else the reason."""
    if miner in banned:
        return "banned for invalid results"
    price, terms = await asyncio.gather(read_eligible_price(access, miner), read_miner_terms(access, miner))
    if price is None or terms is None:
        return "without a bond or in jail"
    if max_price is not None and price > max_price:
        return "above the maximum price"
    return HiringTerms(price, terms.capacity)


async def other_releases(
    access: ChainAccess, transport: WorkTransport, miners: Sequence[Address]
) -> dict[Address, OtherRelease]:
    """Return those of the miners that run another release. That of a silent one stays unknown."""
    found = {}

    async def check(miner: Address) -> None:
        connection = Connection(transport, work_protocol(access.genesis_root).name)
        with suppress(ChainAccessError, NotReachable, TimeoutError):
            try:
                async with asyncio.timeout(RELEASE_SECONDS):
                    if (contact := await access.contact(miner)) is not None:
                        await connection.connect_for_work(miner, contact)
            except OtherRelease as other:
                found[miner] = other

    await asyncio.gather(*map(check, miners))
    return found


def groups(miners: list[Address]) -> list[list[Address]]:
    """Split miners into groups that a search asks at once."""
    return [miners[first : first + ASKED_AT_ONCE] for first in range(0, len(miners), ASKED_AT_ONCE)]
