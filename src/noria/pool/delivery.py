"""A pool's unfinished tasks, and the result thread that completes them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from noria.client.maps.chunks import Chunk
from noria.pool.differences import RemoteResultCheck
from noria.pool.results import PoolIterator, PoolResult
from noria.pool.threads import SerialThread
from noria.pool.waiting_calls import FunctionQueue


@dataclass(slots=True, eq=False)
class PoolTask:
    """One ``apply`` or map of a pool.

    Attributes
    ----------
    pool
        Stays alive until the task ends, because a program may keep only the result.
    name, receiver
        The function's name, and what gets the outcomes.
    stop
        Stops the task's calls.
    calls, delivered
        The number of its calls, None until all have started; and how many have ended.
    stops_at_error
        Whether a failed call stops the others.
    """

    pool: object
    name: str
    receiver: PoolResult[Any] | PoolIterator[Any] | FunctionQueue
    stop: Callable[[], object]
    calls: int | None = None
    delivered: int = 0
    stops_at_error: bool = False


class ResultDelivery:
    """Follows a pool's unfinished tasks, and passes their outcomes to the result objects.

    Any thread may call the public methods. The work is posted to `thread`, the pool's result thread, so
    callbacks run one at a time.
    """

    def __init__(self) -> None:
        self.thread = SerialThread("noria-pool-results")
        self._objects = RemoteResultCheck()
        self._lock = threading.Lock()
        self._tasks: dict[PoolTask, None] = {}
        self._on_idle: Callable[[], None] | None = None
        self._has_ended = False
        self._has_stopped = False

    def add(self, task: PoolTask) -> None:
        """Follow a task. If another thread has just ended the pool, stop it and raise `ValueError`."""
        with self._lock:
            if not self._has_ended:
                self._tasks[task] = None
                return
        task.stop()
        raise ValueError("Pool not running")

    def deliver(self, task: PoolTask, positions: range, outcome: Chunk) -> None:
        """Pass on the outcome of some of a task's calls."""
        self.thread.post(partial(self._deliver, task, positions, outcome))
        if isinstance(task.receiver, FunctionQueue):
            task.receiver.count_ended(len(positions))

    def expect(self, task: PoolTask, calls: int) -> None:
        """Let a task end when so many calls have been delivered."""
        self.thread.post(partial(self._expect, task, calls))

    def abandon(self, task: PoolTask) -> None:
        """Stop a task, unless it has ended."""
        self.thread.post(partial(self._abandon, task))

    def close(self, then: Callable[[], None]) -> None:
        """When no task is left, call `then` and end the thread."""
        self._on_idle = then
        self.thread.post(self._end_if_idle)

    def terminate(self) -> bool:
        """Stop all tasks and end the thread. Return whether any was unfinished."""
        if self.thread.is_current:
            self._abandon_all()
        else:
            # Outcomes that have arrived come first, and a running callback ends before this returns.
            self.thread.post(self._abandon_all)
            self.thread.join()
        return self._has_stopped

    def _deliver(self, task: PoolTask, positions: range, outcome: Chunk) -> None:
        if task not in self._tasks:
            return
        values, error = outcome
        try:
            self._objects.check(task.name, values)
        except Warning as refusal:
            # A filter has turned the warning into an error, which replaces the values.
            error = refusal
            outcome = [], error
        task.receiver.receive(positions, outcome)
        task.delivered += len(positions)
        if error is not None and task.stops_at_error:
            task.stops_at_error = False
            task.stop()
        self._complete_if_done(task)

    def _expect(self, task: PoolTask, calls: int) -> None:
        task.calls = calls
        self._complete_if_done(task)

    def _complete_if_done(self, task: PoolTask) -> None:
        # The task leaves first, because its callback may terminate the pool.
        if task.delivered == task.calls and self._remove(task):
            task.receiver.complete()
            self._end_if_idle()

    def _abandon(self, task: PoolTask) -> None:
        if self._remove(task):
            task.stop()
            task.receiver.abandon()
            self._end_if_idle()

    def _abandon_all(self) -> None:
        with self._lock:
            self._has_ended = True
            tasks = list(self._tasks)
        self._has_stopped |= bool(tasks)
        # The latest go first, so that no waiting call starts in the place of a stopped one.
        for task in reversed(tasks):
            self._abandon(task)
        self.thread.end()

    def _remove(self, task: PoolTask) -> bool:
        with self._lock:
            is_open = task in self._tasks
            self._tasks.pop(task, None)
        return is_open

    def _end_if_idle(self) -> None:
        with self._lock:
            if self._on_idle is None or self._tasks or self._has_ended:
                return
            self._has_ended = True
        self.thread.end()
        self._on_idle()
