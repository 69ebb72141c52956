"""Free ports for nodes that keep them across restarts."""

from __future__ import annotations

import errno
import random
import socket
from typing import Final

PORTS: Final = range(20_000, 32_000)
"""Below the ephemeral port range, so that outgoing connections cannot occupy a restarting node's port."""
_TRIES: Final = 1_000


def listen_on_free_port(host: str) -> socket.socket:
    """Open a listening socket on a random free port of `PORTS`; raise `OSError` if that fails."""
    *ports, last = random.SystemRandom().sample(PORTS, _TRIES)
    for port in ports:
        try:
            return socket.create_server((host, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    return socket.create_server((host, last))
