"""Lets a simulated process have threads, so that a program can use Noria's blocking interface.

The threads are real, but only one of them or the loop runs at a time. A thread runs until it waits for a
lock or sleeps, and goes on in a callback of its process. So it stalls and dies with that process, and the
seed decides the order. An event loop that a process creates runs its tasks on the simulated loop.
"""

import _thread
import asyncio
import contextvars
import itertools
import math
import queue
import random
import signal
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future

from tests.simulation.kernel.loop import THREAD_SECONDS_MAX
from tests.simulation.kernel.processes import Killed, Process, report_crash
from tests.simulation.kernel.trace import Broken, fail, now

REAL_SECONDS_MAX = 300
"""Ends a run whose thread waits for something real, such as a lock from before `allow_threads`."""
_OWN_LOOP = contextvars.ContextVar("loop", default=None)


class _Turns:
    """Says who runs. While a thread is `running`, the loop waits for `returned`."""

    loop: asyncio.AbstractEventLoop
    dice: random.Random
    running: "_Runner | None" = None
    returned = _thread.allocate_lock()


class _Runner:
    """The operating-system thread behind a `threading.Thread`."""

    def __init__(self, thread: threading.Thread) -> None:
        self.thread = thread
        self.alive = _Lock()
        self._context = contextvars.copy_context()
        self._turn = _thread.allocate_lock()
        self._timer: asyncio.TimerHandle | None = None
        self._is_interrupted = False
        self.alive.acquire()
        self._turn.acquire()
        _thread.start_new_thread(self._context.copy().run, (self._run,))
        self.wake()

    def wake(self, seconds: float = 0.0) -> None:
        """Let the thread go on after this time, unless it is due earlier."""
        due = now() + seconds + _Turns.dice.uniform(1e-6, THREAD_SECONDS_MAX)
        if self._timer is not None:
            due = min(due, self._timer.when())
            self._timer.cancel()
        self._timer = _Turns.loop.call_at(due, self.resume, context=self._context)

    def interrupt(self) -> None:
        self._is_interrupted = True
        self.wake()

    def pause(self, seconds: float) -> None:
        """Let all others run, until `wake` or for this time."""
        if seconds < math.inf:
            self.wake(seconds)
        _Turns.returned.release()
        self._turn.acquire()
        if self._is_interrupted:
            self._is_interrupted = False
            raise KeyboardInterrupt

    def resume(self) -> None:
        """Run the thread until it pauses or ends. Only the loop calls this."""
        self._timer = None
        if not self.alive.locked():
            return
        _Turns.running = self
        self._turn.release()
        if not _Turns.returned.acquire(timeout=REAL_SECONDS_MAX):
            fail(Broken("no thread waits for something real", self.thread.name))
        _Turns.running = None

    def _run(self) -> None:
        self._turn.acquire()
        try:
            self.thread.run()
        except BaseException as error:
            report_crash(error)
        self.alive.release()
        _Turns.returned.release()


def _running() -> _Runner:
    if _Turns.running is None:
        fail(Broken("nothing blocks the loop", "".join(traceback.format_stack(limit=8))))
        raise Killed
    return _Turns.running


class _Lock:
    """Python builds its conditions, events and semaphores on this."""

    def __init__(self) -> None:
        self._is_locked = False
        self._waiters: list[_Runner] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        end = math.inf if timeout < 0 else now() + timeout
        while self._is_locked:
            if not blocking or now() > end:
                return False
            runner = _running()
            self._waiters.append(runner)
            try:
                runner.pause(end - now())
            finally:
                self._waiters.remove(runner)
        self._is_locked = True
        return True

    def release(self, *_: object) -> None:
        self._is_locked = False
        for runner in self._waiters:
            runner.wake()

    def locked(self) -> bool:
        return self._is_locked

    __enter__ = acquire
    __exit__ = release


class _OwnLoop(asyncio.AbstractEventLoop):
    """A process's own event loop. Its thread only waits for `stop`, and then cancels the loop's tasks."""

    def __init__(self) -> None:
        self.thread: threading.Thread | None = None
        self.tasks: set[asyncio.Task] = set()
        self._stopped = threading.Event()
        self._is_closed = False
        self._context = contextvars.copy_context()
        self._context.run(_OWN_LOOP.set, self)
        self.create_task = _Turns.loop.create_task
        self.call_later = _Turns.loop.call_later
        self.stop = self._stopped.set

    def call_soon_threadsafe(self, callback, *arguments) -> asyncio.Handle:
        if self._is_closed:
            raise RuntimeError("Event loop is closed")
        return _Turns.loop.call_soon(callback, *arguments, context=self._context.copy())

    def run_forever(self) -> None:
        self.thread = threading.current_thread()
        self._stopped.wait()
        while tasks := [task for task in self.tasks if not task.done()]:
            for task in tasks:
                task.cancel()
            while not all(task.done() for task in tasks):
                time.sleep(THREAD_SECONDS_MAX)

    def shutdown_default_executor(self) -> None:
        """The simulated loop's work has no threads to wait for."""

    def run_until_complete(self, work: None) -> None:
        assert work is None, "only `shutdown_default_executor` may be awaited here"

    def close(self) -> None:
        self._is_closed = True

    def set_default_executor(self, _: object) -> None:
        """The simulated loop runs such work itself."""


def allow_threads(dice: random.Random) -> None:
    """Replace threads, locks and sleeping for the rest of this run."""
    loop = asyncio.get_running_loop()
    _Turns.loop = loop
    _Turns.dice = dice
    _Turns.returned.acquire()
    create_task = loop.get_task_factory()
    loop_thread = threading.current_thread()

    def create_owned_task(loop, work, **options) -> asyncio.Task:
        task = create_task(loop, work, **options)
        own = options["context"].get(_OWN_LOOP) if options.get("context") else _OWN_LOOP.get()
        if own is not None:
            own.tasks.add(task)
        return task

    def current_thread() -> threading.Thread:
        owner = _Turns.running or _OWN_LOOP.get()
        return (owner and owner.thread) or loop_thread

    def join(thread: threading.Thread, timeout: float | None = None) -> None:
        if _Turns.running is None:
            thread.runner.resume()  # The loop may wait for a thread that only has to end.
        if thread.runner.alive.acquire(timeout=-1 if timeout is None else timeout):
            thread.runner.alive.release()

    def sleep(seconds: float) -> None:
        end = now() + seconds
        while now() <= end:
            _running().pause(end - now())

    async def to_thread(function, *arguments, **options):
        # The loop runs such functions itself, so one that waits for a thread would block it.
        if getattr(function, "__func__", None) is not join:
            return await asyncio.threads.to_thread(function, *arguments, **options)
        while function.__self__.is_alive():
            await asyncio.sleep(THREAD_SECONDS_MAX)

    # `as_completed` iterates over a set of futures, whose order must not depend on their addresses.
    numbers = itertools.count()
    Future.__hash__ = lambda future: vars(future).setdefault("_simulated_hash", next(numbers))
    asyncio.to_thread = to_thread
    loop.set_task_factory(create_owned_task)
    loop.call_soon_threadsafe = loop.call_soon
    asyncio.new_event_loop = _OwnLoop
    time.sleep = sleep
    queue.SimpleQueue = queue._PySimpleQueue
    queue.time = threading._time = time.monotonic
    threading.Lock = threading._allocate_lock = _Lock
    threading.RLock = threading._PyRLock
    threading.current_thread = current_thread
    threading.Thread.start = lambda thread: setattr(thread, "runner", _Runner(thread))
    threading.Thread.is_alive = lambda thread: hasattr(thread, "runner") and thread.runner.alive.locked()
    threading.Thread.join = join


async def run_program(process: Process, main: Callable[[], object], if_killed: object = None) -> object:
    """Act as `Process.run` for a function that blocks. SIGINT raises `KeyboardInterrupt` in it."""
    ended = Future()

    def work() -> None:
        try:
            ended.set_result(main())
        except KeyboardInterrupt:
            process.kill()
        except Exception as error:
            ended.set_exception(error)

    async def wait() -> object:
        thread = threading.Thread(target=work, name="main")
        thread.start()
        process.on_signal[signal.SIGINT] = thread.runner.interrupt
        return await asyncio.wrap_future(ended)

    return await process.run(wait(), if_killed)
