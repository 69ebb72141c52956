"""uvicorn's HTTP protocol, extended with limits on request headers."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import httptools
from uvicorn._types import ASGI3Application, ASGIReceiveCallable, ASGISendCallable, ASGISendEvent, Scope
from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from noria.rpc.http.corked import CorkedTransport

_TOO_LARGE: Final = (
    b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
)

_CHUNK_OVERHEAD: Final = 8
"""Upper bound on wire bytes per body byte in chunked encoding."""


class BoundedHttpProtocol(HttpToolsProtocol):
    """HTTP/1.1 over httptools, with size and time limits for request headers.

    A periodic sweep over all connections (`is_stuck`) enforces the time limit, which avoids a timer per
    request.
    """

    def __init__(
        self,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
        *,
        max_head_bytes: int,
        max_body_bytes: int,
        relays: bool = False,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._max_head_bytes = max_head_bytes
        self._max_request_bytes = max_head_bytes + _CHUNK_OVERHEAD * max_body_bytes
        self._relays = relays
        self._running: RequestResponseCycle | None = None
        self._in_head = True
        self._head_bytes = 0
        self._heads_in_data = 0
        self._request_bytes = 0
        self._head_since: float | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Start the time limit for the first request's headers."""
        super().connection_made(CorkedTransport(transport, self.loop))
        self._head_since = self.loop.time()

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell a relay's running request. uvicorn tells only the latest, which may wait behind it."""
        if self._running is not None and not self._running.response_complete:
            self._running.disconnected = True
            self._running.message_event.set()
        super().connection_lost(exc)

    def handle_websocket_upgrade(self) -> None:
        """Refuse during a relay's response, which would lose its flow control and never learn of the end."""
        if self._running is not None and not self._running.response_complete:
            self.transport.abort()
        else:
            super().handle_websocket_upgrade()

    def _start_asgi_task(self, cycle: RequestResponseCycle, app: ASGI3Application) -> None:
        if self._relays:
            self._running = cycle
        if cycle.scope["http_version"] != "1.1":
            app = without_chunks(app, cycle)
        super()._start_asgi_task(cycle, app)

    def data_received(self, data: bytes) -> None:
        """Feed the parser, and close the connection if the request exceeds a size limit."""
        was_in_head = self._in_head
        self._heads_in_data = 0
        self._parse(data)
        if not self._in_head:
            # Count wire bytes too, because the application never sees chunk framing or trailers.
            self._request_bytes += len(data)
            if self._request_bytes > self._max_request_bytes:
                self.transport.abort()
        # Bytes after the end of a request in the same read are not counted. The read size bounds them, and
        # the idle timeout closes the connection.
        elif was_in_head and not self._heads_in_data and self.parser is not None:
            self._head_bytes += len(data)
            if self._head_since is None:
                self._head_since = self.loop.time()
            if self._head_bytes > self._max_head_bytes and not self.transport.is_closing():
                self.transport.write(_TOO_LARGE)
                self.transport.close()

    def _parse(self, data: bytes | memoryview) -> None:
        """Replace uvicorn's `data_received`, which loses the body of a request with ``Upgrade: h2c``."""
        self._unset_keepalive_if_required()
        try:
            while data:
                try:
                    self.parser.feed_data(data)
                    return
                except httptools.HttpParserUpgrade as upgrade:
                    data = memoryview(data)[upgrade.args[0] :]
                if not self._declines_upgrade():
                    if self._should_upgrade():
                        self.handle_websocket_upgrade()
                    return
                self._parse_without_upgrade()
        except httptools.HttpParserError:
            self.send_400_response("Invalid HTTP request received.")

    def _declines_upgrade(self) -> bool:
        parser = self.parser
        return parser.should_upgrade() and parser.get_method() != b"CONNECT" and not self._should_upgrade()

    def _parse_without_upgrade(self) -> None:
        """Give the head to a new parser, because the old one takes what follows for another protocol."""
        line = b"%b %b HTTP/%b" % (
            self.parser.get_method(),
            self.url,
            self.parser.get_http_version().encode(),
        )
        headers = [b": ".join(header) for header in self.headers if header[0] != b"upgrade"]
        self.parser = httptools.HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_data_after_close=True)  # As uvicorn does.
        self.parser.feed_data(b"\r\n".join([line, *headers, b"", b""]))

    def on_headers_complete(self) -> None:
        """Start the request."""
        if self._declines_upgrade():
            return
        self._in_head = False
        self._heads_in_data += 1
        self._head_bytes = 0
        self._request_bytes = 0
        self._head_since = None
        super().on_headers_complete()
        # uvicorn appends trailers to this list, and the application must not take them for headers.
        self.headers = self.headers.copy()

    def on_body(self, body: bytes) -> None:
        """Take a piece of the body. A relay limits bodies itself, so only the bytes between pieces count."""
        if self._relays and self.cycle is not None and not self.cycle.response_complete:
            self._request_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        """Finish the body and expect the next request's headers."""
        self._in_head = True
        if not self._declines_upgrade():
            super().on_message_complete()

    def is_stuck(self, limit_seconds: float) -> bool:
        """Return whether receiving headers, or flushing a closing connection, has taken too long."""
        if self._head_since is None and self.transport.is_closing():
            self._head_since = self.loop.time()
        return self._head_since is not None and self.loop.time() - self._head_since > limit_seconds


# Responses without a length for HTTP/1.0 clients, such as nginx. uvicorn would send them in chunks.


def without_chunks(app: ASGI3Application, cycle: RequestResponseCycle) -> ASGI3Application:
    """Return an application whose response ends with its connection, unless it states a length.

    The client takes an orderly close for the end of such a body. A response that breaks off therefore ends
    with a reset.
    """
    transport = cycle.transport
    assert isinstance(transport, CorkedTransport)

    async def run(scope: Scope, receive: ASGIReceiveCallable, send: ASGISendCallable) -> None:
        has_length = True

        async def send_unchunked(message: ASGISendEvent) -> None:
            nonlocal has_length
            if message["type"] == "http.response.start":
                has_length = any(name.lower() == b"content-length" for name, _ in message.get("headers", ()))
                if not has_length:
                    cycle.chunked_encoding = False
                    cycle.keep_alive = False
                    transport.begin_unframed()
            elif message["type"] == "http.response.body" and not has_length:
                # uvicorn checks each piece against what remains of the length.
                cycle.expected_content_length = len(message.get("body", b""))
                if not message.get("more_body", False):
                    # Wait here as `send` would, because this task may be cancelled during that wait.
                    await cycle.flow.drain()
                    transport.end_unframed()
            await send(message)

        await app(scope, receive, send_unchunked)

    return run
