"""The threads of a pool, one for each worker process, and the queue that they share."""

from __future__ import annotations

import atexit
import logging
import os
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import CancelledError
from dataclasses import asdict, dataclass, replace
from heapq import heappop, heappush
from typing import Any, Final

from noria._core import MachineFailure
from noria.primitives.concurrency.interpreter_exit import interruptible
from noria.primitives.errors import Error
from noria.primitives.types import UINT64_MAX
from noria.work.pool import prompts
from noria.work.pool.channel import PART_BYTES_MAX
from noria.work.pool.handle import ListenerFailed, Loading, Outcome, Worker, WorkerLost, WorkerProcess
from noria.work.pool.unit_future import UnitFuture
from noria.work.units.ids import InvalidFuelLimit
from noria.work.units.receipts import Status

LOGGER: Final = logging.getLogger("noria.workers")

QUEUE_UNITS: Final = 10_000
QUEUE_BYTES: Final = 512 << 20
PREFERENCE_SECONDS: Final = 1.0
"""The longest that a unit waits for the idle worker that has its prompt."""
ATTEMPTS: Final = 2
"""A unit whose worker is lost runs once more, in a new process."""
STAGES_BY_INTEREST: Final = ("compiling", "instrumenting", "loading", "waiting")
"""The stages of loading a program. `PoolState.loading` reports the first one that any worker is in."""


class InputTooLarge(Error, ValueError):
    """A unit's input exceeds the workers' size limit."""


class QueueFull(Error, RuntimeError):
    """The queue is full. Retry after some units have finished."""


class PoolClosed(Error, RuntimeError):
    """The pool accepts no more units."""


class PoolForked(Error, RuntimeError):
    """A forked process tried to use its parent's pool."""


@dataclass(frozen=True, slots=True)
class PoolStats:
    """A pool's counters.

    Parameters
    ----------
    workers
        Maximum number of concurrent units.
    queued, running
        Units currently in each state.
    units
        Units that finished, with any status.
    failed
        Finished units whose status is not OK.
    cancelled
        Units cancelled or stopped.
    retries
        Units started a second time.
    machine_failures
        Units abandoned because this machine could not run them.
    processes
        Worker processes started so far.
    fuel
        Total fuel of the finished units.
    busy_seconds
        Total time of all workers, including start-up, loading and failed attempts.
    reused_tokens
        Tokens that finished units took from the prompt caches.
    """

    workers: int
    queued: int = 0
    running: int = 0
    units: int = 0
    failed: int = 0
    cancelled: int = 0
    retries: int = 0
    machine_failures: int = 0
    processes: int = 0
    fuel: int = 0
    busy_seconds: float = 0.0
    reused_tokens: int = 0


def check_unit(unit: UnitFuture[Any]) -> None:
    """Raise `InvalidFuelLimit` or `InputTooLarge` if no worker could take a unit."""
    if not 0 <= unit.fuel_limit <= UINT64_MAX:
        raise InvalidFuelLimit(f"fuel limit {unit.fuel_limit} does not fit in 64 bits")
    if len(unit.input) > PART_BYTES_MAX:
        raise InputTooLarge(
            f"an input of {len(unit.input)} bytes; at most {PART_BYTES_MAX} are possible: split the work"
        )


class PoolState:
    """A pool's threads and their shared queue, which stay alive until the last unit has finished."""

    def __init__(
        self, workers: int, start_worker: Callable[[], Worker], queue_limit: int, queue_bytes: int
    ) -> None:
        self.start_worker = start_worker
        self.owner = os.getpid()
        self.queue_limit = queue_limit
        self.queue_bytes = queue_bytes
        self.lock = threading.Lock()
        self.work = threading.Condition(self.lock)
        self.not_full = threading.Condition(self.lock)
        self.heap: list[tuple[int, int, UnitFuture[Any]]] = []
        self.sequence = 0
        self.queued_bytes = 0
        self.running: set[UnitFuture[Any]] = set()
        self.closing = False
        self.counts = asdict(PoolStats(workers))
        self.loads: dict[_WorkerThread, Loading] = {}
        self.workers = [_WorkerThread(self, number) for number in range(workers)]
        self.idle = dict.fromkeys(self.workers)
        """The workers without a unit, longest idle first."""
        self.threads = [
            threading.Thread(target=worker.serve, name=f"noria-worker-{number}", daemon=True)
            for number, worker in enumerate(self.workers)
        ]
        _POOLS.add(self)
        for thread in self.threads:
            thread.start()

    def add(self, unit: UnitFuture[Any], priority: int, wait_seconds: float | None, is_bounded: bool) -> None:
        """Queue a unit, waiting for space if necessary."""
        check_unit(unit)
        self.check_owner()
        deadline = None if wait_seconds is None else time.monotonic() + wait_seconds
        size = len(unit.input)
        is_own = threading.current_thread() in self.threads
        with self.lock:
            # A pool thread must not wait for space, because only the pool's threads can make space.
            while not (self.closing or is_own or is_bounded or self.has_space(size)):
                left = None if deadline is None else deadline - time.monotonic()
                if left is not None and left <= 0:
                    raise QueueFull(
                        f"{self.counts['queued']} units with {self.queued_bytes} bytes of input are queued; "
                        "retry after some have finished"
                    )
                self.not_full.wait(left)
            # A pool thread may add units during shutdown, because it drains the queue before it exits.
            if self.closing and not (is_own and is_bounded):
                raise PoolClosed("cannot schedule new futures after shutdown")
            unit.pool = self
            unit.is_queued = True
            heappush(self.heap, (-priority, self.sequence, unit))
            self.sequence += 1
            self.queued_bytes += size
            self.count(queued=1)
            # A model's unit prefers one worker, so all idle workers must wake and see whose it is.
            self.work.notify(1 if unit.reuse is None else len(self.workers))

    def has_space(self, size: int) -> bool:
        """Whether an input of this size may join the queue."""
        # An empty queue accepts an input of any size.
        queued = self.counts["queued"]
        return not queued or (queued < self.queue_limit and self.queued_bytes + size <= self.queue_bytes)

    def forget(self, unit: UnitFuture[Any]) -> None:
        """Release a cancelled unit's input. Its entry stays in the heap until it is popped."""
        with self.lock:
            if unit.is_queued:
                self.unqueue(unit)
                self.count(cancelled=1)
        unit.input = b""
        unit.conclude = None

    def stop(self, unit: UnitFuture[Any]) -> bool:
        """Kill the worker that runs a unit."""
        with self.lock:
            if unit.is_finished or unit not in self.running:
                return unit.is_stopping
            unit.is_stopping = True
            if unit.process is not None:
                unit.process.kill()
            return True

    def stats(self) -> PoolStats:
        """Return the current counters."""
        with self.lock:
            return PoolStats(**self.counts | {"running": len(self.running)})

    def process_ids(self) -> list[int]:
        """Return the ids of the live worker processes."""
        processes = [worker.process for worker in self.workers]
        return [each.pid for each in processes if isinstance(each, WorkerProcess) and each.is_alive()]

    def loading(self) -> Loading | None:
        """Return the most informative loading progress among the workers."""
        with self.lock:
            loads = list(self.loads.values())
        return min(loads, key=lambda load: STAGES_BY_INTEREST.index(load.stage), default=None)

    def close(self, *, wait: bool = False, cancel_queued: bool = False, stop_running: bool = False) -> None:
        """Stop accepting units and let the threads exit. Do nothing in a forked process."""
        if os.getpid() != self.owner:
            return
        with self.lock:
            self.closing = True
            self.work.notify_all()
            self.not_full.notify_all()
            queued = [unit for *_, unit in self.heap] if cancel_queued else []
        for unit in queued:
            unit.cancel()
        # A queued unit may have started before its cancellation, so the running ones are listed only now.
        with self.lock:
            running = list(self.running) if stop_running else []
        for unit in running:
            self.stop(unit)
        if wait and threading.current_thread() not in self.threads:
            for thread in self.threads:
                thread.join()

    def check_owner(self) -> None:
        """Raise `PoolForked` in a forked process."""
        if os.getpid() != self.owner:
            raise PoolForked(f"this pool belongs to process {self.owner}; create a new pool after a fork")

    def next_unit(self, worker: _WorkerThread) -> UnitFuture[Any] | None:
        """Wait for the next unit. Return None once the pool is closing and the queue is empty."""
        overdue = None
        while True:
            seconds = worker.expire_prompts()
            with self.lock:
                if not self.heap and self.closing:
                    del self.idle[worker]
                    return None
                if not self.heap:
                    self.work.wait(seconds)
                    continue
                _, number, unit = self.heap[0]
                if number != overdue and not self.is_for(worker, unit):
                    # The preferred worker may be stuck in its last unit's callbacks.
                    overdue = None if self.work.wait(PREFERENCE_SECONDS) else number
                    del unit
                    continue
                unit = heappop(self.heap)[-1]
                del self.idle[worker]
                if unit.reuse is not None or (self.heap and self.heap[0][-1].reuse is not None):
                    # Others may have gone back to sleep because it was this worker's turn.
                    self.work.notify_all()
                was_queued = unit.is_queued
                if was_queued:
                    self.unqueue(unit)
                    self.running.add(unit)
            # This also notifies the waiters of units that were cancelled earlier.
            if unit.begin():
                return unit
            with self.lock:
                self.running.discard(unit)
                self.idle[worker] = None
                self.count(cancelled=int(was_queued and unit.cancelled()))
            try:
                unit.on_skipped()
            except BaseException:
                # It may complete other futures, and the thread must survive their callbacks.
                LOGGER.critical("a callback of a unit failed", exc_info=True)

    # ---------------------------------------------------------------- with the lock held

    def is_for(self, worker: _WorkerThread, unit: UnitFuture[Any]) -> bool:
        """Return whether an idle worker should take a unit. No unit waits for a busy worker's cache."""
        reuse = unit.reuse
        return reuse is None or worker is max(self.idle, key=lambda each: each.familiarity(reuse))

    def unqueue(self, unit: UnitFuture[Any]) -> None:
        """Subtract a unit from the queue's counters."""
        unit.is_queued = False
        self.queued_bytes -= len(unit.input)
        self.count(queued=-1)
        self.not_full.notify_all()

    def count(self, **changes: float) -> None:
        """Increment the named counters."""
        for name, more in changes.items():
            self.counts[name] += more


class _WorkerThread:
    """One pool thread and the worker process that it supervises."""

    def __init__(self, pool: PoolState, number: int) -> None:
        self.pool = pool
        self.number = number
        self.process: Worker | None = None
        self.marks: deque[frozenset[int]] = deque(maxlen=prompts.PROMPTS_REMEMBERED)
        """The marks of the latest prompts in the process's cache. The pool's lock guards changes."""
        self.prompts_until = 0.0

    def familiarity(self, reuse: prompts.PromptReuse) -> int:
        """Estimate how much of a prompt this worker has; -1 if it may keep no cache."""
        if self.number >= reuse.caches:
            return -1
        return max((len(marks & reuse.marks) for marks in self.marks), default=0)

    def expire_prompts(self) -> float | None:
        """End a process whose cache is unused. Return the seconds that a cache has left, if there is one."""
        if self.marks:
            if (seconds := self.prompts_until - time.monotonic()) > 0:
                return seconds
            self.discard()
        return None

    def serve(self) -> None:
        """Run units until the pool closes."""
        try:
            while (unit := self.pool.next_unit(self)) is not None:
                self.execute(unit)
                del unit
        finally:
            if self.process is not None:
                self.process.close(gently=True)

    def execute(self, unit: UnitFuture[Any]) -> None:
        """Run a unit, retry it if the worker is lost, and complete its future."""
        outcome: Outcome | None = None
        error: Exception | None = None
        lost: list[str] = []
        may_be_replaced = True
        if unit.reuse is not None and self.number >= unit.reuse.caches:
            unit.reuse = replace(unit.reuse, cache_bytes=0)
        while outcome is None and error is None and len(lost) < ATTEMPTS and not unit.is_stopping:
            begin = time.monotonic()
            try:
                outcome = self.run(unit, may_be_replaced)
                # The worker has asked for a fresh process after compiling, or the unit is being stopped. It
                # may ask only once, so that this loop ends.
                if outcome is None:
                    may_be_replaced = False
                    self.discard(unit)
                elif unit.repeats(outcome):
                    with self.pool.lock:
                        self.pool.count(units=1, fuel=outcome.fuel)
                    outcome = None
                    may_be_replaced = True
            except WorkerLost as reason:
                lost.append(str(reason))
                self.discard(unit)
            except ListenerFailed as reason:
                (error,) = reason.args
                self.discard(unit)
            except Exception as reason:
                error = reason
                if self.process is not None and not isinstance(reason, self.process.refusals):
                    # A bug in the pool: replace the worker and pass the error to the future.
                    self.discard(unit)
            finally:
                with self.pool.lock:
                    unit.process = None
                    self.pool.count(busy_seconds=time.monotonic() - begin)
        self.finish(unit, outcome, error, lost)

    def run(self, unit: UnitFuture[Any], may_be_replaced: bool) -> Outcome | None:
        """Run a unit once. Return None if it needs a fresh process or is being stopped."""
        if self.process is not None and not self.process.is_alive():
            self.discard(unit)
        if self.process is None:
            self.process = self.pool.start_worker()
            with self.pool.lock:
                self.pool.count(processes=1)
        with self.pool.lock:
            if unit.is_stopping:
                return None
            unit.process = self.process
        return self.process.run(unit, may_be_replaced=may_be_replaced, loading=self.record_loading)

    def finish(
        self, unit: UnitFuture[Any], outcome: Outcome | None, error: Exception | None, lost: list[str]
    ) -> None:
        """Update the counters and complete the future."""
        pool = self.pool
        with pool.lock:
            # Once this is set, `PoolState.stop` can no longer kill the worker for this unit.
            unit.is_finished = True
            pool.running.discard(unit)
            # A conversation's next turn may arrive as soon as the future is complete.
            pool.idle[self] = None
            stopped = unit.is_stopping
            given_up = not stopped and outcome is None and error is None
            retries = len(lost) - 1 if given_up else len(lost)
            pool.count(
                cancelled=int(stopped),
                machine_failures=int(given_up),
                retries=0 if stopped else retries,
            )
            if outcome is not None and not stopped:
                pool.count(units=1, fuel=outcome.fuel, failed=int(outcome.status != Status.OK))
                if unit.reuse is not None and unit.reuse.cache_bytes:
                    pool.count(reused_tokens=outcome.reused_tokens)
                    self.marks.append(unit.reuse.marks)
                    self.prompts_until = time.monotonic() + prompts.IDLE_SECONDS
        try:
            if stopped:
                # The worker is dying, or about to.
                self.discard(unit)
                unit.fail(CancelledError())
            elif outcome is not None:
                unit.settle(outcome)
            else:
                unit.fail(error or MachineFailure(_failure_message(lost)))
        except BaseException:
            # The thread must survive a future that the user completed, or a callback that raises SystemExit.
            LOGGER.critical("a callback of a unit failed", exc_info=True)

    def discard(self, unit: UnitFuture[Any] | None = None) -> None:
        """Kill the worker. The next unit starts a new one."""
        with self.pool.lock:
            if unit is not None:
                unit.process = None
            if self.marks:
                self.marks.clear()
                self.pool.work.notify_all()
        if self.process is not None:
            self.process.close()
            self.process = None

    def record_loading(self, load: Loading | None) -> None:
        """Record this worker's loading progress."""
        with self.pool.lock:
            if load is None:
                self.pool.loads.pop(self, None)
            else:
                self.pool.loads[self] = load


def _failure_message(lost: list[str]) -> str:
    reasons = " and then ".join(dict.fromkeys(lost))
    return (
        f"this machine could not run the unit in {len(lost)} attempts: {reasons}; "
        "this says nothing about the unit: run it on another machine, or later"
    )


_POOLS: weakref.WeakSet[PoolState] = weakref.WeakSet()
# The first finalizer registers the exit handler of all. They must run after the one below, because some
# remove the files of pending units.
weakref.finalize(_POOLS, bool)


@atexit.register
@interruptible
def _finish_all(*, stop: bool) -> None:
    """Finish the pending units at interpreter exit, unless the user interrupts."""
    for pool in list(_POOLS):
        pool.close(wait=True, cancel_queued=stop, stop_running=stop)
