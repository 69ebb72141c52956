"""An HTTP server for any ASGI application, in the running event loop and with limits on its clients."""

from __future__ import annotations

import asyncio
import errno
import math
import socket
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import uvicorn
from starlette.types import ASGIApp
from uvicorn._types import ASGIReceiveEvent, ASGISendEvent
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.concurrency.room import BufferBudget
from noria.primitives.errors import Error
from noria.rpc.config import RpcConfig
from noria.rpc.http.fast_path import protocols
from noria.rpc.http.protocol import BoundedHttpProtocol

PONG_SECONDS: Final = 60.0
"""How long a visitor may neither answer a ping nor move a byte."""


# uvicorn's WebSocket protocol for a relay, whose messages are large and whose visitors may be slow.


class RelayedWebSocketProtocol(WebSocketsSansIOProtocol):
    """A WebSocket connection of a relay or a public server, whose visitor may be slow.

    All such connections share one limit on memory, the `room`. A pong can wait behind a long message, so a
    connection stays open without it for as long as bytes move.
    """

    def __init__(self, *, room: BufferBudget, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.ping_timeout = PONG_SECONDS
        self._room = room
        self._unread = 0
        self._moves = 0
        self._mark = (0, 0)
        self._marked_at: float | None = None

    def data_received(self, data: bytes) -> None:
        """Count the bytes of messages that the application has not taken."""
        self._unread += len(data)
        super().data_received(data)
        if not self.frames and self.queue.empty():
            self._unread = len(self.conn.reader.buffer)
        if self.writable.is_set():
            self._moves += 1
        self._count()

    async def receive(self) -> ASGIReceiveEvent:
        """Return the next message."""
        message = await super().receive()
        if self.queue.empty():
            self._unread = len(self.conn.reader.buffer) + sum(map(len, self.frames))
            self._count()
        return message

    async def send(self, message: ASGISendEvent) -> None:
        """Wait until the visitor has taken the earlier messages, and queue this one."""
        await super().send(message)
        # The transport gets the bytes in the next turn of the loop.
        self.loop.call_soon(self._count)

    def resume_writing(self) -> None:
        """Note that the visitor has read."""
        super().resume_writing()
        self._moves += 1
        self._count()

    def connection_lost(self, exc: Exception | None) -> None:
        """Give the memory back."""
        super().connection_lost(exc)
        self._count()

    def send_keepalive_ping(self) -> None:
        """Ask whether the visitor is still there."""
        super().send_keepalive_ping()
        self._has_moved()

    def keepalive_timeout(self) -> None:
        """End the connection, unless it moves, or the pong may be among what the relay has yet to read."""
        if self._has_moved() or self.read_paused:
            self.pong_timer = self.loop.call_later(PONG_SECONDS, self.keepalive_timeout)
        else:
            self.transport.abort()

    def is_stuck(self, limit_seconds: float) -> bool:
        """Return whether a closing connection has flushed nothing for too long."""
        if not self.transport.is_closing():
            return False
        if self._has_moved() or self._marked_at is None:
            self._marked_at = self.loop.time()
        return self.loop.time() - self._marked_at > limit_seconds

    def _has_moved(self) -> bool:
        before = self._mark
        self._mark = self._moves, self.transport.get_write_buffer_size()
        return self._mark[0] > before[0] or self._mark[1] < before[1]

    def _count(self) -> None:
        size = 0 if self.disconnected else self._unread + self.transport.get_write_buffer_size()
        self._room.hold(self._evict, size)

    def _evict(self) -> None:
        self.transport.abort()


_BACKLOG: Final = 1_024
_SWEPT: Final = (BoundedHttpProtocol, RelayedWebSocketProtocol)


class CannotListen(Error, OSError):
    """The server cannot bind its address."""


class HttpServer:
    """Serves `app` at the address in `config`. Call `bind`, `start` and `stop`, in this order.

    If it `relays` other servers' connections, `app` must limit request bodies itself, and its WebSockets
    share ``max_buffered_bytes``.
    """

    def __init__(
        self,
        app: ASGIApp,
        config: RpcConfig,
        on_sweep: Callable[[], object] = lambda: None,
        *,
        relays: bool = False,
    ) -> None:
        self._app = app
        self._config = config
        self._on_sweep = on_sweep
        self._relays = relays
        self._socket: socket.socket | None = None
        self._server: uvicorn.Server | None = None
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def port(self) -> int:
        """The bound port."""
        if self._socket is None:
            raise RuntimeError("the server is not running")
        port: int = self._socket.getsockname()[1]
        return port

    @property
    def is_serving(self) -> bool:
        """Whether the server has started and is not stopping."""
        return self._server is not None

    def bind(self) -> None:
        """Take the port, or raise `CannotListen`."""
        self._socket = _listen(self._config.host, self._config.port)
        if self._relays:
            # Connections inherit this. Nothing else notices that a quiet stream's visitor has vanished.
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    async def start(self) -> None:
        """Serve until `stop`."""
        assert self._socket is not None
        # Avoid `uvicorn.Server.serve`, which installs process-wide signal handlers.
        self._server = uvicorn.Server(self._uvicorn_config())
        self._server.config.load()
        self._server.lifespan = self._server.config.lifespan_class(self._server.config)
        await self._server.startup(sockets=[self._socket])
        # uvicorn's `main_loop` would wake ten times a second, to renew default headers that are all off.
        self._tasks = [asyncio.create_task(self._sweep(), name="rpc-sweep")]

    async def stop(self) -> None:
        """Stop listening, let requests in progress finish within the time limit, end all connections."""
        if self._server is None or self._socket is None:
            return
        server = self._server
        listener = self._socket
        self._server = None
        await stop_tasks(self._tasks)
        await self._end_connections(server)
        listener.close()
        self._socket = None

    async def _end_connections(self, server: uvicorn.Server) -> None:
        # Like `uvicorn.Server.shutdown`, but without polling.
        for listening in server.servers:
            listening.close()
        state = server.server_state
        for connection in list(state.connections):
            connection.shutdown()
        if state.tasks:
            _, late = await asyncio.wait(list(state.tasks), timeout=self._config.shutdown_seconds)
            await stop_tasks(late)
        for connection in list(state.connections):
            connection.transport.abort()

    def _uvicorn_config(self) -> uvicorn.Config:
        config = self._config
        relayed = partial(RelayedWebSocketProtocol, room=BufferBudget(config.max_buffered_bytes))
        # Strangers' WebSockets, too, need one limit on what they hold together.
        shares_room = self._relays or config.is_public
        return uvicorn.Config(
            self._app,
            interface="asgi3",
            http=protocols(config.max_header_bytes, config.max_body_bytes, relays=self._relays),  # type: ignore[arg-type] # any factory of protocols will do
            ws=relayed if shares_room else "websockets-sansio",  # type: ignore[arg-type]
            ws_max_size=config.max_websocket_message_bytes,
            # Compression would let a small message grow in memory, and costs more than it saves.
            ws_per_message_deflate=False,
            lifespan="off",
            log_config=None,
            # uvicorn logs client errors at lower levels. The dispatcher logs server faults.
            log_level="critical",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=False,
            # uvicorn's limit is exclusive.
            limit_concurrency=config.max_connections + 1,
            timeout_keep_alive=math.ceil(config.idle_connection_seconds),
        )

    async def _sweep(self) -> None:
        """Periodically close stalled connections and call `on_sweep`."""
        limit = self._config.header_seconds
        while self._server is not None:
            await asyncio.sleep(min(limit / 2, 5.0))
            self._on_sweep()
            for connection in list(self._server.server_state.connections if self._server else ()):
                if isinstance(connection, _SWEPT) and connection.is_stuck(limit):
                    connection.transport.abort()


def check_address(host: str, port: int) -> None:
    """Raise `CannotListen` unless a server could listen on this address now."""
    _listen(host, port).close()


def _listen(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.create_server((host, port), family=family, backlog=_BACKLOG)
    except OSError as error:
        reasons = {
            errno.EADDRINUSE: "the port is taken by another program; choose another one, or 0 for any",
            errno.EACCES: "this user may not listen there; choose a port above 1023",
            errno.EADDRNOTAVAIL: "this machine has no such address",
        }
        reason = reasons.get(error.errno or 0, error.strerror or str(error))
        raise CannotListen(error.errno, f"cannot listen on {host}:{port}: {reason}") from error
    listener.setblocking(False)
    return listener
