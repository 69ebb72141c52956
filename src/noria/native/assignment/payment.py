"""Count what one miner's calls reserve of its cap, and decide how much its next voucher allows."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from noria.market.messages import Allow, Collect, Collected
from noria.native.assignment.ahead import SPARE_FUEL, advance_fuel

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment

TOKEN_WEI: Final = 1
"""A miner refuses every order once its cap is used up, so even a free one needs this much of the cap."""


class NativePayment:
    """The money of one miner's calls. All amounts are in wei.

    Attributes
    ----------
    needed
        The voucher for which the miner says that it would release the next result that it holds.
    has_advance
        Whether a voucher has ever run ahead of the miner's short calls.
    """

    def __init__(self, assignment: NativeAssignment) -> None:
        self._assignment = assignment
        self._channel = assignment.channel
        self._budget = assignment.budget
        self.needed = 0
        self.has_advance = self._budget.allowed > self._budget.earlier > 0
        self._fresh_polls: deque[Collect] = deque(maxlen=16)
        """The polls since the last cancellation. An older answer may ask the price of a cancelled call."""

    @property
    def reserved(self) -> int:
        """The price of the fuel that the pending attempts reserve."""
        return self._budget.price * sum(each.reserved_fuel for each in self._assignment.pending)

    @property
    def has_presumed(self) -> bool:
        """Whether some call is presumed paid, so that its price is not known yet."""
        return any(each.is_presumed_paid for each in self._assignment.pending)

    @property
    def slack(self) -> int:
        """The part of the cap that is neither spent nor reserved; negative if the cap must rise."""
        # Any reservation leaves room in the cap, so the token is never added to one.
        reserved = self.reserved or (TOKEN_WEI if self.has_presumed else 0)
        return self._budget.cap + self._budget.raising - self._budget.received - reserved

    @property
    def held_shortfall(self) -> int:
        """What the cap lacks for a held result. No honest miner asks for more than the limits."""
        budget = self._budget
        limits = budget.price * sum(each.unit.work.fuel_limit for each in self._assignment.pending)
        is_plausible = self.needed <= budget.received + limits
        return max(0, self.needed - budget.cap - budget.raising) if is_plausible else 0

    def on_poll(self, poll: Collect) -> None:
        """Record that a poll leaves."""
        self._fresh_polls.append(poll)

    def on_cancelled(self) -> None:
        """Forget the miner's demand, which may include the call that the job has just cancelled."""
        self.needed = 0
        self._fresh_polls.clear()

    def on_answer(self, poll: Collect, answer: Collected) -> None:
        """Take the miner's demand, if no cancelled call can be a part of it."""
        if any(each is poll for each in self._fresh_polls) and not self._assignment.is_cancelling:
            self.needed = int(answer.needed)
            if self._is_demand_due:
                self._channel.has_news.set()

    def next_voucher(self) -> Allow | None:
        """Return a voucher for a held result or short calls, but none that a cancelled call could use."""
        if self._assignment.is_cancelling or self._channel.is_over:
            return None
        if self._is_demand_due:
            self._budget.allow(self.needed)
            self._budget.demanded = self._budget.allowed
        if self._assignment.takes_recalls and (fuel := advance_fuel(self._assignment.pending)):
            self._pay_in_advance(fuel)
        return self._channel.next_voucher()

    @property
    def _is_demand_due(self) -> bool:
        return self._budget.allowed < self.needed <= self._payable()

    def _pay_in_advance(self, fuel: int) -> None:
        """Let the voucher cover this much beyond the receipts, but no more than the miner could demand."""
        budget = self._budget
        wanted = budget.received + fuel * budget.price
        if budget.allowed < wanted:
            # Each voucher costs a signature and a write at the miner, so one serves several orders.
            budget.allow(min(wanted + SPARE_FUEL * budget.price, self._payable()))
            self.has_advance = True

    def _payable(self) -> int:
        """Return the highest voucher that an honest miner could need: its receipts, and its calls' limits."""
        fuel = sum(each.unit.work.fuel_limit for each in self._assignment.pending if each.is_sent)
        return min(self._budget.cap, self._budget.received + fuel * self._budget.price)
