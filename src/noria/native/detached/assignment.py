"""The requester's state for one miner of a detached job, which is paid in advance."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from noria.market.messages import NATIVE_WINDOW, Collect, Collected, NativeOffer, Result, Welcome
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import AssignmentView
from noria.native.assignment.attempts import Attempt, NativeUnit, OrderStage
from noria.native.assignment.inbox import NativeInbox
from noria.native.assignment.outbox import RETRY_SECONDS
from noria.native.assignment.state import NativeAssignment
from noria.native.detached.book import OpenOrder, OrderBook, channel_id
from noria.native.detached.payment import PrepaidPayment
from noria.work.units.receipts import Receipt

KEPT_SECONDS: Final = 10.0
"""A call from an earlier job is presumed paid, until its miner asks for money or takes longer than this."""
DOWNLOADS_MAX: Final = 4
"""Most large outputs of one miner that wait in memory, for their rest or for their files."""
OUTDATED: Final = "it knows calls that the folder lacks, so the folder may be an old copy"


class PrepaidInbox(NativeInbox):
    """The inbox of a detached job, which may find thousands of finished results at its miner.

    Attributes
    ----------
    has_caught_up
        Whether the results that the miner had finished at some time since its greeting are all saved.
    has_report
        Whether the miner has answered a poll since its greeting. Only such an answer shows that it rests.
    """

    has_caught_up = False
    has_report = False

    def _poll_milliseconds(self) -> int:
        # Dealing waits for the first answer.
        return super()._poll_milliseconds() if self.has_report else 0

    def on_collected(self, poll: Collect, answer: Collected) -> list[Result]:
        """Apply the answer to a poll, and return the results whose output must be downloaded."""
        downloads = super().on_collected(poll, answer)
        self.has_report = True
        # All remaining calls still run or wait, so no finished result is left to fetch.
        if len(self._attempts) <= answer.running + answer.queued:
            self.has_caught_up = True
        return downloads

    def _on_result(self, result: Result) -> bool:
        """Take a result, and return whether its output must be downloaded."""
        if result.number in self._attempts or result.number in self._unsaved:
            # The miner repeats an unacknowledged result, so a later poll brings a postponed one again.
            is_postponed = result.output is None and len(self._fetching) + len(self._unsaved) >= DOWNLOADS_MAX
            return not is_postponed and super()._on_result(result)
        # The book has no such order. With its receipt, the result was saved and only the acknowledgement was
        # lost. Without one, the book is out of date.
        if self.channel.receipts.has(result.index):
            self.channel.to_acknowledge.add(result.number)
        else:
            self.channel.close(OUTDATED)
        return False


class PrepaidAssignment(NativeAssignment):
    """The state of one miner of a detached job: a `NativeAssignment` that is paid in advance.

    It stores each order and voucher in the order book before it sends it. Its voucher covers the whole time
    limits of the accepted calls, so the miner needs no further message.

    Attributes
    ----------
    window
        How many calls the miner takes.
    blocked_seconds
        For how long it has been unreachable or full.
    presumed_seconds
        For how long it has had calls that are presumed paid.
    unreported_seconds
        For how long it has been connected without answering a poll.
    is_last_resort
        Whether it has got a call while it rested, because no working machine could take that.
    """

    def __init__(
        self,
        channel: MinerChannel,
        writer: JournalWriter,
        machine: NativeOffer,
        book: OrderBook,
        on_change: Callable[[NativeUnit | None], None],
        warn: Callable[[str], None],
    ) -> None:
        super().__init__(channel, writer, machine, book.spools, on_change)
        self.payment: PrepaidPayment = PrepaidPayment(self, book)
        self.inbox: PrepaidInbox = PrepaidInbox(self, book.spools)
        self._book = book
        self._warn = warn
        self.started = book.last_unit(channel)
        self.window = 0
        self.blocked_seconds = 0.0
        self.presumed_seconds = 0.0
        self.unreported_seconds = 0.0
        self.is_last_resort = False
        self._last_saved = 0

    def restore(self, order: OpenOrder) -> None:
        """Take an order of an earlier process. One of an earlier job gets a new number."""
        unit = order.unit
        unit.began_at = self.channel.clock()
        if order.channel == channel_id(self.channel):
            is_kept = unit.work.unit_id in self.kept
            # The earlier process stored the order before sending it, so it may have arrived.
            attempt = Attempt(
                unit, self, order.number, is_kept, is_presumed_paid=is_kept, stage=OrderStage.SENT
            )
            self.attempts[attempt.number] = attempt
            unit.attempts.append(attempt)
        else:
            if unit.work.unit_id not in self.kept and not unit.is_over:
                self._lost_calls.warn(unit)
            self.kept.add(unit.work.unit_id)
            self.start(unit)

    def start(self, unit: NativeUnit, *, is_presumed_paid: bool = False) -> None:
        """Queue a unit. One that the miner has kept reserves nothing at first."""
        super().start(unit, is_presumed_paid=is_presumed_paid or unit.work.unit_id in self.kept)

    # ------------------------------------------------------------ queries

    @property
    def takes_calls(self) -> bool:
        """Whether the miner may get further calls now."""
        return self.channel.is_ready and not (self.is_closing or self.outbox.lacks_room)

    @property
    def is_resting(self) -> bool:
        """Whether the miner says that it starts none of this job's calls for the present."""
        return self.report.queue is not None and self.report.queue.is_closed

    def takes(self, unit: NativeUnit) -> bool:
        """Return whether the miner may get a unit now. A closing one is still asked for a kept result."""
        if self.is_closing:
            return self.channel.is_ready and unit.work.unit_id in self.kept
        return self.takes_calls

    @property
    def is_full(self) -> bool:
        """Whether the miner has its whole window, or keeps refusing. Its node may see a new cap late."""
        is_refusing = self.outbox.lacks_room and self.blocked_seconds > 2 * RETRY_SECONDS
        return is_refusing or 0 < self.window <= sum(each.is_sent for each in self.attempts.values())

    @property
    def is_settled(self) -> bool:
        """Whether the miner has all that it needs before the client leaves."""
        if not self.attempts:
            return super().is_settled
        return not self.is_cancelling and self.payment.is_confirmed

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        return replace(super().view(), window=self.window)

    def watch(self, seconds: float, *, is_online: bool) -> None:
        """Let time pass. A call never times out, because the miner can charge for it until the deadline."""
        self.channel.has_orders.set()
        pending = self.pending
        self.outbox.lacks_room = self.outbox.lacks_room and not all(each.is_accepted for each in pending)
        if self.takes_calls:
            self.blocked_seconds = 0.0
        elif is_online:
            self.blocked_seconds += seconds
        if self.inbox.has_report:
            self.unreported_seconds = 0.0
        elif self.channel.is_ready:
            self.unreported_seconds += seconds
        if not self.payment.has_presumed:
            self.presumed_seconds = 0.0
        elif is_online:
            self.presumed_seconds += seconds
        for attempt in pending:
            if not attempt.is_accepted or attempt.is_released:
                continue
            attempt.ran_seconds += seconds
            # The miner does not say which result it holds for payment, so any may be the one.
            if attempt.is_presumed_paid and (self.payment.needed or attempt.ran_seconds > KEPT_SECONDS):
                attempt.is_presumed_paid = False
                self.outbox.recount()

    # ------------------------------------------------------------ orders

    def on_welcome(self, welcome: Welcome) -> None:
        """Order the calls again that the miner has lost."""
        # Each number is stored before it is sent, so this folder lacks orders. Going on could reuse their
        # numbers, or acknowledge results that it cannot save.
        if max(welcome.known, default=0) > self.started:
            self.channel.close(OUTDATED)
            return
        self.window = min(welcome.window, NATIVE_WINDOW)
        self.inbox.has_caught_up = False
        self.inbox.has_report = False
        self.payment.confirmed_total = 0
        super().on_welcome(welcome)

    def _order_again(self, attempt: Attempt, problem: str) -> None:
        attempt.is_presumed_paid = attempt.is_kept
        super()._order_again(attempt, problem)

    def begin_order(self, first: Attempt) -> tuple[list[Attempt], None]:
        """Store the order of one call. Its voucher follows in a poll, once the miner has accepted it."""
        if first.number != self._last_saved:
            self._book.save_order(first)
            self._last_saved = first.number
        first.reach(OrderStage.SENT)
        return [first], None

    def on_accepted(self, attempt: Attempt) -> None:
        """Send the voucher at once after the last order."""
        super().on_accepted(attempt)
        if attempt.number == self.started:
            self.channel.has_news.set()

    def on_not_taken(self, attempt: Attempt, reason: str, message: str) -> None:
        """Apply a refusal. A kept call waits for a closing miner, but not for one that has barred it."""
        if attempt.is_kept and reason == "closing":
            self._closing_reason = f"{reason}: {message}"
            reason = "busy"  # Another miner would charge for it again.
            if attempt.is_accepted:
                self._lost_calls.warn(attempt.unit)
        super().on_not_taken(attempt, reason, message)

    def _leave_if_closing(self) -> None:
        """Keep the channel, because a later script may ask for results that the miner still has."""

    # ------------------------------------------------------------ results

    def give_up(self, attempt: Attempt, problem: str) -> None:
        """Withdraw an attempt that the miner has refused, failed or lost."""
        if attempt.result is None:
            super().give_up(attempt, problem)
        elif not attempt.is_cancelled:
            self.on_result_lost(attempt, attempt.result.replicas[0].receipt)

    def on_result_lost(self, attempt: Attempt, receipt: Receipt) -> None:
        """Store the receipt of a paid result that the miner has lost, and let the call run elsewhere."""
        self._book.save_loss(attempt, receipt)
        miner = machine_name(self.claimant.miner)
        self._warn(f"miner {miner} has lost a paid result: its call runs on another miner, and is paid again")
        super().give_up(attempt, "has lost the call's result")
