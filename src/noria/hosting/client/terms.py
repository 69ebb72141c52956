"""What an owner offers for a new application, and whether hosts can accept it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.hosting.client.lease import Lease
from noria.hosting.heads import SEATS
from noria.hosting.hub import money
from noria.hosting.hub.calls import ALLOWED_MAX
from noria.hosting.hub.views import App
from noria.primitives.addresses import parse_address
from noria.primitives.amounts import exact_amount, parse_amount
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.types import Address

LEASE_OPTIONS: Final = ("use", "price", "hosts")
RENT_PER_USE_MAX: Final = 1_000
"""A thousandth of the rent pays for about 250 small pages."""


@dataclass(frozen=True, slots=True)
class Terms:
    """What the owner offers. Amounts have their unit, as in ``"50 NOR"``.

    Attributes
    ----------
    budget
        The money to lock. Only a new application needs it.
    use
        The most that visitors may cost a day, by default as much as the rent.
    price
        The price per fuel, by default the median ask.
    miners
        The addresses, separated by commas, from which the hosts are drawn.
    reset
        The names of omitted options that take their defaults, instead of keeping their earlier values.
    """

    budget: str | None = None
    use: str | None = None
    price: str | None = None
    miners: str | None = None
    reset: frozenset[str] = frozenset()

    def allowed(self) -> list[Address]:
        """Return the miners, or nothing for all."""
        if self.miners is None:
            return []
        with bad_argument(ValueError, prefix="--hosts: "):
            found = sorted({parse_address(each.strip()) for each in self.miners.split(",")})
        if not 3 <= len(found) <= ALLOWED_MAX:
            raise BadArgument(f"--hosts needs 3 to {ALLOWED_MAX} different miners, not {len(found)}")
        return found

    def changes(self, app: App, *, is_native: bool) -> list[str]:
        """Return the `LEASE_OPTIONS` that ask for something else than an open application has."""
        given = {"use": self.use, "price": self.price, "hosts": self.miners}
        named = [name for name in LEASE_OPTIONS if given[name] is not None or name in self.reset]
        try:
            miners = set(self.allowed())
            is_same = {
                "use": self.use and self.use_wei(app.price, 0) * (SEATS if is_native else 1) == app.use,
                "price": self.price_wei() == app.price,
                # A service's list has only those of the named miners that consented.
                "hosts": miners >= set(app.allowed) if is_native else miners == set(app.allowed),
            }
        except BadArgument:
            return named
        return [name for name in named if not is_same[name]]

    async def check(self, lease: Lease) -> tuple[int, int, int, list[Address]]:
        """Return the arguments of `Lease.open`, if it can succeed."""
        budget = self.budget_wei(lease.name, "50 NOR")
        allowed = self.allowed()
        price = await lease.quote(self.price_wei(), allowed)
        use = self.use_wei(price, money.daily_rent(price))
        await lease.check_budget(budget, price, use)
        return budget, price, use, allowed

    def budget_wei(self, name: str, example: str) -> int:
        """Return the budget of a new application."""
        if self.budget is None:
            raise BadArgument(f'{name} is not open yet: add a budget, such as --budget "{example}"')
        return _amount(self.budget, "--budget")

    def price_wei(self) -> int | None:
        """Return the price per fuel, if the owner has named one."""
        return None if self.price is None else _amount(self.price, "--price")

    def use_wei(self, price: int, default: int) -> int:
        """Return the daily use."""
        use = default if self.use is None else _amount(self.use.removesuffix("/day"), "--use")
        if use < (least := least_use(price)):
            raise BadArgument(
                f'this --use would refuse most visitors: allow "{exact_amount(least)}/day" or more'
            )
        return use


def least_use(price: int) -> int:
    """Return the lowest ``--use`` that a price allows."""
    return money.daily_rent(price) // RENT_PER_USE_MAX


def _amount(text: str, option: str) -> int:
    with bad_argument(ValueError, prefix=f"{option}: "):
        return parse_amount(text)
