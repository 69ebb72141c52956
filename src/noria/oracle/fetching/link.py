"""A TCP connection to a server, direct or through a proxy."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Final, cast

from noria.oracle.fetching.page import FetchError
from noria.primitives.internet.http_proxy import (
    PROXY_HEAD_BYTES_MAX,
    Proxy,
    answer_status,
    final_answer,
    tunnel_request,
)

READ_BYTES: Final = 64 << 10


class Link(asyncio.Protocol):
    """A byte stream for one reader. Unlike asyncio's streams, it tells whether unread bytes have arrived."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._unread = bytearray()
        self._changed = asyncio.Event()
        self._has_ended = self._is_broken = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Keep bytes for `read`, and stop receiving while there are enough."""
        self._unread += data
        if len(self._unread) >= READ_BYTES:
            self._transport.pause_reading()
        self._changed.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """Note the end of the stream."""
        self._has_ended = True
        self._is_broken = exc is not None
        self._changed.set()

    @property
    def is_quiet(self) -> bool:
        """Whether the connection is open and has nothing to read."""
        return not (self._unread or self._has_ended)

    async def read(self) -> bytes:
        """Return the next bytes, or none at the end of the stream. Raise `FetchError` after a reset."""
        while self.is_quiet:
            self._changed.clear()
            self._transport.resume_reading()
            await self._changed.wait()
        if self._is_broken and not self._unread:
            raise FetchError("truncated", "the connection broke before the page was complete: try again")
        data = bytes(self._unread[:READ_BYTES])
        del self._unread[:READ_BYTES]
        return data

    def write(self, data: bytes) -> None:
        """Send bytes. `read` reports a failure."""
        if data and not self._transport.is_closing():
            self._transport.write(data)

    def close(self) -> None:
        """End the connection without waiting for the server."""
        self._transport.abort()


Connector = Callable[[str, int], Awaitable[Link]]


async def connect_tcp(host: str, port: int) -> Link:
    """Open a connection, or raise `OSError`."""
    return (await asyncio.get_running_loop().create_connection(Link, host, port))[1]


async def open_link(endpoint: tuple[str, int], proxy: Proxy | None, connect: Connector) -> Link:
    """Connect to a checked IP address, or to a name through a proxy that resolves it. Raise `FetchError`."""
    try:
        link = await connect(*(endpoint if proxy is None else (proxy.host, proxy.port)))
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno and error.errno > 0 else "no address works"
        if proxy is None:
            raise FetchError(
                "connection", f"cannot connect ({reason}): check that the server runs"
            ) from error
        raise FetchError("proxy", f"cannot reach the proxy ({reason}): check oracle_proxy") from error
    if proxy is not None:
        try:
            await _tunnel(link, tunnel_request(proxy, *endpoint))
        except BaseException:
            link.close()
            raise
    return link


async def _tunnel(link: Link, request: bytes) -> None:
    link.write(request)
    received = head = b""
    while b"\r\n\r\n" not in head and len(received) <= PROXY_HEAD_BYTES_MAX and (data := await link.read()):
        received += data
        head = final_answer(received)
    status = answer_status(head)
    if status is not None and status // 100 != 2:
        raise FetchError("proxy", f"the proxy answered with status {status}: check oracle_proxy")
    if status is None or head.find(b"\r\n\r\n") != len(head) - 4:
        raise FetchError("proxy", "the proxy's answer is malformed: check that oracle_proxy is an HTTP proxy")
