"""Settlement of one assignment: offer and commit its batches, then claim payment and credit (protocol 5.4).

The canonical chain is the source of truth. Every step reads it first, so a reorganisation or a restart needs
no special handling. The journal keeps each batch's range and approval until its settlement is final.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from noria.market.access import CallReverted, ChainAccess, TransactionResult
from noria.market.contracts import LIST_MAX, Job, JobState, MarketRules, SettledBatch
from noria.market.messages import Approval, BatchOffer
from noria.market.miner import journal_records as book
from noria.market.miner.admission import is_approved
from noria.market.miner.assignment import Assignment
from noria.market.miner.batch_archive import BatchArchive, NotArchived
from noria.market.miner.batching import (
    BATCH_FUEL_MAX,
    Situation,
    Step,
    covers,
    credit_gas,
    next_step,
    pay_gas,
)
from noria.market.miner.journal import MinerJournal
from noria.market.miner.journal_records import BatchRecord
from noria.market.miner.terms import MarketChain, agreement_hash
from noria.market.typed_data import Domain
from noria.primitives.types import Hash32, Signature
from noria.work.batches import BATCH_RECEIPTS_MAX, Batch

APPROVE_BLOCKS: Final = 64
"""A late approval is worth a transaction only if the challenge period is longer than this."""
BASIS_POINTS: Final = 10_000
OFFERS_MAX: Final = 64
CREDITS_MAX: Final = 3
CREDIT_PAUSE_BLOCKS: Final = 32
"""Number of retries, and backoff step in blocks, if crediting yields nothing or costs too much."""

_log = structlog.get_logger(__name__)


class Settler:
    """Settles the batches of one assignment. Use it from one event loop; `step` is not reentrant.

    Parameters
    ----------
    access, chain
        Access to the chain and to the market contracts.
    domain, rules
        The chain's EIP-712 domain and its market parameters.
    batches
        The assignment's batches from the journal.
    on_refresh
        Called after each update of the assignment from the chain, before any transaction.

    Attributes
    ----------
    finished
        Whether the assignment has ended permanently.
    """

    def __init__(
        self,
        session: Assignment,
        journal: MinerJournal,
        keeper: BatchArchive,
        access: ChainAccess,
        chain: MarketChain,
        domain: Domain,
        rules: MarketRules,
        batches: Sequence[BatchRecord],
        looked: Callable[[], None] = lambda: None,
    ) -> None:
        self.session, self.finished = session, False
        self._journal, self._keeper, self._access, self._chain = journal, keeper, access, chain
        self._domain, self._rules, self._looked = domain, rules, looked
        self._batches = list(batches)
        self._approvals: dict[Hash32, bytes] = {b.root: b.approval for b in batches if b.approval}
        self._offered_block: int | None = None
        self._unkept: set[Hash32] = set()
        self._done: dict[Hash32, int] = {}
        """Fully settled batches, with the head number at which they were first seen settled."""
        self._not_before: dict[Hash32, tuple[int, int]] = {}
        """Batches with deferred credit: the block of the next attempt, and the number of attempts."""
        self._ended_block: int | None = None
        self._gone_block: int | None = None

    @property
    def is_owed(self) -> bool:
        """Whether a batch may have been committed but is not finally settled."""
        return any(batch.fixed for batch in self._batches)

    # ------------------------------------------------------------ approvals

    async def approve(self, approvals: Sequence[Approval]) -> bool:
        """Verify and store approvals; return whether any was new and valid."""
        found = False
        for approval in approvals:
            root = Hash32(approval.root)
            batch = next((batch for batch in self._batches if batch.root == root), None)
            if batch is None or root in self._approvals:
                continue
            session = self.session
            if not is_approved(self._domain, session.job, session.record.k, batch, approval):
                continue
            await self._journal.write(book.keep_approval(root, approval.signature))
            self._approvals[root] = approval.signature
            found = True
        self._tell_offers()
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
            is_here = await self._look()
            self._looked()
            if not is_here or not await self._act():
                return

    async def _look(self) -> bool:
        """Update the assignment from the chain; return whether it exists there and is unfinished."""
        session, record = self.session, self.session.record
        head = await self._access.head()
        job = await self._chain.job(record.job)
        assignment = None if job is None else await self._chain.assignment(record.job, record.k)
        if job is None or assignment is None or agreement_hash(job, assignment) != record.mark:
            await self._miss(head.number)
            return False
        session.is_here, self._gone_block = True, None
        session.job, session.assignment = job, assignment
        if job.state is not JobState.ASSIGNED or (job.deadline and head.timestamp >= job.deadline):
            session.closing = True
        if assignment.next_index > record.next_index:
            # The journal is out of date: the chain has receipts that it lacks.
            _log.warning(
                "journal_behind", job=record.job, index=assignment.next_index, known=record.next_index
            )
            record.next_index = assignment.next_index
            await self._journal.write(book.keep_sums(record))
        await self._end_if_over(job, head.number)
        return not self.finished

    async def _miss(self, head: int) -> None:
        """Handle an assignment that a reorganisation removed. It may return until its removal is final."""
        self.session.is_here = False
        if self._gone_block is None:
            self._gone_block = head
            _log.warning("place_taken_back", job=self.session.record.job, k=self.session.record.k)
        elif await self._access.finalised_number() >= max(self._gone_block, self.session.record.seen):
            await self._finish("gone")

    async def _end_if_over(self, job: Job, head: int) -> None:
        over = job.state is JobState.ENDED or (
            job.state is JobState.CLOSING and head > job.closing_block + self._rules.close_blocks
        )
        if not over:
            self._ended_block = None
            return
        if self._ended_block is None:
            self._ended_block = head
        committed = [b for b in self._batches if b.end <= self.session.assignment.next_index]
        if not committed and await self._access.finalised_number() >= self._ended_block:
            await self._finish("ended")

    async def _finish(self, state: str) -> None:
        session, record = self.session, self.session.record
        lost = record.next_index - session.assignment.next_index
        if lost > 0:
            _log.warning("work_unpaid", job=record.job, k=record.k, receipts=lost, state=state)
        record.state = state
        await self._journal.write(book.keep_income(record), *book.forget_receipts(record.id))
        self.finished = True
        session.tell()

    # ------------------------------------------------------------ offers and commits

    async def _act(self) -> bool:
        """Perform the next action that is due; return whether it changed the chain."""
        try:
            changed = await self._commit_next()
        except CallReverted as error:
            # Continue, because earlier commits still need payment.
            _log.warning("commit_refused", job=self.session.record.job, reason=str(error))
            changed = False
        return changed or await self._collect_pay()

    async def _commit_next(self) -> bool:
        session = self.session
        first = session.assignment.next_index
        await self._dissolve_misfits(first)
        pending = [batch for batch in self._batches if batch.first_index >= first]
        offered = pending[0] if pending else None
        if self._ended_block is not None or (offered is not None and offered.first_index != first):
            # The job is over, or this node is still syncing and has not reached the finalised batches.
            return False
        ready, ready_fuel = await self._ready(first)
        head = (await self._access.head()).number
        if self._offered_block is None:
            self._offered_block = head
        step = next_step(
            Situation(
                offered=offered.count if offered else 0,
                approved=offered is not None and offered.root in self._approvals,
                fixed=offered is not None and offered.fixed,
                age_blocks=head - self._offered_block,
                offered_wei=self._income(offered.fuel if offered else 0),
                ready=ready,
                ready_wei=self._income(ready_fuel),
                gas_price_wei=await self._chain.gas_price(),
                credits=session.job.earns_credit,
                flush=session.flush,
                closing=session.closing,
            )
        )
        if step is Step.OFFER:
            await self._offer(offered, first, ready, head)
            return session.closing
        self._tell_offers()
        return step is Step.COMMIT and offered is not None and await self._commit(offered)

    def _income(self, fuel: int) -> int:
        part = BASIS_POINTS - self._rules.fee_basis_points
        return fuel * self.session.record.price * part // BASIS_POINTS

    async def _ready(self, first: int) -> tuple[int, int]:
        """Return the number of receipts for the next batch, and their fuel."""
        count, fuel = await self._journal.sums(self.session.record.id, first, BATCH_RECEIPTS_MAX)
        if fuel > BATCH_FUEL_MAX:
            count, fuel = await self._journal.sums(self.session.record.id, first, 1)
        return count, fuel

    async def _dissolve_misfits(self, first: int) -> None:
        """Drop batches whose ranges conflict with the chain because the journal is out of date."""
        if any(batch.first_index < first < batch.end for batch in self._batches):
            misfits = [batch for batch in self._batches if batch.end > first]
            _log.warning("batches_do_not_fit", job=self.session.record.job, count=len(misfits))
            for batch in misfits:
                self._batches.remove(batch)
                await self._journal.write(book.drop_batch(batch.root))

    async def _offer(self, old: BatchRecord | None, first: int, count: int, head: int) -> None:
        batch, _ = await self._keeper.build(self.session.record, first, count)
        made = batch.commitment
        record = BatchRecord(made.root, first, made.count, made.fuel, made.weight, b"", False)
        statements = [book.offer(self.session.record.id, record)]
        if old is not None and old.root != record.root:
            statements.insert(0, book.drop_batch(old.root))
            self._batches.remove(old)
            self._approvals.pop(old.root, None)
        await self._journal.write(*statements)
        if all(batch.root != record.root for batch in self._batches):
            self._batches.append(record)
        self._offered_block = head
        self._tell_offers()
        self.session.tell()

    def _tell_offers(self) -> None:
        first = self.session.assignment.next_index
        self.session.offers = [
            BatchOffer(batch.root, batch.first_index, batch.count, batch.fuel, batch.weight)
            for batch in self._batches
            if batch.root not in self._approvals and (batch.first_index >= first or self._is_slow)
        ][:OFFERS_MAX]

    @property
    def _is_slow(self) -> bool:
        """Whether the challenge period is long enough to make an approval useful after the commit."""
        return self._rules.challenge_blocks > APPROVE_BLOCKS

    async def _commit(self, record: BatchRecord) -> bool:
        session, approval = self.session, self._approvals.get(record.root)
        if approval is None and session.allow is None:
            return False  # free work has no voucher, so its commit needs an approval
        batch, receipts = await self._keeper.build(session.record, record.first_index, record.count)
        if batch.commitment.root != record.root:
            _log.error("batch_differs", job=session.record.job, root=record.root.hex())
            self._batches.remove(record)
            await self._journal.write(book.drop_batch(record.root))
            return True
        if session.job.earns_credit and record.weight:
            await self._keep(batch, receipts)
        if not record.fixed:
            await self._journal.write(book.fix(record.root))
            fixed = BatchRecord(
                record.root, record.first_index, record.count, record.fuel, record.weight, b"", True
            )
            self._batches[self._batches.index(record)] = record = fixed
        result = await self._chain.commit(
            batch.commitment, session.allow, None if approval is None else Signature(approval)
        )
        self._tell_offers()
        return await self._settled(result, "commit", [record.root])

    async def _keep(self, batch: Batch, receipts: Sequence[book.ReceiptRecord]) -> None:
        root = batch.commitment.root
        if await asyncio.to_thread(self._keeper.has, root):
            return
        try:
            await self._keeper.keep(self.session.record, batch, receipts)
        except NotArchived as error:
            # Claim payment but no credit: the miner could not build a certificate from this batch.
            self._unkept.add(root)
            _log.error("batch_not_kept", reason=str(error))

    # ------------------------------------------------------------ payment and credit

    async def _collect_pay(self) -> bool:
        """Claim payment and credit for committed batches, and delete finally settled ones."""
        session, record = self.session, self.session.record
        final = await self._access.finalised_number()
        head = (await self._access.head()).number
        approve: list[tuple[Hash32, Signature]] = []
        finalize: list[Hash32] = []
        credit: list[Hash32] = []
        paid, credited, forgotten = record.paid, record.credited, False
        for batch in [b for b in self._batches if b.end <= session.assignment.next_index]:
            found = await self._chain.batch(batch.root)
            if found is None:
                continue
            if self._may_be_credited(found):
                self._done.pop(batch.root, None)
            is_due = head >= found.block + self._rules.challenge_blocks
            if found.paid:
                paid += batch.fuel * session.price
                credited += found.weight if found.credited else 0
                if self._may_be_credited(found):
                    if is_due and head >= self._not_before.get(batch.root, (0, 0))[0]:
                        credit.append(batch.root)
                elif self._done.setdefault(batch.root, head) <= final:
                    await self._forget(batch, found)
                    forgotten = True
                continue
            self._done.pop(batch.root, None)
            if is_due:
                finalize.append(batch.root)
            elif batch.root in self._approvals and self._is_slow:
                approve.append((batch.root, Signature(self._approvals[batch.root])))
        session.paid, session.credited = paid, credited
        job, k = record.job, record.k
        approve, finalize, credit = approve[:LIST_MAX], finalize[:LIST_MAX], credit[:LIST_MAX]
        if approve and await self._is_worth_paying([root for root, _ in approve]):
            result = await self._chain.approve(job, k, approve)
            if await self._settled(result, "approve", [root for root, _ in approve]):
                return True
        if finalize and await self._is_worth_paying(finalize):
            result = await self._chain.finalize(job, k, finalize)
            if await self._settled(result, "finalize", finalize):
                return True
        if credit and await self._credit(credit, head):
            return True
        # If the job has ended, the next pass may finish the assignment.
        return forgotten and self._ended_block is not None

    async def _is_worth_paying(self, roots: Sequence[Hash32]) -> bool:
        """Return whether the income from these batches covers the gas to claim it."""
        income = self._income(sum(batch.fuel for batch in self._batches if batch.root in roots))
        return covers(income, pay_gas(len(roots)), await self._chain.gas_price())

    async def _credit(self, roots: Sequence[Hash32], head: int) -> bool:
        """Claim credit if the assignment's net income covers the gas; return whether the call succeeded."""
        session, record = self.session, self.session.record
        left = self._income(session.paid // session.price if session.price else 0) - record.gas
        if not covers(left, credit_gas(len(roots)), await self._chain.gas_price()):
            for root in roots:
                self._put_off(root, head)
            return False
        if not await self._settled(await self._chain.credit(record.job, record.k, roots), "credit", roots):
            return False
        for root in roots:
            now = await self._chain.batch(root)
            if now is not None and not now.credited:
                self._put_off(root, head)
        return True

    def _may_be_credited(self, found: SettledBatch) -> bool:
        """Return whether a batch can still earn credit."""
        if found.credited or found.void or not found.weight or found.root in self._unkept:
            return False
        return self.session.job.earns_credit and self._not_before.get(found.root, (0, 0))[1] <= CREDITS_MAX

    def _put_off(self, root: Hash32, head: int) -> None:
        """Schedule a retry after crediting yielded nothing or would have cost too much."""
        tries = self._not_before.get(root, (0, 0))[1] + 1
        self._not_before[root] = (head + CREDIT_PAUSE_BLOCKS * tries, tries)

    async def _forget(self, batch: BatchRecord, found: SettledBatch) -> None:
        record = self.session.record
        record.paid += batch.fuel * self.session.price
        record.credited += found.weight if found.credited else 0
        self._batches.remove(batch)
        for known in (self._approvals, self._done, self._not_before):
            known.pop(batch.root, None)
        await self._journal.write(book.keep_income(record), *book.forget_batch(record.id, batch))

    async def _settled(self, result: TransactionResult | None, what: str, roots: Sequence[Hash32]) -> bool:
        """Log a transaction and record its gas cost; return whether it succeeded."""
        record = self.session.record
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
        await self._journal.write(book.keep_income(record))
        return result.ok
