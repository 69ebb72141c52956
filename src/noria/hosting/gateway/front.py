"""The ASGI application that faces visitors. It limits and cleans their requests, and sends the responses."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from http import HTTPStatus
from ipaddress import ip_address, ip_network
from typing import Final

from starlette.types import Message, Receive, Scope, Send

from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.http_messages import (
    BODY_BYTES_MAX,
    HEADER_BYTES_MAX,
    HOP_HEADERS,
    Headers,
    HttpError,
    HttpRequest,
    HttpResponse,
)
from noria.network.config import Budget
from noria.network.rate_limit import RateLimit
from noria.primitives.types import MIB

BODY_SECONDS: Final = 30.0
"""The time to send a request's body, or to read one MiB of a response."""
HELD_BYTES_MAX: Final = 256 * MIB
"""The limit for all bodies in transit. Those of one piece always pass."""
_PIECE_BYTES: Final = 256 * 1024
_VISITORS_MAX: Final = 65_536
# WSGI cannot tell an underscore from a hyphen, so such a name could pass for another.
_DROPPED: Final = re.compile(
    HOP_HEADERS + rb"|content-length|expect|http2-settings|.*forwarded.*|.*-(real|client|connecting)-ip|.*_.*"
)
_PLAIN: Final = [(b"content-type", b"text/plain; charset=utf-8"), (b"x-content-type-options", b"nosniff")]
_BUSY: Final = "The gateway is busy with large transfers."


class Front:
    """Serves what `answer` returns. If it raises `HttpError`, the visitor gets a page of plain text."""

    def __init__(
        self, answer: Callable[[HttpRequest], Awaitable[HttpResponse]], settings: GatewaySettings
    ) -> None:
        self._answer = answer
        self._settings = settings
        self._rate = RateLimit(Budget(settings.rate, 10 * settings.rate), _VISITORS_MAX)
        self._held = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        body = bytearray()
        is_read = False
        try:
            name, headers, has_body = self._admit(scope)
            if has_body:
                await self._read(receive, body)
            is_read = True
            target = scope["raw_path"] + (b"?" + query if (query := scope["query_string"]) else b"")
            response = await self._answer(HttpRequest(name, scope["method"], target, headers, bytes(body)))
            if len(response.body) > max(_PIECE_BYTES, HELD_BYTES_MAX - self._held):
                raise HttpError(504, f"The request may have taken effect. {_BUSY}")
        except HttpError as error:
            response = _error_page(error, closes=not is_read)
        finally:
            self._held -= len(body)
        # One further piece is in transit at a time, and none is larger than the first.
        held = len(response.body) * (2 if response.rest else 1)
        self._held += held
        try:
            # uvicorn closes the connection of an incomplete response, so the visitor sees that it is short.
            with suppress(TimeoutError, HttpError):
                await _respond(receive, send, response)
        finally:
            self._held -= held

    def _admit(self, scope: Scope) -> tuple[str, Headers, bool]:
        """Return the application's name, the headers that it may see, and whether a body follows."""
        settings = self._settings
        given = scope["headers"]
        # The last value of a forwarding header is the one that the proxy has added.
        last: dict[bytes, bytes] = dict(given)
        visitor = scope["client"][0]
        scheme = b"http"
        if settings.proxy and _is_among(visitor, settings.proxy):
            with suppress(ValueError):
                forwarded = last.get(b"x-forwarded-for", b"").rpartition(b",")[2].partition(b"%")[0]
                visitor = str(ip_address(forwarded.strip().decode()))
            scheme = b"https" if last.get(b"x-forwarded-proto") == b"https" else b"http"
        if settings.rate and not self._rate.take(_subscriber(visitor)):
            raise HttpError(429, f"Your address may send {settings.rate} requests a second. Try again later.")
        size = (
            len(scope["raw_path"]) + len(scope["query_string"]) + sum(len(n) + len(v) + 4 for n, v in given)
        )
        if size > HEADER_BYTES_MAX:
            raise HttpError(431, "The address and the headers exceed 32 KiB. Delete this site's cookies.")
        hosts = [value for key, value in given if key == b"host"]
        coding = last.get(b"transfer-encoding")
        length = int(last.get(b"content-length", 0))
        has_body = coding is not None or length > 0
        if len(hosts) != 1 or scope["raw_path"][:1] != b"/" or scope["method"] == "CONNECT":
            raise HttpError(400, "A request needs one Host header and a path.")
        if (coding or b"chunked").strip().lower() != b"chunked":
            raise HttpError(400, "Send the body over plain HTTP/1.1, with a length or in chunks.")
        if (name := settings.name_at(hosts[0].decode("latin-1").strip())) is None:
            raise HttpError(404, f"This gateway serves each application at NAME.{settings.domain}.")
        if name in settings.block:
            raise HttpError(403, f"This gateway does not serve the application {name}.")
        headers = [pair for pair in given if not _DROPPED.fullmatch(pair[0])]
        headers += (b"x-forwarded-for", visitor.encode()), (b"x-forwarded-proto", scheme)
        return name, headers, has_body

    async def _read(self, receive: Receive, body: bytearray) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(BODY_SECONDS):
                size = 0
                while (message := await receive())["type"] == "http.request":
                    # Read past the limit, because many clients send all before they read a response.
                    size += len(piece := message["body"])
                    if size <= BODY_BYTES_MAX:
                        body += piece
                        self._held += len(piece)
                    if size > _PIECE_BYTES and self._held > HELD_BYTES_MAX:
                        raise HttpError(503, _BUSY)
                    if not message["more_body"] or size > 4 * BODY_BYTES_MAX:
                        if size > BODY_BYTES_MAX:
                            raise HttpError(413, "The request is larger than 2 MiB. Send less at once.")
                        return
        raise HttpError(408, f"The request did not arrive within {BODY_SECONDS:g} s.")


def _error_page(error: HttpError, *, closes: bool) -> HttpResponse:
    headers = [*_PLAIN, (b"cache-control", b"no-store")]
    if error.status in (429, 503):
        headers.append((b"retry-after", b"1"))
    if closes:
        headers.append((b"connection", b"close"))
    text = f"{error.status} {HTTPStatus(error.status).phrase}\n\n{error}\n"
    return HttpResponse(error.status, headers, text.encode(errors="replace"))


async def _respond(receive: Receive, send: Send, response: HttpResponse) -> None:
    headers = response.headers
    if response.status not in (204, 304) and all(name != b"content-length" for name, _ in headers):
        headers = [*headers, (b"content-length", b"%d" % len(response.body))]
    start = {"type": "http.response.start", "status": response.status, "headers": headers}
    await _send_body(send, response.body, start, has_more=bool(response.rest))
    if not response.rest:
        return
    # The owner pays for each piece, so stop when the visitor has left.
    left = asyncio.create_task(_disconnection(receive))
    try:
        for fetch in response.rest:
            if left.done():
                return
            await _send_body(send, await fetch(), has_more=fetch is not response.rest[-1])
    finally:
        left.cancel()


async def _disconnection(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


async def _send_body(send: Send, body: bytes, start: Message | None = None, *, has_more: bool) -> None:
    async with asyncio.timeout(BODY_SECONDS * (1 + len(body) // MIB)):
        if start:
            await send(start)
        while len(body) > _PIECE_BYTES:
            await send({"type": "http.response.body", "body": body[:_PIECE_BYTES], "more_body": True})
            body = memoryview(body)[_PIECE_BYTES:]  # type: ignore[assignment]
            # Yield, so that the transport can write and detect a stalled client.
            await asyncio.sleep(0)
        await send({"type": "http.response.body", "body": body, "more_body": has_more})


@lru_cache(1_024)
def _is_among(address: str, networks: tuple[str, ...]) -> bool:
    return any(ip_address(address) in ip_network(network) for network in networks)


@lru_cache(1_024)
def _subscriber(address: str) -> bytes:
    """Return the part of an address that one visitor cannot vary: in IPv6, the first 64 bits."""
    parsed = ip_address(address)
    return (getattr(parsed, "ipv4_mapped", None) or parsed).packed[:8]
