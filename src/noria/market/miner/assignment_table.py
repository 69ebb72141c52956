"""A miner's active assignments: admission, recovery, eviction, receipt release and settlement tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import ChainAssignment, Job, JobState
from noria.market.messages import NOT_MEMBER
from noria.market.miner.admission import Declined
from noria.market.miner.assignment import Assignment
from noria.market.miner.context import MinerContext
from noria.market.miner.interval_set import IntervalSet
from noria.market.miner.payment.batching import COMMIT_GAS
from noria.market.miner.payment.settlement import Settler
from noria.market.miner.self_check import SelfCheck
from noria.market.miner.storage import journal_records
from noria.market.miner.storage.journal import MinerJournalError
from noria.market.miner.storage.journal_records import AssignmentRecord, ReceiptRecord
from noria.market.miner.storage.orders import StoredOrders
from noria.market.miner.terms import agreement_hash
from noria.market.miner.unit_scheduler import UnitScheduler
from noria.market.miner.units import OrderedUnit, ReceiptSigner
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address, Hash32, Wei
from noria.work.blobs.errors import BlobStoreError
from noria.work.units.ids import BlobId

ASSIGNMENTS_MAX: Final = 256
"""Most assignments that are active at once."""
PAUSE_SECONDS: Final = 0.1
"""Minimum time between two settlement steps of one assignment."""
STOP_APPROVAL_SECONDS: Final = 1.0
STOP_COMMIT_SECONDS: Final = 3.0
"""Before it stops, a miner waits this long for the approvals of its last batches, and for their block."""
SHUTTING_DOWN: Final = "this miner is shutting down"

_log = structlog.get_logger(__name__)


@dataclass(slots=True, eq=False)
class ActiveAssignment:
    """An assignment in memory, with its settler and settlement task."""

    assignment: Assignment
    settler: Settler
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] | None = None
    answered_seconds: float = 0.0


class AssignmentTable:
    """The active assignments of one miner. Use it from one event loop.

    Attributes
    ----------
    scheduler
        Submits the units of all assignments to the pool.
    orders
        The stored orders of detached jobs.
    """

    def __init__(self, context: MinerContext) -> None:
        self._context = context
        self._chain = context.chain
        self._journal = context.journal
        self._uploads_of = context.uploads_of
        self._pause = context.pause
        self_check = None
        if self._pause is not None:
            self._pause.on_begin, self_check = self._on_pause, SelfCheck(context.pool, self._pause)
        self.scheduler = UnitScheduler(context, self.release, self_check)
        if self._pause is not None:
            self._pause.on_rest = self.scheduler.fill
        if context.agent_check is not None:
            context.agent_check.discard = self._discard
        self.orders = StoredOrders(context.journal)
        self._active: dict[int, ActiveAssignment] = {}
        self._by_job: dict[tuple[int, int], ActiveAssignment] = {}
        self._releasing: dict[int, asyncio.Task[None]] = {}
        self._next_id = 1
        self._is_stopping = False
        self._tasks = BackgroundTasks("market assignments")

    def __iter__(self) -> Iterator[ActiveAssignment]:
        return iter(list(self._active.values()))

    @property
    def problem(self) -> str:
        """Why the miner releases no results at present, in words for its peers; normally empty."""
        return "this miner cannot write its journal" if self._journal.problem else ""

    @property
    def is_stopping(self) -> bool:
        """Whether the miner has begun to shut down."""
        return self._is_stopping

    def at(self, job: int, k: int) -> ActiveAssignment | None:
        """Return the active assignment with this job number and index, if any."""
        return self._by_job.get((job, k))

    def refusal(self, job: int, k: int, agreement: bytes) -> str | None:
        """Return why a pause or a conviction denies an assignment new units, or None."""
        return None if self._pause is None else self._pause.refusal(job, k, agreement)

    def programs(self) -> frozenset[bytes]:
        """Return the program ids of all active assignments."""
        return frozenset(active.assignment.record.program for active in self._active.values())

    # ------------------------------------------------------------ life cycle

    async def start(self) -> None:
        """Resume the open assignments in the journal.

        Raises
        ------
        MinerJournalError, ChainAccessError
            If reading the journal or the chain fails.
        """
        self._next_id = 1 + max([record.id for record in await self._journal.assignments(limit=1)], default=0)
        waiting = await self._journal.open_assignments(ASSIGNMENTS_MAX)
        native = self._context.native
        for uploads in filter(None, (self._context.uploads, native.uploads if native else None)):
            await asyncio.to_thread(uploads.clean, [record.id for record in waiting])
        for record in reversed(waiting):
            await self.resume(record)

    async def commit_before_stop(self) -> None:
        """Stop releasing results, and commit the released ones. A job may close while the miner is away."""
        for active in self:
            self._end_streams(active.assignment, SHUTTING_DOWN)
            self.release(active.assignment)
            active.settler.interval.skip()
        self._is_stopping = True
        self._keep_orders()
        await self._until_committed(STOP_APPROVAL_SECONDS)
        for active in self:
            active.settler.is_stopping = True
        await self._until_committed(STOP_COMMIT_SECONDS)

    def _keep_orders(self) -> None:
        """Record a clean stop for the calls of detached jobs, which run again after the next start."""
        self.orders.is_stopping = True
        for active in self:
            if active.assignment.orders is not None:
                active.assignment.orders.on_stop()

    async def _until_committed(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while waiting := [active for active in self if active.settler.has_uncommitted_pay]:
                    for active in waiting:
                        active.wake.set()
                    await asyncio.sleep(PAUSE_SECONDS)

    async def stop(self) -> None:
        """Stop all work. Journal writes complete; only detached jobs keep their unreleased units."""
        self._keep_orders()
        await self.scheduler.close()
        for active in self:
            self._end_streams(active.assignment, SHUTTING_DOWN)
            self.release(active.assignment)
            for unit in active.assignment.units.values():
                self.scheduler.stop(unit)
            active.assignment.notify()
        await self._tasks.stop()

    async def resume(self, record: AssignmentRecord) -> None:
        """Activate an assignment from its journal record."""
        job = await self._chain.job(record.job)
        on_chain = None if job is None else await self._chain.assignment(record.job, record.k)
        if job is None or on_chain is None or agreement_hash(job, on_chain) != record.agreement_hash:
            # Only the journal has the assignment, but a reorganisation may bring it back.
            job, on_chain = _placeholders(record, self._context.signer)
        active = await self._activate(record, job, on_chain)
        active.assignment.is_canonical = agreement_hash(job, on_chain) == record.agreement_hash
        await self._load_results(active)
        # The job may close before the miner has caught up with the chain.
        active.settler.interval.skip()
        active.wake.set()

    async def _load_results(self, active: ActiveAssignment) -> None:
        """Load the unacknowledged results from the journal."""
        assignment_id = active.assignment.record.id
        generation = active.assignment.generation
        receipts = await self._journal.unacknowledged(assignment_id)
        long = [(BlobId(Hash32(r.output_id)), r.output_bytes) for r in receipts if r.output is None]
        if not active.assignment.is_native:  # The host keeps native outputs.
            with suppress(BlobStoreError):
                await asyncio.to_thread(self._context.uploads.outputs.resume, assignment_id, generation, long)
        for receipt in receipts:
            active.assignment.retain(receipt)

    async def _activate(
        self, record: AssignmentRecord, job: Job, on_chain: ChainAssignment
    ) -> ActiveAssignment:
        pinned = record.program in self._context.pinned
        assignment = Assignment(record, job, on_chain, self._context.signer, pinned=pinned)
        if self._context.grants is not None:
            assignment.owner_of = self._context.grants.principal
        assignment.has_wages = await self._chain.has_wages()
        # After an eviction, the old pins must be gone first, or their release would remove the new ones.
        if (releasing := self._releasing.get(record.id)) is not None:
            await asyncio.wait([releasing])
        uploads = self._uploads_of(assignment)
        assignment.generation = uploads.begin(record.id, job.requester)
        assignment.inputs = uploads.inputs(record.id)
        weighted = await self._context.archive.awaited_inputs(record, on_chain.next_index)
        with suppress(BlobStoreError):
            await uploads.resume_inputs(record.id, weighted)
        batches = await self._journal.batches(record.id)
        settler: Settler = Settler(assignment, self._context, batches, lambda: self._on_refresh(settler))
        active = ActiveAssignment(assignment, settler)
        self._active[record.id] = self._by_job[record.job, record.k] = active
        self.scheduler.add(assignment)
        active.task = self._tasks.spawn(self._settle(active))
        return active

    async def admit(self, program: Hash32, job: Job, on_chain: ChainAssignment) -> ActiveAssignment:
        """Activate a new or previously evicted assignment.

        Raises
        ------
        Declined
            ``busy`` if the table is full of more valuable assignments.
        ChainAccessError, MinerJournalError
            If the chain or the journal is unavailable.
        """
        agreement = agreement_hash(job, on_chain)
        active = self._find(job.number, on_chain.k, agreement)
        if active is not None:
            if active.settler.finished:
                raise Declined("busy", f"job {job.number} is being cleaned up: try again later")
            self._by_job[job.number, on_chain.k] = active
            active.wake.set()
            return active
        record = await self._journal.assignment(job.number, on_chain.k, agreement)
        await self._evict_if_full(record)
        if record is None:
            record = AssignmentRecord(
                id=self._next_id,
                job=job.number,
                k=on_chain.k,
                agreement_hash=agreement,
                program=program,
                price=on_chain.price,
                royalty=job.royalty,
                credits=job.earns_credit,
                state="open",
                voucher_total=0,
                voucher_signature=b"",
                spent=IntervalSet(),
                next_index=on_chain.next_index,
                earned=on_chain.committed,
                fuel=0,
                weight=0,
                paid=0,
                credited=0,
                gas=0,
                opened=int(self._context.clock()),
                seen=(await self._context.access.head()).number,
            )
            self._next_id += 1
            await self._journal.write(
                journal_records.insert_assignment(record), journal_records.update_sums(record)
            )
            active = await self._activate(record, job, on_chain)
        else:
            record.state = "open"
            await self._journal.write(journal_records.update_income(record))
            active = await self._activate(record, job, on_chain)
            await self._load_results(active)
        active.wake.set()
        return active

    def _find(self, job: int, k: int, agreement: bytes) -> ActiveAssignment | None:
        """Find an active assignment, even if its job number now refers to a different job."""
        for active in self._active.values():
            record = active.assignment.record
            if (record.job, record.k, record.agreement_hash) == (job, k, agreement):
                return active
        return None

    async def _evict_if_full(self, record: AssignmentRecord | None) -> None:
        """If the table is full, evict the assignment that has earned least for its age."""
        if len(self._active) < ASSIGNMENTS_MAX:
            return
        gas_wei = COMMIT_GAS * await self._chain.gas_price()
        lowest = min(
            (active for active in self._active.values() if not _has_money_at_stake(active, gas_wei)),
            key=lambda active: self._rank(active.assignment.record),
            default=None,
        )
        # An evicted assignment returns only if it ranks higher, or assignments would evict each other for
        # ever.
        if lowest is None or (
            record is not None and self._rank(record) < self._rank(lowest.assignment.record)
        ):
            raise Declined("busy", f"this miner already has {ASSIGNMENTS_MAX} assignments: try again later")
        _log.info("market_place_let_go", job=lowest.assignment.record.job, k=lowest.assignment.record.k)
        await self._evict(lowest)

    def _rank(self, record: AssignmentRecord) -> tuple[float, int]:
        """Return the eviction rank, lowest first: wei per second of age, then order of admission."""
        return record.earned / max(1.0, self._context.clock() - record.opened), record.id

    async def _evict(self, active: ActiveAssignment) -> None:
        """Deactivate an unfinished assignment, but keep the results that the requester has paid for."""
        assignment = active.assignment
        self._remove(active)
        self.scheduler.cancel(assignment, assignment.units, "cancelled", "this miner evicted the assignment")
        self.release(assignment)
        assignment_id = assignment.record.id
        self._uploads_of(assignment).deactivate(assignment_id)
        # The clean-up must finish even if the request that caused the eviction is cancelled.
        releasing = self._tasks.spawn(self._release_inputs(assignment))
        self._releasing[assignment_id] = releasing
        releasing.add_done_callback(lambda _: self._releasing.pop(assignment_id, None))
        await asyncio.shield(releasing)

    async def _release_inputs(self, assignment: Assignment) -> None:
        with suppress(BlobStoreError):
            await asyncio.to_thread(self._uploads_of(assignment).release_inputs, assignment.record.id)

    def _remove(self, active: ActiveAssignment) -> None:
        record = active.assignment.record
        self.scheduler.remove(active.assignment)
        if active.assignment.orders is not None:
            active.assignment.orders.delete_all()
        self._active.pop(record.id, None)
        if self._by_job.get((record.job, record.k)) is active:
            del self._by_job[record.job, record.k]
        if active.task is not None and active.task is not asyncio.current_task():
            active.task.cancel()

    # ------------------------------------------------------------ release

    def release(self, assignment: Assignment) -> asyncio.Future[None] | None:
        """Journal the payable results and publish them once they are on disk. Free unneeded blobs.

        Returns the write, if there is one.
        """
        if assignment.is_native:
            assignment.stale_outputs.clear()
        elif assignment.stale_outputs:
            stale_outputs = assignment.stale_outputs
            assignment.stale_outputs = []
            self._tasks.spawn(self._drop(assignment.record.id, assignment.generation, stale_outputs))
        if (uploads := self._uploads_of(assignment)).is_overfull(assignment.record.id):
            self._tasks.spawn(uploads.trim(assignment.record.id))
        # No receipt is signed that the journal cannot store, or that would miss the last commit.
        if self.problem or self._is_stopping or not (records := assignment.release()):
            return None
        assignment_id = assignment.record.id
        statements = [journal_records.insert_receipt(assignment_id, record) for record in records]
        written = self._journal.write_soon(*statements, journal_records.update_sums(assignment.record))
        # While each core has its next call, results share a write, and so also an answer and the next order.
        # Together, these cost more than a short call.
        has_backlog = assignment.queued > self.scheduler.workers
        self._journal.expect_more(assignment.is_native and has_backlog)
        written.add_done_callback(lambda done: self._on_written(assignment, records, done))
        return written

    def _on_written(
        self, assignment: Assignment, records: Sequence[ReceiptRecord], done: asyncio.Future[None]
    ) -> None:
        if not done.cancelled() and done.exception() is None:
            assignment.released(records)
            # The released inputs make room for outputs, for which no native call waits.
            if not assignment.is_native:
                self.scheduler.fill()

    async def _settle(self, active: ActiveAssignment) -> None:
        assignment = active.assignment
        while not active.settler.finished:
            await active.wake.wait()
            active.wake.clear()
            if self.problem:
                continue  # Memory is ahead of the journal. Each new block wakes this task again.
            try:
                await active.settler.step()
            except (ChainAccessError, MinerJournalError) as error:
                _log.info("market_step_later", job=assignment.record.job, reason=str(error))
            except Exception as error:
                # Suspend work that might go unpaid, and retry at the next block.
                _log.exception("market_step_failed", job=assignment.record.job, k=assignment.record.k)
                assignment.problem = f"this miner cannot settle the job: {type(error).__name__}"
            else:
                if assignment.problem:
                    assignment.problem = ""
                    self.release(assignment)
                    self.scheduler.fill()
            await asyncio.sleep(PAUSE_SECONDS)
        # Remove it from the table last, so that it cannot be readmitted before its blobs are released.
        self._uploads_of(assignment).deactivate(assignment.record.id)
        await asyncio.to_thread(self._release_blobs, assignment)
        self._remove(active)

    def _on_refresh(self, settler: Settler) -> None:
        """React to fresh chain state: continue the job, or stop its units if it is over."""
        assignment = settler.assignment
        assignment.inputs.on_committed(assignment.on_chain.next_index)
        # A restarted node may lack the job only because it is behind.
        may_return = settler.is_expected_back or assignment.awaits_chain
        if assignment.closing or not (assignment.is_canonical or may_return):
            reason = "closing"
            message = "the job is over"
            if not assignment.closing:
                reason = "cancelled"
                message = "a reorganisation removed the job"
            self.scheduler.cancel(assignment, assignment.units, reason, message)
        elif assignment.streams.is_deserted:
            self._end_streams(assignment, "the requester stopped polling")
        self.release(assignment)
        self.scheduler.fill()

    async def check_members(self) -> None:
        """End the calls of accounts that are no members. Their finished results can still be paid."""
        await self._check_drivers()
        if (host := self._context.native) is None:
            return
        natives = [each for each in self._natives() if each.is_canonical and not each.closing]
        expelled = await host.expel(each.job.requester for each in natives)
        for each in self._natives():
            if each.job.requester in expelled:
                each.is_expelled = True
                unfinished = [unit.number for unit in each.units.values() if unit.finished is None]
                self.scheduler.cancel(each, unfinished, NOT_MEMBER, "the account was expelled")
        self.sweep()

    async def _check_drivers(self) -> None:
        """Let the jobs of drivers have their owners' privileges exactly while their grants live."""
        context = self._context
        if context.grants is None:
            return
        for assignment in [
            each.assignment for each in self if each.assignment.job.requester in context.grants
        ]:
            requester = assignment.job.requester
            with suppress(ChainAccessError):
                if await context.grants.problem(requester):
                    assignment.is_owners = False
                    assignment.is_trusted = assignment.is_native
                elif context.is_owner is not None:
                    assignment.is_owners = await context.is_owner(requester)

    def sweep(self) -> None:
        """Delete the kept native results that are due."""
        if self._context.native is not None:
            self._context.native.sweep(self._natives())
            self.scheduler.fill()

    def _natives(self) -> list[Assignment]:
        return [active.assignment for active in self._active.values() if active.assignment.is_native]

    def _on_pause(self) -> None:
        """Discard all unsigned results. Signed ones are still delivered and settled."""
        for active in self:
            assignment = active.assignment
            self.scheduler.cancel(assignment, assignment.units, "closing", "this miner has paused")
            self.release(assignment)

    def _discard(self, units: Sequence[OrderedUnit]) -> None:
        """Fail the units of a distrusted agent. No result is signed before all of them are gone."""
        for unit in units:
            if unit.stream is not None:
                unit.stream.is_void = True
            self.scheduler.cancel(unit.assignment, [unit.number], "machine", "the miner distrusts its agent")
        for assignment in {unit.assignment for unit in units}:
            self.release(assignment)
            self.scheduler.fill()

    def _end_streams(self, assignment: Assignment, message: str) -> None:
        streamed = [unit.number for unit in assignment.units.values() if unit.stream is not None]
        self.scheduler.cancel(assignment, streamed, "cancelled", message)

    async def _drop(self, assignment_id: int, generation: int, outputs: Sequence[BlobId]) -> None:
        await asyncio.to_thread(self._drop_outputs, assignment_id, generation, outputs)
        self.scheduler.fill()

    def _drop_outputs(self, assignment_id: int, generation: int, outputs: Sequence[BlobId]) -> None:
        for output in outputs:
            with suppress(BlobStoreError):
                self._context.uploads.outputs.drop(assignment_id, generation, output)

    def _release_blobs(self, assignment: Assignment) -> None:
        with suppress(BlobStoreError):
            self._uploads_of(assignment).release(assignment.record.id)


def _has_money_at_stake(active: ActiveAssignment, gas_wei: int) -> bool:
    """Return whether eviction would lose money: receipts worth more than a commit, or a pending batch.

    A member's native call may have run for hours before it earns anything, and its result may wait for days.
    """
    assignment = active.assignment
    if assignment.is_native and (assignment.units or (assignment.results and not assignment.closing)):
        return True
    return assignment.owed - assignment.on_chain.committed > gas_wei or active.settler.has_pending_batches


def _placeholders(record: AssignmentRecord, signer: ReceiptSigner) -> tuple[Job, ChainAssignment]:
    """Build placeholders for a job and an assignment until they return to the canonical chain."""
    no_address = Address(bytes(20))
    zero = Wei(0)
    job = Job(
        number=record.job,
        state=JobState.OPEN,
        requester=no_address,
        session_key=no_address,
        terms=Hash32(bytes(32)),
        opened_block=0,
        closing_block=0,
        miners=0,
        assignments=0,
        replicas=0,
        public=False,
        directed=True,
        max_price=0,
        free=zero,
        share=zero,
        deadline=0,
        developer=no_address,
        royalty=record.royalty,
    )
    miner = signer.key.address
    return job, ChainAssignment(
        job=record.job, k=record.k, miner=miner, price=record.price, cap=zero, committed=zero, next_index=0
    )
