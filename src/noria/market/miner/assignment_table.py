"""A miner's active assignments: admission, recovery, eviction, receipt release and settlement tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import structlog

from noria.market.access import ChainAccess, ChainAccessError
from noria.market.contracts import ChainAssignment, Job, JobState, MarketRules
from noria.market.miner import journal_records as book
from noria.market.miner.admission import Declined
from noria.market.miner.assignment import Assignment
from noria.market.miner.batch_archive import BatchArchive
from noria.market.miner.batching import COMMIT_GAS
from noria.market.miner.interval_set import IntervalSet
from noria.market.miner.journal import MinerJournal, MinerJournalError
from noria.market.miner.journal_records import AssignmentRecord, ReceiptRecord
from noria.market.miner.settlement import Settler
from noria.market.miner.terms import MarketChain, agreement_hash
from noria.market.miner.unit_scheduler import UnitScheduler
from noria.market.miner.units import Signing
from noria.market.miner.upload_store import UploadStore
from noria.market.typed_data import Domain
from noria.primitives.background import BackgroundTasks
from noria.primitives.types import Address, Hash32, Wei
from noria.work.blob_errors import BlobStoreError
from noria.work.ids import BlobId, ProgramId
from noria.work.workers import WorkerPool

ASSIGNMENTS_MAX: Final = 256
"""Most assignments that are active at once."""
PAUSE_SECONDS: Final = 0.1
"""Minimum time between two settlement steps of one assignment."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True, eq=False)
class ActiveAssignment:
    """An assignment in memory, with its settler and settlement task."""

    session: Assignment
    settler: Settler
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] | None = None
    answered_seconds: float = 0.0


class AssignmentTable:
    """The active assignments of one miner. Use it from one event loop.

    Parameters
    ----------
    access, chain
        Access to the chain and to the market contracts.
    journal, uploads, archive
        Open stores. The caller closes them.
    pool, workers
        A pool reserved for market units, and its number of workers. The caller closes it.
    signer, domain, rules
        The miner's keys, the chain's EIP-712 domain and its market parameters.
    pinned
        Programs that the chain specification pins.
    clock
        Returns the time in Unix seconds.

    Attributes
    ----------
    scheduler
        Submits the units of all assignments to the pool.
    problem
        The reason why the miner has stopped releasing results; normally empty.
    """

    def __init__(
        self,
        access: ChainAccess,
        chain: MarketChain,
        *,
        journal: MinerJournal,
        deliveries: UploadStore,
        keeper: BatchArchive,
        pool: WorkerPool,
        workers: int,
        signing: Signing,
        domain: Domain,
        rules: MarketRules,
        pinned: frozenset[ProgramId],
        clock: Callable[[], float],
    ) -> None:
        self._access, self._chain = access, chain
        self._journal, self._deliveries, self._keeper = journal, deliveries, keeper
        self._signing, self._domain, self._rules, self._pinned = signing, domain, rules, pinned
        self._clock = clock
        self.shop = UnitScheduler(pool, workers, deliveries, self.release)
        self.problem = ""
        self._live: dict[int, ActiveAssignment] = {}
        self._at: dict[tuple[int, int], ActiveAssignment] = {}
        self._releasing: dict[int, asyncio.Task[None]] = {}
        self._next_id = 1
        self._tasks = BackgroundTasks("market assignments")

    def __iter__(self) -> Iterator[ActiveAssignment]:
        return iter(list(self._live.values()))

    def at(self, job: int, k: int) -> ActiveAssignment | None:
        """Return the active assignment with this job number and index, if any."""
        return self._at.get((job, k))

    def programs(self) -> frozenset[bytes]:
        """Return the program ids of all active assignments."""
        return frozenset(live.session.record.program for live in self._live.values())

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
        await asyncio.to_thread(self._deliveries.clean, [record.id for record in waiting])
        for record in reversed(waiting):
            await self.resume(record)

    async def stop(self) -> None:
        """Stop all work. Journal writes complete; requesters must order unreleased units again."""
        await self.shop.close()
        for live in self:
            for unit in live.session.units.values():
                self.shop.stop(unit)
            live.session.tell()
        await self._tasks.stop()

    async def resume(self, record: AssignmentRecord) -> None:
        """Activate an assignment from its journal record."""
        job = await self._chain.job(record.job)
        assignment = None if job is None else await self._chain.assignment(record.job, record.k)
        if job is None or assignment is None or agreement_hash(job, assignment) != record.mark:
            # Only the journal has the assignment, but a reorganisation may bring it back.
            job, assignment = _remembered(record, self._signing)
        live = await self._begin(record, job, assignment)
        live.session.is_here = agreement_hash(job, assignment) == record.mark
        await self._remember(live)
        live.wake.set()

    async def _remember(self, live: ActiveAssignment) -> None:
        """Load the unacknowledged results from the journal."""
        assignment, turn = live.session.record.id, live.session.turn
        receipts = await self._journal.untaken(assignment)
        long = [(BlobId(Hash32(r.output_id)), r.output_bytes) for r in receipts if r.output is None]
        with suppress(BlobStoreError):
            await asyncio.to_thread(self._deliveries.resume, assignment, turn, long)
        for receipt in receipts:
            live.session.remember(receipt)

    async def _begin(
        self, record: AssignmentRecord, job: Job, assignment: ChainAssignment
    ) -> ActiveAssignment:
        session = Assignment(
            record, job, assignment, self._signing, pinned=ProgramId(Hash32(record.program)) in self._pinned
        )
        if (releasing := self._releasing.get(record.id)) is not None:
            await asyncio.wait([releasing])
        session.turn = self._deliveries.begin(record.id)
        batches = await self._journal.batches(record.id)
        settler = Settler(
            session,
            self._journal,
            self._keeper,
            self._access,
            self._chain,
            self._domain,
            self._rules,
            batches,
            lambda: self._looked(session),
        )
        live = ActiveAssignment(session, settler)
        self._live[record.id] = self._at[record.job, record.k] = live
        self.shop.add(session)
        live.task = self._tasks.spawn(self._settle(live))
        return live

    async def admit(self, program: Hash32, job: Job, assignment: ChainAssignment) -> ActiveAssignment:
        """Activate a new or previously evicted assignment.

        Raises
        ------
        Declined
            ``busy`` if the table is full of more valuable assignments.
        ChainAccessError, MinerJournalError
            If the chain or the journal is unavailable.
        """
        mark = agreement_hash(job, assignment)
        live = self._find(job.number, assignment.k, mark)
        if live is not None:
            if live.settler.finished:
                raise Declined("busy", f"job {job.number} is being cleaned up: try again later")
            self._at[job.number, assignment.k] = live
            live.wake.set()
            return live
        record = await self._journal.assignment(job.number, assignment.k, mark)
        await self._make_room(record)
        if record is None:
            record = AssignmentRecord(
                id=self._next_id,
                job=job.number,
                k=assignment.k,
                mark=mark,
                program=program,
                price=assignment.price,
                royalty=job.royalty,
                credits=job.earns_credit,
                state="open",
                allow_total=0,
                allow_signature=b"",
                spent=IntervalSet(),
                next_index=assignment.next_index,
                earned=assignment.committed,
                fuel=0,
                weight=0,
                paid=0,
                credited=0,
                gas=0,
                opened=int(self._clock()),
                seen=(await self._access.head()).number,
            )
            self._next_id += 1
            await self._journal.write(book.begin_assignment(record), book.keep_sums(record))
            live = await self._begin(record, job, assignment)
        else:
            record.state = "open"
            await self._journal.write(book.keep_income(record))
            live = await self._begin(record, job, assignment)
            await self._remember(live)
        live.wake.set()
        return live

    def _find(self, job: int, k: int, mark: bytes) -> ActiveAssignment | None:
        """Find an active assignment, even if its job number now refers to a different job."""
        for live in self._live.values():
            record = live.session.record
            if (record.job, record.k, record.mark) == (job, k, mark):
                return live
        return None

    async def _make_room(self, record: AssignmentRecord | None) -> None:
        """If the table is full, evict the assignment that has earned least for its age."""
        if len(self._live) < ASSIGNMENTS_MAX:
            return
        gas_wei = COMMIT_GAS * await self._chain.gas_price()
        least = min(
            (live for live in self._live.values() if not _is_owed(live, gas_wei)),
            key=lambda live: self._rank(live.session.record),
            default=None,
        )
        # An evicted assignment returns only if it ranks higher, or assignments would evict each other for
        # ever.
        if least is None or (record is not None and self._rank(record) < self._rank(least.session.record)):
            raise Declined("busy", f"this miner already has {ASSIGNMENTS_MAX} assignments: try again later")
        _log.info("market_place_let_go", job=least.session.record.job, k=least.session.record.k)
        await self._let_go(least)

    def _rank(self, record: AssignmentRecord) -> tuple[float, int]:
        """Return the eviction rank, lowest first: wei per second of age, then order of admission."""
        return record.earned / max(1.0, self._clock() - record.opened), record.id

    async def _let_go(self, live: ActiveAssignment) -> None:
        """Deactivate an unfinished assignment, but keep the results that the requester has paid for."""
        session = live.session
        self._leave(live)
        for unit in session.cancel(list(session.units), "cancelled", "this miner evicted the assignment"):
            self.shop.stop(unit)
        self.release(session)
        assignment = session.record.id
        self._deliveries.let_go(assignment)
        # The clean-up must finish even if the request that caused the eviction is cancelled.
        releasing = self._tasks.spawn(self._release_inputs(assignment))
        self._releasing[assignment] = releasing
        releasing.add_done_callback(lambda _: self._releasing.pop(assignment, None))
        await asyncio.shield(releasing)

    async def _release_inputs(self, assignment: int) -> None:
        with suppress(BlobStoreError):
            await asyncio.to_thread(self._deliveries.release_inputs, assignment)

    def _leave(self, live: ActiveAssignment) -> None:
        record = live.session.record
        self.shop.remove(live.session)
        self._live.pop(record.id, None)
        if self._at.get((record.job, record.k)) is live:
            del self._at[record.job, record.k]
        if live.task is not None and live.task is not asyncio.current_task():
            live.task.cancel()

    # ------------------------------------------------------------ release

    def release(self, session: Assignment) -> None:
        """Journal the payable results and publish them once they are on disk. Drop stale outputs."""
        if session.unwanted:
            unwanted, session.unwanted = session.unwanted, []
            self._tasks.spawn(self._drop(session.record.id, session.turn, unwanted))
        if self.problem:
            return
        records = session.release()
        if not records:
            return
        assignment = session.record.id
        statements = [book.release(assignment, record) for record in records]
        written = self._journal.write_soon(*statements, book.keep_sums(session.record))
        written.add_done_callback(lambda done: self._on_disk(session, records, done))

    def _on_disk(
        self, session: Assignment, records: Sequence[ReceiptRecord], done: asyncio.Future[None]
    ) -> None:
        error = None if done.cancelled() else done.exception()
        if done.cancelled() or error is not None:
            self.fail(error or MinerJournalError("the journal was closed"))
            return
        session.released(records)
        self.shop.fill()

    def fail(self, error: BaseException) -> None:
        """Stop releasing results after a journal failure."""
        if not self.problem:
            self.problem = "this miner cannot write its journal"
            _log.error("market_journal_failed", reason=str(error))

    async def _settle(self, live: ActiveAssignment) -> None:
        session = live.session
        while not live.settler.finished:
            await live.wake.wait()
            live.wake.clear()
            try:
                await live.settler.step()
            except ChainAccessError as error:
                _log.info("market_step_later", job=session.record.job, reason=str(error))
            except MinerJournalError as error:
                self.fail(error)
                return
            except Exception as error:
                # Suspend work that might go unpaid, and retry at the next block.
                _log.exception("market_step_failed", job=session.record.job, k=session.record.k)
                session.problem = f"this miner cannot settle the job: {type(error).__name__}"
            else:
                if session.problem:
                    session.problem = ""
                    self.release(session)
                    self.shop.fill()
            await asyncio.sleep(PAUSE_SECONDS)
        # Remove it from the table last, so that it cannot be readmitted before its blobs are released.
        self._deliveries.let_go(session.record.id)
        await asyncio.to_thread(self._release_blobs, session.record.id)
        self._leave(live)

    def _looked(self, session: Assignment) -> None:
        """React to fresh chain state: continue the job, or stop its units if it is over."""
        if session.closing or not session.is_here:
            reason, message = "closing", "the job is over"
            if not session.closing:
                reason, message = "cancelled", "a reorganisation removed the job"
            for unit in session.cancel(list(session.units), reason, message):
                self.shop.stop(unit)
        self.release(session)
        self.shop.fill()

    async def _drop(self, assignment: int, turn: int, outputs: Sequence[BlobId]) -> None:
        await asyncio.to_thread(self._drop_outputs, assignment, turn, outputs)
        self.shop.fill()

    def _drop_outputs(self, assignment: int, turn: int, outputs: Sequence[BlobId]) -> None:
        for output in outputs:
            with suppress(BlobStoreError):
                self._deliveries.drop_output(assignment, turn, output)

    def _release_blobs(self, assignment: int) -> None:
        with suppress(BlobStoreError):
            self._deliveries.release(assignment)


def _is_owed(live: ActiveAssignment, gas_wei: int) -> bool:
    """Return whether eviction would lose money: receipts worth more than a commit, or a pending batch."""
    session = live.session
    return session.record.earned - session.assignment.committed > gas_wei or live.settler.is_owed


def _remembered(record: AssignmentRecord, signing: Signing) -> tuple[Job, ChainAssignment]:
    """Build placeholders for a job and an assignment until they return to the canonical chain."""
    nobody, zero = Address(bytes(20)), Wei(0)
    job = Job(
        number=record.job,
        state=JobState.OPEN,
        requester=nobody,
        session_key=nobody,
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
        developer=nobody,
        royalty=record.royalty,
    )
    miner = signing.key.address
    return job, ChainAssignment(
        job=record.job, k=record.k, miner=miner, price=record.price, cap=zero, committed=zero, next_index=0
    )
