"""Limits on a miner's charges: never above its cap, and never far ahead of its verified work.

Amounts are in wei and totals are cumulative. `AssignmentBudget` sizes the payment vouchers of one assignment.
`JobBudget` decides when to raise a cap. This module neither signs nor sends.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil
from typing import Final

from noria.primitives.amounts import exact_amount
from noria.primitives.formatting import count_of
from noria.primitives.types import Wei
from noria.primitives.voice import Once

START_UNITS: Final = 4
"""Number of units that a voucher covers before the miner has a verified result."""
ADVANCE_UNITS_MAX: Final = 60
"""Most unverified units that a voucher pays in advance. It bounds what a dishonest miner can take."""
MARGIN_NUMERATOR: Final = 3
MARGIN_DENOMINATOR: Final = 2
"""Vouchers cover 1.5 times the expected price, because units vary."""
UNKNOWN_SHARE: Final = 8
"""While fuel use is unknown, a voucher runs ahead by at most the cap divided by this."""
SMALL_FUEL: Final = 2 * 10**10
"""About a second of one core. A voucher risks this much, so that short calls wait for no measurement."""
FIRST_PART: Final = 32
"""The initial caps add up to the budget divided by this."""
FIRST_UNITS: Final = 4
"""An initial cap must be at least the price of a full unit divided by this."""
AHEAD_PART: Final = 8
"""An early raise is the assignment's share of the free budget divided by this."""
AHEAD_UNITS: Final = 4
"""An early raise must be worth at least this multiple of the assignment's in-flight work."""
WARN_NUMERATOR: Final = 4
WARN_DENOMINATOR: Final = 5
"""Share of the budget that is spent when the user gets a warning."""


class BudgetViolation(AssertionError):
    """An invariant is broken: the job would authorise money that it does not have."""


@dataclass(slots=True)
class AssignmentBudget:
    """The authorised, charged and verified totals of one assignment.

    Attributes
    ----------
    price
        Wei per fuel, including the royalty.
    cap
        Most that the miner may charge. It equals `on_chain`, unless that holds more than the budget allows.
    allowed
        Highest voucher total so far.
    received
        Price of all received receipts.
    verified
        Price of the verified receipts.
    units, fuel
        Number and total fuel of the verified receipts.
    is_banned
        If true, the voucher total never rises again.
    raising
        Amount of a pending raise of the cap.
    cover
        Most that the court refunds; None if the job does not rely on the court.
    court_fuel
        Highest fuel limit that the court accepts.
    unit_fuel
        Fuel limit of the latest unit, up to `court_fuel`; at least its estimate.
    earlier
        The part of `received` that earlier programs have spent, in a job that has lingered.
    released, committed
        The price of all receipts as the miner reports it, within its voucher; and of its batches on chain.
    committed_count
        The batches on chain hold only receipts below this index.
    demanded
        The highest total that a voucher has granted because the miner demanded it.
    on_chain
        The cap in the contract.
    signed
        The highest voucher at the latest reading of the chain, if the budget is a limit. It exceeds the cap
        if a reorganisation has undone a raise.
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
    cover: int | None = None
    unit_fuel: int = 0
    court_fuel: int = 0
    earlier: int = 0
    released: int = 0
    committed: int = 0
    committed_count: int = 0
    demanded: int = 0
    on_chain: int = 0
    signed: int = 0

    @property
    def bound(self) -> int:
        """The part of the job's budget that no other assignment can have."""
        return max(self.cap + self.raising, self.signed)

    @property
    def charged(self) -> int:
        """What the job has paid the miner, also for results that have not arrived. No voucher rests on it."""
        # A banned miner's own report is worthless, so only the chain shows what it takes.
        return max(self.received, 0 if self.is_banned else self.released, self.committed)

    def receive(self, fuel: int) -> Wei:
        """Count a received receipt and return its price."""
        price = fuel * self.price
        self.received += price
        return Wei(price)

    def verify(self, fuel: int) -> None:
        """Count a verified receipt."""
        self.verified += fuel * self.price
        self.units += 1
        self.fuel += fuel

    @property
    def expected_fuel(self) -> float | None:
        """Mean fuel of the verified units; None before the first."""
        return self.fuel / self.units if self.units else None

    def units_within_cover(self) -> int | None:
        """Return how many more results the cover pays for; None if it sets no limit.

        Each counts with its whole fuel limit. Units that are too long for the court count with an estimate.
        """
        if self.cover is None:
            return None
        unit_price = self.price * max(self.unit_fuel, ceil(self.expected_fuel or 0))
        return max(0, self.cover - self.received) // unit_price if unit_price else None

    def target_total(
        self,
        *,
        outstanding: int,
        window: int,
        fuel_limit: int,
        expected_fuel: float | None,
        needed: int = 0,
        awaited_fuel: int = 0,
        reserved_fuel: int = 0,
    ) -> int:
        """Return the total that the next voucher should have, ignoring the cap.

        Parameters
        ----------
        outstanding
            Number of ordered units without a result.
        window
            Maximum number of outstanding units.
        fuel_limit
            Largest fuel limit among the outstanding units.
        expected_fuel
            Expected fuel per unit, from any assignment; None if unknown.
        needed
            Total that the miner demands for its next result. The demand is met up to one unit's limit, as
            long as the miner's unverified claims are worth only a few units.
        awaited_fuel
            Fuel that other miners have claimed for units that wait for this miner. Its own unverified claims
            may grow by this much. Otherwise miners that release units in different orders would deadlock.
        reserved_fuel
            Most fuel that is reserved for an outstanding unit.
        """
        if self.is_banned:
            return self.allowed
        if not outstanding:
            # Only a voucher authorises money, so it also covers results that a miner released without one.
            return max(self.allowed, self.verified)
        # A dishonest miner can collect its whole voucher. The advance therefore starts at a few units, and
        # grows with the miner's verified results.
        most = fuel_limit * self.price
        # Any miner can claim to be large, so its size must not raise what it could take unearned.
        trusted = min(outstanding, window, ADVANCE_UNITS_MAX, max(START_UNITS, 2 * self.units))
        if expected_fuel is None:
            # Start small: the miner will report the total that it needs.
            reserved = max(SMALL_FUEL, reserved_fuel) * self.price
            ahead = min(most, reserved, (self.cap - self.earlier) // UNKNOWN_SHARE)
        else:
            ahead = int(min(expected_fuel, fuel_limit) * self.price) * trusted
            ahead = ahead * MARGIN_NUMERATOR // MARGIN_DENOMINATOR
        total = max(self.allowed, self.verified + ahead)
        if needed > total:
            unconfirmed = (START_UNITS + 1) * most + awaited_fuel * self.price
            total = max(total, min(needed, self.received + most, self.verified + unconfirmed))
        return total

    def allow(self, total: int) -> int | None:
        """Raise the authorised total, at most to the cap. Return it, or None if it did not rise.

        Raises
        ------
        BudgetViolation
            If the authorised total exceeds the cap.
        """
        total = min(total, self.cap)
        if self.is_banned or total <= self.allowed:
            return None
        self.allowed = total
        if self.allowed > self.cap:
            raise BudgetViolation(f"the authorised total of {self.allowed} wei exceeds the cap of {self.cap}")
        return total


@dataclass(slots=True)
class JobBudget:
    """A job's money, divided into the assignments' caps and a free remainder.

    Attributes
    ----------
    total
        The whole budget, including top-ups. It leaves out what earlier programs have spent.
    assignments
        Budgets by assignment index.
    stranded
        The vouchers of assignments that a reorganisation has removed, as far as they count against the total.
    """

    total: int
    assignments: dict[int, AssignmentBudget] = field(default_factory=dict)
    stranded: int = 0
    _once: Once = field(default_factory=Once, compare=False, repr=False)

    @property
    def free(self) -> int:
        """The amount that is in no cap."""
        return max(0, self.limit - sum(max(each.cap, each.signed) for each in self.assignments.values()))

    @property
    def spent(self) -> int:
        """What this program has paid, also for results that have not arrived."""
        return sum(budget.charged - budget.earlier for budget in self.assignments.values())

    @property
    def earlier(self) -> int:
        """Price of the receipts of earlier programs."""
        return sum(budget.earlier for budget in self.assignments.values())

    @property
    def limit(self) -> int:
        """The most that the caps may add up to."""
        return self.total + self.earlier - self.stranded

    @property
    def available(self) -> int:
        """The free amount minus pending raises."""
        return max(0, self.limit - sum(each.bound for each in self.assignments.values()))

    def plan_raise(self, index: int, due: int, *, others: int) -> int:
        """Return the amount by which to raise a cap now, or 0.

        Money cannot move between caps. A raise therefore covers the in-flight units, and adds a reserve only
        while plenty is free.

        Parameters
        ----------
        index
            Assignment index.
        due
            Total that the miner earns if its in-flight units burn the expected fuel.
        others
            Number of other usable assignments.
        """
        budget = self.assignments[index]
        if budget.is_banned or budget.raising:
            return 0
        in_flight = due - budget.verified
        # A raise takes a block. It begins once the cap would not pay for the units in flight twice over.
        if due + in_flight <= budget.cap:
            return 0
        missing = max(0, due - budget.cap)
        ahead = max(0, self.available - missing) // (AHEAD_PART * (others + 1))
        # Each raise costs a transaction, so only a sizeable reserve justifies an early one.
        if ahead < AHEAD_UNITS * in_flight:
            ahead = 0
        if budget.cover is not None and budget.cap <= budget.cover:
            # Only ordered work takes a cap beyond the cover.
            ahead = max(0, min(ahead, budget.cover - budget.cap - missing))
        return min(missing + ahead, self.available)

    def begin_raise(self, index: int, amount: int) -> None:
        """Record a pending raise.

        Raises
        ------
        BudgetViolation
            If the amount is not positive or not available.
        """
        if amount <= 0 or amount > self.available:
            raise BudgetViolation(f"cannot raise a cap by {amount} wei: {self.free} wei are free")
        self.assignments[index].raising = amount

    def set_total(self, total: int) -> None:
        """Adopt the budget on chain. After a top-up, the user gets another warning."""
        if total > self.total:
            self._once = Once()
        self.total = total

    @property
    def stranded_note(self) -> str:
        """The words that explain, after the amount spent, why less than the rest remains."""
        return (
            f" (and {exact_amount(self.stranded)} promised before a reorganisation)" if self.stranded else ""
        )

    def spent_message(self, done: int, cost: int) -> str:
        """Return the error message for an exhausted budget.

        Parameters
        ----------
        done
            Number of units paid for.
        cost
            Estimated price of the next unit in wei.
        """
        spent, budget, price = (exact_amount(amount) for amount in (self.spent, self.total, cost))
        return (
            f"the budget is used up: {spent} of {budget} spent on {count_of(done, 'unit')}"
            f"{self.stranded_note}, and the next one costs about {price}; "
            'call executor.top_up("1 NOR"), then resubmit the failed calls'
        )

    def warning(self) -> str:
        """Return the message for a budget that is mostly spent."""
        spent = exact_amount(self.spent)
        budget = exact_amount(self.total)
        advice = "call executor.top_up(…) if more work remains"
        return f"spent {spent} of the budget of {budget}{self.stranded_note}: {advice}"

    def should_warn(self) -> bool:
        """Return True once, when most of the budget is spent."""
        is_low = (self.spent + self.stranded) * WARN_DENOMINATOR >= self.total * WARN_NUMERATOR
        return is_low and self._once.claim()


def first_share(budget: int, miners: int, unit_price: int) -> int:
    """Return the initial cap of each assignment.

    The cap is small, because an assignment may get no work and money cannot move between caps. It is 0 if it
    would not pay for the first units anyway: caps rise with the first orders.

    Parameters
    ----------
    budget
        The job's budget in wei.
    miners
        Number of assignments.
    unit_price
        Price in wei of a unit that burns the first fuel limit.
    """
    share = budget // (FIRST_PART * miners)
    return share if share * FIRST_UNITS >= unit_price else 0
