"""Scripts of a user, run as programs: ``python -m tests.client.executor_process TASK``."""

import sys
import threading
import time
from concurrent.futures import Future
from typing import Any

from noria import LocalExecutor


def say(*words: object) -> None:
    # Write once, because the pool's threads print too.
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def forever() -> None:
    while True:
        pass


def double(number: int) -> int:
    print("this belongs to the log")
    return 2 * number


def waits(executor: LocalExecutor) -> None:
    """Wait for an endless call inside the `with` block."""
    with executor:
        futures = [executor.submit(forever) for _ in range(5)]
        quick = executor.map(double, range(3))
        while len(executor._pool.process_ids()) < 2:
            pass
        say(*executor._pool.process_ids())
        futures[0].result()
        say(*quick)


def waits_outside(executor: LocalExecutor) -> None:
    """The same without a context."""
    futures = [executor.submit(forever) for _ in range(5)]
    while len(executor._pool.process_ids()) < 2:
        pass
    say(*executor._pool.process_ids())
    futures[0].result()


def ends(executor: LocalExecutor) -> None:
    """End while calls wait."""

    def tell(future: Future[Any]) -> None:
        say(future.result())

    for number in range(5):
        executor.submit(double, number).add_done_callback(tell)
    executor.map(double, range(100, 140))


def ends_while_a_call_runs(executor: LocalExecutor) -> None:
    """Exit during an endless call; print a line once the interpreter waits for it."""
    executor.submit(forever)

    def watch() -> None:
        while not (executor._pool._state.closing and executor._pool.process_ids()):
            time.sleep(0.01)
        say(*executor._pool.process_ids())

    threading.Thread(target=watch, daemon=True).start()


def late(executor: LocalExecutor) -> None:
    """Submit a call during interpreter shutdown."""
    import atexit

    def more() -> None:
        try:
            executor.submit(double, 1)
        except RuntimeError as error:
            say(error)

    atexit.register(more)
    executor.submit(double, 1).result()
    executor.shutdown()


if __name__ == "__main__":
    tasks = {
        "waits": waits,
        "waits_outside": waits_outside,
        "ends": ends,
        "ends_while_a_call_runs": ends_while_a_call_runs,
        "late": late,
    }
    tasks[sys.argv[1]](LocalExecutor(2))
