"""The connections from `noria web` to the node in use."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import open_access
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.node_socket import NodeSocket
from noria.account.providers.rpc_access import CONNECT_SECONDS, FAILOVER_PING_SECONDS, RpcAccess
from noria.bindings.access import ChainAccessError
from noria.rpc.errors import METHOD_NOT_FOUND, RpcError, limit_exceeded
from noria.rpc.http.websocket import WebSocketSession
from noria.rpc.subscriptions import notification

RETRY_SECONDS: Final = 1.0
"""Calls share a failed attempt to connect for this long, so that a batch does not repeat it for each call."""
SUBSCRIPTIONS_MAX: Final = 4


class Upstream:
    """The shared connection to the node, which opens on demand.

    After a failure it chooses the network anew, which may then be another chain.
    """

    def __init__(self, node: str | None, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._node = node
        self._access: RpcAccess | None = None
        self._opening: asyncio.Task[None] | None = None
        self._problem = "the node has closed the connection"
        self._retry_at = 0.0

    @property
    def url(self) -> str | None:
        """The node in use, if one is connected."""
        return None if self._access is None else self._access.url

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[RpcAccess]:
        """Lend the shared connection, or raise `NodeUnreachable`."""
        if self._access is None:
            if self._opening is None or (self._opening.done() and time.monotonic() >= self._retry_at):
                self._opening = asyncio.create_task(self._open())
            await asyncio.shield(self._opening)
        if (access := self._access) is None:
            raise NodeUnreachable(self._problem)
        try:
            yield access
        except NodeUnreachable:
            if self._access is access:
                self._access = None
            await access.close()
            raise

    async def close(self) -> None:
        """Close the connection."""
        if self._opening is not None:
            self._opening.cancel()
            await asyncio.wait([self._opening])
        if self._access is not None:
            await self._access.close()

    async def _open(self) -> None:
        try:
            self._access = await open_access(self._node, self._warn)
        except (NoNode, ChainAccessError) as error:
            self._problem = str(error)
            self._retry_at = time.monotonic() + RETRY_SECONDS


class Visitor:
    """The context of one client's calls. Each subscription has its own connection to the node."""

    def __init__(self, upstream: Upstream, session: WebSocketSession | None = None) -> None:
        self.upstream = upstream
        self._session = session
        self._sockets: dict[str, NodeSocket] = {}
        self._subscribing = asyncio.Lock()

    async def subscribe(self, kind: str) -> str:
        """Relay the node's notifications, and disconnect the client if they end. Return the identifier."""
        session = self._session
        name = "0x" + secrets.token_hex(16)
        if session is None:
            raise RpcError(METHOD_NOT_FOUND, "notifications not supported")

        async def relay(result: msgspec.Raw | None) -> None:
            if result is not None:
                session.queue(notification(name, bytes(result)))
            elif name in self._sockets:
                session.disconnect("the node has closed the connection")

        async with self._subscribing, self.upstream.connected() as access, asyncio.timeout(CONNECT_SECONDS):
            if len(self._sockets) >= SUBSCRIPTIONS_MAX:
                raise limit_exceeded(f"too many subscriptions: at most {SUBSCRIPTIONS_MAX}")
            # Any call moves the shared connection to a node that still answers.
            await access.ask("eth_chainId", kind=str)
            socket = self._sockets[name] = await NodeSocket.open(access.url, FAILOVER_PING_SECONDS)
            try:
                await socket.subscribe(kind, relay)
            except BaseException:
                self._sockets.pop(name).abort()
                raise
        return name

    async def unsubscribe(self, name: str) -> bool:
        """End a subscription, and return whether it existed."""
        if socket := self._sockets.pop(name, None):
            await socket.close()
        return socket is not None

    async def close(self) -> None:
        """End all subscriptions."""
        await asyncio.gather(*map(self.unsubscribe, list(self._sockets)))
