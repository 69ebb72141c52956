"""Re-execution of the units in work certificates, off the critical path (protocol 4.5).

A proposer chooses what its unit claims and how long it runs. Three workers keep that from delaying others::

    sample or alarm -> quick worker -- outlasts its time limit --> slow worker
                            |                                          |
                            +--- mismatch --> second engine <-- mismatch

A mismatch takes effect at once, because the proposer also chooses how long the second engine takes. The block
is *suspect*, and its proposer is an *offender*: the node checks all its certificates, and *holds* its new
blocks for a while, unless they pass or another miner builds on them. The store keeps mismatches, so a restart
forgets neither suspects nor offenders.

The checker tracks only blocks of the tree, and reads inputs from the store. No queue therefore needs a limit
that a proposer could use to displace a check.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Final, Protocol

import structlog

from noria.chain.blocks.store import BlockStore
from noria.chain.blocks.tree import KnownBlock
from noria.chain.certificates.check_queue import PENDING, Check, CheckQueue, CheckState
from noria.chain.certificates.unit_runner import UnitRunner
from noria.chain.certificates.verify_budget import VerifyBudget
from noria.consensus.certificates.certificate import Certificate, PaidBatch
from noria.consensus.certificates.sampling import hold_end, is_recent, quick_run_milliseconds
from noria.consensus.parameters import ChainParameters
from noria.consensus.validity import CertificateRefuted, InputMissing, check_result
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.disk.storage_faults import StorageFault
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32
from noria.work.pool.fresh_worker import CANNOT_RUN
from noria.work.units.ids import blob_id
from noria.work.workers import Outcome, PoolClosed, QueueFull

STATES_MAX: Final = 65_536
"""Maximum number of blocks whose state the checker reports. No check depends on this record."""
_LOCAL_FAULTS: Final = (*CANNOT_RUN, QueueFull, PoolClosed, InputMissing, StorageFault)

_PRIVATE: Final = random.SystemRandom()

_log = structlog.get_logger(__name__)


class CheckedChain(Protocol):
    """What the checker asks and tells its chain."""

    @property
    def slot(self) -> int:
        """The current slot by the clock."""
        ...

    def head_chain(self) -> Collection[Hash32]:
        """Return the roots of the head and its ancestors."""
        ...

    def on_hold(self, root: Hash32, is_held: bool) -> None:
        """Handle the start of a hold, or its end. A result of the check also ends a hold."""
        ...

    def on_suspect(self, root: Hash32) -> None:
        """Handle a block whose state has become `SUSPECT`."""
        ...

    def on_checked(self, root: Hash32, state: CheckState) -> None:
        """Handle a block whose state has become `RIGHT`, `REFUTED` or `UNDECIDED`."""
        ...


class CertificateChecker:
    """Re-executes the units of certificates.

    Parameters
    ----------
    runner
        Runs units on the first engine, two at a time, and on the second engine.
    store
        Supplies the inputs, and keeps verdicts and mismatches.
    chain
        Receives the results.
    parameters
        Supplies ``VERIFY_SHARE``, ``U_MAX`` and the length of an epoch.
    draw
        Returns a private random number in [0, 1).
    """

    def __init__(
        self,
        runner: UnitRunner,
        store: BlockStore,
        chain: CheckedChain,
        parameters: ChainParameters,
        draw: Callable[[], float] = _PRIVATE.random,
    ) -> None:
        self._runner = runner
        self._store = store
        self._chain = chain
        self._parameters = parameters
        self._budget = VerifyBudget(parameters, draw)
        self._states: OrderedDict[Hash32, CheckState] = OrderedDict()
        # The checks without a verdict, including those that sampling has skipped.
        self._by_receipt: dict[Hash32, Check] = {}
        self._by_root: dict[Hash32, Check] = {}
        self._hold_ends: dict[Hash32, int] = {}
        # The parent of each block of an offender, until another miner builds on it.
        self._offenders_parents: dict[Hash32, Hash32] = {}
        self._quick = CheckQueue(chain.head_chain)
        self._slow = CheckQueue(chain.head_chain, draw)
        self._second = CheckQueue(chain.head_chain)
        self._slow_worker: asyncio.Task[None] | None = None
        self._on_second_engine: Check | None = None
        self._tasks = BackgroundTasks("certificate checker")

    # ------------------------------------------------------------ queries

    def state(self, root: Hash32) -> CheckState | None:
        """Return the state of a block's check, or `None` if the checker has no record of the block."""
        check = self._by_root.get(root)
        return self._states.get(root) if check is None else check.state

    def counts(self) -> dict[CheckState, int]:
        """Return the number of tracked blocks in each state."""
        return dict(Counter(self._states.values()))

    @property
    def unchecked(self) -> frozenset[Hash32]:
        """The roots of the blocks with a pending check."""
        return frozenset(root for root, check in self._by_root.items() if check.state in PENDING)

    def alarm_signers(self, root: Hash32) -> tuple[Address, ...]:
        """Return the signers of the alarms that a block's check answers, up to the report of its result."""
        check = self._by_root.get(root)
        return () if check is None else tuple(check.alarms)

    # ------------------------------------------------------------ events of the chain

    def submit(self, block: KnownBlock, shown: Certificate | PaidBatch | None) -> None:
        """Register the certificate of a stored block."""
        root = block.root
        node = block.node
        is_offender = self._store.is_offender(block.proposer)
        if is_offender:
            self._offenders_parents[root] = node.parent_root
        else:
            self._end_holds_up_to(node.parent_root)
        if not isinstance(shown, Certificate):
            self._record(root, CheckState.PAID if shown else CheckState.EMPTY)
            return
        receipt = receipt_id(shown)
        is_right = self._store.verdict(receipt)
        if is_right is not None:
            self._report(root, CheckState.RIGHT if is_right else CheckState.REFUTED)
            return
        check = self._by_receipt.get(receipt)
        if check is None:
            check = self._by_receipt[receipt] = Check(receipt, block.proposer, node.slot, node.height)
            check.mismatch = self._store.mismatch(receipt) if is_offender else None
        elif node.height > check.height:
            check.proposer = block.proposer
            check.slot = node.slot
            check.height = node.height
        check.is_required = is_offender
        check.blocks[root] = shown
        self._by_root[root] = check
        if check.state not in PENDING:
            self._enqueue(check, self._second if check.mismatch else self._quick)
        elif check.queue is not None:
            check.queue.add(check)
        self._record(root, check.state)
        if check.mismatch:
            self._chain.on_suspect(root)
        elif is_offender and self._chain.slot < (end := hold_end(self._parameters, node.slot)):
            self._hold_ends[root] = end
            self._chain.on_hold(root, True)

    def _end_holds_up_to(self, root: Hash32) -> None:
        """End the holds of a block and its ancestors, because a miner that is no offender has built on it.

        That miner may not know the offender, whose successive holds would keep the two nodes on different
        branches.
        """
        while root in self._offenders_parents:
            if self._hold_ends.pop(root, None) is not None:
                self._chain.on_hold(root, False)
            root = self._offenders_parents.pop(root)

    def prioritise(self, root: Hash32, signer: Address, weight: int) -> None:
        """Check a block after an alarm, even if sampling has skipped it or an attempt has failed."""
        check = self._by_root.get(root)
        if check is None or check.mismatch:
            return
        check.alarms[signer] = weight
        if check.state is not CheckState.CHECKING:
            self._enqueue(check, self._quick if check.queue is None else check.queue)

    def on_slot(self, slot: int) -> None:
        """End the holds that are over. Once in each epoch, repeat the second runs that have failed."""
        for root in [root for root, end in self._hold_ends.items() if end <= slot]:
            del self._hold_ends[root]
            self._chain.on_hold(root, False)
        if slot % self._parameters.epoch_slots == 0:
            for check in self._by_receipt.values():
                if check.mismatch and check.queue is None and check is not self._on_second_engine:
                    self._enqueue(check, self._second)

    def forget(self, roots: Iterable[Hash32]) -> None:
        """Stop tracking blocks that are final or pruned. A run that has begun still reports its result."""
        for root in roots:
            self._hold_ends.pop(root, None)
            self._offenders_parents.pop(root, None)
            check = self._by_root.pop(root, None)
            if check is None:
                continue
            if check.state in (CheckState.WAITING, CheckState.CHECKING):
                self._record(root, CheckState.NOT_DRAWN)
            if len(check.blocks) > 1:
                del check.blocks[root]
                continue
            del self._by_receipt[check.receipt]
            if check.queue is not None:
                check.queue.remove(check)

    # ------------------------------------------------------------ the workers

    async def run(self) -> None:
        """Run queued checks until cancelled."""
        try:
            async with asyncio.TaskGroup() as workers:
                workers.create_task(self._serve_quick())
                workers.create_task(self._serve_second())
        finally:
            await self._tasks.stop()

    async def _serve_quick(self) -> None:
        while True:
            check = await self._quick.take()
            fuel = check.certificate.proof.receipt.fuel
            is_sample = not check.alarms and not check.is_required
            recent = is_recent(self._parameters, check.slot, self._chain.slot)
            if is_sample and not self._budget.drawn(fuel, loop_time(), recent):
                self._set(check, CheckState.NOT_DRAWN)
                continue
            if self._is_slow_worker_busy:
                await self._load_program(check)
            begun = loop_time()
            run = self._start_first_run(check)
            await asyncio.wait([run], timeout=quick_run_milliseconds(self._parameters) / 1000)
            if is_sample and not check.mismatch:
                self._budget.spent(fuel, loop_time() - begun, loop_time())
            if not run.done():
                self._hand_over(check, run)

    @property
    def _is_slow_worker_busy(self) -> bool:
        return self._slow_worker is not None and not self._slow_worker.done()

    async def _load_program(self, check: Check) -> None:
        """Have the free worker load a program, with a unit without fuel, before the time limit begins.

        The limit kills that worker. If loading counted, a slow machine would kill each replacement too, and
        all checks would wait for the slow worker.
        """
        self._set(check, CheckState.CHECKING)
        with suppress(Exception):  # The run itself reports a failure.
            await self._runner.run(check.certificate.program, b"", 0)

    def _hand_over(self, check: Check, run: asyncio.Task[None]) -> None:
        """Move a run that has outlasted its time limit to the slow worker."""
        if not self._is_slow_worker_busy:
            # The run keeps its progress, which may be the first compilation of its program.
            self._slow_worker = self._tasks.spawn(self._serve_slow(run))
            return
        run.cancel()
        self._enqueue(check, self._slow)

    async def _serve_slow(self, run: asyncio.Task[None]) -> None:
        await asyncio.wait([run])
        while self._slow:
            await asyncio.wait([self._start_first_run(await self._slow.take())])

    async def _serve_second(self) -> None:
        while True:
            self._on_second_engine = await self._second.take()
            await asyncio.wait([self._tasks.spawn(self._run_second_engine(self._on_second_engine))])
            self._on_second_engine = None

    # ------------------------------------------------------------ the runs

    def _start_first_run(self, check: Check) -> asyncio.Task[None]:
        self._set(check, CheckState.CHECKING)
        return self._tasks.spawn(self._run_first_engine(check))

    async def _run_first_engine(self, check: Check) -> None:
        certificate = check.certificate
        try:
            input = await asyncio.to_thread(self._read_input, dict(check.blocks))
            outcome = await self._runner.run(certificate.program, input, certificate.fuel_limit)
        except Exception as error:
            _log_failure(check, error)
            self._finish(check, CheckState.UNDECIDED)
            return
        found = refutation(certificate, outcome)
        if found is None:
            self._decide(check, is_right=True)
            return
        _log.warning("certificate_differs", block=_name(check), reason=str(found))
        check.mismatch = _result_digest(outcome)
        check.alarms.clear()
        self._write(check, self._store.put_mismatch, check.mismatch, check.proposer, check.slot)
        self._enqueue(check, self._second)
        for root in list(check.blocks):
            self._hold_ends.pop(root, None)
            self._chain.on_suspect(root)
        for other in self._by_receipt.values():
            if other.proposer == check.proposer:
                # These blocks are not held: a lie must not let its proposer revert the blocks above them.
                other.is_required = True
                if other.state is CheckState.NOT_DRAWN:
                    self._enqueue(other, self._quick)

    async def _run_second_engine(self, check: Check) -> None:
        certificate = check.certificate
        try:
            input = await asyncio.to_thread(self._read_input, dict(check.blocks))
            again = await self._runner.confirm(certificate.program, input, certificate.fuel_limit)
        except Exception as error:
            # The block stays suspect, because its proposer may have caused the failure. `on_slot` retries.
            _log_failure(check, error)
            return
        if _result_digest(again) == check.mismatch:
            self._decide(check, is_right=False)
            return
        _log.error(
            "engines_disagree",
            block=_name(check),
            unit=certificate.proof.receipt.unit_id.hex(),
            advice="this machine or one of its engines is faulty: check its memory and software",
        )
        check.mismatch = None
        self._write(check, self._store.delete_mismatch)
        self._finish(check, CheckState.UNDECIDED)

    def _read_input(self, blocks: dict[Hash32, Certificate]) -> bytes:
        # Finality may have just deleted some of the blocks.
        for root, certificate in blocks.items():
            if (body := self._store.body(root)) is not None:
                return body.input or b"".join(self._store.chunks(certificate.chunks))
        raise InputMissing("the block has left the store")

    # ------------------------------------------------------------ results

    def _decide(self, check: Check, *, is_right: bool) -> None:
        self._write(check, self._store.put_verdict, is_right, check.slot)
        if is_right and check.alarms:
            self._drop_other_alarms(check)
        self._finish(check, CheckState.RIGHT if is_right else CheckState.REFUTED)
        if self._is_tracked(check):
            del self._by_receipt[check.receipt]
            for root in check.blocks:
                del self._by_root[root]

    def _drop_other_alarms(self, right: Check) -> None:
        """Cancel all alarms by the signers of a false one, so that each key costs one needless result."""
        for check in self._by_receipt.values():
            if check is not right and not right.alarms.keys().isdisjoint(check.alarms):
                check.alarms = {
                    miner: each for miner, each in check.alarms.items() if miner not in right.alarms
                }
                if check.queue is not None:
                    check.queue.add(check)

    def _write(self, check: Check, write: Callable[..., None], *values: object) -> None:
        """Store a fact about a receipt. A full disk must not change the result of its check."""
        try:
            write(check.receipt, *values)
        except Exception as error:
            _log_failure(check, error)

    def _is_tracked(self, check: Check) -> bool:
        return self._by_receipt.get(check.receipt) is check

    def _enqueue(self, check: Check, queue: CheckQueue) -> None:
        is_tracked = self._is_tracked(check)
        if check.mismatch:
            self._set(check, CheckState.SUSPECT)
        else:
            self._set(check, CheckState.WAITING if is_tracked else CheckState.NOT_DRAWN)
        if is_tracked:
            queue.add(check)

    def _finish(self, check: Check, state: CheckState) -> None:
        check.state = state
        for root in list(check.blocks):
            self._report(root, state)
        check.alarms.clear()

    def _report(self, root: Hash32, state: CheckState) -> None:
        self._hold_ends.pop(root, None)
        self._record(root, state)
        self._chain.on_checked(root, state)

    def _set(self, check: Check, state: CheckState) -> None:
        check.state = state
        for root in check.blocks:
            self._record(root, state)

    def _record(self, root: Hash32, state: CheckState) -> None:
        self._states[root] = state
        while len(self._states) > STATES_MAX:
            self._states.popitem(last=False)


def receipt_id(certificate: Certificate) -> Hash32:
    """Return the key under which the verdict on a certificate's receipt is stored."""
    return certificate.proof.receipt.leaf().hash


def refutation(certificate: Certificate, outcome: Outcome) -> CertificateRefuted | None:
    """Return the mismatch between an outcome and a certificate, or `None` if they agree."""
    try:
        check_result(certificate, status=outcome.status, output_id=blob_id(outcome.output), fuel=outcome.fuel)
    except CertificateRefuted as refuted:
        return refuted
    return None


def confirms(certificate: Certificate, outcome: Outcome, again: Outcome) -> bool:
    """Return whether the second engine confirms an outcome that contradicts a certificate.

    If it does not, this machine is faulty and must not accuse the proposer.
    """
    return refutation(certificate, again) is not None and _result_digest(again) == _result_digest(outcome)


def _result_digest(outcome: Outcome) -> Hash32:
    return blake3(b"%d %d " % (outcome.status, outcome.fuel) + blob_id(outcome.output))


def _name(check: Check) -> str:
    return next(iter(check.blocks)).hex()


def _log_failure(check: Check, error: Exception) -> None:
    if isinstance(error, _LOCAL_FAULTS):
        _log.error("certificate_not_checked", block=_name(check), error=str(error))
    else:
        _log.error("certificate_not_checked", block=_name(check), error=repr(error), exc_info=error)
