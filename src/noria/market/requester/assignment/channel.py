"""The requester's side of the payment channel with one miner (protocol 5.2). It does no I/O."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from noria.market.messages import (
    OWNER_ENDED,
    UNIT_NUMBERS_MAX,
    Allow,
    Collect,
    Collected,
    Result,
    Welcome,
)
from noria.market.protocol import LARGE_WINDOW
from noria.market.requester.assignment.receipt_ledger import ReceiptLedger
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import plain_text
from noria.market.requester.job_config import JobTerms
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import AssignmentView
from noria.market.requester.transfer.assembly import Assembly
from noria.market.requester.transfer.flow import TransferFlow
from noria.market.requester.transfer.line import ClientLine
from noria.market.requester.verification.claim_checks import Claimant, InvalidClaim
from noria.market.requester.vouchers import VoucherLedger
from noria.primitives.addresses import checksum_address
from noria.primitives.voice import LOGGER, Once
from noria.work.files.manifest import Folder
from noria.work.units.receipts import Receipt

if TYPE_CHECKING:
    from noria.market.requester.lifecycle.parking import EarlierWork

IDLE_WAIT_MILLISECONDS: Final = 15_000
APPROVAL_WAIT_MILLISECONDS: Final = 100
"""A poll with approvals is short, because only its answer confirms that they arrived."""
FINAL_REFUSALS: Final = ("closed", "wrong-terms", "wrong-signature", "old-version", "malformed", "no-enclave")
"""The refusals that end an assignment of any kind."""
OTHER_JOB_REFUSALS: Final = ("wrong-terms", "wrong-signature")
"""What a miner says while its branch has another job under this number. In a group, the job may return."""
REASON_LENGTH: Final = 500
PROOFS_MAX: Final = 4
"""Most open requests for proofs of outputs."""


Poll = TypeVar("Poll", bound=Collect)


class ChannelState(StrEnum):
    """The state of a channel. Journals store the values."""

    FINDING = "finding"
    UNREACHABLE = "unreachable"
    GREETING = "greeting"
    ATTESTING = "attesting"
    READY = "ready"
    SILENT = "silent"
    BANNED = "banned"
    CLOSED = "closed"


class ChannelAssignment(Protocol):
    """The interface through which a `MinerChannel` informs the owner of its miner's units.

    Each kind of job has its own class, which attaches itself to a channel.
    """

    channel: MinerChannel

    @property
    def is_settled(self) -> bool:
        """Whether the miner has all that it needs before the job closes."""

    def on_welcome(self, welcome: Welcome) -> None:
        """Learn which units the miner still has, and make the channel ready."""

    def on_down(self, reason: str) -> None:
        """Learn that the channel has a new state other than ready."""

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner."""

    def flush(self) -> None:
        """Ask the miner to offer a batch of its remaining receipts."""

    def view(self) -> AssignmentView:
        """Return the channel's snapshot, with the counts of units."""


class MinerChannel:
    """The payment channel with one miner: its connection state, ban, receipts, vouchers and polls.

    Parameters
    ----------
    claimant, terms, budget
        The assignment's identity, its job's terms, and its share of the job's money.
    on_ban
        Called with the reason when the miner is banned.
    clock
        Returns monotonic time in seconds.
    line
        The traffic of the whole job; by default, of this miner alone.
    vouchers
        Counts and limits the vouchers of the whole job; by default, only the cap limits them.
    is_in_group
        Whether the chain is a group's.

    Attributes
    ----------
    state, reason, workers
        See `AssignmentView`.
    is_ready
        Whether the state is ready. It is stored, because schedulers read it many times for each unit.
    is_job_resting
        Whether the whole job is idle, so that it needs no quick sign of life from the miner.
    down_since, answered_at
        Since when the channel has not been ready, or None; and the time of the miner's last answer.
    to_acknowledge
        The numbers of the units whose results or failures the miner may forget.
    sent_total
        The total of the last voucher in this session.
    earlier
        The miner's work for earlier programs, which snapshots leave out; None unless the job has lingered.
    has_orders, has_news, ended
        Tell the session to send an order, to poll at once, and to stop.
    sends_logs
        Whether the job may ask for live logs in this session. A miner refuses them to strangers.
    up, down, proofs
        Limit the open requests that move data.
    downloads
        What has arrived of each unit's output and of its unfinished chunks, by number and chunk.
    latest_folder
        The last folder of which the miner has got all chunks. It probably still has them.
    """

    def __init__(
        self,
        claimant: Claimant,
        terms: JobTerms,
        budget: AssignmentBudget,
        *,
        on_ban: Callable[[str], None],
        clock: Callable[[], float],
        line: ClientLine | None = None,
        vouchers: VoucherLedger | None = None,
        is_in_group: bool = False,
    ) -> None:
        self.claimant = claimant
        self.terms = terms
        self.budget = budget
        self.clock = clock
        self._on_ban = on_ban
        self.state = ChannelState.FINDING
        self.is_ready = False
        self.is_job_resting = False
        self.reason = ""
        self.workers = 0
        self.window = 0
        self.down_since: float | None = clock()
        self.answered_at = clock()
        self.receipts = ReceiptLedger(claimant, terms.domain, terms.session_key)
        self.to_acknowledge: set[int] = set()
        self._once = Once()
        self.sent_total = 0
        self.earlier: EarlierWork | None = None
        self.has_orders = asyncio.Event()
        self.has_news = asyncio.Event()
        self.ended = asyncio.Event()
        self.sends_logs = True
        self.line = line or ClientLine(clock)
        self.up = TransferFlow(self.line.up)
        self.down = TransferFlow(self.line.down)
        self.proofs = asyncio.Semaphore(PROOFS_MAX)
        self.downloads: dict[tuple[int, bytes | None], Assembly] = {}
        self.latest_folder: Folder | None = None
        self.is_in_group = is_in_group
        self._vouchers = vouchers or VoucherLedger()
        self._is_suspended = False
        self._committed = 0
        self._paid = 0

    def attach(self, assignment: ChannelAssignment, final_refusals: Container[str] = FINAL_REFUSALS) -> None:
        """Name the assignment that learns of each change, and the refusals that end it. Call this first."""
        self._assignment = assignment
        self._final_refusals = final_refusals

    @property
    def is_over(self) -> bool:
        """Whether the channel is closed or banned."""
        return self.ended.is_set()

    @property
    def is_balanced(self) -> bool:
        """Whether the channel is open, and the miner has charged only for verified receipts."""
        budget = self.budget
        return not self.is_over and budget.charged == budget.verified <= budget.allowed <= budget.cap

    def wake(self) -> None:
        """Prompt the session to look for orders and to poll."""
        self.has_orders.set()
        self.has_news.set()

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        earlier = self.budget.earlier
        # A banned or silent miner no longer reports its batches, but the chain shows them.
        committed = max(self._committed, self.budget.committed)
        uploads = self.up.transfers.copy()
        return AssignmentView(
            index=self.claimant.index,
            miner=checksum_address(self.claimant.miner),
            price=str(self.budget.price),
            cap=str(max(0, self.budget.cap - earlier)),
            state=self.state.value,
            allowed=str(self.budget.allowed - earlier),
            earned=str(self.budget.charged - earlier),
            committed=str(max(0, committed - earlier)),
            paid=str(max(0, self._paid - earlier)),
            received=str(self.budget.received - earlier),
            demanded=str(max(0, self.budget.demanded - earlier)),
            earlier=str(earlier),
            reason=self.reason,
            workers=self.workers,
            done=self.budget.units,
            fuel=self.budget.fuel,
            silent_seconds=round(self.clock() - self.answered_at, 1),
            sent_bytes=sum(min(each.moved, each.size) for each in uploads),
            upload_bytes=sum(each.size for each in uploads),
        )

    # ------------------------------------------------------------ the connection

    @property
    def large_workers(self) -> int:
        """The workers of a large miner, as far as one job can use them; 0 for an ordinary miner."""
        return min(self.workers, LARGE_WINDOW) if self.window >= LARGE_WINDOW else 0

    def on_welcome(self, welcome: Welcome) -> None:
        """Start a session, or raise `InvalidClaim` for an impostor."""
        self.answered_at = self.clock()
        if welcome.miner != self.claimant.miner:
            raise InvalidClaim(f"another miner answers instead of {machine_name(self.claimant.miner)}")
        if self.is_over:
            return
        self.sends_logs = True
        self.workers = welcome.workers
        self.window = welcome.window
        self.sent_total = 0
        self._assignment.on_welcome(welcome)

    def on_refused(self, name: str, message: str) -> None:
        """Close the channel if the refusal is final, else greet again."""
        if name in self._final_refusals and not (self.is_in_group and name in OTHER_JOB_REFUSALS):
            self.close(message)
        else:
            # unknown-job: its node lacks the block; no-session: it has restarted; busy: retry later.
            self.set_down(ChannelState.GREETING, message)

    def on_disconnected(self, reason: str) -> None:
        """Wait for the miner to come back."""
        self.set_down(ChannelState.SILENT if self.is_ready else ChannelState.UNREACHABLE, reason)

    def set_ready(self) -> None:
        """Accept units, unless the channel is over."""
        if not self.is_over:
            self._enter(ChannelState.READY, "")

    def set_down(self, state: ChannelState, reason: str = "") -> None:
        """Enter a state other than ready, unless the channel is over."""
        if not self.is_over:
            self._enter(state, reason)
            self._assignment.on_down(reason)

    def close(self, reason: str = "") -> None:
        """End the channel, unless it is over."""
        self.set_down(ChannelState.CLOSED, reason)

    def exclude(self, reason: str) -> None:
        """Close the channel of a miner that must get no money, without a new ban."""
        self.budget.is_banned = True
        self.close(reason)

    def ban(self, reason: str) -> None:
        """End the channel and report the ban. The miner gets no further voucher or approval."""
        if self.state is ChannelState.BANNED:
            return
        miner = machine_name(self.claimant.miner)
        index = self.claimant.index
        LOGGER.warning(
            "miner %s, assignment %s of job %s, is banned: %s", miner, index, self.terms.job, reason
        )
        self.budget.is_banned = True
        self._enter(ChannelState.BANNED, reason)
        self._assignment.on_down(f"it is banned: {reason}")
        self._on_ban(reason)

    def suspend(self) -> None:
        """Close the channel for as long as the chain lacks its assignment."""
        self._is_suspended = not self.is_over
        self.close("a reorganisation changed the job")

    def resume(self) -> None:
        """Undo `suspend`. A channel that is over for another reason stays so."""
        if self._is_suspended and not self.budget.is_banned:
            self.ended.clear()
            self.down_since = None
            self._enter(ChannelState.FINDING, "")
        self._is_suspended = False

    def _enter(self, state: ChannelState, reason: str) -> None:
        self.state = state
        self.is_ready = state is ChannelState.READY
        self.reason = plain_text(reason, REASON_LENGTH)
        self.down_since = None if self.is_ready else self.down_since or self.clock()
        if state in (ChannelState.CLOSED, ChannelState.BANNED):
            self.ended.set()
            self.downloads.clear()

    # ------------------------------------------------------------ vouchers

    def set_cap(self, cap: int) -> None:
        """Adopt the cap on chain. After a reorganisation, it can be lower than an earlier voucher."""
        if cap != self.budget.cap:
            self.budget.cap = cap
            self.wake()

    @property
    def has_voucher(self) -> bool:
        """Whether the budget allows more, within the cap, than the miner has a voucher for."""
        # The ledger comes last, because it adds up all assignments.
        is_due = min(self.budget.allowed, self.budget.cap) > self.sent_total and not self.is_over
        return is_due and self._voucher_total() > self.sent_total

    def _voucher_total(self) -> int:
        earlier = self.budget.earlier
        wanted = min(self.budget.allowed, self.budget.cap) - earlier
        return earlier + self._vouchers.permitted(self.claimant.job, self.claimant.index, wanted)

    def next_voucher(self) -> Allow | None:
        """Sign a voucher if `has_voucher` says so. No other code signs one."""
        if not self.has_voucher:
            return None
        self.sent_total = self._voucher_total()
        self._vouchers.record(self.claimant.job, self.claimant.index, self.sent_total - self.budget.earlier)
        return self.terms.voucher(self.claimant.index, self.sent_total)

    # ------------------------------------------------------------ polls and receipts

    @property
    def may_hang_up(self) -> bool:
        """Whether the job rests, and the miner has all its approvals and needs no other message."""
        has_messages = self.has_news.is_set() or bool(self.to_acknowledge)
        return self.is_job_resting and not has_messages and self.receipts.is_complete

    def poll(
        self, kind: type[Poll], wait_milliseconds: int, *, seen: Iterable[int] | None = None, **fields: Any
    ) -> Poll:
        """Return a poll with the pending acknowledgements and approvals, and the assignment's `fields`."""
        if seen is not None:
            fields["seen"] = list(seen)[:UNIT_NUMBERS_MAX]
        if self.is_job_resting:
            wait_milliseconds = IDLE_WAIT_MILLISECONDS
        approvals = [] if self.budget.is_banned else self.receipts.approvals()
        return kind(
            self.terms.job,
            self.claimant.index,
            APPROVAL_WAIT_MILLISECONDS if approvals else wait_milliseconds,
            taken=sorted(self.to_acknowledge)[:UNIT_NUMBERS_MAX],
            approvals=approvals,
            **fields,
        )

    def on_answer(self, poll: Collect, answer: Collected) -> None:
        """Note what a poll has delivered."""
        self.answered_at = self.clock()
        self._committed = int(answer.committed)
        self._paid = int(answer.paid)
        self.budget.released = max(self.budget.released, min(int(answer.earned), self.budget.allowed))
        for key in [key for key in self.downloads if key[0] in self.to_acknowledge]:
            del self.downloads[key]
        self.to_acknowledge.difference_update(poll.taken)
        self.receipts.acknowledge(poll.approvals)
        for failure in answer.failures:
            # The units may succeed elsewhere, and no error would then explain the lost time.
            if failure.reason == OWNER_ENDED and self._once.claim(OWNER_ENDED):
                words = plain_text(failure.message, REASON_LENGTH)
                miner = machine_name(self.claimant.miner)
                LOGGER.warning("job %s has lost its calls on miner %s: %s", self.terms.job, miner, words)

    def consider_offers(self, answer: Collected) -> None:
        """Approve the offered batches whose receipts are verified; raise `InvalidClaim` for a wrong one."""
        for offer in answer.offers:
            if self.receipts.consider(offer):
                self.has_news.set()

    def receive(self, receipt: Receipt) -> None:
        """Count a receipt's price; raise `InvalidClaim` if its index is used or too far ahead."""
        self.receipts.receive(receipt)
        self.budget.receive(receipt.fuel)
        self.up.on_result()
        self.down.on_result()

    def verify(self, receipt: Receipt) -> None:
        """Accept a received receipt, so that its batch can be approved."""
        self.budget.verify(receipt.fuel)
        if self.receipts.verified(receipt.index):
            self.has_news.set()

    def on_repeated(self, result: Result) -> None:
        """Acknowledge the result of a unit that has ended, in a job that verifies receipts on arrival."""
        self.to_acknowledge.add(result.number)
        if result.index >= self.budget.units + (self.earlier.count if self.earlier else 0):
            # An honest miner does this if an order from before a disconnection reaches it very late.
            self.close(f"it charged for unit {result.number}, which had ended")

    def check_length(self, number: int, output_bytes: int) -> None:
        """Raise `InvalidClaim` if a unit's output exceeds the job's limit."""
        if output_bytes > self.terms.rules.output_bytes_max:
            raise InvalidClaim(f"the output of unit {number} is too long: {output_bytes} bytes")
