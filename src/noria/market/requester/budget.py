"""How much a miner may charge: never beyond its cap, and never far ahead of what it has shown.

All amounts are wei, all totals are cumulative. A `AssignmentBudget` decides the next allow of one
place, a `JobBudget`
which cap is raised when. Nothing here signs or sends.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from noria.primitives.amounts import format_amount
from noria.primitives.types import Wei

START_UNITS: Final = 4
"""Units for which a miner is trusted before it has shown any."""
MARGIN_NUMERATOR: Final = 3
MARGIN_DENOMINATOR: Final = 2
"""Units differ: allow half as much again as is expected."""
UNKNOWN_SHARE: Final = 8
"""Part of a cap that is allowed before it is known what a unit burns."""
FIRST_PART: Final = 32
"""Part of the budget that all places together have at first."""
FIRST_UNITS: Final = 4
"""Such a part of the price of a full unit has to be in a first cap."""
AHEAD_PART: Final = 8
"""Part of its share of the free money that a place gets ahead of need ..."""
AHEAD_UNITS: Final = 4
"""... if that is worth so many times what is under way there."""
WARN_NUMERATOR: Final = 4
WARN_DENOMINATOR: Final = 5
"""Share of the budget after which somebody should be told."""


class BudgetViolation(AssertionError):
    """A rule of this module is broken: something would be allowed that is not there."""


@dataclass(slots=True)
class AssignmentBudget:
    """What one place may charge, has charged, and has shown to be right.

    Attributes
    ----------
    price
        Wei per fuel, royalty included.
    cap
        Most that it may charge, as the chain has it.
    allowed
        Highest total that was signed.
    received
        Price of all receipts that have arrived.
    verified
        Price of those that were found right.
    units
        Receipts found right.
    fuel
        Their fuel.
    is_banned
        Nothing more is allowed.
    raising
        Wei that are on their way to the cap.
    """

    price: int
    cap: int
    allowed: int = 0
    received: int = 0
    verified: int = 0
    units: int = 0
    fuel: int = 0
    is_banned: bool = False
    raising: int = 0

    def receive(self, fuel: int) -> Wei:
        """Count a receipt that has arrived; return its price."""
        price = fuel * self.price
        self.received += price
        return Wei(price)

    def verify(self, fuel: int) -> None:
        """Count a receipt that was found right."""
        self.verified += fuel * self.price
        self.units += 1
        self.fuel += fuel

    @property
    def expected_fuel(self) -> float | None:
        """Fuel of a unit here, as far as that is known."""
        return self.fuel / self.units if self.units else None

    def want(
        self,
        *,
        outstanding: int,
        window: int,
        fuel_limit: int,
        expected_fuel: float | None,
        needed: int = 0,
        awaited_fuel: int = 0,
    ) -> int:
        """Return the total that should be allowed, cap or not.

        Parameters
        ----------
        outstanding
            Units that are ordered and not received.
        window
            Most of them at a time.
        fuel_limit
            Largest limit among them.
        expected_fuel
            Of a unit, from any place; None while nobody knows.
        needed
            What the miner says that it needs for the next result. It is believed up to one unit's limit, as
            long as what it has claimed and nobody has confirmed is worth a few units at most.
        awaited_fuel
            What others have claimed for units that wait for this place. So much more of its own may wait for
            others: places that release units in different orders would wait for each other for ever.
        """
        if self.is_banned or not outstanding:
            return self.allowed
        most = fuel_limit * self.price
        trusted = min(outstanding, window, max(START_UNITS, 2 * self.units))
        if expected_fuel is None:
            # Nothing is known: the miner will say what it needs.
            ahead = min(most, self.cap // UNKNOWN_SHARE)
        else:
            ahead = int(min(expected_fuel, fuel_limit) * self.price) * trusted
            ahead = ahead * MARGIN_NUMERATOR // MARGIN_DENOMINATOR
        total = max(self.allowed, self.verified + ahead)
        if needed > total:
            unconfirmed = (START_UNITS + 1) * most + awaited_fuel * self.price
            total = max(total, min(needed, self.received + most, self.verified + unconfirmed))
        return total

    def allow(self, total: int) -> int | None:
        """Settle on a total; None if there is nothing new to sign.

        Parameters
        ----------
        total
            What is wanted; what goes beyond the cap is left out.

        Raises
        ------
        BudgetViolation
            If more were allowed than the cap.
        """
        total = min(total, self.cap)
        if self.is_banned or total <= self.allowed:
            return None
        self.allowed = total
        if self.allowed > self.cap:
            raise BudgetViolation(f"{self.allowed} wei are allowed, the cap is {self.cap}")
        return total


@dataclass(slots=True)
class JobBudget:
    """A job's money: what is free, and the caps that were made of the rest.

    Attributes
    ----------
    budget
        In all, top-ups included.
    free
        Not given to any place yet.
    places
        Ledgers by place.
    raising
        Amounts under way to a cap, by place.
    """

    budget: int
    free: int
    assignments: dict[int, AssignmentBudget] = field(default_factory=dict)
    raising: dict[int, int] = field(default_factory=dict)
    _warned: bool = False

    def add_assignment(self, k: int, price: int, cap: int) -> AssignmentBudget:
        """Note a place as the chain has it."""
        ledger = self.assignments[k] = AssignmentBudget(price=price, cap=cap)
        return ledger

    @property
    def spent(self) -> int:
        """Price of all receipts that have arrived."""
        return sum(ledger.received for ledger in self.assignments.values())

    @property
    def allowed(self) -> int:
        """What miners may charge by now."""
        return sum(ledger.allowed for ledger in self.assignments.values())

    @property
    def available(self) -> int:
        """What is free and not on its way to a cap."""
        return self.free - sum(self.raising.values())

    def plan_raise(self, k: int, due: int, *, others: int) -> int:
        """Return by how much a cap should be raised now; 0 if not at all.

        What is in a cap cannot be moved to another. So a cap gets what units under way need, and more in good
        time only while plenty is free.

        Parameters
        ----------
        k
            Which place's.
        due
            Total that it is paid if units under way burn what is expected.
        others
            Places that work beside it.
        """
        ledger = self.assignments[k]
        if ledger.is_banned or k in self.raising:
            return 0
        under_way = due - ledger.verified
        if due + under_way <= ledger.cap:
            return 0
        missing = max(0, due - ledger.cap)
        ahead = max(0, self.available - missing) // (AHEAD_PART * (others + 1))
        if ahead < AHEAD_UNITS * under_way:
            ahead = 0
        return min(missing + ahead, self.available)

    def begin_raise(self, k: int, amount: int) -> None:
        """Note that a raise is under way.

        Raises
        ------
        BudgetViolation
            If so much is not free.
        """
        if amount <= 0 or amount > self.available:
            raise BudgetViolation(f"a cap is to be raised by {amount} wei, {self.free} are free")
        self.raising[k] = self.assignments[k].raising = amount

    def end_raise(self, k: int, *, ok: bool) -> None:
        """Note what became of it."""
        amount = self.raising.pop(k, 0)
        self.assignments[k].raising = 0
        if ok:
            self.free -= amount
            self.assignments[k].cap += amount

    def top_up(self, amount: int) -> None:
        """Note that money was added."""
        self.budget += amount
        self.free += amount
        self._warned = False

    def spent_message(self, done: int, cost: int) -> str:
        """Say that the budget does not pay for the next unit.

        Parameters
        ----------
        done
            Units that it has paid for.
        cost
            Wei that the next one costs, as far as known.
        """
        spent, budget, price = (format_amount(Wei(amount)) for amount in (self.spent, self.budget, cost))
        return (
            f"the budget is used up: {spent} of {budget} are spent for {done:,} units, and the next one "
            f'costs about {price}; executor.top_up("1 NOR") adds to it, then submit again what is missing'
        )

    def should_warn(self) -> bool:
        """Tell once that most of the budget is spent."""
        if self._warned or self.spent * WARN_DENOMINATOR < self.budget * WARN_NUMERATOR:
            return False
        self._warned = True
        return True


def first_share(budget: int, miners: int, unit_price: int) -> int:
    """Return the cap that each place has at first.

    It is small, since not all places may get work, and what is in a cap cannot be moved. It is nothing if it
    would not pay for first units anyway: caps rise with the first orders.

    Parameters
    ----------
    budget, miners
        Of the job.
    unit_price
        What a miner gets for a unit of the largest size that carries weight.
    """
    share = budget // (FIRST_PART * miners)
    return share if share * FIRST_UNITS >= unit_price else 0
