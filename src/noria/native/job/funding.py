"""Decide which miners a native job can pay, raise their caps, and ask for top-ups."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria.market.requester.errors import BudgetSpent
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.payment import TOKEN_WEI
from noria.native.assignment.state import NativeAssignment
from noria.native.job.units import NativeUnitTable
from noria.primitives.amounts import exact_amount
from noria.primitives.voice import Once

LACKS_MONEY: Final = "calls wait, because each reserves its whole time limit: lower that, or raise the budget"


class NativeFunding:
    """Moves a native job's money into its miners' caps. `warn` gets the message that the budget idles cores.

    Attributes
    ----------
    lacks_money
        Whether a call has waited for money in the latest pass.
    """

    def __init__(
        self, lifecycle: JobLifecycle[NativeAssignment], units: NativeUnitTable, warn: Callable[[str], None]
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._budget = lifecycle.budget
        self._units = units
        self._warn = warn
        self._once = Once()
        self.lacks_money = False

    @property
    def problem(self) -> str:
        """Why calls wait for money; empty if none does."""
        if not self.lacks_money:
            return ""
        return self._lifecycle.top_ups.problem if self._lifecycle.config.tops_up else LACKS_MONEY

    @property
    def _spare(self) -> int:
        """The free wei that no queued order needs."""
        return max(0, self._budget.available + sum(min(0, each.payment.slack) for each in self._assignments))

    def payable(
        self, unit: NativeUnit, miners: list[NativeAssignment], count: int
    ) -> dict[NativeAssignment, bool]:
        """Return the first `count` miners whose caps cover what the unit reserves, or can be raised to do so.

        Each comes with whether the unit is presumed paid there. A kept unit is, if the money is too scarce
        for its limit. It is then alone at its miner, so that it cannot spend another call's reservation.
        """
        spare = self._spare
        tokens = TOKEN_WEI * len(self._assignments)
        found: dict[NativeAssignment, bool] = {}
        for each in miners:
            if len(found) == count:
                break
            slack = max(0, each.payment.slack)
            missing = max(0, unit.work.fuel_limit * each.budget.price - slack)
            # A kept unit leaves the tokens that other kept units may need.
            is_scarce = missing > 0 and count * missing + tokens > spare
            if is_presumed_paid := is_scarce and unit.work.unit_id in each.kept:
                missing = max(0, TOKEN_WEI - slack)
            is_blocked = bool(each.pending) if is_presumed_paid else each.payment.has_presumed
            if missing <= spare and not is_blocked:
                spare -= missing
                found[each] = is_presumed_paid
        return found

    def provide(self, unit: NativeUnit, count: int, fitting: list[NativeAssignment]) -> bool:
        """Seek the money for a unit that waits. If it can never suffice, fail the unit and return False."""
        if self.request_money(unit, count, fitting):
            self.lacks_money = True
        elif len(self.payable(unit, fitting, count)) < count:
            # While other calls run, the unused parts of their limits may still pay for this one.
            if not any(each.pending for each in self._assignments):
                price = unit.work.fuel_limit * min(each.budget.price for each in fitting)
                message = (
                    f"{exact_amount(self._budget.spent)} of {exact_amount(self._budget.total)} is spent"
                    f"{self._budget.stranded_note}, and no miner's share of the rest covers the "
                    f"{exact_amount(price)} that the call reserves: raise the budget, or lower the time limit"
                )
                self._units.fail(unit, self._lifecycle.top_ups.failure(message))
                return False
            self.lacks_money = True
            may_warn = not (self._lifecycle.config.tops_up or LACKS_MONEY in self._once)
            if may_warn and sum(each.room.fits(unit.call) for each in fitting) >= count:
                self._once.claim(LACKS_MONEY)
                self._warn(f"cores are idle while {LACKS_MONEY}")
        return True

    def request_money(self, unit: NativeUnit, count: int, fitting: list[NativeAssignment]) -> bool:
        """Ask for a top-up unless any `count` connected miners can be paid. Return whether one may come."""
        if not self._lifecycle.config.tops_up or count <= 0:
            return False
        # The cap of a miner that sleeps pays no other, so it does not count.
        ready = [each for each in fitting if each.channel.is_ready]
        miners = ready if len(ready) >= count else fitting
        prices = {each: unit.work.fuel_limit * each.budget.price for each in miners}
        lacks = sorted(max(0, price - max(0, each.payment.slack)) for each, price in prices.items())
        if (least := sum(lacks[-count:]) - self._spare) <= 0:
            return False
        places = sum(max(0, each.room.left()[0]) // unit.call.cores for each in prices)
        calls = min(places, count * self._units.unplaced, self._units.limit.room)
        return self._lifecycle.top_ups.request(least, calls * max(prices.values()))

    def fund(self, assignment: NativeAssignment) -> None:
        """Raise a miner's cap, if its calls need that now or soon."""
        if assignment.budget.raising or not self._lifecycle.may_raise:
            return
        if assignment.payment.has_presumed:
            self._fund_presumed(assignment)
        else:
            self._fund_reserved(assignment)

    def _fund_reserved(self, assignment: NativeAssignment) -> None:
        """Raise a cap by what its calls lack, and by an advance for later calls."""
        budget = assignment.budget
        # Calls that are ordered ahead only use what the cap has to spare.
        queued = budget.price * sum(each.reserved_fuel for each in assignment.pending if each.is_ahead)
        slack = assignment.payment.slack + queued
        reserved = assignment.payment.reserved - queued
        # A raise takes a transaction, so it starts before the cap is used up: when the slack is below a
        # quarter of what the miner's calls reserve.
        if 4 * slack >= reserved or not reserved:
            return
        # The advance grows with what the miner reserves or has earned, so raises become rarer. The contract
        # cannot lower a cap, so the other miners can never use that money. With n miners, one advance
        # therefore takes at most 1 / (2n - 1) of the spare money: all of it for a single miner, a third for
        # two, and about half of an equal share for many.
        earned = budget.received - budget.earlier
        ahead = min(max(reserved, earned), self._spare // (2 * len(self._assignments) - 1))
        amount = min(self._budget.available, max(0, -slack) + ahead)
        if amount < -slack:
            # A lost branch has taken a top-up with it, on which these calls have counted.
            self.lacks_money |= self._lifecycle.top_ups.request(-slack - amount)
        # A raise that no order needs yet is made only if it adds at least that quarter.
        if amount and (slack < 0 or 4 * ahead >= reserved):
            self._lifecycle.raise_cap(assignment.channel, amount)

    def _fund_presumed(self, assignment: NativeAssignment) -> None:
        """Raise a cap by the token, or by the price of a kept result that proves to be unpaid."""
        shortfall = assignment.payment.held_shortfall
        if shortfall <= self._spare:
            if 0 < (amount := shortfall or -assignment.payment.slack) <= self._budget.available:
                self._lifecycle.raise_cap(assignment.channel, amount)
        elif self._lifecycle.top_ups.request(shortfall - self._spare) or any(
            each.payment.reserved for each in self._assignments
        ):
            self.lacks_money = True
        else:
            message = (
                "a miner has kept the call's result, but it is not paid yet, and the budget lacks "
                f"{exact_amount(shortfall - self._spare)} for it: raise the budget"
            )
            for attempt in assignment.pending:
                self._units.fail(attempt.unit, BudgetSpent(message))
