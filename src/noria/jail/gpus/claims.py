"""Keeps two jails from having one GPU, even if different processes have started them."""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final

from noria._core import MachineFailure
from noria.jail.gpus.devices import Gpu, on_host
from noria.primitives.hashes import blake3

WAIT_SECONDS: Final = 1800
"""Less than the time that a client allows for a call's preparation."""
POLL_SECONDS: Final = 0.1

_stuck: Final[dict[str, socket.socket]] = {}
"""The claims of jails that could not be killed. They last as long as this process."""


@contextmanager
def claim_gpus(gpus: Sequence[Gpu], on_wait: Callable[[], None]) -> Iterator[Callable[[], None]]:
    """Hold some GPUs, or raise `MachineFailure`. `on_wait` may raise to end a wait for them.

    Yields a function that keeps them for good. A claim is the name of an abstract socket.
    """
    claims: dict[str, socket.socket] = {}
    ends = time.monotonic() + WAIT_SECONDS
    with ExitStack() as stack:
        # The fixed order prevents a deadlock.
        for gpu in sorted(gpus, key=lambda gpu: gpu.node):
            name = "\0noria/gpu/" + blake3(bytes(on_host(gpu.node))).hex()
            claims[name] = stack.enter_context(socket.socket(socket.AF_UNIX))
            while not _try_bind(claims[name], name):
                if name in _stuck:
                    raise MachineFailure(f"a call on {gpu.node} could not be killed: restart the machine")
                if time.monotonic() > ends:
                    raise MachineFailure(f"another miner or executor keeps using {gpu.node}: try again later")
                on_wait()
                time.sleep(POLL_SECONDS)
        yield lambda: _stuck.update({name: claim.dup() for name, claim in claims.items()})


def _try_bind(claim: socket.socket, name: str) -> bool:
    try:
        claim.bind(name)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True
