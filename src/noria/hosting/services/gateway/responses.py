"""Reads a server's response from a channel, piece by piece. The response is hostile input."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

import httptools

from noria.hosting.http_messages import Headers, HttpError, allowed_headers
from noria.hosting.services.pipe.channel import PipeChannel

HEAD_BYTES_MAX: Final = 64 * 1024
"""The limit of a head, and of what may come between two pieces of a body."""
INTERIM_MAX: Final = 16
SWITCHING: Final = 101
_SLICE_BYTES: Final = 64 * 1024
"""Parsed in one turn of the loop. Tiny chunks make this slow."""
_PARSER_ERRORS: Final = (httptools.HttpParserError, httptools.HttpParserUpgrade)


@dataclass(frozen=True, slots=True)
class ResponseHead:
    """A response's status, and its headers as the server has sent them."""

    status: int
    headers: Headers

    def values(self, name: bytes) -> list[bytes]:
        """Return all values of a header."""
        return [value for key, value in self.headers if key == name]

    def allowed(self) -> Headers:
        """Return the headers that the visitor gets."""
        return allowed_headers(self.headers, keeps_length=self.status not in (SWITCHING, 204, 304))


class _StreamedResponseParts:
    """Collects the callbacks of httptools, which reports their exceptions as errors of its own."""

    def __init__(self) -> None:
        self.headers: Headers = []
        self.pieces: list[bytes] = []
        self.has_head = False
        self.is_complete = False

    def on_message_begin(self) -> None:
        if self.has_head:
            raise ValueError

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.has_head:
            self.headers.append((name.lower(), value.strip()))

    def on_headers_complete(self) -> None:
        self.has_head = True

    def on_body(self, piece: bytes) -> None:
        self.pieces.append(piece)

    def on_message_complete(self) -> None:
        self.is_complete = True


class ResponseReader:
    """An incremental parser of one HTTP response from a channel.

    Call `head`, and then `piece` until it is empty. Both raise `HttpError` 502 and the channel's errors.

    After the status 101, `rest` holds the first bytes of the new protocol.
    """

    def __init__(self, channel: PipeChannel, method: str) -> None:
        self.rest = memoryview(b"")
        self._channel = channel
        self._method = method
        self._parts = _StreamedResponseParts()
        self._parser = httptools.HttpResponseParser(self._parts)
        self._is_chunked = False
        self._missing_bytes: int | None = None

    async def head(self) -> ResponseHead:
        """Return the first head that is final, or that switches protocols."""
        for _ in range(INTERIM_MAX):
            head = self._parse_head(await self._read_head())
            if head.status == SWITCHING or head.status >= 200:
                break
        else:
            raise _malformed()
        codings = [value.lower() for value in head.values(b"transfer-encoding")]
        lengths = head.values(b"content-length")
        if self._method == "HEAD" or head.status in (SWITCHING, 204, 304):
            self._parts.is_complete = True
        elif codings not in ([], [b"chunked"]):
            raise _malformed()
        elif lengths and not codings:
            # The parser has accepted only one number of 64 bits, but `int` refuses thousands of zeros.
            self._missing_bytes = int(lengths[0].lstrip(b"0") or b"0")
        self._is_chunked = bool(codings)
        return head

    async def piece(self) -> bytes:
        """Return more of the body as soon as there is any, or nothing if it is certainly complete."""
        if self._missing_bytes is None:
            return await self._parsed_piece()
        if not self._missing_bytes:
            return b""
        # The connection reports a slow visitor only after a turn of the loop.
        await asyncio.sleep(0)
        # A body of known length needs no parser, which would only copy it.
        data = bytes(self.rest) or await self._channel.read()
        if not data:
            raise _ended_early()
        self.rest = memoryview(b"")
        piece = data[: self._missing_bytes]
        self._missing_bytes -= len(piece)
        return piece

    async def _parsed_piece(self) -> bytes:
        parts = self._parts
        overhead = 0
        while not parts.pieces and not parts.is_complete:
            if overhead > HEAD_BYTES_MAX + _SLICE_BYTES:
                raise _malformed()
            if self.rest:
                await asyncio.sleep(0)
            else:
                self.rest = memoryview(await self._channel.read())
            if not self.rest:
                # Only a response without a length or chunks may end with its connection.
                if self._is_chunked:
                    raise _ended_early()
                parts.is_complete = True
                break
            data = self.rest[:_SLICE_BYTES]
            self.rest = self.rest[_SLICE_BYTES:]
            overhead += len(data)
            try:
                self._parser.feed_data(data)
            except _PARSER_ERRORS:
                # What follows a complete response does not matter, because the channel ends with it.
                if not parts.is_complete:
                    raise _malformed() from None
        piece = b"".join(parts.pieces)
        parts.pieces.clear()
        return piece

    async def _read_head(self) -> bytes:
        data = bytearray(self.rest)
        searched = 0
        while (end := data.find(b"\r\n\r\n", searched, HEAD_BYTES_MAX)) < 0:
            if len(data) >= HEAD_BYTES_MAX:
                raise _malformed()
            searched = max(0, len(data) - 3)
            if not (more := await self._channel.read()):
                if data:
                    raise _malformed()
                raise HttpError(502, "The service has given no response. The request may have taken effect.")
            data += more
        self.rest = memoryview(data)[end + 4 :]
        return bytes(data[: end + 4])

    def _parse_head(self, data: bytes) -> ResponseHead:
        self._parts = _StreamedResponseParts()
        self._parser = httptools.HttpResponseParser(self._parts)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:
            pass
        except httptools.HttpParserError:
            raise _malformed() from None
        status = self._parser.get_status_code()
        if not (self._parts.has_head and data.startswith(b"HTTP/1.") and 100 <= status <= 599):
            raise _malformed()
        return ResponseHead(status, self._parts.headers)


def _ended_early() -> HttpError:
    return HttpError(502, "The service has ended its response too early.")


def _malformed() -> HttpError:
    return HttpError(502, "The service's answer is no valid HTTP/1.1. The request may have taken effect.")
