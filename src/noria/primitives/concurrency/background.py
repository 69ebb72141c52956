"""Background asyncio tasks that stop with their owner."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Iterable
from typing import Any, TypeVar

from noria.primitives.diagnostics.lazy_log import LazyLogger

Result = TypeVar("Result")

_log = LazyLogger(__name__)


class BackgroundTasks:
    """A set of background tasks with one owner. It keeps them alive and logs their failures.

    Parameters
    ----------
    owner
        Name of the owning component, for the log.
    expected
        Exception types that are not logged, because a caller awaits the task and handles them.
    """

    __slots__ = ("_expected", "_owner", "_tasks")

    def __init__(self, owner: str, *, expected: tuple[type[Exception], ...] = ()) -> None:
        self._owner = owner
        self._expected = expected
        self._tasks: set[asyncio.Task[Any]] = set()

    def __len__(self) -> int:
        """Return the number of running tasks."""
        return len(self._tasks)

    def spawn(self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Run a coroutine as a background task."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def cancel(self) -> None:
        """Cancel all running tasks."""
        for task in tuple(self._tasks):
            task.cancel()

    async def wait(self) -> None:
        """Wait for all tasks to finish, ignoring their exceptions."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def stop(self) -> None:
        """Cancel all tasks and wait for them to finish."""
        await stop_tasks(self._tasks)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None and not isinstance(error, self._expected):
            _log.error("background_task_failed", owner=self._owner, error=repr(error), exc_info=error)


async def stop_tasks(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancel tasks and wait for them to finish, ignoring their exceptions."""
    tasks = tuple(tasks)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def race(*work: Coroutine[Any, Any, Result]) -> Result:
    """Run coroutines until one ends, and stop the others.

    If several have ended by then, any error is raised, or else the earliest argument's result is returned.
    """
    tasks = [asyncio.create_task(each) for each in work]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        results = [task.result() for task in tasks if task.done()]
        return results[0]
    finally:
        await stop_tasks(tasks)


def loop_time() -> float:
    """Return the running loop's time in seconds, which a simulated loop controls."""
    return asyncio.get_running_loop().time()


def serve_in_thread(loop: asyncio.AbstractEventLoop, name: str, *, joins_executor: bool) -> threading.Thread:
    """Run a loop in a daemon thread. When the loop stops, the thread cancels its tasks and closes it.

    If it `joins_executor`, it also waits for the calls of `asyncio.to_thread`. That takes another thread,
    which cannot start while the interpreter exits.
    """

    def serve() -> None:
        asyncio.set_event_loop(loop)
        try:
            loop.run_forever()
        finally:
            cancel_all(loop)
            if joins_executor:
                loop.run_until_complete(loop.shutdown_default_executor())
            loop.close()

    thread = threading.Thread(target=serve, name=name, daemon=True)
    thread.start()
    return thread


def cancel_all(loop: asyncio.AbstractEventLoop) -> None:
    """Cancel every task of a stopped loop, including tasks that they start during clean-up.

    Call this before closing the loop, which would otherwise destroy pending tasks.
    """
    while pending := asyncio.all_tasks(loop):
        for task in pending:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*pending, return_exceptions=True))
