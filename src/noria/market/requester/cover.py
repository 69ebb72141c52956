"""Money for units: what the budget could not pay is not ordered, and what it can pay is not left out."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from noria.market.requester.assignment_link import AssignmentLink
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import BudgetSpent
from noria.market.requester.first_runs import FirstRuns
from noria.market.requester.funds import UNLIMITED, Funds
from noria.market.requester.needs import Needs
from noria.market.requester.unit_table import UnitTable
from noria.market.requester.units import Trial, UnitState

SPENT_SECONDS: Final = 2.0
"""For how long nothing can be paid, and nothing is under way, before the budget counts as used up."""
TOO_DEAR_MAX: Final = 2
"""Units in a row that the budget could not pay, after which only units that it surely pays are tried."""


class Cover:
    """Sets money aside for units, and ends those that it does not pay for.

    Parameters
    ----------
    table
        The job's units.
    purse
        Its money; None if that never ends.
    needs, first_runs
        What is known of the fuel of calls, and what is being found out.
    clock
        Seconds.
    """

    def __init__(
        self,
        table: UnitTable,
        purse: JobBudget | None,
        needs: Needs,
        first_runs: FirstRuns,
        clock: Callable[[], float],
    ) -> None:
        self._table, self._purse, self._needs, self._first_runs = table, purse, needs, first_runs
        self._clock = clock
        self._spent_since: float | None = None
        self._too_dear = 0

    def funds(self) -> Funds:
        """Return the money of now."""
        return Funds(UNLIMITED if self._purse is None else self._purse.available, self._table.usable())

    def need(self, state: UnitState) -> int:
        """Return the fuel to pay for: what a miner has shown, or what is known of such units."""
        unit = state.unit
        assert unit is not None
        claimed = [copy.claim.signed.receipt.fuel for copy in state.copies if copy.claim is not None]
        if claimed:
            return min(claimed)
        if state.trial is not None and state.trial.fuel:
            return state.trial.fuel
        expected = self._needs.expected(unit)
        return self._needs.guess(unit, self._first_runs.seconds(unit)) if expected is None else expected

    def choose(
        self, state: UnitState, assignments: list[AssignmentLink], count: int, funds: Funds
    ) -> list[AssignmentLink]:
        """Return the places for a unit's copies, and set their money aside; none if it cannot be paid now.

        Parameters
        ----------
        state
            The unit. It is ended if the budget will not pay for it.
        places
            Those that can have it, the best first.
        count
            Copies that are missing.
        funds
            Of this moment.
        """
        state.need = self.need(state)
        chosen = assignments[:count]
        if not funds.pays(chosen, state.need):
            # Money in the cap of a place cannot be moved: begin with those that have most of it.
            chosen = sorted(assignments, key=lambda assignment: funds.missing(assignment, state.need))[:count]
            if not funds.pays(chosen, state.need) and not self._may_try(state, chosen, funds):
                return []
        self._spent_since = None
        funds.take(chosen, state.need)
        return chosen

    def _may_try(self, state: UnitState, assignments: list[AssignmentLink], funds: Funds) -> bool:
        """Tell whether a unit goes although the dearest of its kind could not be paid.

        While others are under way it waits: they may need less than was set aside. Then a run on this machine
        tells. If that is not possible, the unit goes if the cheapest of its kind could be paid.
        """
        unit = state.unit
        assert unit is not None
        if any(other is not state for other in self._table.under_way()):
            return False
        least = self._needs.least(unit)
        may_do = self._too_dear < TOO_DEAR_MAX and funds.pays(assignments, least)
        now = self._clock()
        if self._spent_since is None:
            self._spent_since = now
        if not may_do and now - self._spent_since < SPENT_SECONDS:
            return False
        if self._too_dear < TOO_DEAR_MAX:
            if state.trial is None:
                funded = funds.most(assignments, state.need)
                state.trial = self._first_runs.try_out(unit, funded) or Trial(is_over=True)
            if not state.trial.is_over:
                return False
            if may_do and not state.trial.is_too_dear:
                state.need = least
                return True
        self._too_dear += 1
        self._give_up(state, assignments, max(least, state.need))
        return False

    def _give_up(self, state: UnitState, assignments: Sequence[AssignmentLink], fuel: int) -> None:
        assert self._purse is not None
        cost = sum(fuel * assignment.price for assignment in assignments)
        self._table.fail(state, BudgetSpent(self._purse.spent_message(self._table.counts.done, cost)))

    # ------------------------------------------------------------ units that need more than was known

    def settled(self) -> None:
        """Note that a result was paid for."""
        self._too_dear = 0

    def funded(self) -> None:
        """Note that the budget has grown."""
        self._spent_since, self._too_dear = None, 0

    def is_enough(self) -> bool:
        """Tell whether there is money for all units under way, as far as known."""
        return self.funds().free >= 0

    def asked(self, k: int, fuel: int) -> None:
        """Take note of the fuel that a place wants to be paid for the next result that it holds.

        It is believed up to the unit's limit.
        """
        for state in self._table.active:
            for copy in state.live():
                if copy.k == k and copy.claim is None and (copy.is_open or not copy.is_sealed):
                    if copy.asked != (most := min(fuel, state.fuel_limit)):
                        copy.asked = most
                        self.relieve()
                    return

    def relieve(self) -> None:
        """Take the latest units back if those under way need more than there is."""
        while not self.is_enough():
            states = self._table.under_way()
            later = [state for state in states[1:] if all(copy.claim is None for copy in state.copies)]
            if later:
                self._table.take_back(later[-1])
                continue
            if states:
                self._weigh(states[-1])
            return

    def _weigh(self, state: UnitState) -> None:
        """End a unit that is too dear by itself, once all its miners have said so. Nothing is paid for it."""
        copies = state.live()
        told = [copy.asked if copy.claim is None else copy.claim.signed.receipt.fuel for copy in copies]
        if not all(told):
            return
        if min(told) == max(told):
            assert state.unit is not None
            self._needs.learn(state.unit.kind, told[0], state.unit.calls)
            self._too_dear += 1
            self._give_up(state, [self._table.assignments[copy.k] for copy in copies], told[0])
            return
        # A unit burns the same everywhere. Another miner shall say who is right.
        for copy, fuel in zip(copies, told, strict=True):
            if fuel > min(told) and copy.claim is None:
                copy.is_dropped = True
                self._table.assignments[copy.k].cancel(copy)
        self._table.miss(state)
