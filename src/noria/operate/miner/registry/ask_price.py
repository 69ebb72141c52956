"""Comparison of a miner's ask price with the jobs' price limits and other miners' prices."""

from __future__ import annotations

import asyncio
import statistics
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_floor_price, read_job, read_job_count
from noria.client.estimates.quotes import read_miners
from noria.market.requester.job_contract import PRICE_FACTOR
from noria.primitives.amounts import format_amount
from noria.primitives.types import Address

RECENT_JOBS: Final = 32
"""Number of recent jobs in the comparison."""


@dataclass(frozen=True, slots=True)
class MarketPrices:
    """Current market prices, in wei per fuel.

    Attributes
    ----------
    max_price
        Highest price that an open job pays a miner, or the default price limit if no job is open.
    has_jobs
        Whether any job is open.
    others
        Median ask price of the other miners, or None if there are none.
    """

    max_price: int
    has_jobs: bool
    others: int | None


async def read_market_prices(access: ChainAccess, miner: Address) -> MarketPrices:
    """Read the price limits of recent jobs and the other miners' ask prices.

    Raises
    ------
    ChainAccessError
        If the chain cannot be read.
    """
    last = await read_job_count(access)
    jobs = await asyncio.gather(
        *(read_job(access, number) for number in range(max(1, last - RECENT_JOBS + 1), last + 1))
    )
    paid = [
        job.max_price - job.royalty
        for job in jobs
        if job is not None and job.state in (JobState.OPEN, JobState.ASSIGNED)
    ]
    asks = [terms.ask_price for terms in await read_miners(access) if terms.miner != miner and terms.capacity]
    return MarketPrices(
        max_price=max(paid) if paid else PRICE_FACTOR * await read_floor_price(access),
        has_jobs=bool(paid),
        others=statistics.median_low(asks) if asks else None,
    )


def price_warning(ask_price: int, prices: MarketPrices) -> str:
    """Return a warning if `ask_price` (wei per fuel) is too high to get work, else an empty string."""
    if ask_price <= prices.max_price:
        return ""
    jobs = "open jobs" if prices.has_jobs else "most jobs"
    others = "" if prices.others is None else f", and other miners ask {format_amount(prices.others, 'gwei')}"
    return (
        f"the price is too high to get work: this miner asks {format_amount(ask_price, 'gwei')} per fuel, "
        f"{jobs} pay at most {format_amount(prices.max_price, 'gwei')}{others}"
    )
