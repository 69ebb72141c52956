"""Blocking HTTP requests with a total deadline and a size limit."""

from __future__ import annotations

import base64
import io
import socket
import time
from collections.abc import Mapping
from functools import partial
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import SplitResult, unquote

from noria.primitives.system.certificates import tls_context


class HttpPoster:
    """A thread-safe HTTP client for one server, which keeps its connections open between requests.

    An HTTPS connection goes through a tunnel of the HTTP server `proxy`, if there is one.
    """

    def __init__(
        self, url: SplitResult, headers: Mapping[str, str], proxy: SplitResult | None = None
    ) -> None:
        self._proxy = proxy
        self._tls = tls_context() if url.scheme == "https" else None
        self._host = url.hostname or ""
        self._port = url.port or (443 if self._tls else 80)
        self._headers = headers
        self._idle: list[HTTPConnection] = []
        self._is_closed = False

    def close(self) -> None:
        """Close the idle connections, and the others when their requests end."""
        self._is_closed = True
        while self._idle:
            self._idle.pop().close()

    def post(self, path: str, body: bytes, deadline: float, bytes_max: int) -> tuple[HTTPResponse, bytes]:
        """Return a response and its body, cut one byte beyond `bytes_max`. `deadline` is a monotonic time.

        The response's ``length`` counts the announced bytes that were not read.
        Raise `TimeoutError`, another `OSError` or `http.client.HTTPException`.
        """
        return self._request("POST", path, body, deadline, bytes_max)

    def get(self, path: str, deadline: float, bytes_max: int) -> tuple[HTTPResponse, bytes]:
        """Send a GET request. Everything else is as for `post`."""
        return self._request("GET", path, None, deadline, bytes_max)

    def _request(
        self, method: str, path: str, body: bytes | None, deadline: float, bytes_max: int
    ) -> tuple[HTTPResponse, bytes]:
        connection = self._connection()
        try:
            connection.timeout = _seconds_until(deadline)
            if connection.sock is not None:
                connection.sock.settimeout(connection.timeout)
            connection.response_class = partial(_TimedResponse, deadline=deadline)  # type: ignore[assignment]
            connection.request(method, path, body, self._headers)
            with connection.getresponse() as response:
                text = response.read(bytes_max + 1)
        except BaseException:
            connection.close()
            raise
        # A connection with an unread body cannot carry another request.
        if len(text) > bytes_max or response.length:
            connection.close()
        else:
            self._idle.append(connection)
        # Another thread may have called `close` while this connection was in use.
        if self._is_closed:
            self.close()
        return response, text

    def _connection(self) -> HTTPConnection:
        try:
            return self._idle.pop()
        except IndexError:
            return self._new_connection()

    def _new_connection(self) -> HTTPConnection:
        if self._tls is None:
            return HTTPConnection(self._host, self._port)
        if (proxy := self._proxy) is None:
            return HTTPSConnection(self._host, self._port, context=self._tls)
        headers = {}
        if proxy.username:
            login = unquote(f"{proxy.username}:{proxy.password or ''}").encode()
            headers["Proxy-Authorization"] = f"Basic {base64.b64encode(login).decode()}"
        connection = HTTPSConnection(proxy.hostname or "", proxy.port or 80, context=self._tls)
        connection.set_tunnel(self._host, self._port, headers)
        return connection


def request_path(url: SplitResult) -> str:
    """Return the path and query of a URL."""
    return (url.path or "/") + (f"?{url.query}" if url.query else "")


class _TimedReader(io.RawIOBase):
    """A socket's reader with one deadline. The socket's own timeout starts again with every byte."""

    def __init__(self, source: socket.socket, deadline: float) -> None:
        self._socket = source
        self._file = source.makefile("rb", buffering=0)
        self._deadline = deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        self._socket.settimeout(_seconds_until(self._deadline))
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()


class _TimedResponse(HTTPResponse):
    """An HTTP response whose headers and body must all arrive before one deadline."""

    def __init__(self, source: socket.socket, *, method: str, deadline: float) -> None:
        super().__init__(source, method=method)
        self.fp.close()
        self.fp = io.BufferedReader(_TimedReader(source, deadline))


def _seconds_until(deadline: float) -> float:
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left
