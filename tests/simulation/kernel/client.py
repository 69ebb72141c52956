"""Runs a story from a test."""

import atexit
import os
import pickle
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).parents[3]
_servers = threading.local()


@dataclass(frozen=True)
class Outcome:
    """The end of a run. `invariant` and `failure` are empty if nothing has broken."""

    invariant: str
    failure: str
    trace: Sequence[str] = ()
    seconds: float = 0.0
    processor_seconds: float = 0.0

    def __str__(self) -> str:
        return "\n".join([*self.trace, self.failure or "nothing has broken"])


def simulate(
    story: Callable, *arguments, seed: int = 1, variant: Callable[[], None] | None = None
) -> Outcome:
    """Run ``await story(world, *arguments)``. `variant` may first patch Noria's code, to break it.

    Everything is pickled, so the functions must be at the top level of a module.
    """
    if getattr(_servers, "own", None) is None:
        _servers.own = _start_server()
    server = _servers.own
    try:
        server.stdin.write(pickle.dumps((story, arguments, seed, variant)))
        server.stdin.flush()
        return Outcome(**pickle.load(server.stdout))
    except BaseException:
        # Otherwise the next run would read this one's outcome.
        server.kill()
        _servers.own = None
        raise


def _start_server() -> subprocess.Popen:
    # The order of a set of strings depends on the seed of the hashes.
    environment = {**os.environ, "PYTHONHASHSEED": "0", "PYTHONPATH": str(REPOSITORY)}
    command = [sys.executable, "-P", "-m", "tests.simulation.kernel.server"]
    server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    atexit.register(server.communicate)
    return server
