"""Settlement of one assignment: offer and commit its batches (protocol 5.4).

With the fork ``wages``, the commit pays and credits a batch. Before it, payment and credit can need further
transactions, and a batch that is unpaid at the fork still needs ``finalize``.

The canonical chain is the source of truth. Every step reads it first, so a reorganisation, a restart or the
fork needs no special handling. The journal keeps each batch's range and approval until its settlement is
final.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from noria.bindings.access import CallReverted, Head, TransactionResult
from noria.bindings.finality import FinalityWatch
from noria.bindings.lost_branches import REPLAY_SECONDS
from noria.bindings.market.calls import LIST_MAX
from noria.bindings.market.values import FUEL_MAX, Job, JobState, SettledBatch
from noria.market.messages import Approval, BatchOffer
from noria.market.miner.admission import is_approved
from noria.market.miner.assignment import Assignment
from noria.market.miner.context import MinerContext
from noria.market.miner.payment.batch_archive import NotArchived
from noria.market.miner.payment.batching import (
    BatchAction,
    BatchingState,
    CommitInterval,
    covers,
    credit_gas,
    next_action,
    pay_gas,
)
from noria.market.miner.storage import journal_records, order_records
from noria.market.miner.storage.journal_records import BatchRecord, ReceiptRecord
from noria.market.miner.terms import agreement_hash
from noria.primitives.types import Hash32, Signature
from noria.work.units.batches import BATCH_RECEIPTS_MAX, Batch

APPROVE_BLOCKS: Final = 64
"""A late approval is worth a transaction only if the challenge period is longer than this."""
BASIS_POINTS: Final = 10_000
OFFERS_MAX: Final = 64
CREDIT_RETRIES_MAX: Final = 3
CREDIT_PAUSE_BLOCKS: Final = 32
"""Number of retries, and backoff step in blocks, if crediting yields nothing or costs too much."""
GROUP_END_SECONDS: Final = 600
"""A group's miner waits this long for the finality of a job's end, which normally takes a minute.

In a stall, ended jobs would otherwise fill its table of assignments and its disk.
"""
GROUP_RUN_SECONDS: Final = 3 * REPLAY_SECONDS
"""A lost branch's running calls go on this long, which lets the client open their job again."""
GROUP_RETURN_SECONDS: Final = 24 * 3600
"""A group's miner keeps a lost branch's receipts this long, because the client may open the job again."""
BELOW_GAS: Final = "the receipts were worth less than their gas"
TOO_LATE: Final = "the job's last block for commits passed without this miner's"
REORGANISED: Final = "a reorganisation undid the job's opening or its draw"
"""Why released receipts stay unpaid."""

_log = structlog.get_logger(__name__)


class Settler:
    """Settles the batches of one assignment. Use it from one event loop; `step` is not reentrant.

    Parameters
    ----------
    batches
        The assignment's batches from the journal.
    on_refresh
        Called after each update of the assignment from the chain, before any transaction.

    Attributes
    ----------
    finished
        Whether the assignment has ended permanently.
    interval
        When the running job's next commit is due.
    is_stopping
        Whether the miner is about to stop, so that it waits for no approval.
    """

    def __init__(
        self,
        assignment: Assignment,
        context: MinerContext,
        batches: Sequence[BatchRecord],
        on_refresh: Callable[[], None],
    ) -> None:
        self.assignment = assignment
        self.finished = False
        self._journal = context.journal
        self._archive = context.archive
        self._access = context.access
        self._chain = context.chain
        self._domain = context.domain
        self._rules = context.rules
        self._clock = context.clock
        self._pause = context.pause
        self.interval = CommitInterval(context.commit_seconds, context.clock(), context.steady_commit_seconds)
        self.is_stopping = False
        self._on_refresh = on_refresh
        self._batches = list(batches)
        self._approvals: dict[Hash32, bytes] = {b.root: b.approval for b in batches if b.approval}
        self._offered_block: int | None = None
        self._credits: dict[Hash32, tuple[SettledBatch, int]] = {}
        """The credit of each batch, with the batch's state on chain when it was read."""
        self._done: dict[Hash32, FinalityWatch] = {}
        """Fully settled batches, with the blocks in which they were seen settled."""
        self._not_before: dict[Hash32, tuple[int, int]] = {}
        """Batches with deferred credit: the block of the next attempt, and the number of attempts."""
        self._ending: FinalityWatch | None = None
        """The blocks in which the job was seen to take no more batches; None while it takes them."""
        self._ended_at = 0
        self._gone: Head | None = None
        """The first head that lacked the assignment; None while the chain has it."""
        self._gone_seconds = 0.0
        self._is_group = context.is_group
        self._why_uncommitted = TOO_LATE

    @property
    def has_pending_batches(self) -> bool:
        """Whether a batch may have been committed but is not finally settled."""
        return any(batch.fixed for batch in self._batches)

    @property
    def has_uncommitted_pay(self) -> bool:
        """Whether released results have a price that the chain lacks and can still take."""
        assignment = self.assignment
        is_open = assignment.is_canonical and self._ending is None
        return is_open and assignment.record.earned > assignment.on_chain.committed

    @property
    def defers_pay(self) -> bool:
        """Whether uncommitted pay waits for its interval. Pay below its gas can wait longer than that."""
        return self.has_uncommitted_pay and not self._is_commit_due()

    @property
    def is_expected_back(self) -> bool:
        """Whether a group's chain has only just lost the assignment."""
        if not self._is_group or self._gone is None or self.finished:
            return False
        return self._clock() < self._gone_seconds + GROUP_RUN_SECONDS

    # ------------------------------------------------------------ approvals

    async def approve(self, approvals: Sequence[Approval]) -> bool:
        """Verify and store approvals; return whether any was new and valid."""
        found = False
        for approval in approvals:
            root = Hash32(approval.root)
            batch = next((batch for batch in self._batches if batch.root == root), None)
            if batch is None or root in self._approvals:
                continue
            assignment = self.assignment
            if not is_approved(self._domain, assignment.job, assignment.record.k, batch, approval):
                continue
            await self._journal.write(journal_records.update_approval(root, approval.signature))
            self._approvals[root] = approval.signature
            found = True
        self._update_offers()
        return found

    # ------------------------------------------------------------ one step

    async def step(self) -> None:
        """Perform all settlement actions that are due.

        Raises
        ------
        ChainAccessError, MinerJournalError
            If the chain or the journal is unavailable. The caller can retry at the next block.
        """
        while True:
            is_canonical = await self._refresh()
            self._on_refresh()
            if not is_canonical or not await self._act():
                return

    async def _refresh(self) -> bool:
        """Update the assignment from the chain; return whether it exists there and is unfinished."""
        assignment = self.assignment
        record = self.assignment.record
        head = await self._access.head()
        assignment.has_wages = await self._chain.has_wages()
        job = await self._chain.job(record.job)
        on_chain = None if job is None else await self._chain.assignment(record.job, record.k)
        if job is None or on_chain is None or agreement_hash(job, on_chain) != record.agreement_hash:
            await self._handle_missing(head)
            return False
        assignment.is_canonical = True
        self._gone = None
        assignment.job = job
        assignment.on_chain = on_chain
        if job.state is not JobState.ASSIGNED or (job.deadline and head.timestamp >= job.deadline):
            if assignment.is_detached:
                # `head` is older than `job`, which may have expired since.
                assignment.is_called_off = (await self._access.head()).timestamp < job.deadline
            assignment.closing = True
        if on_chain.next_index > record.next_index:
            # The journal is out of date: the chain has receipts that it lacks.
            _log.warning("journal_behind", job=record.job, index=on_chain.next_index, known=record.next_index)
            record.next_index = on_chain.next_index
            await self._journal.write(journal_records.update_sums(record))
        await self._end_if_over(job, head)
        return not self.finished

    async def _handle_missing(self, head: Head) -> None:
        """Handle an assignment that a reorganisation removed. It may return until its removal is final.

        Numbers suffice here: no block removes an assignment, so the head's final ancestors lack it too. In a
        group, time decides, because the winning branch may be days lower and finality may stand still.
        """
        self.assignment.is_canonical = False
        if self._gone is None:
            self._gone = head
            self._gone_seconds = self._clock()
            _log.warning("place_taken_back", job=self.assignment.record.job, k=self.assignment.record.k)
            return
        record = self.assignment.record
        if self._is_group:
            is_gone = head.timestamp >= max(self._gone.timestamp, record.opened) + GROUP_RETURN_SECONDS
            # A node that syncs the winning branch passes days of its blocks in seconds.
            is_gone = is_gone and self._clock() >= self._gone_seconds + GROUP_RETURN_SECONDS
        else:
            # A node that is catching up may have finalised further blocks since the reading.
            final = min(head.number, await self._access.finalised_number())
            is_gone = final >= max(self._gone.number, record.seen)
        if is_gone:
            await self._finish("gone")

    async def _end_if_over(self, job: Job, head: Head) -> None:
        over = job.state is JobState.ENDED or (
            job.state is JobState.CLOSING and head.number > job.closing_block + self._rules.close_blocks
        )
        if not over:
            self._ending = None
            return
        if self._ending is None:
            self._ending = FinalityWatch(self._access)
            self._ended_at = head.timestamp
        committed = [b for b in self._batches if b.end <= self.assignment.on_chain.next_index]
        # The records stay until the end is final and each committed batch is retired, because a
        # reorganisation could make them necessary again.
        if (self._is_long_over(head) or await self._ending.is_final(head)) and not committed:
            await self._finish("ended")

    def _is_long_over(self, head: Head) -> bool:
        """Return whether a group's miner has waited long enough for the finality of the job's end."""
        is_over = self._is_group and self._ending is not None
        return is_over and head.timestamp >= self._ended_at + GROUP_END_SECONDS

    async def _finish(self, state: str) -> None:
        assignment = self.assignment
        record = self.assignment.record
        lost = record.next_index - assignment.on_chain.next_index
        # The receipt of a result that an earlier job has paid for is free, and needs no commit.
        if lost > 0 and record.earned > assignment.on_chain.committed:
            reason = REORGANISED if state == "gone" else self._why_uncommitted
            _log.warning("work_unpaid", job=record.job, k=record.k, receipts=lost, state=state, reason=reason)
        record.state = state
        await self._journal.write(
            journal_records.update_income(record),
            *journal_records.delete_receipts(record.id),
            *order_records.delete_detached(record.id),
        )
        self.finished = True
        assignment.notify()

    # ------------------------------------------------------------ offers and commits

    async def _act(self) -> bool:
        """Perform the next action that is due; return whether it changed the chain."""
        try:
            changed = await self._commit_next()
        except CallReverted as error:
            # Continue, because earlier commits still need payment.
            _log.warning("commit_refused", job=self.assignment.record.job, reason=str(error))
            changed = False
        return changed or await self._claim_payments()

    async def _commit_next(self) -> bool:
        assignment = self.assignment
        first = assignment.on_chain.next_index
        await self._drop_conflicting_batches(first)
        pending = [batch for batch in self._batches if batch.first_index >= first]
        offered = pending[0] if pending else None
        if self._ending is not None or (offered is not None and offered.first_index != first):
            # The job is over, or this node is still syncing and has not reached the finalised batches.
            return False
        ready, ready_fuel = await self._journal.sums(assignment.record.id, first, BATCH_RECEIPTS_MAX)
        offered_fuel = offered.fuel if offered else 0
        if blocked_fuel := await self._blocked_fuel(first, ready, ready_fuel):
            ready_fuel += blocked_fuel
            offered_fuel += blocked_fuel if offered and offered.count == ready else 0
        head = (await self._access.head()).number
        if self._offered_block is None or self._offered_block > head:
            self._offered_block = head
        # A batch of free native receipts is never committed, so paid ones join it at once.
        is_outgrown = offered is not None and not offered.fixed and not offered_fuel and ready_fuel > 0
        is_last = assignment.closing or self.is_stopping
        step = next_action(
            BatchingState(
                offered=offered.count if offered and not is_outgrown else 0,
                approved=offered is not None and offered.root in self._approvals,
                fixed=offered is not None and offered.fixed,
                age_blocks=head - self._offered_block,
                offered_wei=self._income(offered_fuel),
                ready=ready,
                ready_wei=self._income(ready_fuel),
                gas_price_wei=await self._chain.gas_price(),
                has_wages=assignment.has_wages,
                credits=assignment.job.earns_credit,
                flush=assignment.flush,
                closing=is_last,
                is_due=self._is_commit_due() or assignment.inputs.wants_commit,
            )
        )
        self._why_uncommitted = BELOW_GAS if is_last and ready and step is BatchAction.WAIT else TOO_LATE
        if step is BatchAction.OFFER:
            await self._offer(offered, first, ready, head)
            return is_last
        self._update_offers()
        return (
            step is BatchAction.COMMIT and offered is not None and await self._commit(offered, offered_fuel)
        )

    def _is_commit_due(self) -> bool:
        assignment = self.assignment
        # A resting machine may be suspended next. So may one that has finished a detached job's calls, and
        # no client is there to flush them.
        is_resting = self._pause is not None and bool(self._pause.rest)
        is_done = assignment.is_detached and not assignment.units
        return self.interval.is_due(
            self._clock(),
            flush=assignment.flush,
            deadline=assignment.job.deadline,
            may_sleep=is_resting or is_done,
        )

    def _income(self, fuel: int) -> int:
        """Return the wei that the miner keeps for this fuel, after the protocol fee and without royalty."""
        part = BASIS_POINTS - self._rules.fee_basis_points
        return fuel * self.assignment.record.price * part // BASIS_POINTS

    async def _blocked_fuel(self, first: int, count: int, fuel: int) -> int:
        """Return the fuel of the receipts that wait behind a native batch which cannot grow.

        Batches are committed in order. That fuel therefore counts towards the batch's gas, or a free or small
        batch would block all later payments.
        """
        assignment = self.assignment
        if not assignment.is_native:
            return 0
        _, next_fuel = await self._journal.sums(assignment.record.id, first + count, 1)
        if count < BATCH_RECEIPTS_MAX and fuel + next_fuel <= FUEL_MAX:
            return 0
        return max(
            0, (assignment.durable_earned - assignment.on_chain.committed) // (assignment.price or 1) - fuel
        )

    async def _drop_conflicting_batches(self, first: int) -> None:
        """Drop batches whose ranges conflict with the chain because the journal is out of date."""
        if any(batch.first_index < first < batch.end for batch in self._batches):
            conflicting = [batch for batch in self._batches if batch.end > first]
            _log.warning("batches_do_not_fit", job=self.assignment.record.job, count=len(conflicting))
            for batch in conflicting:
                self._batches.remove(batch)
                await self._journal.write(journal_records.delete_batch(batch.root))

    async def _offer(self, old: BatchRecord | None, first: int, count: int, head: int) -> None:
        batch, _ = await self._archive.build(self.assignment.record, first, count)
        commitment = batch.commitment
        record = BatchRecord(
            commitment.root, first, commitment.count, commitment.fuel, commitment.weight, b"", False
        )
        statements = [journal_records.insert_batch(self.assignment.record.id, record)]
        if old is not None and old.root != record.root:
            statements.insert(0, journal_records.delete_batch(old.root))
            self._batches.remove(old)
            self._approvals.pop(old.root, None)
        await self._journal.write(*statements)
        if all(batch.root != record.root for batch in self._batches):
            self._batches.append(record)
        self._offered_block = head
        self._update_offers()
        self.assignment.notify()

    def _update_offers(self) -> None:
        first = self.assignment.on_chain.next_index
        self.assignment.offers = [
            BatchOffer(batch.root, batch.first_index, batch.count, batch.fuel, batch.weight)
            for batch in self._batches
            if batch.root not in self._approvals
            and (batch.first_index >= first or self._wants_late_approvals)
        ][:OFFERS_MAX]

    @property
    def _wants_late_approvals(self) -> bool:
        """Whether an approval after the commit would release a payment much sooner."""
        return not self.assignment.has_wages and self._rules.challenge_blocks > APPROVE_BLOCKS

    async def _commit(self, record: BatchRecord, fuel: int) -> bool:
        """Commit a batch, which gets `fuel` paid; return whether that changed the chain."""
        assignment = self.assignment
        voucher = self.assignment.voucher
        approval = Signature(self._approvals[record.root]) if record.root in self._approvals else None
        if assignment.has_wages:
            if voucher is None or not fuel * assignment.price:
                return False  # Free work earns neither money nor credit.
        elif approval is None and voucher is None:
            return False  # Free work has no voucher, so its commit needs an approval.
        batch, receipts = await self._archive.build(assignment.record, record.first_index, record.count)
        if batch.commitment.root != record.root:
            _log.error("batch_differs", job=assignment.record.job, root=record.root.hex())
            self._batches.remove(record)
            await self._journal.write(journal_records.delete_batch(record.root))
            return True
        if not assignment.has_wages:
            if assignment.job.earns_credit and record.weight:
                await self._archive_batch(batch, receipts)
        elif approval and not (record.weight and await self._archive_batch(batch, receipts)):
            approval = None  # With it, a block could need a receipt that the archive lacks.
        # The mark is on disk before the commit is sent, so that not even a restart changes the range.
        if not record.fixed:
            await self._journal.write(journal_records.mark_fixed(record.root))
            fixed = BatchRecord(
                record.root, record.first_index, record.count, record.fuel, record.weight, b"", True
            )
            self._batches[self._batches.index(record)] = record = fixed
            ends_flush = assignment.flush and record.end == assignment.record.next_index
            self.interval.on_commit(self._clock(), ends_flush=ends_flush)
        if assignment.has_wages and voucher is not None:
            result = await self._chain.settle(batch.commitment, voucher, approval)
        else:
            result = await self._chain.commit(batch.commitment, voucher, approval)
        self._update_offers()
        return await self._record_transaction(result, "commit", [record.root])

    async def _archive_batch(self, batch: Batch, receipts: Sequence[ReceiptRecord]) -> bool:
        """Store a batch for the certificates of the miner's blocks; return whether the archive has it."""
        try:
            if not await asyncio.to_thread(self._archive.has, batch.commitment.root):
                await self._archive.store(self.assignment.record, batch, receipts)
        except NotArchived as error:
            _log.error("batch_not_kept", reason=str(error))
            return False
        return True

    # ------------------------------------------------------------ payment and credit

    async def _claim_payments(self) -> bool:
        """Count the income of committed batches, claim what is missing, and delete finally settled ones."""
        assignment = self.assignment
        record = self.assignment.record
        before = await self._access.head()
        head = before.number
        approve: list[tuple[Hash32, Signature]] = []
        finalize: list[Hash32] = []
        credit: list[Hash32] = []
        paid = record.paid
        credited = record.credited
        retired = False
        is_long_over = self._is_long_over(before)
        final = await self._access.finalised_number() if self._done else 0
        for batch in [b for b in self._batches if b.end <= assignment.on_chain.next_index]:
            # A commit has paid for itself. In a stall, thousands would be read again after each block.
            watch = self._done.get(batch.root)
            if assignment.has_wages and watch and final < watch.number <= head and not is_long_over:
                paid += batch.fuel * assignment.price
                credited += self._credits.get(batch.root, (None, 0))[1]
                continue
            found = await self._chain.batch(batch.root)
            if found is None:
                continue
            is_due = head >= found.block + self._rules.challenge_blocks
            if found.paid:
                paid += batch.fuel * assignment.price
                earned = await self._credit_of(found)
                credited += earned
                if await self._may_be_credited(found):
                    self._done.pop(batch.root, None)
                    if is_due and head >= self._not_before.get(batch.root, (0, 0))[0]:
                        credit.append(batch.root)
                elif is_long_over or await self._is_finally_settled(batch, before):
                    await self._retire(batch, earned)
                    retired = True
                continue
            self._done.pop(batch.root, None)
            if is_due:
                finalize.append(batch.root)
            elif batch.root in self._approvals and self._wants_late_approvals:
                approve.append((batch.root, Signature(self._approvals[batch.root])))
        assignment.paid = paid
        assignment.credited = credited
        job = record.job
        k = record.k
        approve = approve[:LIST_MAX]
        finalize = finalize[:LIST_MAX]
        credit = credit[:LIST_MAX]
        if approve and await self._is_worth_paying([root for root, _ in approve]):
            result = await self._chain.approve(job, k, approve)
            if await self._record_transaction(result, "approve", [root for root, _ in approve]):
                return True
        if finalize and await self._is_worth_paying(finalize):
            result = await self._chain.finalize(job, k, finalize)
            if await self._record_transaction(result, "finalize", finalize):
                return True
        if credit and await self._credit(credit, head):
            return True
        # If the job has ended, the next pass may finish the assignment.
        return retired and self._ending is not None

    async def _is_finally_settled(self, batch: BatchRecord, before: Head) -> bool:
        return await self._done.setdefault(batch.root, FinalityWatch(self._access)).is_final(before)

    async def _is_worth_paying(self, roots: Sequence[Hash32]) -> bool:
        """Return whether the income from these batches covers the gas to claim it."""
        income = self._income(sum(batch.fuel for batch in self._batches if batch.root in roots))
        return covers(income, pay_gas(len(roots)), await self._chain.gas_price())

    async def _credit(self, roots: Sequence[Hash32], head: int) -> bool:
        """Claim credit if the assignment's net income covers the gas; return whether the call succeeded."""
        assignment = self.assignment
        record = self.assignment.record
        left = self._income(assignment.paid // assignment.price if assignment.price else 0) - record.gas
        if not covers(left, credit_gas(len(roots)), await self._chain.gas_price()):
            for root in roots:
                self._defer_credit(root, head)
            return False
        if not await self._record_transaction(
            await self._chain.credit(record.job, record.k, roots), "credit", roots
        ):
            return False
        for root in roots:
            now = await self._chain.batch(root)
            if now is not None and not now.credited:
                self._defer_credit(root, head)
        return True

    async def _credit_of(self, found: SettledBatch) -> int:
        """Return a batch's credit in fuel. It depends on the fee, and only the ledger records it."""
        if not found.credited:
            return 0
        known, credit = self._credits.get(found.root, (None, 0))
        if known != found or not credit:
            credit = await self._chain.credit_of(found.root)
            self._credits[found.root] = found, credit
        return credit

    async def _may_be_credited(self, found: SettledBatch) -> bool:
        """Return whether a paid batch can still earn credit, and the miner could build its certificates."""
        if self.assignment.has_wages or found.credited or found.void or not found.weight:
            return False
        return (
            self.assignment.job.earns_credit
            and self._not_before.get(found.root, (0, 0))[1] <= CREDIT_RETRIES_MAX
            and await asyncio.to_thread(self._archive.has, found.root)
        )

    def _defer_credit(self, root: Hash32, head: int) -> None:
        """Schedule a retry after crediting yielded nothing or would have cost too much."""
        tries = self._not_before.get(root, (0, 0))[1] + 1
        self._not_before[root] = (head + CREDIT_PAUSE_BLOCKS * tries, tries)

    async def _retire(self, batch: BatchRecord, credit: int) -> None:
        """Add a batch whose settlement is final to the income, and delete it from the journal."""
        record = self.assignment.record
        record.paid += batch.fuel * self.assignment.price
        record.credited += credit
        self._batches.remove(batch)
        for known in (self._approvals, self._credits, self._done, self._not_before):
            known.pop(batch.root, None)
        await self._journal.write(
            journal_records.update_income(record), *journal_records.delete_settled_batch(record.id, batch)
        )

    async def _record_transaction(
        self, result: TransactionResult | None, what: str, roots: Sequence[Hash32]
    ) -> bool:
        """Log a transaction and record its gas cost; return whether it succeeded."""
        record = self.assignment.record
        if result is None:
            return False
        record.gas += result.fee
        _log.info(
            "market_transaction",
            what=what,
            job=record.job,
            k=record.k,
            batches=len(roots),
            ok=result.ok,
            block=result.block_number,
            fee_wei=result.fee,
        )
        await self._journal.write(journal_records.update_income(record))
        return result.ok
