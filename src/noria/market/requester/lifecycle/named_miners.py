"""Find out which miners a job can name."""

from __future__ import annotations

import asyncio
from collections.abc import Container
from dataclasses import dataclass

from noria.bindings.access import ChainAccess
from noria.bindings.market.views import read_eligible_price, read_miner_terms
from noria.market.requester.confidential.enclave_search import ASKED_AT_ONCE
from noria.primitives.types import Address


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


def groups(miners: list[Address]) -> list[list[Address]]:
    """Split miners into groups that a search asks at once."""
    return [miners[first : first + ASKED_AT_ONCE] for first in range(0, len(miners), ASKED_AT_ONCE)]
