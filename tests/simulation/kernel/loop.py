"""The event loop that all simulated processes share."""

import asyncio
import itertools
import random
import selectors

from tests.simulation.kernel.processes import Process, report_crash
from tests.simulation.kernel.trace import RUNNING, TRACE, Broken, fail
from tests.virtual_time import Deadlock, VirtualLoop

THREAD_SECONDS_MAX = 0.004
"""Work in a thread takes up to this long, so that other events can fall before and after it."""
RUN_SECONDS_MAX = 100_000
"""Some process always has a timer, so only a limit shows that a story waits for ever."""
_numbers = itertools.count()


class _NumberedTask(asyncio.Task):
    """The order of a set of tasks must not depend on their addresses."""

    def __init__(self, *arguments, **options) -> None:
        self._number = next(_numbers)
        super().__init__(*arguments, **options)

    def __hash__(self) -> int:
        return self._number


class _NumberedFuture(asyncio.Future):
    def __init__(self, **options) -> None:
        self._number = next(_numbers)
        super().__init__(**options)

    def __hash__(self) -> int:
        return self._number


class SimulatedLoop(VirtualLoop):
    """Stops at the first broken invariant, and runs only the callbacks of running processes."""

    def __init__(self, dice: random.Random) -> None:
        super().__init__()
        self._dice = dice
        Process.loop = self
        self._selector.select = self._select
        self.set_task_factory(lambda loop, work, **options: _NumberedTask(work, loop=loop, **options))
        self.set_exception_handler(_on_exception)
        run = asyncio.Handle._run

        def run_if_awake(handle: asyncio.Handle) -> None:
            process = handle._context.get(RUNNING)
            if process is None or process.may_run(handle):
                run(handle)

        asyncio.Handle._run = run_if_awake

    @property
    def now(self) -> float:
        return TRACE.seconds

    @now.setter
    def now(self, seconds: float) -> None:
        TRACE.seconds = seconds
        if seconds > RUN_SECONDS_MAX:
            fail(Broken("the story ends", f"it still runs after {RUN_SECONDS_MAX} s"))

    def time(self) -> float:
        return TRACE.seconds

    def create_future(self) -> asyncio.Future:
        return _NumberedFuture(loop=self)

    def _select(self, timeout: float | None) -> list:
        """Return the sockets that are ready, or else let the time pass.

        A dead or stalled process never reads its socket, which must not hold the clock up.
        """
        selector = self._selector
        # The loop always watches a socket of its own, which nothing here uses.
        ready = selectors.DefaultSelector.select(selector, 0) if len(selector._fd_to_key) > 1 else []
        ready = [(key, events) for key, events in ready if any(map(_is_awake, filter(None, key.data)))]
        if not ready and timeout != 0:
            if timeout is None:
                raise Deadlock("all tasks are waiting and no timer is scheduled")
            self.now += timeout
        return ready

    def _run_once(self) -> None:
        super()._run_once()
        if TRACE.failure is not None:
            self.stop()

    def run_in_executor(self, executor, function, *arguments) -> asyncio.Future:
        # The chain is no subject of the simulation, and delaying its many reads would only cost time.
        if getattr(executor, "_thread_name_prefix", "").startswith("noria-chain"):
            return super().run_in_executor(executor, function, *arguments)
        future = self.create_future()

        def work() -> None:
            # A thread goes on when the task that waits for it is cancelled.
            try:
                result = function(*arguments)
            except Exception as error:
                if not future.done():
                    future.set_exception(error)
            else:
                if not future.done():
                    future.set_result(result)

        self.call_later(self._dice.random() * THREAD_SECONDS_MAX, work)
        return future


def _is_awake(handle: asyncio.Handle) -> bool:
    process = handle._context.get(RUNNING)
    return process is None or not (process.is_dead or process.stalled_until)


def _on_exception(_: asyncio.AbstractEventLoop, context: dict) -> None:
    # An error that nobody retrieves is reported whenever its future is freed, often in another process.
    if "handle" in context:
        report_crash(context["exception"])
