"""HTTP connections, and those that are kept for a later request."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final, NamedTuple

from noria import _core
from noria.oracle.fetching.link import Link
from noria.oracle.fetching.target import Target

KEPT_MAX: Final = 128
IDLE_SECONDS: Final = 70.0
"""Long enough for a feed with one round a minute."""
LIFE_SECONDS: Final = 600.0
"""After this time, the name is resolved and the certificate is checked again."""


class Response(NamedTuple):
    """The result of `noria._core.HttpSession.receive`, with an enclave's evidence if there is any."""

    status: int
    date: int
    age_seconds: int
    retry_seconds: int
    certificate: bytes
    content: bytes
    is_reusable: bool
    evidence: bytes = b""


@dataclass(frozen=True, slots=True, eq=False)
class Connection:
    """A session on a link. `opened_at` is the event loop's time."""

    target: Target
    endpoint: tuple[str, int]
    link: Link
    session: _core.HttpSession
    opened_at: float

    async def exchange(self, request: bytes) -> Response:
        """Send a request and read its response, or raise `HttpError` or `FetchError`."""
        self.session.request(request)
        while True:
            self.link.write(self.session.take_output())
            if (fields := self.session.receive(await self.link.read())) is not None:
                return Response(*fields)


class KeptConnections:
    """Idle connections. Each serves only the name for which its certificate was checked."""

    def __init__(self) -> None:
        self._idle: dict[Connection, asyncio.TimerHandle] = {}
        self._is_closed = False

    def take(self, target: Target) -> Connection | None:
        """Remove and return the newest connection to the target's server."""
        for connection in reversed(self._idle):
            other = connection.target
            is_same = (other.host, other.port, other.is_tls) == (target.host, target.port, target.is_tls)
            if is_same and connection.link.is_quiet:
                self._idle.pop(connection).cancel()
                return connection
        return None

    def keep(self, connection: Connection) -> None:
        """Keep a connection until it is taken, too old or displaced."""
        loop = asyncio.get_running_loop()
        seconds = min(IDLE_SECONDS, connection.opened_at + LIFE_SECONDS - loop.time())
        if self._is_closed or seconds <= 0:
            connection.link.close()
            return
        self._idle[connection] = loop.call_later(seconds, self._drop, connection)
        if len(self._idle) > KEPT_MAX:
            self._drop(next(iter(self._idle)))

    def close(self) -> None:
        """Close all connections, and keep no more."""
        self._is_closed = True
        for connection in list(self._idle):
            self._drop(connection)

    def _drop(self, connection: Connection) -> None:
        self._idle.pop(connection).cancel()
        connection.link.close()
