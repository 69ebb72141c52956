"""uvicorn's HTTP protocol, extended with limits on request headers and a short cut for repeated ones."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.server import ServerState

from noria.rpc.corked import CorkedTransport
from noria.rpc.repeated_head import REQUEST_BYTES_MAX, RepeatedHead, Turn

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
        turn: Turn,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._max_head_bytes = max_head_bytes
        self._max_request_bytes = max_head_bytes + _CHUNK_OVERHEAD * max_body_bytes
        self._in_head = True
        self._head_bytes = 0
        self._heads_in_data = 0
        self._request_bytes = 0
        self._head_since: float | None = None
        self._in_request = False
        self._last_request: tuple[bytes, Any] | None = None
        self._repeated: RepeatedHead | None = None
        self._turn = turn
        self._held: tuple[bytes, bytes] | None = None
        self._answered_at = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Start the time limit for the first request's headers."""
        self._write_now = transport.write
        self._corked = CorkedTransport(transport, self.loop)
        super().connection_made(self._corked)
        self._head_since = self.loop.time()

    def data_received(self, data: bytes) -> None:
        """Hold a request with a repeated head for the end of this turn, or else parse the data."""
        if self._held is not None:
            held, self._held = self._held[0], None
            self._parse(held)
        is_idle = not self._in_request and (self.cycle is None or self.cycle.response_complete)
        if is_idle and self._last_request is not None:
            self._repeated = RepeatedHead.of(*self._last_request) or self._repeated
            self._last_request = None
        if is_idle and self._repeated is not None and (body := self._repeated.body(data)) is not None:
            self._held = data, body
            self._turn.join(self)
            return
        self._parse(data)
        if is_idle and self._heads_in_data == 1 and len(data) <= REQUEST_BYTES_MAX and self.cycle is not None:
            self._last_request = data, self.cycle.scope

    def respond(self) -> bytes | None:
        """Return the response to the held request, or pass that request to the application."""
        if self._held is None or self._repeated is None or self.parser is None:
            return None
        (data, body), self._held = self._held, None
        may_write = not self.flow.write_paused and self._corked.is_flushed()
        response = self._repeated.respond(body) if may_write else None
        if response is None:
            self._parse(data)
        return response

    def send(self, response: bytes, now: float) -> None:
        """Write the result of `respond`."""
        self._write_now(response)
        self._answered_at = now

    def timeout_keep_alive_handler(self) -> None:
        """Close an idle connection. The short cut only notes the time, because renewing a timer is slow."""
        left = self._answered_at + self.timeout_keep_alive - self.loop.time()
        if left > 0:
            self.timeout_keep_alive_task = self.loop.call_later(left, self.timeout_keep_alive_handler)
        else:
            super().timeout_keep_alive_handler()

    def _parse(self, data: bytes) -> None:
        """Feed the parser, and close the connection if the request exceeds a size limit."""
        was_in_head = self._in_head
        self._heads_in_data = 0
        super().data_received(data)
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

    def on_message_begin(self) -> None:
        """Note that the following data belongs to this request."""
        self._in_request = True
        super().on_message_begin()

    def on_headers_complete(self) -> None:
        """Start the request."""
        self._in_head = False
        self._heads_in_data += 1
        self._head_bytes = 0
        self._request_bytes = 0
        self._head_since = None
        super().on_headers_complete()

    def on_message_complete(self) -> None:
        """Finish the body and expect the next request's headers."""
        self._in_head, self._in_request = True, False
        super().on_message_complete()

    def is_stuck(self, limit_seconds: float) -> bool:
        """Return whether receiving headers, or flushing a closing connection, has taken too long."""
        if self._head_since is None and self.transport.is_closing():
            self._head_since = self.loop.time()
        return self._head_since is not None and self.loop.time() - self._head_since > limit_seconds


def bounded(max_head_bytes: int, max_body_bytes: int) -> Callable[..., asyncio.Protocol]:
    """Return a protocol factory for uvicorn, in the running event loop."""
    turn = Turn(asyncio.get_running_loop())

    def protocol(**arguments: Any) -> asyncio.Protocol:
        return BoundedHttpProtocol(
            **arguments, max_head_bytes=max_head_bytes, max_body_bytes=max_body_bytes, turn=turn
        )

    return protocol
