"""Free ports for nodes that keep them across restarts.

A node's port looks free until the node has started, and again whenever it is down. So that no other node gets
it then, all processes with the same cache take their ports in turn.
"""

from __future__ import annotations

import errno
import os
import secrets
import socket
from contextlib import suppress
from typing import Final

from noria.primitives.disk.file_lock import release_lock, wait_for_lock
from noria.work.folders import cache_folder

PORTS: Final = range(20_000, 32_000)
"""Below the ephemeral port range, so that outgoing connections cannot occupy a restarting node's port."""
_TRIES: Final = 1_000
_COUNTER_FILE: Final = "port-counter"
_COUNTER_BYTES: Final = 4
_LOCK_SECONDS: Final = 5.0
"""Only a suspended process holds the counter for so long."""


def listen_on_free_port(host: str) -> socket.socket:
    """Open a listening socket on the next free port of `PORTS`; raise `OSError` if that fails."""
    for _ in range(_TRIES - 1):
        try:
            return socket.create_server((host, _next_port()))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    return socket.create_server((host, _next_port()))


def _next_port() -> int:
    """Return the port whose turn it is, or a random one if the counter cannot be used."""
    path = cache_folder() / _COUNTER_FILE
    with suppress(OSError), os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT, 0o666)) as counter:
        if wait_for_lock(counter, _LOCK_SECONDS, pause_seconds=0.005):
            try:
                return PORTS[_advance(counter.fileno())]
            finally:
                release_lock(counter)
    return secrets.choice(PORTS)


def _advance(counter: int) -> int:
    """Store and return the next index into `PORTS`."""
    # A random start keeps the users of one machine apart.
    last = os.pread(counter, _COUNTER_BYTES, 0) or os.urandom(_COUNTER_BYTES)
    index = (int.from_bytes(last) + 1) % len(PORTS)
    os.pwrite(counter, index.to_bytes(_COUNTER_BYTES), 0)
    return index
