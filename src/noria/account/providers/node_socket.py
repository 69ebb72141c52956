"""One WebSocket to one node: JSON-RPC calls, pushed heads, and readable reasons for failures."""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, Self

import msgspec
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidStatus, WebSocketException
from websockets.uri import parse_uri

from noria.account.providers.node_errors import (
    CallFailed,
    NodeBusy,
    NodeUnreachable,
    busy_pauses,
    is_revert,
    is_server_busy,
    revert_data,
)
from noria.account.providers.node_url import MAX_ANSWER_BYTES, socket_url
from noria.bindings.access import CallReverted, ChainAccessError, NotANode
from noria.market.requester.errors import closed_port, plain_text
from noria.primitives.system.certificates import tls_context

_NO_CONNECTION: Final = (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ETIMEDOUT)
_HEADS_ID: Final = 0
_RESUBSCRIBE_SECONDS: Final = 0.5
IDLE_SECONDS: Final = 15.0
"""After this time without a call, `is_alive` asks the node. Servers wait longer for the answer to a ping."""
PROBE_SECONDS: Final = 5.0
BATCH_ANSWER_BYTES: Final = 1 << 20
"""Enough for a thousand refusals. A longer list of tiny objects could fill the memory."""
ERROR_DATA_BYTES: Final = 1 << 16
"""Longer data of an error is dropped for the same reason, unless it is a text such as a revert's output."""


class _Error(msgspec.Struct):
    """The error object of a JSON-RPC response."""

    code: int
    message: str
    data: msgspec.Raw = msgspec.Raw(b"null")


class _SubscriptionNotice(msgspec.Struct):
    """The parameters of an ``eth_subscription`` notification."""

    result: msgspec.Raw = msgspec.Raw(b"null")
    subscription: str = ""


class _JsonRpcMessage(msgspec.Struct):
    """A message from the node: a response with an `id`, or a notification with a `method`."""

    id: int | None = None
    result: msgspec.Raw = msgspec.Raw(b"null")
    error: _Error | None = None
    method: str | None = None
    params: _SubscriptionNotice | None = None

    @property
    def is_busy(self) -> bool:
        return self.error is not None and is_server_busy(self.error.code, self.error.message)


_MESSAGES: Final = msgspec.json.Decoder(_JsonRpcMessage)
_BATCHES: Final = msgspec.json.Decoder(list[_JsonRpcMessage])


class _PrivatePings(ClientConnection):
    """Chooses the payloads of its pings. websockets would draw them from the script's `random`."""

    async def ping(self, data: str | bytes | bytearray | memoryview | None = None) -> Awaitable[float]:
        return await super().ping(secrets.token_bytes(8) if data is None else data)


class NodeSocket:
    """A connection to a node. Create it with `open`. It does not reconnect."""

    def __init__(self, url: str, connection: ClientConnection) -> None:
        self.url = url
        self._connection = connection
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[_JsonRpcMessage | ChainAccessError]] = {}
        self._on_notice: Callable[[msgspec.Raw | None], Awaitable[None]] | None = None
        self._resubscribing: asyncio.Task[None] | None = None
        self._has_batched = False
        self.is_open = True
        self._last_use = time.time()  # Unlike the monotonic clock, this one runs while a laptop sleeps.
        self._listener = asyncio.create_task(self._listen())

    @classmethod
    async def open(cls, url: str, ping_seconds: float, *, address: str | None = None) -> Self:
        """Connect, or raise `NodeUnreachable`. The caller limits the time.

        The socket pings every `ping_seconds`, and closes if the node takes as long to reply. With an IP
        `address`, it connects only there, and follows no redirect to another server.
        """
        try:
            is_secure = socket_url(url).startswith("wss:")
            tls: dict[str, Any] = {"ssl": tls_context()} if is_secure else {}
            pinned: dict[str, Any] = {} if address is None else {"host": address}
            connection = await connect(
                socket_url(url),
                create_connection=_PrivatePings,
                open_timeout=None,
                close_timeout=1.0,
                ping_interval=ping_seconds,
                ping_timeout=ping_seconds,
                max_size=MAX_ANSWER_BYTES,
                compression=None,
                **tls,
                **pinned,
                # Ignore proxy variables, so that a node on this machine is reached directly.
                proxy=None,
            )
        except Exception as error:
            # A server can provoke undocumented errors, such as a `LookupError` with a repeated header.
            raise _unreachable(url, error) from error
        return cls(url, connection)

    async def follow_heads(self, on_head: Callable[[msgspec.Raw | None], Awaitable[None]]) -> None:
        """Pass each new header to `on_head`, and None when the connection ends."""
        self._on_notice = on_head
        # This is the only subscription, so its id in the answer is not needed.
        await self._send(_HEADS_ID, "eth_subscribe", ("newHeads",))

    async def subscribe(self, kind: str, on_notice: Callable[[msgspec.Raw | None], Awaitable[None]]) -> None:
        """Like `follow_heads` and in its place, for any kind. Wait until the node has accepted."""
        self._on_notice = on_notice
        await self.ask("eth_subscribe", kind, kind=str)

    async def ask(self, method: str, *params: object, kind: Any, max_bytes: int = MAX_ANSWER_BYTES) -> Any:
        """Call a method as `RpcAccess.ask` does, again while the node is busy. The caller limits the time."""
        pauses = busy_pauses()
        while (message := await self._exchange(method, params)).is_busy and (pause := next(pauses, None)):
            await asyncio.sleep(pause)
        if (error := message.error) is not None:
            failed = _failure(method, error)
            if message.is_busy:
                # Callers take a `CallFailed` for an answer, such as that a block is pruned.
                raise NodeBusy(f"the node at {self.url} kept putting {method} off: {failed.reason}")
            raise CallReverted(failed.reason, revert_data(failed)) if is_revert(method, failed) else failed
        if len(message.result) > max_bytes:
            raise NotANode(f"the answer of {self.url} to {method} is too long")
        try:
            return msgspec.json.decode(message.result, type=kind)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as invalid:
            raise NotANode(f"{self.url} sent an invalid answer to {method}: {invalid}") from None

    async def ask_each(
        self, method: str, arguments: Sequence[object]
    ) -> AsyncIterator[tuple[int, CallFailed | None]]:
        """Call a method with each argument in one batch, and yield each call's position and error.

        The calls that a busy node puts off are repeated. The caller limits the time.
        """
        calls = dict(enumerate(arguments))
        for pause in busy_pauses():
            messages = await self._exchange_batch(method, list(calls.values()))
            for index, message in zip(list(calls), messages, strict=True):
                if not message.is_busy:
                    del calls[index]
                    yield index, None if message.error is None else _failure(method, message.error)
            if not calls:
                return
            await asyncio.sleep(pause)
        raise NodeBusy(f"the node at {self.url} kept putting {method} off")

    async def is_alive(self) -> bool:
        """Return whether a call can use the connection, and abort it if not.

        A connection can end unnoticed, while the machine sleeps or the process is suspended or computes.
        A ping finds that out before a call is lost with it.
        """
        if self.is_open and not self._waiting and time.time() - self._last_use >= IDLE_SECONDS:
            try:
                async with asyncio.timeout(PROBE_SECONDS):
                    await (await self._connection.ping())
            except (OSError, ConnectionClosed):  # This includes `TimeoutError`.
                self.abort()
        self._last_use = time.time()
        return self.is_open

    def abort(self) -> None:
        """Drop the connection without waiting for the node."""
        self.is_open = False
        if self._resubscribing is not None:
            self._resubscribing.cancel()
        self._connection.transport.abort()

    async def close(self) -> None:
        """Close the connection."""
        with suppress(OSError, WebSocketException):
            await self._connection.close()
        await asyncio.wait([self._listener])

    async def _exchange(self, method: str, params: tuple[object, ...]) -> _JsonRpcMessage:
        number = next(self._ids)
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        try:
            await self._send(number, method, params)
            message: _JsonRpcMessage | ChainAccessError = await answer
        finally:
            del self._waiting[number]
        if isinstance(message, ChainAccessError):
            raise message
        return message

    async def _exchange_batch(self, method: str, arguments: list[object]) -> list[_JsonRpcMessage]:
        calls = {next(self._ids): each for each in arguments}
        self._has_batched = True
        self._waiting.update((number, asyncio.Future()) for number in calls)
        messages = []
        try:
            await self._write([_request(number, method, (each,)) for number, each in calls.items()])
            for number in calls:
                message = await self._waiting[number]
                if isinstance(message, ChainAccessError):
                    raise message
                messages.append(message)
        finally:
            for number in calls:
                del self._waiting[number]
        return messages

    async def _resubscribe(self) -> None:
        await asyncio.sleep(_RESUBSCRIBE_SECONDS)
        with suppress(NodeUnreachable):
            await self._send(_HEADS_ID, "eth_subscribe", ("newHeads",))

    async def _send(self, number: int, method: str, params: tuple[object, ...]) -> None:
        await self._write(_request(number, method, params))

    async def _write(self, request: object) -> None:
        if not self.is_open:
            raise _lost(self.url)
        try:
            await self._connection.send(msgspec.json.encode(request), text=True)
        except (OSError, ConnectionClosed) as error:
            self.abort()
            raise _lost(self.url) from error

    async def _listen(self) -> None:
        reason: ChainAccessError = _lost(self.url)
        try:
            with suppress(OSError, ConnectionClosed):
                async for text in self._connection:
                    for message in self._decode(text):
                        await self._on_message(message)
        except (ValueError, RecursionError, NotANode) as error:
            reason = NotANode(f"{self.url} does not speak JSON-RPC: {error}")
        finally:
            self.abort()
            for waiting in self._waiting.values():
                if not waiting.done():
                    waiting.set_result(reason)
            if self._on_notice is not None:
                await self._on_notice(None)

    def _decode(self, text: str | bytes) -> list[_JsonRpcMessage]:
        is_batch = self._has_batched and text[:1] in ("[", b"[") and len(text) <= BATCH_ANSWER_BYTES
        return _BATCHES.decode(text) if is_batch else [_MESSAGES.decode(text)]

    async def _on_message(self, message: _JsonRpcMessage) -> None:
        if message.method == "eth_subscription":
            if message.params is not None and self._on_notice is not None:
                await self._on_notice(message.params.result)
        elif message.id == _HEADS_ID and message.is_busy:
            if self._resubscribing is None or self._resubscribing.done():
                self._resubscribing = asyncio.create_task(self._resubscribe())
        elif (waiting := self._waiting.get(message.id or 0)) is not None and not waiting.done():
            waiting.set_result(message)


def _request(number: int, method: str, params: tuple[object, ...]) -> dict[str, object]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}


def _failure(method: str, error: _Error) -> CallFailed:
    kind: Any = Any if len(error.data) <= ERROR_DATA_BYTES else str
    data = None
    with suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        data = msgspec.json.decode(error.data, type=kind)
    return CallFailed(method, error.code, plain_text(error.message, 500), data)


def _lost(url: str) -> NodeUnreachable:
    return NodeUnreachable(f"the node at {url} has closed the connection or stopped answering")


def _unreachable(url: str, error: Exception) -> NodeUnreachable:
    if isinstance(error, InvalidStatus):
        text = plain_text(bytes(error.response.body[:200]).decode(errors="replace"))
        status = error.response.status_code
        reason = f"it refused the connection with HTTP {status} {text}".strip()
        if "host header" in text.lower():
            reason += f"; add {parse_uri(socket_url(url)).host} to allowed_hosts in the node's settings"
        elif status in (HTTPStatus.OK, HTTPStatus.UPGRADE_REQUIRED):
            # A node answers 200 to the plain GET that remains when a proxy drops these headers.
            reason = (
                f"it answered HTTP {status} instead of opening a WebSocket; a reverse proxy in front of"
                " the node must use HTTP/1.1 and pass on the headers Upgrade and Connection"
            )
        elif status in (HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT):
            reason = f"its reverse proxy answered HTTP {status}, so the node behind it is down or overloaded"
    elif isinstance(error, OSError) and error.errno is not None and error.errno in _NO_CONNECTION:
        address = parse_uri(socket_url(url))
        reason = closed_port(address.host, address.port, os.strerror(error.errno))
    else:
        reason = plain_text(getattr(error, "strerror", None) or str(error) or type(error).__name__)
    return NodeUnreachable(f"cannot reach a node at {url}: {reason}")
