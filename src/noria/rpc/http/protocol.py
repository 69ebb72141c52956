"""uvicorn's HTTP protocol, extended with limits on request headers."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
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
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._max_head_bytes = max_head_bytes
        self._max_request_bytes = max_head_bytes + _CHUNK_OVERHEAD * max_body_bytes
        self._in_head = True
        self._head_bytes = 0
        self._heads_in_data = 0
        self._request_bytes = 0
        self._head_since: float | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Start the time limit for the first request's headers."""
        super().connection_made(CorkedTransport(transport, self.loop))
        self._head_since = self.loop.time()

    def data_received(self, data: bytes) -> None:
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

    def on_headers_complete(self) -> None:
        """Start the request."""
        self._in_head = False
        self._heads_in_data += 1
        self._head_bytes = 0
        self._request_bytes = 0
        self._head_since = None
        super().on_headers_complete()
        # uvicorn appends trailers to this list, and the application must not take them for headers.
        self.headers = self.headers.copy()

    def on_message_complete(self) -> None:
        """Finish the body and expect the next request's headers."""
        self._in_head = True
        super().on_message_complete()

    def is_stuck(self, limit_seconds: float) -> bool:
        """Return whether receiving headers, or flushing a closing connection, has taken too long."""
        if self._head_since is None and self.transport.is_closing():
            self._head_since = self.loop.time()
        return self._head_since is not None and self.loop.time() - self._head_since > limit_seconds
