"""Fair scheduling of units: pick the next unit, assemble its input, run it and record the outcome.

The account with the least worker time runs next, so no job waits behind another job's queue. The pool
holds only a few units per worker. The others stay queued, where cancelling them is free. Native calls take
their turns among the sandbox's units, and reserve cores that the pool then leaves idle. A cluster finds the
cores and the memory itself, so the scheduler only limits how much it gets.

Waking the event loop for each short unit costs a good part of the unit's own time. An assignment that has the
miner to itself therefore runs such units in bursts, and the loop collects their results together.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import structlog

from noria.market.messages import (
    FOLDER_MISSING,
    INLINE_BYTES_MAX,
    KEY_MISSING,
    LOG_BYTES_MAX,
    BlobPart,
    Forecast,
    OtherWork,
    QueueState,
    Refused,
    Shape,
    Unit,
)
from noria.market.miner.assignment import UNRELEASED_MAX, Assignment
from noria.market.miner.context import MinerContext
from noria.market.miner.model_offers import OfferedModel
from noria.market.miner.native import NativeHost, NativeOrder
from noria.market.miner.scheduling.bounds import KnownWork
from noria.market.miner.scheduling.calls import CallQueue
from noria.market.miner.scheduling.cluster import COLD_WORKERS, WAITING, ClusterLoad
from noria.market.miner.scheduling.machine import MachineLoad, lacks_gpus
from noria.market.miner.scheduling.turns import FairShare
from noria.market.miner.scheduling.waits import CallWait, WaitReason, grouped
from noria.market.miner.self_check import SelfCheck
from noria.market.miner.streams import StreamContradicted
from noria.market.miner.units import FinishedUnit, OrderedUnit, UnitStage
from noria.market.protocol import LARGE_WINDOW, units_ahead
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.files.source import ChunkUnavailable
from noria.work.pool.enclave_pool import EnclaveRefused
from noria.work.units.ids import ProgramId, blob_id
from noria.work.units.logs import LogBuffer
from noria.work.workers import (
    InputTooLarge,
    InvalidProgram,
    Outcome,
    PoolClosed,
    ProgramSource,
    UnitFuture,
    UnitPool,
)

UNITS_PER_WORKER: Final = 2
"""Units in the pool per worker, so that the next one is ready when a unit ends."""
BURST_UNITS: Final = 10
"""Units in the pool per worker during a burst."""
SHORT_MILLISECONDS: Final = 3
"""A burst may follow a unit that took at most this long."""
BURST_SECONDS: Final = 0.03
"""Longest delay of a result in a burst. If no unit ends in this time, the extra units leave the pool."""
OUTPUT_BYTES_MAX: Final = 64 << 20
"""The sandbox's limit. The assignment's quota must have this much room for each unit of a burst."""
JOIN_BYTES_MAX: Final = 1 << 20
"""Largest input to concatenate on the event loop. Larger inputs use a thread."""
SPARE_UNITS: Final = 4
"""A miner starts this many more unpaid units than a requester orders at once."""
EXPLAIN_SECONDS: Final = 1.0
"""A job learns why its calls wait only after this time, which spares queues of short calls the cost."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _PoolLane:
    """A pool and its load. The enclave has its own lane, so that it cannot hold up ordinary jobs."""

    pool: UnitPool
    workers: int
    in_pool: int = 0

    @property
    def has_room(self) -> bool:
        return self.in_pool < self.workers * UNITS_PER_WORKER


class UnitScheduler:
    """Shares a worker pool fairly between assignments. Use it from one event loop.

    Parameters
    ----------
    on_unit_done
        Called with the assignment each time one of its units ends.
    self_check
        Repeats some units, except those of models and enclaves.
    """

    def __init__(
        self,
        context: MinerContext,
        on_unit_done: Callable[[Assignment], object],
        self_check: SelfCheck | None,
    ) -> None:
        cluster = context.cluster
        pool = context.pool if cluster is None else cluster
        workers = context.workers if cluster is None else cluster.workers
        enclave = context.enclave
        self._uploads = context.uploads
        self._runtimes = context.runtimes
        self._pause = context.pause
        self._on_unit_done = on_unit_done
        self._self_check = self_check
        self._agent_check = context.agent_check
        self._batch_cores = context.batch_cores
        self._cluster = None if cluster is None else ClusterLoad(has_batch=context.batch_cores > 0)
        self.cores_per_member = context.cores_per_member
        self.enclave = enclave
        self.models = context.models
        self.native = context.native
        if self.native is not None:
            self.native.on_change = self.fill
        self._model_units: dict[OrderedUnit, OfferedModel] = {}
        self._ordinary = _PoolLane(pool, workers)
        self._confidential = (
            _PoolLane(pool, 0) if enclave is None else _PoolLane(enclave.pool, enclave.workers)
        )
        self._calls = _PoolLane(pool, 0)
        self._assignments: dict[int, Assignment] = {}
        self._tasks = BackgroundTasks("work")
        self._loop = asyncio.get_running_loop()
        self._closed = False
        self._shares = FairShare(meters_calls=self.native is not None and cluster is None)
        self._queue: CallQueue | None = None
        if self.native is not None and cluster is None:
            assignments = self._assignments.values()
            self._queue = CallQueue(
                self.native, self._shares, assignments, self._allowed_cores, self._is_within_quota, self.fill
            )
        self._ended: deque[tuple[OrderedUnit, Future[Any]]] = deque()
        self._burst_candidate: Assignment | None = None
        """The assignment of the latest unit, if that unit was short."""
        self._extra: dict[OrderedUnit, None] = {}
        self._burst: asyncio.TimerHandle | None = None
        self._has_progress = False
        self.is_large = cluster is not None or workers * UNITS_PER_WORKER > UNRELEASED_MAX
        if cluster is not None:
            cluster.watch(lambda: self._resize(cluster.workers))

    @property
    def workers(self) -> int:
        """Number of cores for ordinary units and native calls at present, possibly 0."""
        return self._ordinary.workers

    @property
    def announced_workers(self) -> int:
        """The cores for which a requester should order."""
        workers = max(1, self.workers, min(self._batch_cores, COLD_WORKERS))
        return min(workers, self.cores_per_member or workers)

    @property
    def running(self) -> int:
        """Number of units in the pools and of started native calls."""
        return self._ordinary.in_pool + self._confidential.in_pool + self._calls.in_pool

    @property
    def queued(self) -> int:
        """Number of units that wait for the pool."""
        return sum(assignment.queued for assignment in self._assignments.values())

    @property
    def rest(self) -> str | None:
        """Why no unit starts on this shared machine at present, or None."""
        return None if self._pause is None else self._pause.rest

    def add(self, assignment: Assignment) -> None:
        """Start scheduling an assignment."""
        self._assignments[assignment.record.id] = assignment
        self._raise_limits(assignment)

    def _raise_limits(self, assignment: Assignment) -> None:
        """Let one job fill a large miner. The limit never falls, because ordered units rely on it."""
        if self.is_large:
            assignment.window = LARGE_WINDOW
            wanted = units_ahead(self.announced_workers, LARGE_WINDOW) + SPARE_UNITS
            assignment.unreleased_max = max(assignment.unreleased_max, wanted)

    def _resize(self, workers: int) -> None:
        assert self._cluster is not None
        if not self.workers:
            self._cluster.end_waits()
            self._shares.restart()
        self._ordinary.workers = workers
        for assignment in self._assignments.values():
            self._raise_limits(assignment)
            assignment.notify()
        self.fill()

    def remove(self, assignment: Assignment) -> None:
        """Stop scheduling an assignment."""
        self._assignments.pop(assignment.record.id, None)
        self._burst_candidate = None
        if self._queue is not None:
            self._queue.remove(assignment)

    async def close(self) -> None:
        """Stop submitting units."""
        self._closed = True
        self._assignments.clear()
        await self._tasks.stop()
        if self._self_check is not None:
            await self._self_check.close()

    def lacks_key(self, assignment: Assignment) -> bool:
        """Return whether an assignment is confidential and has given the running enclave no key."""
        keys = assignment.keys
        return keys is not None and (self.enclave is None or keys.signer != self.enclave.signer)

    def model(self, assignment: Assignment) -> OfferedModel | None:
        """Return the installed model that an assignment runs, if any. An enclave has no models."""
        if self.models is None or assignment.keys is not None:
            return None
        return self.models.get(assignment.record.program)

    def _is_ready(self, assignment: Assignment) -> bool:
        if not assignment.may_begin():
            return False
        unit = assignment.next_unit
        if unit.native is not None and unit.native.is_known:
            return True
        if self.rest or not self._is_within_quota(assignment, unit.cores):
            return False
        if unit.native is not None:
            has_storage = self.native is not None and self.native.has_storage(assignment.principal)
            return has_storage and unit.native.is_installed
        has_room = self._is_for_cluster(assignment) or self._lane(assignment).has_room
        return has_room and self._has_storage(assignment)

    def within_quota(self, unit: Unit, call: NativeOrder | Refused) -> NativeOrder | Refused:
        """Return a unit's call, or a refusal if it needs more cores than a member may ever have."""
        quota = self.cores_per_member
        if not quota or isinstance(call, Refused) or call.is_known or call.cores <= quota:
            return call
        message = f"the call needs {call.cores} cores, and this miner gives each member at most {quota}"
        return Refused(unit.number, "machine", message)

    def _is_within_quota(self, assignment: Assignment, cores: int) -> bool:
        quota = self.cores_per_member
        return not quota or self._shares.account_cores(assignment) + cores <= quota

    def _is_open_to(self, assignment: Assignment) -> bool:
        """Return whether a native job's calls start when their turn comes."""
        has_storage = self.native is not None and self.native.has_storage(assignment.principal)
        return has_storage and assignment.has_credit and not self.rest

    def _allowed_cores(self, assignment: Assignment) -> int:
        if not self._is_open_to(assignment):
            return 0
        return max(0, (self.cores_per_member or self.workers) - self._shares.account_cores(assignment))

    def queue_state(self, assignment: Assignment) -> QueueState | None:
        """Describe the queue of native calls to a job; None on a miner with agents."""
        if self._queue is None:
            return None
        return self._queue.state(assignment, is_closed=not self._is_open_to(assignment))

    def forecast(self, assignment: Assignment, shapes: Sequence[Shape]) -> Forecast | None:
        """Tell a job when calls of these sizes would start, and why its calls wait; None if that is empty."""
        if self._queue is None:
            return None
        now = time.monotonic()
        is_open = self._is_open_to(assignment)
        gap = self._queue.gap_for(assignment) if is_open else None
        starts = tuple(self._queue.start_of(assignment, each) for each in shapes if is_open)
        is_delayed = assignment.queued and now - assignment.next_unit.ordered_seconds > EXPLAIN_SECONDS
        waits = grouped(self.waits(assignment), now) if is_delayed else ()
        others = self._other_work(assignment)
        return Forecast(int(now), gap, starts, waits, others) if gap or starts or waits or others else None

    def _other_work(self, assignment: Assignment) -> OtherWork | None:
        """Return None if a job has the whole machine, which spares its short calls the cost."""
        assert self.native is not None
        others = (each for each in self._assignments.values() if each is not assignment)
        is_shared = any(each.running or each.queued for each in others) or self.native.orphans()
        return self._known_work(assignment).of_others() if is_shared else None

    def _known_work(self, assignment: Assignment) -> KnownWork:
        assert self.native is not None
        cores_max = self.cores_per_member or self.workers
        return KnownWork(self.native, self._assignments.values(), assignment, cores_max)

    def waits(self, assignment: Assignment) -> list[CallWait]:
        """Say why each waiting native call of a job waits, and by when it starts if that is known."""
        if not assignment.is_native:
            return []
        if not self._is_open_to(assignment):
            reason = WaitReason.REST if self.rest else WaitReason.ACCOUNT
        elif self._queue is not None:
            bound_seconds = self._known_work(assignment).last_start_seconds() if assignment.queued else None
            return self._queue.waits(assignment, bound_seconds)
        elif assignment.queued and not self._is_within_quota(assignment, assignment.next_unit.cores):
            reason = WaitReason.ACCOUNT
        else:
            reason = WaitReason.AGENTS
        started = (each for each in assignment.units.values() if each.state is UnitStage.RUNNING)
        unplaced = [each for each in started if each.native is not None and each.native.is_waiting]
        waits = [CallWait(each.number, WaitReason.AGENTS) for each in unplaced]
        return waits + [CallWait(number, reason) for number in assignment.waiting()]

    def _has_storage(self, assignment: Assignment) -> bool:
        """Return whether the quota allows another unit. Many at once need room for their likely outputs."""
        expected_bytes = assignment.running * assignment.output_bytes
        if expected_bytes and assignment.running >= UNRELEASED_MAX:
            return expected_bytes < self._uploads.free_bytes(assignment.record.id)
        return self._uploads.has_output_quota(assignment.record.id)

    def _is_for_cluster(self, assignment: Assignment) -> bool:
        return self._cluster is not None and assignment.keys is None

    def _leave_pool(self, unit: OrderedUnit, seconds: float = 0.0) -> None:
        self._shares.end(unit, seconds)
        if self._cluster is not None and unit.assignment.keys is None:
            self._cluster.count(unit, -1)
        self._lane(unit.assignment).in_pool -= 1
        self._model_units.pop(unit, None)
        self._extra.pop(unit, None)

    def _lane(self, assignment: Assignment) -> _PoolLane:
        if assignment.is_native:
            return self._calls
        return self._ordinary if assignment.keys is None else self._confidential

    def unplaced(self, assignment: Assignment) -> int:
        """Return how many of an assignment's started units wait for a machine of the cluster."""
        if assignment.is_native and self._cluster is not None:
            started = (unit.native for unit in assignment.units.values() if unit.state is UnitStage.RUNNING)
            return sum(call.is_waiting for call in started if call is not None)
        return assignment.running if self._is_for_cluster(assignment) and not self.workers else 0

    def note(self, assignment: Assignment) -> str:
        """Describe what started units wait for: a machine, their program or packages; empty if nothing."""
        if assignment.unplaced == assignment.running:
            return WAITING
        if assignment.is_native:
            notes = (unit.native.note for unit in assignment.units.values() if unit.native)
            return next(filter(None, notes), "")
        load = self._lane(assignment).pool.loading()
        if load is None:
            return ""
        share = f", {100 * load.functions_done // load.functions} %" if load.functions else ""
        return f"{load.stage} the program{share}"

    # ------------------------------------------------------------ submission

    def fill(self) -> None:
        """Submit queued units until the pools are full."""
        self._fill_in_turn()
        if self._cluster is not None:
            if not self.workers:
                self._fail_overdue(self._cluster)
            return
        if self._burst_candidate is not None and not self._ordinary.has_room:
            self._fill_burst(self._burst_candidate)
        if self._burst is None and self._ordinary.in_pool > self.workers * UNITS_PER_WORKER:
            self._burst = self._loop.call_later(BURST_SECONDS, self._check_burst)
            self._has_progress = False

    def _fail_overdue(self, cluster: ClusterLoad) -> None:
        """Fail the sandbox units that have waited too long for a first agent.

        Their clients take queued units for progress, and would otherwise wait for ever.
        """
        for each in self._assignments.values():
            is_waiting = self._lane(each) is self._ordinary and (each.running or each.queued)
            if is_waiting and cluster.is_overdue(each):
                numbers = [unit.number for unit in each.units.values() if unit.finished is None]
                message = f"this miner has had no agent for {cluster.wait_seconds / 60:,.0f} minutes"
                self.cancel(each, numbers, "machine", message)

    def _fill_burst(self, assignment: Assignment) -> None:
        """Put extra short units into the pool, if no other job or limit could be affected by that."""
        waiting = [each for each in self._assignments.values() if each.queued]
        if waiting != [assignment] or self._lane(assignment) is not self._ordinary or self.model(assignment):
            return
        if self.rest or self.cores_per_member or (self.native is not None and self.native.load):
            return
        most = min(
            self.workers * BURST_UNITS, self._uploads.free_bytes(assignment.record.id) // OUTPUT_BYTES_MAX
        )
        while (
            self._ordinary.in_pool < most and assignment.may_begin() and self._is_light(assignment.next_unit)
        ):
            self._extra[assignment.next_unit] = None
            self._take_turn(assignment)

    def _is_light(self, unit: OrderedUnit) -> bool:
        """Return whether a unit is cheap to put into the pool and to take back."""
        blobs = [part for part in unit.parts if isinstance(part, BlobPart)]
        return (
            unit.stream is None
            and unit.files is None
            and unit.input_bytes <= JOIN_BYTES_MAX
            and all(self._uploads.cached(part.blob) is not None for part in blobs)
        )

    def _check_burst(self) -> None:
        """Deliver the delayed results. If a long unit holds up the burst, take its extra units back."""
        self._burst = None
        if not (self._has_progress or self._ended):
            self._burst_candidate = None
            excess = self._ordinary.in_pool - self.workers * UNITS_PER_WORKER
            for unit in [*reversed(self._extra)][: max(0, excess)]:
                if unit.future is not None and unit.future.cancel():
                    unit.future = None
        self._collect()
        self.fill()

    def _fill_in_turn(self) -> None:
        cluster = self._cluster
        while not self._closed and (
            self._ordinary.has_room or self._confidential.has_room or self.native or cluster
        ):
            if self._queue is not None:
                self._queue.end_wait()
                self._follow_installations(self._queue)
                backlog = (each for each in self._assignments.values() if each.has_backlog)
                self._shares.set_waiting(backlog, self.workers)
            ready = sorted(filter(self._is_ready, self._assignments.values()), key=self._shares.rank)
            models = self._model_units.values()
            if cluster is None:
                machine = MachineLoad(self.workers, self._ordinary.in_pool, self.models, self.model, models)
                ready = machine.with_memory(ready)
                startable = ready if self._queue is None else self._queue.startable(ready, machine)
            else:
                jobs = sum(bool(each.units) for each in self._assignments.values())
                startable = cluster.with_room(
                    ready, self._shares, self.workers, jobs, has_models=bool(models)
                )
            if not startable:
                if self.native is not None:
                    is_waiting = bool(ready) or self._is_crowded(self.native)
                    only_for_gpus = cluster is None and all(map(lacks_gpus, ready))
                    self.native.set_waiting(is_waiting, only_for_gpus=only_for_gpus)
                return
            self._take_turn(startable[0])

    def _follow_installations(self, queue: CallQueue) -> None:
        """Begin each job's next installation before its turn, so that the turn finds the packages ready."""
        for each in self._assignments.values():
            queue.take_back(each)
            while queue.may_set_aside(each) and self._is_open_to(each):
                queue.set_aside(each)

    def _is_crowded(self, host: NativeHost) -> bool:
        """Return whether ordered work may wait in the cluster for cores that calls would give up."""
        if self._cluster is None or not self._cluster.cores:
            return False
        # A sleeping client's further calls would only take the places of its waiting ones.
        attended = (each for each in self._assignments.values() if not each.questions.is_unattended)
        is_unplaced = any(map(self.unplaced, attended))
        return is_unplaced or host.load + self._ordinary.in_pool > self.workers

    def _take_turn(self, assignment: Assignment) -> None:
        # A call from further back in its queue may lack its packages when it is chosen for the gap.
        if self._queue is not None and self._queue.may_set_aside(assignment):
            self._queue.set_aside(assignment)
            return
        unit = assignment.begin()
        if self._queue is not None and assignment.is_native:
            self._queue.on_begin(unit)
        else:
            is_in_turn = self._cluster is None or not self._cluster.is_full(self.workers)
            self._shares.begin(unit, is_in_turn=is_in_turn)
        self._lane(assignment).in_pool += 1
        if self._cluster is not None and assignment.keys is None:
            self._cluster.count(unit, 1)
        self._begin(unit)

    def cancel(
        self, assignment: Assignment, numbers: Iterable[int], reason: str = "cancelled", message: str = ""
    ) -> None:
        """Cancel unreleased units, and stop those that run."""
        for unit in assignment.cancel(list(numbers), reason, message):
            self.stop(unit)

    def stop(self, unit: OrderedUnit) -> None:
        """Stop a cancelled unit, even if it is running."""
        if unit.future is not None:
            unit.future.stop()
        if unit.native is not None and unit.state is UnitStage.RUNNING:
            assignment = unit.assignment
            unit.native.stop(may_be_resumed=assignment.closing and not assignment.is_called_off)
            if unit.is_installing:
                # Such a call has no future, whose end would do this.
                self._loop.call_soon(self._reschedule, assignment)

    def _begin(self, unit: OrderedUnit) -> None:
        if unit.native is not None:
            if self._agent_check is not None:
                unit.repeat = partial(self._agent_check.note_call, unit)
            unit.native.start(unit).add_done_callback(partial(self._on_future_done, unit))
            return
        if self.lacks_key(unit.assignment):
            self._fail(unit, KEY_MISSING, "the enclave has restarted: send the job key again")
            return
        if unit.runtime is not None:
            if (source := self._runtimes.source(unit.runtime)) is None:
                self._fail(unit, "machine", "the unit's runtime has been deleted")
                return
        elif (model := self.model(unit.assignment)) is None:
            source = self._uploads.program(ProgramId(Hash32(unit.assignment.record.program)))
        else:
            source = model.source
            self._model_units[unit] = model
        if source is None:
            self._fail(unit, "program", "the program's module was evicted: upload it again")
            return
        found = [
            self._uploads.cached(part.blob) if isinstance(part, BlobPart) else part.data
            for part in unit.parts
        ]
        pieces = [piece for piece in found if piece is not None]
        if len(pieces) < len(found) or sum(map(len, pieces)) > JOIN_BYTES_MAX:
            self._tasks.spawn(self._load(unit, source))
        else:
            self._submit(unit, source, b"".join(pieces))

    async def _load(self, unit: OrderedUnit, source: ProgramSource) -> None:
        try:
            pieces = [
                await self._uploads.load(part.blob) if isinstance(part, BlobPart) else part.data
                for part in unit.parts
            ]
            data = await asyncio.to_thread(b"".join, pieces)
        except BlobStoreError as error:
            self._fail(unit, "machine", f"a part of the input cannot be read: {type(error).__name__}")
        except BaseException:
            self._leave_pool(unit)
            raise
        else:
            self._submit(unit, source, data)

    def _submit(self, unit: OrderedUnit, source: ProgramSource, data: bytes) -> None:
        if unit.assignment.units.get(unit.number) is not unit:
            self._fail(unit, "cancelled", "")
            return
        assignment_id = unit.assignment.record.id
        generation = unit.assignment.generation

        def to_finished(outcome: Outcome) -> FinishedUnit:
            record = future.record
            assert record is not None
            assert future.input_id is not None
            is_long = len(outcome.output) > INLINE_BYTES_MAX
            if is_long:
                self._uploads.outputs.keep(assignment_id, generation, record.output_id, outcome.output)
            return FinishedUnit(
                unit=record.unit_id,
                input=future.input_id,
                input_bytes=len(data),
                status=outcome.status,
                fuel=outcome.fuel,
                output_id=record.output_id,
                output=None if is_long else outcome.output,
                output_bytes=len(outcome.output),
                log=outcome.log[:LOG_BYTES_MAX],
                milliseconds=int(outcome.seconds * 1000),
                enclave_signature=outcome.signature or None,
            )

        job = None if unit.assignment.keys is None else unit.assignment.record.job
        on_output = None
        on_log = None
        if unit.stream is not None:
            unit.stream.input = blob_id(data)
            unit.stream.input_bytes = len(data)
            on_output = partial(self._on_output, unit)
        elif job is None:
            on_log = unit.assignment.logs.setdefault(unit.number, LogBuffer()).write
        folder = unit.files
        future: UnitFuture[FinishedUnit] = UnitFuture(
            source,
            data,
            unit.fuel_limit,
            to_finished,
            job=job,
            on_output=on_output,
            on_log=on_log,
            folder=folder,
        )
        if self.models is not None and unit in self._model_units:
            future.reuse = self.models.reuse(unit.assignment.job.requester, source.id, data)
        future.account = unit.assignment.job.requester
        unit.future = future
        if self._self_check and job is None and unit not in self._model_units and self._self_check.draw():
            unit.repeat = partial(self._self_check.repeat, source, data, unit.fuel_limit, folder=folder)
        if self._agent_check is not None:
            self._agent_check.watch(unit, future, can_repeat=unit not in self._model_units)
        future.add_done_callback(lambda done: self._on_future_done(unit, done))
        try:
            self._lane(unit.assignment).pool.put(future, is_bounded=True)
        except (PoolClosed, InputTooLarge) as error:
            self._fail(unit, "machine", str(error))

    # ------------------------------------------------------------ completion

    def _on_output(self, unit: OrderedUnit, offset: int, data: bytes, fuel: int) -> None:
        """Pass a unit's write to the event loop, unless that is closed. Runs in a pool thread."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._written, unit, offset, data, fuel)

    def _written(self, unit: OrderedUnit, offset: int, data: bytes, fuel: int) -> None:
        if unit.stream is not None and fuel < unit.fuel_limit:
            unit.stream.write(offset, data, fuel)
            if unit.stream.can_send(unit.assignment.spare_fuel):
                unit.assignment.notify()

    def _on_future_done(self, unit: OrderedUnit, future: Future[Any]) -> None:
        """Pass a finished unit to the event loop, unless that is closed. Runs in a pool thread."""
        self._ended.append((unit, future))
        # During a burst, the loop is woken only when the workers are about to run out of units.
        if self._burst is None or self._ordinary.in_pool - len(self._ended) <= self.workers:
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._collect)

    def _collect(self) -> None:
        assignments: dict[Assignment, None] = {}
        while self._ended:
            unit, future = self._ended.popleft()
            self._done(unit, future)
            assignments[unit.assignment] = None
        for assignment in assignments:
            self._reschedule(assignment)

    def _done(self, unit: OrderedUnit, future: Future[Any]) -> None:
        assignment = unit.assignment
        self._leave_pool(unit, _run_seconds(unit, future))
        repeat = unit.repeat
        unit.repeat = None
        try:
            finished: FinishedUnit = future.result()
        except CancelledError:
            if unit.native is not None:
                assignment.interrupt(unit)
            elif unit.future is None:
                # `_check_burst` has taken the unit back before it started.
                assignment.put_back(unit)
            else:
                assignment.fail(unit, "cancelled", "")
        except EnclaveRefused as error:
            assignment.fail(unit, KEY_MISSING if error.reason == KEY_MISSING else "machine", str(error))
        except ChunkUnavailable as error:
            _log.warning("chunk_lost", job=assignment.record.job, number=unit.number, reason=str(error))
            if unit.folder is not None:
                unit.folder.owner.on_lost(unit.folder, error.chunk)
            # The error names a path on this machine, which is not for the requester.
            assignment.fail(unit, FOLDER_MISSING, f"chunk {error.chunk.hex()} is lost: upload it again")
        except InvalidProgram as error:
            message = str(error.args[-1])
            if unit.runtime is None:
                self._uploads.refuse(assignment.record.program, message)
            assignment.fail(unit, "program" if unit.runtime is None else "machine", message)
        except Exception as error:
            _log.warning("unit_failed", job=assignment.record.job, number=unit.number, reason=str(error))
            if unit.stream is not None and isinstance(error, StreamContradicted):
                unit.stream.is_void = True
            assignment.fail(unit, "machine", str(error))
        else:
            self._burst_candidate = assignment if finished.milliseconds <= SHORT_MILLISECONDS else None
            self._has_progress = True
            assignment.finish(unit, finished)
            if self._queue is not None:
                self._queue.on_end(unit)
            if repeat is not None and not self._closed:
                repeat(finished)

    def _fail(self, unit: OrderedUnit, reason: str, message: str) -> None:
        self._leave_pool(unit)
        unit.assignment.fail(unit, reason, message)
        # Defer the call: a series of failures would otherwise recurse through `fill`.
        self._loop.call_soon(self._reschedule, unit.assignment)

    def _reschedule(self, assignment: Assignment) -> None:
        if not self._closed:
            self._on_unit_done(assignment)
            self.fill()


def _run_seconds(unit: OrderedUnit, future: Future[FinishedUnit]) -> float:
    """Return for how long a unit has had its cores, however it has ended."""
    if not future.cancelled() and future.exception() is None:
        return future.result().milliseconds / 1000 + 0.001
    # `UnitFuture.cancelled` is also true for a unit that was stopped after its start.
    if unit.future is not None and Future.cancelled(unit.future):
        return 0.0
    return unit.spent_seconds
