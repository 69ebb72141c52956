"""The program that runs stories, each in a fork of itself, so that the imports are paid for once.

It reads pickled requests from the test process that has started it, and writes a pickled outcome for each.
"""

import asyncio
import gc
import importlib
import os
import pickle
import random
import signal
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from tests.simulation.kernel import disks, system
from tests.simulation.kernel.loop import SimulatedLoop
from tests.simulation.kernel.processes import report_crash
from tests.simulation.kernel.trace import TRACE

PROCESSOR_SECONDS_MAX = 120
"""Ends a run that spins. Unlike elapsed time, this does not depend on the machine's load."""
MEMORY_FOLDER = Path("/dev/shm")


def serve() -> None:
    system.replace_clocks_and_chance()
    # Pickled replies must not mix with whatever a story prints.
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    # A collection would run the clean-up of dead processes, at a moment that depends on earlier runs.
    gc.disable()
    while sys.stdin.buffer.peek(1):
        reply, modules = _run_in_fork(pickle.load(sys.stdin.buffer))
        pickle.dump(reply, replies)
        replies.flush()
        # Noria imports much on first use, which the next run need not repeat.
        for name in modules:
            with suppress(ImportError):
                importlib.import_module(name)


def _run_in_fork(request: tuple) -> tuple[dict, list[str]]:
    parent = MEMORY_FOLDER if MEMORY_FOLDER.is_dir() else None
    # The names that `tempfile` draws repeat here, so the id keeps several servers apart.
    with tempfile.TemporaryDirectory(prefix=f"noria-{os.getpid():07}-", dir=parent) as folder:
        reading, writing = os.pipe()
        if (child := os.fork()) == 0:
            try:
                with os.fdopen(writing, "wb") as pipe:
                    pickle.dump(_run(Path(folder), *request), pipe)
            finally:
                os._exit(0)
        os.close(writing)
        with os.fdopen(reading, "rb") as pipe:
            reply = pipe.read()
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if not reply:
        return {"invariant": "the run ends", "failure": f"the run has died with the exit code {code}"}, []
    return pickle.loads(reply)


def _run(folder: Path, story, arguments: tuple, seed: int, variant) -> tuple[dict, list[str]]:
    from tests.simulation.kernel.world import World

    signal.setitimer(signal.ITIMER_PROF, PROCESSOR_SECONDS_MAX)
    known = set(sys.modules)
    os.chdir(folder)
    tempfile.tempdir = str(folder)
    os.environ.update({name: str(folder) for name in ("HOME", "XDG_DATA_HOME", "XDG_STATE_HOME")})
    system.enter(seed)
    disks.watch(folder)
    loop = SimulatedLoop(random.Random(f"{seed} threads"))
    asyncio.set_event_loop(loop)

    async def tell() -> None:
        try:
            if variant is not None:
                variant()
            await story(World(folder, seed), *arguments)
        except BaseException as error:
            report_crash(error)
        loop.stop()

    telling = loop.create_task(tell())
    try:
        loop.run_forever()
    except Exception as error:
        report_crash(error)
    assert telling.done() or TRACE.failure
    reply = {
        "invariant": TRACE.failure.invariant if TRACE.failure else "",
        "failure": str(TRACE.failure or "").replace(str(folder), ""),
        "trace": [line.replace(str(folder), "") for line in TRACE.lines],
        "seconds": TRACE.seconds,
        "processor_seconds": time.process_time(),
    }
    return reply, [name for name in sys.modules if name not in known]


if __name__ == "__main__":
    serve()
