"""A short cut past HTTP parsing and ASGI, which cost more than most calls.

A client sends the same request line and headers again and again, except for the length. Once the application
has accepted such a head, it has accepted every later copy: the host, origin and content type are the same.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

REQUEST_BYTES_MAX: Final = 8_192
"""Longest request, with its head, that takes the short cut. So short a body needs no JSON limits."""
_KEY: Final = "noria.answer_now"
_HEAD: Final = re.compile(
    rb"(POST / HTTP/1\.1\r\n(?:[^\r\n]+\r\n)*?content-length: )[0-9]+\r\n", re.IGNORECASE
)
_NOT_PLAIN: Final = (b"origin", b"transfer-encoding", b"expect", b"upgrade")
"""With these headers, the response or the framing is not always the same."""
_RESPONSE: Final = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%b"

Answer = Callable[[bytes], bytes | None]
"""Takes a request's body, and returns the response's body or ``None`` if the application must run."""


def offer(scope: Mapping[str, Any], answer: Answer) -> None:
    """Let `answer` handle this connection's later requests with the same head."""
    if "state" in scope:
        scope["state"][_KEY] = answer


class RepeatedHead:
    """The bytes of an accepted head before and after the value of its length."""

    __slots__ = ("_after", "_answer", "_before")

    def __init__(self, before: bytes, after: bytes, answer: Answer) -> None:
        self._before, self._after, self._answer = before, after, answer

    @classmethod
    def of(cls, data: bytes, scope: Mapping[str, Any]) -> RepeatedHead | None:
        """Return the head with which `data` starts, if the application has offered an answer in its scope."""
        answer, found = scope["state"].get(_KEY), _HEAD.match(data)
        if answer is None or found is None or any(name in _NOT_PLAIN for name, _ in scope["headers"]):
            return None
        start = found.end() - 2
        return cls(found[1], data[start : data.index(b"\r\n\r\n", start) + 4], answer)

    def body(self, data: bytes) -> bytes | None:
        """Return the body if `data` is exactly one request with this head."""
        if len(data) > REQUEST_BYTES_MAX or not data.startswith(self._before):
            return None
        digits_start = len(self._before)
        digits_end = data.find(self._after, digits_start)
        body = data[digits_end + len(self._after) :]
        return body if digits_end >= 0 and data[digits_start:digits_end] == b"%d" % len(body) else None

    def respond(self, body: bytes) -> bytes | None:
        """Return the whole response, unless the application must run."""
        answer = self._answer(body)
        return None if answer is None else _RESPONSE % (len(answer), answer)


class Waiting(Protocol):
    """A connection that holds a request."""

    def respond(self) -> bytes | None:
        """Return the response, or handle the request in another way."""
        ...

    def send(self, response: bytes, now: float) -> None:
        """Write the response. `now` is the event loop's time."""
        ...


class Turn:
    """The connections whose requests have arrived in one turn of the event loop.

    All calls run before any response is written. A system call between two calls evicts the engine from the
    processor's caches, which makes each call about half as fast.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: list[Waiting] = []

    def join(self, connection: Waiting) -> None:
        """Answer the connection at the end of this turn."""
        if not self._waiting:
            self._loop.call_soon(self._answer)
        self._waiting.append(connection)

    def _answer(self) -> None:
        waiting, self._waiting = self._waiting, []
        responses = [connection.respond() for connection in waiting]
        now = self._loop.time()
        for connection, response in zip(waiting, responses, strict=True):
            if response is not None:
                connection.send(response, now)
