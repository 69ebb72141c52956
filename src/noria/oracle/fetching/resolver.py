"""Resolves names in threads of their own, because a hostile name server can stall a lookup."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from noria.oracle.fetching.page import FetchError, Priority

LOOKUPS_MAX: Final = {Priority.FEED: 384, Priority.REQUEST: 64}
"""No lookup of this priority starts while so many are running."""


def system_lookup(name: str) -> list[str]:
    """Ask the system's resolver for a name's addresses, best first."""
    return [str(found[4][0]) for found in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)]


class Resolver:
    """Runs one blocking `lookup` for each name at a time. A stalled one does not delay the process's exit."""

    def __init__(self, lookup: Callable[[str], Sequence[str]]) -> None:
        self._lookup = lookup
        self._running: dict[str, asyncio.Future[Sequence[str]]] = {}

    async def resolve(self, name: str, priority: Priority) -> Sequence[str]:
        """Return at least one address, or raise `FetchError`."""
        if name not in self._running:
            if len(self._running) >= LOOKUPS_MAX[priority]:
                raise FetchError("rate", "too many names are being resolved: try again later")
            loop = asyncio.get_running_loop()
            threading.Thread(target=self._run, args=(name, loop), name="resolver", daemon=True).start()
            self._running[name] = loop.create_future()
        addresses = await asyncio.shield(self._running[name])
        if not addresses:
            raise FetchError("name", "the name cannot be resolved: check its spelling and the network")
        return addresses

    def _run(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        addresses: Sequence[str] = ()
        with suppress(OSError, UnicodeError):
            addresses = self._lookup(name)
        with suppress(RuntimeError):  # The loop has closed.
            loop.call_soon_threadsafe(lambda: self._running.pop(name).set_result(addresses))
