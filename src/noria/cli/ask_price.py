"""Whether a miner's price gets work: beside what jobs pay at most, and what other miners ask."""

from __future__ import annotations

import asyncio
import statistics
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from noria.market.access import ChainAccess
    from noria.primitives.types import Address

JOBS_SEEN: Final = 32
"""Latest jobs that are looked at."""


@dataclass(frozen=True, slots=True)
class GoingPrices:
    """What work is worth now, wei per fuel.

    Attributes
    ----------
    most
        Most that a job pays which is open now; without one, what jobs pay at most unless told otherwise.
    has_jobs
        Whether a job is open.
    others
        Median of what other miners ask; None if there are none.
    """

    most: int
    has_jobs: bool
    others: int | None


async def read_going_prices(access: ChainAccess, miner: Address) -> GoingPrices:
    """Read what jobs pay and other miners ask.

    Raises
    ------
    ChainAccessError
        Where the chain cannot be asked.
    """
    from noria.cli.quotes import read_miners
    from noria.market.contracts import JobState, read_floor_price, read_job, read_job_count
    from noria.market.requester.job_contract import PRICE_FACTOR

    last = await read_job_count(access)
    jobs = await asyncio.gather(
        *(read_job(access, number) for number in range(max(1, last - JOBS_SEEN + 1), last + 1))
    )
    paid = [
        job.max_price - job.royalty
        for job in jobs
        if job is not None and job.state in (JobState.OPEN, JobState.ASSIGNED)
    ]
    asks = [terms.ask_price for terms in await read_miners(access) if terms.miner != miner and terms.capacity]
    return GoingPrices(
        most=max(paid) if paid else PRICE_FACTOR * await read_floor_price(access),
        has_jobs=bool(paid),
        others=statistics.median_low(asks) if asks else None,
    )


def price_warning(ask_price: int, going: GoingPrices) -> str:
    """Say that a price is too high to get work; nothing if it is not.

    Parameters
    ----------
    ask_price
        Wei per fuel.
    going
        What work is worth.
    """
    from noria.primitives.amounts import format_amount

    if ask_price <= going.most:
        return ""
    jobs = "the jobs that are open" if going.has_jobs else "most jobs"
    others = "" if going.others is None else f", and other miners ask {format_amount(going.others)}"
    return (
        f"the price is too high to get work: this miner asks {format_amount(ask_price)} per fuel, {jobs} pay "
        f"at most {format_amount(going.most)}{others}"
    )
