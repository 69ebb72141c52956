"""Pay one miner of a detached job in advance, so that it needs no further message.

With each result, a miner sends a *receipt* that states its *fuel*, for which it has a price in wei. It gets
its pay by *committing* receipts on chain, up to its cap and up to the latest *voucher*, a total that the
client has signed with the job's own *session key*. It *holds* a finished result until a voucher covers it.
"""

from __future__ import annotations

from noria.market.messages import Allow, Collect, Collected
from noria.native.assignment.payment import NativePayment
from noria.native.assignment.state import NativeAssignment
from noria.native.detached.book import OrderBook


class PrepaidPayment(NativePayment):
    """A payment whose voucher covers the whole limits of the accepted calls, and is stored before it leaves.

    Attributes
    ----------
    confirmed_total
        The highest voucher, in wei, that the miner has confirmed since its last greeting.
    """

    def __init__(self, assignment: NativeAssignment, book: OrderBook) -> None:
        super().__init__(assignment)
        self._book = book
        self.confirmed_total = 0

    @property
    def shortfall(self) -> int:
        """The least raise of the cap that releases a held result, or else lets the next order leave."""
        budget = self._budget
        # No honest miner asks for more than the limits of its calls.
        is_held = budget.cap < self.needed <= budget.received + self.reserved
        wanted = self.needed if is_held else self._assignment.outbox.cap_for_next_order()
        return max(0, wanted - budget.cap - budget.raising)

    @property
    def is_starved(self) -> bool:
        """Whether nothing can happen at this miner until its cap rises."""
        sent = sum(each.is_sent for each in self._assignment.attempts.values())
        return self._channel.is_ready and sent <= self._assignment.report.held and self.shortfall > 0

    @property
    def is_prepaid(self) -> bool:
        """Whether the miner has confirmed all its calls, and a voucher for their whole limits."""
        miner = self._assignment
        if not miner.attempts:
            return True
        return (
            self._channel.is_ready
            and not miner.is_cancelling
            and all(each.is_accepted and not each.is_presumed_paid for each in miner.pending)
            and self._budget.received + self.reserved <= min(self.confirmed_total, self._budget.cap)
        )

    @property
    def is_confirmed(self) -> bool:
        """Whether the miner has confirmed the highest voucher that it can get now."""
        return self.confirmed_total >= min(self._advance(), self._budget.cap)

    def on_answer(self, poll: Collect, answer: Collected) -> None:
        """Take the miner's demand. Its answer also confirms the poll's voucher."""
        super().on_answer(poll, answer)
        if poll.allow is not None:
            self.confirmed_total = max(self.confirmed_total, int(poll.allow.total))

    def next_voucher(self) -> Allow | None:
        """Return a voucher for the receipts and the whole limits of the accepted calls."""
        stored = self._budget.allowed
        # Until the miner confirms a cancellation, it could spend a higher voucher on the cancelled call.
        if not (self._assignment.is_cancelling or self._channel.is_over):
            self._budget.allow(self._advance())
        voucher = super().next_voucher()
        if self._budget.allowed > stored:
            self._book.save_voucher(self._channel)
        return voucher

    def _advance(self) -> int:
        """Return the voucher's total in wei: the receipts so far, and the limits of the accepted calls."""
        fuel = sum(each.reserved_fuel for each in self._assignment.pending if each.is_accepted)
        return self._budget.received + fuel * self._budget.price
