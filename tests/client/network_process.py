"""Scripts of a user of miners, run as programs: ``python -m tests.client.network_process TASK FOLDER``."""

import asyncio
import multiprocessing
import sys
import threading
import time
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest

from noria import Executor
from tests.client import tasks
from tests.client.executor_process import say
from tests.client.network_world import World, WorldNetwork, executor, world
from tests.market.requester.fakes import Behaviour


def tell(future: Future[Any]) -> None:
    say("cancelled" if future.cancelled() else future.result())


def ends(made: Executor) -> None:
    """End before the job is open."""
    for number in range(3):
        made.submit(tasks.multiply, number, 2).add_done_callback(tell)
    made.map(tasks.multiply, range(40), range(40), chunksize=1)
    say("end")


def waits(made: Executor) -> None:
    """Exit during an endless call; print a line once the interpreter waits for it."""
    made.submit(tasks.endless).add_done_callback(tell)

    def watch() -> None:
        while not made._job_thread._queue.is_closed:
            time.sleep(0.01)
        say("end")

    threading.Thread(target=watch, daemon=True).start()


def forks(made: Executor) -> None:
    """Let a forked child exit while calls are pending."""
    made.submit(tasks.multiply, 3, 2).add_done_callback(tell)
    child = multiprocessing.get_context("fork").Process(target=say, args=("child",))
    child.start()
    child.join()
    say("end")


async def transport(self: World) -> WorldNetwork:
    """Start the transport in a thread, like the real one."""
    return await asyncio.to_thread(WorldNetwork, self)


if __name__ == "__main__":
    patch = pytest.MonkeyPatch()
    patch.setattr(World, "transport", transport)
    # The miners live until the interpreter ends.
    miners = world(patch, Path(sys.argv[2]), [Behaviour(workers=1), Behaviour(workers=1)])
    miners.__enter__()
    {"ends": ends, "waits": waits, "forks": forks}[sys.argv[1]](executor(fuel_limit=10**12))
