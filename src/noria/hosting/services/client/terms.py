"""A service's money. A seat collects at most a third of the contract's use, and only the leader works."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Final

from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.terms import Terms
from noria.hosting.heads import SEATS
from noria.hosting.hub import money
from noria.hosting.hub.views import read_offers
from noria.primitives.amounts import exact_amount
from noria.primitives.types import NOR, Address

DEFAULT_USE: Final = 20 * NOR
"""About half an hour of one core a day, at the floor price."""


def promise(use: int) -> str:
    """Say what hosts can take, for an `honest_use`."""
    return (
        f"on average at most {exact_amount(use)} a day for CPU time. An unused day can be saved, so up to "
        f"{exact_amount(2 * use)} in one day; dishonest hosts can take {exact_amount(SEATS * use)} a day"
    )


async def quote_members(terms: Terms, lease: Lease, members: Sequence[Address]) -> int:
    """Return the owner's price or the default, if three of these members accept it."""
    price = await lease.quote(terms.price_wei(), members)
    if terms.price is None and terms.miners is None:
        offers = await read_offers(lease.access)
        asks = sorted(offers.get(member, price) for member in members)
        # For named miners, `quote` gives the highest ask. The owner has not named these, so the default is
        # the median, raised until three members accept it.
        price = max(statistics.median_high(asks), asks[SEATS - 1], 1)
    return price


async def check_terms(terms: Terms, lease: Lease, members: Sequence[Address]) -> tuple[int, int, int]:
    """Return the budget, the price and the contract's use, if they open a service on these members."""
    budget = terms.budget_wei(lease.name, "500 NOR")
    price = await quote_members(terms, lease, members)
    use = terms.use_wei(price, DEFAULT_USE)
    # The contract gives each seat a third of its limit. Only the leader works, so the limit is three times
    # the owner's use.
    if budget < (least := money.least_budget(price, SEATS * use)):
        # `least` includes the first day's rent. The use has one day more, because a full bucket pays at once.
        month = least + 31 * use + 29 * money.daily_rent(price)
        raise LeaseError(
            f"a budget of {exact_amount(budget)} is too low: eight days' rent and three times the --use of "
            f"{exact_amount(use)} cost {exact_amount(least)}, and 30 days need {exact_amount(month)}"
        )
    await lease.check_budget(budget, price, SEATS * use)
    return budget, price, SEATS * use
