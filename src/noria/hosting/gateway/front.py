"""The ASGI application that faces visitors. It limits and cleans their requests, and sends the responses."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote

from starlette.types import Message, Receive, Scope, Send

from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.gateway.streams import (
    LOGIN_PATH,
    PRIVATE_PAGE,
    RequestHead,
    StreamingBackend,
    origin_of,
    refuse_websocket,
    without_logins,
)
from noria.hosting.http_messages import (
    BODY_BYTES_MAX,
    HEADER_BYTES_MAX,
    HOP_HEADERS,
    HttpError,
    HttpRequest,
    HttpResponse,
)
from noria.network.config import Budget
from noria.network.rate_limit import RateLimit
from noria.primitives.http.proxies import forwarded_address, is_among, subscriber
from noria.primitives.types import MIB

BODY_SECONDS: Final = 30.0
"""The time to send a request's body, or to read one MiB of a response."""
HELD_BYTES_MAX: Final = 256 * MIB
"""The limit for all bodies in transit. Those of one piece always pass."""
BURST_SECONDS: Final = 100
"""For how long a visitor may save requests up.

The default rate then allows 1,000 at once. A notebook's page has some hundreds of files, and a reload asks
for each of them again.
"""
STREAMS_MAX: Final = 256
"""The open requests and WebSockets to native services of one visitor without a login."""
_LAST_PAGE_SECONDS: Final = 1.0
"""A short page leaves at once, and a visitor that does not read must not delay a stop."""
_PIECE_BYTES: Final = 256 * 1024
_VISITORS_MAX: Final = 65_536
_VISITOR_IPV6_BITS: Final = 64
# WSGI cannot tell an underscore from a hyphen, so such a name could pass for another.
_DROPPED: Final = re.compile(
    HOP_HEADERS + rb"|content-length|expect|http2-settings|.*forwarded.*|.*-(real|client|connecting)-ip|.*_.*"
)
_PLAIN: Final = [(b"content-type", b"text/plain; charset=utf-8"), (b"x-content-type-options", b"nosniff")]
_BUSY: Final = "The gateway is busy with large transfers."
_STOPPING: Final = "The gateway is stopping. The request may have taken effect. Check before you repeat it."


class Front:
    """The ASGI application that faces visitors. It limits and cleans each request, and passes it to `answer`.

    If that raises `HttpError`, the visitor gets a page of plain text.

    `streams` takes the requests and WebSockets of native services.
    """

    def __init__(
        self,
        answer: Callable[[HttpRequest], Awaitable[HttpResponse]],
        settings: GatewaySettings,
        streams: StreamingBackend | None = None,
    ) -> None:
        self._answer = answer
        self._settings = settings
        self._streams = streams
        self._rate = RateLimit(Budget(settings.rate, BURST_SECONDS * settings.rate), _VISITORS_MAX)
        self._streaming = Counter[str]()
        self._held = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            await self._upgrade(scope, receive, send)
            return
        has_begun = False

        async def send_and_note(message: Message) -> None:
            nonlocal has_begun
            has_begun = True
            await send(message)

        try:
            await self._serve(scope, receive, send_and_note)
        except asyncio.CancelledError:
            # A stopping server cancels its late requests, and would answer them with a bare status 500.
            if not has_begun:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_LAST_PAGE_SECONDS):
                        await _respond(receive, send, _error_page(HttpError(504, _STOPPING), closes=True))
            raise

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        body = bytearray()
        is_read = False
        try:
            arrival = self._admit(scope)
            is_read = not arrival.has_body
            upload = _Upload(receive, has_more=arrival.has_body)
            try:
                if await self._stream(arrival, scope, upload.receive, send):
                    return
            except HttpError as error:
                if error.status != 408:
                    await upload.discard()
                is_read = not upload.has_more
                raise
            if arrival.has_body:
                await self._read(receive, body)
            is_read = True
            if arrival.path == LOGIN_PATH:
                raise HttpError(404, f"{arrival.name} is no native service, so it needs no login.")
            request = HttpRequest(arrival.name, arrival.method, arrival.target, arrival.headers, bytes(body))
            response = await self._answer(request)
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

    async def _upgrade(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            if not (self._streams and await self._stream(self._admit(scope), scope, receive, send)):
                await send({"type": "websocket.close"})
        except HttpError as error:
            await refuse_websocket(send, _error_page(error, closes=False))

    async def _stream(self, arrival: RequestHead, scope: Scope, receive: Receive, send: Send) -> bool:
        """Serve a request to a native service, or return False."""
        if self._streams is None or not await self._streams.is_native(arrival.name):
            return False
        visitor = subscriber(arrival.address, _VISITOR_IPV6_BITS)
        is_limited = self._settings.rate and not self._streams.is_logged_in(arrival)
        if is_limited and self._streaming[visitor] >= STREAMS_MAX:
            raise HttpError(429, f"Your address may have {STREAMS_MAX} requests open. Close some pages.")
        self._streaming[visitor] += 1
        try:
            await self._streams.serve(arrival, scope, receive, send)
        finally:
            self._streaming[visitor] -= 1
            if not self._streaming[visitor]:
                del self._streaming[visitor]
        return True

    def _admit(self, scope: Scope) -> RequestHead:
        """Return a request's head as its application may see it. Refused requests count against the rate."""
        settings = self._settings
        # The last value of a forwarding header is the one that the proxy has added.
        last: dict[bytes, bytes] = dict(scope["headers"])
        visitor = scope["client"][0]
        scheme = "http"
        if settings.proxy and is_among(visitor, settings.proxy):
            visitor = forwarded_address(scope["headers"]) or visitor
            scheme = "https" if last.get(b"x-forwarded-proto") == b"https" else "http"
        try:
            arrival = self._clean(scope, last, visitor, scheme)
        except HttpError:
            self._count(visitor)
            raise
        if not (self._streams and self._streams.is_logged_in(arrival)):
            self._count(visitor)
        return arrival

    def _count(self, visitor: str) -> None:
        rate = self._settings.rate
        if rate and not self._rate.take(subscriber(visitor, _VISITOR_IPV6_BITS)):
            message = f"Your address may send {rate} requests a second. Try again later."
            raise HttpError(429, message, retry_seconds=1)

    def _clean(self, scope: Scope, last: dict[bytes, bytes], visitor: str, scheme: str) -> RequestHead:
        settings = self._settings
        given = scope["headers"]
        method = scope.get("method", "GET")
        size = (
            len(scope["raw_path"]) + len(scope["query_string"]) + sum(len(n) + len(v) + 4 for n, v in given)
        )
        if size > HEADER_BYTES_MAX:
            raise HttpError(431, "The address and the headers exceed 32 KiB. Delete this site's cookies.")
        hosts = [value for key, value in given if key == b"host"]
        coding = last.get(b"transfer-encoding")
        if len(hosts) != 1 or scope["raw_path"][:1] != b"/" or method == "CONNECT":
            raise HttpError(400, "A request needs one Host header and a path.")
        if (coding or b"chunked").strip().lower() != b"chunked":
            raise HttpError(400, "Send the body over plain HTTP/1.1, with a length or in chunks.")
        host = hosts[0].decode("latin-1").strip()
        if (name := settings.name_at(host)) is None:
            raise HttpError(404, f"This gateway serves each application at NAME.{settings.domain}.")
        if name in settings.block:
            raise HttpError(403, f"This gateway does not serve the application {name}.")
        headers, logins = without_logins([pair for pair in given if not _DROPPED.fullmatch(pair[0])])
        headers += (b"x-forwarded-for", visitor.encode()), (b"x-forwarded-proto", scheme.encode())
        query = scope["query_string"]
        return RequestHead(
            name=name,
            origin=origin_of(scheme, host),
            address=visitor,
            method=method,
            path=unquote(scope["raw_path"]),
            target=scope["raw_path"] + (b"?" + query if query else b""),
            headers=headers,
            logins=logins,
            length=int(last[b"content-length"]) if b"content-length" in last else None,
            is_chunked=coding is not None,
        )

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


class _Upload:
    """A wrapper of ASGI's `receive` that notes whether more of a request's body is to come."""

    def __init__(self, receive: Receive, *, has_more: bool) -> None:
        self.has_more = has_more
        self._receive = receive

    async def receive(self) -> Message:
        message = await self._receive()
        self.has_more = message.get("more_body", False)
        return message

    async def discard(self) -> None:
        """Read on before a refusal, because many clients send all before they read a response."""
        with suppress(TimeoutError):
            async with asyncio.timeout(BODY_SECONDS):
                size = 0
                while self.has_more and size <= 4 * BODY_BYTES_MAX:
                    size += len((await self.receive()).get("body", b""))


def _error_page(error: HttpError, *, closes: bool) -> HttpResponse:
    headers = [*_PLAIN, *PRIVATE_PAGE]
    # Status 503 mostly means a takeover or a full queue, which soon pass.
    if seconds := error.retry_seconds or (1 if error.status == 503 else None):
        headers.append((b"retry-after", b"%d" % seconds))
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
