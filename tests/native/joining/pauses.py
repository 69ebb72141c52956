"""Calls that pause for given times, and share a unit in this machine's jail."""

import time
from concurrent.futures import wait
from contextlib import contextmanager

from noria import NativeExecutor
from tests.native.joining.programs import WAIT_SECONDS

FOREVER = 600
CALLS = 24


def pause(number, seconds=0):
    if seconds == FOREVER:
        print("waiting", flush=True)
    time.sleep(seconds)
    return number, time.monotonic()


@contextmanager
def warm_executor(workers, **options):
    executor = NativeExecutor.local(workers, memory="256 MiB", logs=False, **options)
    try:
        for _ in range(2):
            assert not wait([executor.submit(pause, 0) for _ in range(8)], WAIT_SECONDS).not_done
        yield executor
    finally:
        executor.shutdown(cancel_futures=True, stop_running=True)


def submit_together(executor, seconds):
    """Submit calls that pause for these times, by their numbers. No result makes room meanwhile."""
    with executor._backend._joiner.lock:
        return [executor.submit(pause, number, seconds.get(number, 0)) for number in range(CALLS)]
