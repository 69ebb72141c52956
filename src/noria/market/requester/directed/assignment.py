"""The connection state, receipts and vouchers of one miner of a `DirectedJob`."""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Container
from typing import Final

from noria.market.messages import Allow, Collect, Collected, Result, Welcome
from noria.market.requester.assignment.receipt_ledger import ReceiptLedger
from noria.market.requester.assignment.state import FINAL_REFUSALS
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import plain_text
from noria.market.requester.job_config import JobTerms
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.status import AssignmentView
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.primitives.addresses import checksum_address

LOGGER: Final = logging.getLogger("noria.jobs")


class DirectedAssignment(ABC):
    """A subclass adds the miner's units. The ``on_`` methods raise `InvalidClaim` at a miner's fault.

    Attributes
    ----------
    state, reason
        See `AssignmentView`.
    has_orders, has_news, ended
        Tell the session to send an order, to poll at once, and to stop.
    """

    def __init__(
        self,
        claimant: Claimant,
        terms: JobTerms,
        budget: AssignmentBudget,
        writer: JournalWriter,
        on_change: Callable[[], None],
    ) -> None:
        self.claimant = claimant
        self.terms = terms
        self.budget = budget
        self._writer = writer
        self._on_change = on_change
        self.state = "finding"
        self.reason = ""
        self.has_orders = asyncio.Event()
        self.has_news = asyncio.Event()
        self.ended = asyncio.Event()
        self.started = 0
        self._receipts = ReceiptLedger(claimant, terms.domain, terms.session_key)
        self._to_acknowledge: set[int] = set()
        self._clock = asyncio.get_running_loop().time
        self._answered_at = self._clock()
        self._workers = self._sent_total = self._committed = self._paid = 0
        self._wants_flush = False

    @property
    @abstractmethod
    def is_settled(self) -> bool:
        """Whether the miner has an approval for all its work, or cannot get one."""

    @property
    def owed(self) -> int:
        """Price in wei of the work so far."""
        return self.budget.received

    @abstractmethod
    def flush(self, error: Exception) -> None:
        """End all units, because the job closes with `error`, and ask for a batch."""

    @abstractmethod
    def _on_back(self, known: Container[int]) -> None:
        """Learn which units the miner still has after a greeting."""

    @abstractmethod
    def _on_down(self, reason: str) -> None:
        """Learn that the miner is not ready."""

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        return AssignmentView(
            k=self.claimant.k,
            miner=checksum_address(self.claimant.miner),
            price=str(self.budget.price),
            cap=str(self.budget.cap),
            state=self.state,
            allowed=str(self.budget.allowed),
            earned=str(self.budget.received),
            committed=str(self._committed),
            paid=str(self._paid),
            reason=self.reason,
            workers=self._workers,
            done=self.budget.units,
            fuel=self.budget.fuel,
            silent_seconds=round(self._clock() - self._answered_at, 1),
        )

    def set_cap(self, cap: int) -> None:
        """Adopt the cap on chain. After a reorganisation, it can be lower than the voucher."""
        if cap != self.budget.cap:
            self.budget.cap = cap
            self.has_news.set()

    def close(self, reason: str, state: str = "closed") -> None:
        """End the assignment, unless it has ended."""
        self._set_down(reason, state)
        self.ended.set()

    def ban(self, reason: str) -> None:
        """End the assignment and store the ban. The miner gets no further voucher or approval."""
        if self.budget.is_banned:
            return
        miner = self.claimant.miner
        LOGGER.warning("miner %s of job %s is banned: %s", checksum_address(miner), self.terms.job, reason)
        self.close(f"it is banned: {reason}")
        self.budget.is_banned = True
        self.state = "banned"
        self.reason = reason
        self._writer.ban(miner, reason)

    def _wake(self) -> None:
        self.has_orders.set()
        self.has_news.set()

    # ------------------------------------------------------------ connection state

    def on_welcome(self, welcome: Welcome) -> None:
        """Become ready."""
        if welcome.miner != self.claimant.miner:
            raise InvalidClaim(f"another miner answers instead of {checksum_address(self.claimant.miner)}")
        if self.ended.is_set():
            return
        self._on_back(welcome.known)
        self.state = "ready"
        self.reason = ""
        self._workers = welcome.workers
        self._sent_total = 0
        self._on_change()

    def on_refused(self, name: str, message: str) -> None:
        """Close the assignment if the refusal is final, else greet again."""
        # A directed job cannot hire a replacement, so it waits for a miner that restarts.
        if name in FINAL_REFUSALS and name != "not-mining":
            self.close(message)
        else:
            self._set_down(message, "greeting")

    def on_disconnected(self, reason: str) -> None:
        """Wait for the miner to come back."""
        self._set_down(reason, "silent" if self.state == "ready" else "unreachable")

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner."""
        self.ban(reason)

    def _set_down(self, reason: str, state: str) -> None:
        if self.ended.is_set():
            return
        self.state, self.reason = state, plain_text(reason)
        self._on_down(reason)
        self._on_change()

    # ------------------------------------------------------------ payment

    def _unsent_voucher(self) -> Allow | None:
        if self.budget.allowed <= self._sent_total:
            return None
        self._sent_total = self.budget.allowed
        return self.terms.voucher(self.claimant.k, self.budget.allowed)

    def _on_answer(self, poll: Collect, collected: Collected) -> None:
        """Note what a poll has delivered, and consider the miner's batches."""
        self._answered_at = self._clock()
        self._committed, self._paid = int(collected.committed), int(collected.paid)
        self._to_acknowledge.difference_update(poll.taken)
        self._receipts.acknowledge(poll.approvals)
        for offer in collected.offers:
            if self._receipts.consider(offer):
                self.has_news.set()

    def _count(self, signed: SignedReceipt) -> None:
        receipt = signed.receipt
        self._receipts.receive(receipt)
        if self._receipts.verified(receipt.index):
            self.has_news.set()
        self.budget.receive(receipt.fuel)
        self.budget.verify(receipt.fuel)

    def _on_repeated(self, result: Result) -> None:
        """Acknowledge the result of a unit that has ended."""
        self._to_acknowledge.add(result.number)
        if result.index >= self.budget.units:
            # An honest miner does this if an order from before a disconnection reaches it very late.
            self.close(f"it charged for unit {result.number}, which had ended")

    def _check_length(self, output_bytes: int) -> None:
        if output_bytes > self.terms.rules.output_bytes_max:
            raise InvalidClaim(f"its output is too long: {output_bytes} bytes")
