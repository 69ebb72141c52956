"""A blocking JSON-RPC client for the node whose chain is forked.

Providers put the user's key into the URL, so messages name only its scheme, host and port.
"""

from __future__ import annotations

import base64
import http.client
import io
import socket
import ssl
import threading
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import msgspec
import structlog
from msgspec import Raw

from noria._core import UpstreamFailure
from noria.primitives.json_limits import is_deep, is_simple
from noria.primitives.text import mask_unprintable

WAIT_SECONDS: Final = 20.0
"""Longest wait for one answer, including retries."""
ANSWER_BYTES_MAX: Final = 32 << 20
_PAUSE_FIRST_SECONDS: Final = 0.25
_BUSY_STATUSES: Final = (429, 502, 503, 504)
_BUSY_CODE: Final = 429
"""Some providers report their rate limit as a JSON-RPC error."""

_log = structlog.get_logger(__name__)


class UpstreamRefusal(UpstreamFailure):
    """The upstream node answered with a JSON-RPC error, which `error` holds."""

    def __init__(self, origin: str, error: ErrorObject) -> None:
        super().__init__(f"the forked node {origin} answers: {mask_unprintable(error.message[:300])}")
        self.error = error


class ErrorObject(msgspec.Struct, frozen=True):
    """A JSON-RPC error."""

    code: int
    message: str = ""
    data: Any = None


class _Answer(msgspec.Struct, frozen=True):
    id: Any = None
    result: Raw = Raw(b"null")
    error: ErrorObject | None = None


class _Busy(Exception):
    """An attempt failed for a reason that may pass."""


class _TimedReader(io.RawIOBase):
    """Reads until a deadline. A socket's own timeout starts again with every byte."""

    def __init__(self, source: socket.socket, deadline: float) -> None:
        self._socket, self._file, self._deadline = source, source.makefile("rb", buffering=0), deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        self._socket.settimeout(_seconds_until(self._deadline))
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()


class _TimedResponse(http.client.HTTPResponse):
    def __init__(self, source: socket.socket, *, method: str, deadline: float) -> None:
        super().__init__(source, method=method)
        self.fp.close()
        self.fp = io.BufferedReader(_TimedReader(source, deadline))


_answers: Final = msgspec.json.Decoder(_Answer | list[_Answer])


class UpstreamNode:
    """Sends requests over kept connections. Thread-safe.

    Attributes
    ----------
    origin
        The URL without its secrets.

    Raises
    ------
    UpstreamFailure
        If the URL is not an HTTP or HTTPS URL. A bare ``host:port`` means HTTP.
    """

    def __init__(self, url: str, *, wait_seconds: float = WAIT_SECONDS) -> None:
        url = url.strip()
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            host, port = parts.hostname, parts.port
        except ValueError:
            host = None
        if not host or parts.scheme not in ("http", "https") or not url.isascii() or len(url.split()) > 1:
            raise UpstreamFailure("the fork's URL must look like https://host/path or http://127.0.0.1:8545")
        self.origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._host, self._port = host, port or (443 if parts.scheme == "https" else 80)
        self._path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._tls = ssl.create_default_context() if parts.scheme == "https" else None
        self._headers = {"content-type": "application/json", "user-agent": "noria"}
        if parts.username is not None:
            login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            self._headers["authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        self._wait_seconds = wait_seconds
        self._idle: list[http.client.HTTPConnection] = []
        self._closed = threading.Event()
        self._has_answered = False
        self._takes_batches = True

    def close(self) -> None:
        """Close the idle connections, and end the retries of running requests."""
        self._closed.set()
        while self._idle:
            self._idle.pop().close()

    def ask(self, method: str, params: Sequence[Any] | Raw = ()) -> Raw:
        """Return the JSON of a result; raise `UpstreamRefusal` or another `UpstreamFailure`."""
        answer = self._post(_request(0, method, params))
        if isinstance(answer, list):
            raise UpstreamFailure(f"the forked node {self.origin} answers one request with a list")
        return self._result(answer)

    def ask_all(self, calls: Sequence[tuple[str, Sequence[Any]]]) -> list[Raw]:
        """Like `ask`, for several calls in one round trip if the node takes batches."""
        if self._takes_batches:
            answers = self._post([_request(index, *call) for index, call in enumerate(calls)])
            if isinstance(answers, list):
                by_id = {answer.id: answer for answer in answers if isinstance(answer.id, int)}
                if by_id.keys() == set(range(len(calls))):
                    return [self._result(by_id[index]) for index in range(len(calls))]
            self._takes_batches = False
        return [self.ask(*call) for call in calls]

    def _result(self, answer: _Answer) -> Raw:
        if answer.error is not None:
            raise UpstreamRefusal(self.origin, answer.error)
        return answer.result

    def _post(self, request: object) -> _Answer | list[_Answer]:
        body = msgspec.json.encode(request)
        deadline = time.monotonic() + self._wait_seconds
        # The first retry is immediate, because the node may have closed a kept connection.
        pause = 0.0
        while True:
            try:
                return self._attempt(body, deadline)
            except _Busy as busy:
                if time.monotonic() + pause >= deadline or self._closed.wait(pause):
                    raise UpstreamFailure(
                        f"the forked node {self.origin} gave no answer within {self._wait_seconds:g} s "
                        f"({busy}): try again, or use another node"
                    ) from None
                if pause:
                    _log.warning("fork_request_repeated", node=self.origin, reason=str(busy))
            pause = max(2 * pause, _PAUSE_FIRST_SECONDS)

    def _attempt(self, body: bytes, deadline: float) -> _Answer | list[_Answer]:
        try:
            status, text = self._exchange(body, deadline)
        except (OSError, UnicodeError, http.client.HTTPException) as error:
            # The text of an `HTTPException` can quote the URL's path.
            reason = getattr(error, "strerror", None) or type(error).__name__
            if self._has_answered or isinstance(error, TimeoutError):
                raise _Busy(reason) from None
            raise UpstreamFailure(f"cannot reach the node {self.origin} ({reason}): check the URL") from None
        if status in _BUSY_STATUSES:
            raise _Busy(f"HTTP {status}")
        try:
            if not is_simple(text) and is_deep(text):
                raise RecursionError
            answers: _Answer | list[_Answer] | None = _answers.decode(text)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            answers = None
        if answers is None or (status != 200 and answers == _Answer()):
            raise UpstreamFailure(
                f"{self.origin} answers with HTTP {status} and no JSON-RPC: check the URL and its key"
            )
        self._has_answered = True
        for answer in answers if isinstance(answers, list) else [answers]:
            if answer.error is not None and answer.error.code == _BUSY_CODE:
                raise _Busy("rate limit")
        return answers

    def _exchange(self, body: bytes, deadline: float) -> tuple[int, bytes]:
        connection = self._connection()
        try:
            connection.timeout = _seconds_until(deadline)
            if connection.sock is not None:
                connection.sock.settimeout(connection.timeout)
            connection.response_class = partial(_TimedResponse, deadline=deadline)  # type: ignore[assignment]
            connection.request("POST", self._path, body, self._headers)
            with connection.getresponse() as response:
                text = response.read(ANSWER_BYTES_MAX + 1)
                if len(text) > ANSWER_BYTES_MAX:
                    raise UpstreamFailure(
                        f"{self.origin} sends more than {ANSWER_BYTES_MAX} bytes: ask for less"
                    )
                if response.length:
                    raise http.client.IncompleteRead(b"")
        except BaseException:
            connection.close()
            raise
        self._idle.append(connection)
        if self._closed.is_set():
            self.close()
        return response.status, text

    def _connection(self) -> http.client.HTTPConnection:
        try:
            return self._idle.pop()
        except IndexError:
            if self._tls is None:
                return http.client.HTTPConnection(self._host, self._port)
            return http.client.HTTPSConnection(self._host, self._port, context=self._tls)


def _request(number: int, method: str, params: Sequence[Any] | Raw) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}


def _seconds_until(deadline: float) -> float:
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left
