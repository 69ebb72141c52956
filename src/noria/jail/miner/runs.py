"""A miner's running native calls, and the orders that wait for them.

All orders of a requester with the same unit id share one run. A resumable run whose jobs have ended is an
*orphan*: it continues, so that a later job can attach to it, until ordered work needs its cores. So does
a call that waits for a client that is away.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final, cast

import structlog

from noria._core import MachineFailure
from noria.jail.connections.repeats import with_repeat
from noria.jail.gpus.devices import choose_gpus, sizes_of
from noria.jail.machine import Machine, MachineSettings, Run
from noria.jail.miner.installations import Installations, JobInstallation
from noria.jail.miner.kept import ROW_BYTES_MAX, KeptResult, KeptResults, Key
from noria.jail.miner.link import OrdersLink
from noria.jail.miner.places import MachineCluster, QueuedRun
from noria.jail.process import JailInterrupted
from noria.jail.protocol.calls import Call
from noria.jail.protocol.joined import last_unit, own_units_in, terms_of
from noria.jail.protocol.shapes import TRANSFER_SECONDS, may_be_evicted, shape_of, stay_seconds
from noria.jail.restarts import AWAY
from noria.market.messages import INLINE_BYTES_MAX, LOG_BYTES_MAX, BlobPart, BytesPart, Shape
from noria.market.miner.scheduling.timeline import Stay
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.unit_scheduler import JOIN_BYTES_MAX
from noria.market.miner.units import FinishedUnit, OrderedUnit
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.units.ids import BlobId, UnitId, blob_id
from noria.work.units.logs import LogBuffer, OnLog
from noria.work.units.receipts import Status

ORPHAN_SECONDS: Final = 60.0
"""How long ordered work waits for an orphan's cores, so that a resumed job can attach first."""
LOOK_SECONDS: Final = 5.0
"""No event tells that a call's client is away, so the miner looks this often."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True, eq=False)
class Running:
    """A call that reserves its share of the machine until its jail is idle or dead."""

    key: Key
    call: Call
    assignment: int
    gpus: tuple[int, ...] = ()
    orders: list[CallOrder] = field(default_factory=list)
    run: Run | None = None
    is_stopped: bool = False
    log: LogBuffer = field(default_factory=LogBuffer)
    job: int = 0
    link: OrdersLink | None = None
    begun_seconds: float = field(default_factory=time.monotonic)

    @property
    def is_waiting(self) -> bool:
        """Whether it waits for a machine of the cluster."""
        return isinstance(self.run, QueuedRun) and self.run.is_waiting

    @property
    def gives_way(self) -> bool:
        """Whether it is an orphan, or waits for a client that is away."""
        return not self.orders or (self.run is not None and self.run.note == AWAY)

    def stay(self, gpu_sizes: Sequence[int], now: float) -> Stay:
        """Return its part of the miner's own machine, and when that is free again."""
        shape = Shape(self.call.cores, self.call.memory_bytes, tuple(gpu_sizes[each] for each in self.gpus))
        if self.gives_way:
            return Stay(now, shape, False)  # It soon leaves, unless a client returns to it.
        if self.run is None or (limit_ends_at := self.run.limit_ends_at) is None:
            return Stay(now + stay_seconds(self.call), shape, False)
        ends_at = limit_ends_at + TRANSFER_SECONDS
        # A call's clock stops while it waits for its client.
        return Stay(ends_at, shape, now < ends_at and self.link is None)


@dataclass(slots=True, eq=False)
class CallOrder:
    """One order of a call; see `noria.market.miner.native.NativeOrder`."""

    runs: Runs
    requester: bytes
    unit: UnitId
    call: Call
    input: BlobId
    input_bytes: int
    future: Future[FinishedUnit] = field(default_factory=Future)
    kept: KeptResult | None = None
    software: Hashable | None = None
    installation: JobInstallation | None = None

    @property
    def key(self) -> Key:
        """The name of its run and result."""
        return self.requester, self.unit

    @property
    def cores(self) -> int:
        """The cores that the call reserves."""
        return self.call.cores

    @property
    def memory_bytes(self) -> int:
        """The memory that the call reserves."""
        return self.call.memory_bytes

    @property
    def shape(self) -> Shape:
        """All that the call reserves."""
        return shape_of(self.call)

    @property
    def stay_seconds(self) -> float:
        """The call's time limit, and the usual time for its packages and files."""
        return stay_seconds(self.call)

    @property
    def may_be_evicted(self) -> bool:
        """Whether nobody but its client would notice if the call were stopped, and ran again."""
        return may_be_evicted(self.call)

    @property
    def priced_cores(self) -> int:
        """The number of cores that cost as much as the call's cores and GPUs."""
        return self.call.priced_cores

    @property
    def gpus(self) -> int:
        """The GPUs that the call reserves."""
        return self.call.gpus

    @property
    def lacks_gpus(self) -> bool:
        """Whether other calls have the GPUs that this one needs."""
        return self.runs.free_gpus(self.call) is None

    @property
    def is_known(self) -> bool:
        """Whether the call runs already or has a kept result."""
        return self.key in self.runs.running or self.key in self.runs.kept.results

    @property
    def is_paid(self) -> bool:
        """Whether a receipt has charged for the finished run."""
        return self.kept is not None and self.kept.is_paid

    @property
    def is_waiting(self) -> bool:
        """Whether the started call waits for a machine of the cluster."""
        running = self.runs.running.get(self.key)
        return running is not None and running.is_waiting

    @property
    def ticket(self) -> str | None:
        """That of the agent that has finished the run, unless the run is paid."""
        return None if self.kept is None or self.kept.is_paid else self.kept.ticket

    @property
    def note(self) -> str:
        """What the started call waits for."""
        source = self.runs.running.get(self.key) or self.installation
        return source.run.note if source is not None and source.run is not None else ""

    @property
    def is_installed(self) -> bool:
        """Whether the call's packages let it start."""
        return self.software is None or self.runs.installations.is_ready(self.software) or self.is_known

    @property
    def installation_problem(self) -> str:
        """Why its installation has failed; empty if it has not."""
        return "" if self.installation is None else self.installation.problem

    def install(self, unit: OrderedUnit) -> None:
        """Begin to install the call's packages, or join the installation of the job's other calls."""
        load = partial(load_parts, self.runs.uploads, unit.parts[1:])
        self.installation = self.runs.installations.begin(self.software, unit.assignment, self.call, load)

    def load(self) -> int:
        """Return the machine's load with this call."""
        return self.runs.load(self.call)

    def start(self, unit: OrderedUnit) -> Future[FinishedUnit]:
        """Start the call, attach to it, or take its kept result."""
        if self.future.cancelled():
            self.future = Future()  # A stored order starts again after an interruption.
        self.runs.start(self, unit)
        return self.future

    def stop(self, *, may_be_resumed: bool) -> None:
        """Withdraw the order."""
        self.future.cancel()
        if self.installation is not None:
            self.runs.installations.sweep()
        running = self.runs.running.get(self.key)
        if running is not None and self in running.orders:
            running.orders.remove(self)
            may_continue = may_be_resumed and self.call.is_resumable and not running.is_waiting
            if not running.orders and not may_continue:
                self.runs.kill(self.key, "its order was cancelled")

    def mark_paid(self) -> None:
        """Record that the run is paid, and cache its files."""
        assert self.kept is not None
        # No sooner, or a call could read the files for free. No later, because the next call's order may
        # overtake the acknowledgement.
        if not self.kept.is_paid:
            self.runs.kept.cache(self.kept, self.runs.uploads.returned)
        self.kept.is_paid = True
        self.runs.kept.save(self.key)

    def answer(self, kept: KeptResult, output: bytes, log: bytes) -> None:
        """Complete the order, unless it was withdrawn."""
        if self.future.done():
            return
        self.kept = kept
        finished = FinishedUnit(
            unit=self.unit,
            input=self.input,
            input_bytes=self.input_bytes,
            status=kept.status,
            fuel=kept.fuel,
            output_id=BlobId(Hash32(kept.output_id)),
            output=output if len(output) <= INLINE_BYTES_MAX else None,
            output_bytes=len(output),
            log=log[:LOG_BYTES_MAX],
            milliseconds=kept.milliseconds,
        )
        self.future.set_result(finished)

    def fail(self, error: Exception) -> None:
        """End the order at no cost, unless it was withdrawn."""
        if isinstance(error, JailInterrupted):
            # A client orders a cancelled call again, but would keep a failed one away from this miner.
            self.future.cancel()
        if isinstance(error, OSError | BlobStoreError):
            # The error names a path on this machine, which is not for the requester.
            _log.warning("native_storage_failed", reason=str(error))
            error = MachineFailure(f"this miner's disk has failed: {type(error).__name__}")
        if not self.future.done():
            self.future.set_exception(error)


class Runs:
    """A miner's running native calls, and the share of the machine that they reserve.

    Use it from one event loop. Without a cluster, the caller bounds `load`.

    Attributes
    ----------
    running
        The calls to which an order can attach.
    shared
        For the own unit of a long call, the resumable unit that it has joined. A later job seeks the former,
        and must order it on the same terms, because it pays for the run.
    installations
        Only the calls of a miner without a cluster use them.
    memory_bytes
        What services leave of the own machine's memory.
    """

    def __init__(
        self,
        machine: Machine | MachineCluster,
        settings: MachineSettings,
        uploads: UploadStore,
        kept: KeptResults,
        on_change: Callable[[], None],
    ) -> None:
        self._machine = machine
        self._settings = settings
        self.uploads = uploads
        self.memory_bytes = settings.memory_bytes
        self.kept = kept
        self._on_change = on_change
        self.installations = Installations(cast("Machine", machine), on_change)
        self.running: dict[Key, Running] = {}
        self.shared: dict[tuple[Key, Call], Key] = {}
        self._reserved: set[Running] = set()
        """The calls that hold a share of the machine. A killed one stays until its jail is dead."""
        self._tasks = BackgroundTasks("native calls")
        self._waiting_since: float | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def close(self) -> None:
        """End all calls."""
        for key in list(self.running):
            self.kill(key, "this miner is shutting down")
        self.set_waiting(False)
        await self._tasks.stop()
        await self.installations.close()

    @property
    def placed(self) -> list[Call]:
        """The calls that have a share of a machine."""
        return [running.call for running in self._reserved if not running.is_waiting]

    def load(self, *more: Call) -> int:
        """Return the reserved cores, or the number of cores whose share of the memory is reserved if more."""
        calls = [*self.placed, *more]
        if isinstance(self._machine, MachineCluster):
            return sum(call.cores for call in calls)
        cores = self._settings.cores
        share = -(-sum(call.memory_bytes for call in calls) * cores // max(self.memory_bytes, 1))
        # A call that was accepted before a service began would otherwise block all others for ever.
        return max(sum(call.cores for call in calls), min(share, cores) if len(calls) == 1 else share)

    @property
    def free(self) -> Shape:
        """What the calls leave of the miner's own machine."""
        calls = self.placed
        taken = self.reserved_gpus
        return Shape(
            max(0, self._settings.cores - sum(call.cores for call in calls)),
            max(0, self.memory_bytes - sum(call.memory_bytes for call in calls)),
            tuple(size for index, size in enumerate(sizes_of(self._settings.gpus)) if index not in taken),
        )

    def stays(self) -> dict[Hashable, Stay]:
        """Return the calls that have a part of the miner's own machine. A killed one has lost its key."""
        now = time.monotonic()
        sizes = sizes_of(self._settings.gpus)
        stays: dict[Hashable, Stay] = {key: each.stay(sizes, now) for key, each in self.running.items()}
        for each in self._reserved:
            if each.is_stopped:
                stays[each] = Stay(now, each.stay(sizes, now).shape, True)
        return stays

    @property
    def reserved_gpus(self) -> set[int]:
        """The indices of the GPUs that calls have."""
        return {index for running in self._reserved for index in running.gpus}

    def free_gpus(self, call: Call) -> tuple[int, ...] | None:
        """Return the GPUs that a call would get now, or None if it must wait."""
        if isinstance(self._machine, MachineCluster):
            return ()
        return choose_gpus(sizes_of(self._settings.gpus), self.reserved_gpus, call) if call.gpus else ()

    def start(self, order: CallOrder, unit: OrderedUnit) -> None:
        """Serve an order from a kept result, a running call or a new one."""
        key = order.key
        record = unit.assignment.record
        if (kept := self.kept.results.get(key)) is not None:
            kept.assignment = record.id
            kept.ended_seconds = 0
            self.kept.save(key)
            self._tasks.spawn(self._answer_again(order, kept))
            return
        if (running := self.running.get(key)) is None:
            gpus = self.free_gpus(order.call) or ()
            running = self.running[key] = Running(key, order.call, record.id, gpus)
            if order.call.project and unit.position is not None:
                running.link = OrdersLink(unit.position)
            self._reserved.add(running)
            self._tasks.spawn(self._run(running, unit))
        running.assignment = record.id
        running.job = record.job
        running.orders.append(order)
        if running.link is not None:
            running.link.attach(unit)
        unit.assignment.logs[unit.number] = running.log

    def adopt(self, order: CallOrder) -> None:
        """Give an ordered unit the run or the result of the `shared` one, whose client has given that up."""
        key = order.key
        shared = self.shared.pop((key, terms_of(order.call)), None) if self.shared else None
        if shared is None or order.is_known:
            return
        if (running := self.running.pop(shared, None)) is None:
            self.kept.rename(shared, key)
            return
        while running.orders:
            running.orders.pop().future.cancel()
        running.key = key
        self.running[key] = running

    def kill(self, key: Key, reason: str) -> None:
        """End a call at no cost. Its cores stay reserved until the jail is dead."""
        running = self.running.pop(key)
        running.is_stopped = True
        _log.info("native_call_stopped", unit=key[1].hex()[:16], reason=reason)
        if running.run is not None:
            running.run.stop()

    def evict(self, key: Hashable, reason: str) -> None:
        """End a call at no cost, unless it has ended. A client orders a cancelled call again."""
        for found, running in list(self.running.items()):
            if found == key:
                for order in running.orders:
                    order.future.cancel()
                running.orders.clear()
                self.kill(found, reason)

    def set_waiting(self, is_waiting: bool, *, only_for_gpus: bool = False) -> None:
        """End the youngest call that gives way, once ordered work has waited for `ORPHAN_SECONDS`."""
        orphans = [key for key, running in self.running.items() if running.gives_way]
        # The same jobs' calls in a cluster's queue would take the room, so they leave first.
        jobs = {self.running[key].assignment for key in orphans}
        orphans += [key for key, each in self.running.items() if each.is_waiting and each.assignment in jobs]
        if only_for_gpus:
            orphans = [key for key in orphans if self.running[key].call.gpus]
        if self._timer is not None:
            self._timer.cancel()
        loop = asyncio.get_running_loop()
        if not (is_waiting and orphans):
            self._waiting_since = None
            if any(running.link for running in self.running.values()):
                self._timer = loop.call_later(LOOK_SECONDS, self._on_change)
            return
        if self._waiting_since is None:
            self._waiting_since = loop.time()
        if loop.time() < (due := self._waiting_since + ORPHAN_SECONDS):
            self._timer = loop.call_at(due, self._on_change)
        elif len(self._reserved) == len(self.running):  # A dying call may free enough.
            self.evict(orphans[-1], "its job is over or its client is away, and ordered work needs its cores")

    async def _answer_again(self, order: CallOrder, kept: KeptResult) -> None:
        try:
            order.answer(kept, *await asyncio.to_thread(self.kept.load, kept))
        except OSError as error:
            if self.kept.results.get(order.key) is kept:
                self.kept.delete(order.key)
            order.fail(error)

    async def _run(self, running: Running, unit: OrderedUnit) -> None:
        spool = self.kept.new_file()
        is_kept = False
        try:
            is_kept = await self._run_and_keep(running, unit, spool)
        except Exception as error:
            for order in running.orders:
                order.fail(error)
        finally:
            if self.running.get(running.key) is running:
                del self.running[running.key]
            self._reserved.remove(running)
            if running.link is not None:
                running.link.close()
            # The scheduler reacts to an answered order by itself.
            if not (is_kept and running.orders):
                # Later, so that the scheduler has charged the call's time before it gives the next turn.
                asyncio.get_running_loop().call_soon(self._on_change)
        if not is_kept:
            await asyncio.to_thread(self.kept.remove, spool)

    async def _run_and_keep(self, running: Running, unit: OrderedUnit, spool: Path) -> bool:
        """Return whether the call has an outcome, which a stopped one has not."""
        call = running.call.as_replica() if unit.assignment.job.replicas > 1 else running.call
        record = unit.assignment.record
        key = running.key
        # Most first runs need not wait: if a crash loses their count, the call only gets one further run.
        if unit.start_written is not None and (unit.starts or call.connect):
            await asyncio.wait([unit.start_written])
        pieces = await load_parts(self.uploads, unit.parts[1:])
        # A turn in another thread takes longer than copying or hashing a little data.
        is_small = sum(map(len, pieces)) <= JOIN_BYTES_MAX
        payload = memoryview(b"".join(pieces) if is_small else await asyncio.to_thread(b"".join, pieces))
        if running.is_stopped:
            return False
        log = partial(_log.info, job=record.job, unit=key[1].hex()[:16])
        what = call.command[0][:100] if call.command else f"Python {call.python}"
        requester = f"0x{key[0].hex()}"
        log("native_call_started", requester=requester, runs=what, cores=call.cores)
        own_units = own_units_in(payload) if call.is_resumable and call.command else []
        on_log = self._log_writer(running, own_units) if own_units else running.log.write
        common = unit.assignment.jail_owner, call, payload, unit.files, spool, on_log
        if isinstance(self._machine, MachineCluster):
            running.run = self._machine.start(*common, key[0], lambda: bool(running.orders), running.link)
        else:
            running.run = self._machine.start(
                *common, running.gpus, requester=requester, project=running.link
            )
        del pieces, payload, common
        outcome = asyncio.wrap_future(running.run)
        await asyncio.wait([outcome])
        if outcome.cancelled() or (outcome.exception() is not None and running.is_stopped):
            if running.is_stopped:
                return False  # type: ignore[unreachable]
            raise MachineFailure("this miner has stopped the call")
        ended = outcome.result()
        if unit.starts and call.connect:
            ended = replace(ended, log=with_repeat(ended.log))
        fits_row = len(ended.output) + len(ended.log) <= ROW_BYTES_MAX and not spool.exists()
        offset = (
            0 if fits_row else await asyncio.to_thread(self.kept.complete, spool, ended.output, ended.log)
        )
        is_small = len(ended.output) <= INLINE_BYTES_MAX
        output_id = blob_id(ended.output) if is_small else await asyncio.to_thread(blob_id, ended.output)
        if running.is_stopped:
            return False  # type: ignore[unreachable]
        if own_units:
            # A cluster that loses an agent repeats the whole unit, which may then end with another call.
            last = key[0], last_unit(ended.log, own_units)
            self.shared = {own: one for own, one in self.shared.items() if one != key or own[0] == last}
            if running.key not in (key, last):
                raise JailInterrupted("the shared unit has ended with another call")
        kept = KeptResult(
            file=spool.name,
            chunk_bytes=offset,
            output_bytes=len(ended.output),
            log_bytes=len(ended.log),
            output_id=output_id,
            status=ended.status,
            fuel=call.fuel_limit if ended.status is Status.OUT_OF_FUEL else call.fuel(ended.milliseconds),
            milliseconds=ended.milliseconds,
            is_resumable=call.is_resumable,
            assignment=running.assignment,
            ticket=running.run.ticket if isinstance(running.run, QueuedRun) else None,
            content=ended.output + ended.log if fits_row else None,
            owner=unit.assignment.owner_of(unit.assignment.job.requester),
        )
        log("native_call_ended", status=ended.status.name.lower(), seconds=ended.milliseconds / 1000)
        for order in running.orders:
            order.answer(kept, ended.output, ended.log)
        # The orders get their receipts in the loop's next turn. Coming last, the row shares that write.
        self.kept.add(running.key, kept)
        return True

    def _log_writer(self, running: Running, own_units: Sequence[bytes]) -> OnLog:
        """Return what takes a shared unit's log from any thread. Its first line tells which call is long."""
        loop = asyncio.get_running_loop()

        def write(offset: int, data: bytes) -> None:
            running.log.write(offset, data)
            if not offset and (unit := last_unit(data, own_units)):
                own = (running.key[0], unit), terms_of(running.call)
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(self.shared.setdefault, own, running.key)

        return write


async def load_parts(uploads: UploadStore, parts: Sequence[BytesPart | BlobPart]) -> list[bytes]:
    """Return the bytes of a unit's parts, or raise `BlobStoreError`."""
    return [await uploads.load(part.blob) if isinstance(part, BlobPart) else part.data for part in parts]
