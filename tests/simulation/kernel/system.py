"""Replaces the clocks, chance, process ids and logs of the operating-system process that simulates."""

import logging
import os
import random
import signal
import sys
import threading
import time

from tests.simulation.kernel.processes import PROCESSES, report_crash
from tests.simulation.kernel.trace import EPOCH, RUNNING, TRACE, Broken, fail, say

LINE_CHARACTERS_MAX = 400
_chance = random.Random(0)


def replace_clocks_and_chance() -> None:
    """Call this before Noria is imported, because default arguments bind these functions."""

    def wall_seconds() -> float:
        process = RUNNING.get()
        return EPOCH + TRACE.seconds + (process.computer.clock_offset if process else 0)

    def at_present(convert):
        return lambda seconds=None: convert(wall_seconds() if seconds is None else seconds)

    def seed(self, value=None, version=2, seed=random.Random.seed) -> None:
        seed(self, _chance.getrandbits(128) if value is None else value, version)

    time.time = wall_seconds
    time.time_ns = lambda: int(wall_seconds() * 10**9)
    time.monotonic = time.perf_counter = lambda: TRACE.seconds
    time.monotonic_ns = lambda: int(TRACE.seconds * 10**9)
    time.clock_gettime = lambda _: TRACE.seconds
    time.gmtime = time.localtime = at_present(time.gmtime)
    os.urandom = random._urandom = _chance.randbytes
    random.Random.seed = seed


def enter(seed: int) -> None:
    """Make this operating-system process the one of a run."""
    _chance.seed(seed)
    random.seed(seed)
    _replace_process_table()
    _capture_logs()
    time.sleep = lambda seconds: fail(Broken("nothing blocks the loop", f"time.sleep({seconds})"))
    threading.Thread.start = lambda thread: fail(Broken("no thread starts", thread.name))


def _replace_process_table() -> None:
    from noria.primitives.system import processes

    def send_signal(pid: int, number: int) -> None:
        target = PROCESSES.get(pid)
        if target is None or target.is_dead:
            raise ProcessLookupError(pid)
        if number == signal.SIGKILL:
            target.kill()
        elif number:
            target.on_signal.get(number, target.kill)()

    own_pid = os.getpid()
    os.getpid = lambda: RUNNING.get().pid if RUNNING.get() else own_pid
    os.kill = os.killpg = send_signal
    # No id is used twice, so it can serve as the start time too.
    processes._start_from_proc = processes._start_from_ps = lambda pid: pid


class _Tracing(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        say(record.getMessage()[:LINE_CHARACTERS_MAX])
        if record.exc_info and record.levelno >= logging.ERROR:
            report_crash(record.exc_info[1])


def _capture_logs() -> None:
    """Send both kinds of log to the trace. A logged traceback means that an error had no proper handler."""
    import structlog

    def trace(_: object, level: str, event: dict) -> None:
        error = event.pop("exc_info", None)
        fields = " ".join(f"{name}={value}" for name, value in event.items() if name != "event")
        say(f"{level}: {event.get('event')} {fields}"[:LINE_CHARACTERS_MAX])
        if error:
            report_crash(error if isinstance(error, BaseException) else sys.exception())
        raise structlog.DropEvent

    structlog.configure(processors=[trace])
    logger = logging.getLogger("noria")
    logger.handlers = [_Tracing()]
    logger.propagate = False
