"""Gives each client of a node its context, and cleans up after its WebSocket connection."""

from __future__ import annotations

import itertools
from dataclasses import replace
from typing import Final

import structlog
from starlette.types import Scope

from noria.primitives.http.proxies import forwarded_address, is_among, subscriber
from noria.rpc.context import Context, Services
from noria.rpc.http.origins import (
    header,
    is_addressed_directly,
    is_from_this_machine,
    is_local_client,
    is_own_origin,
    origin_allowed,
)
from noria.rpc.http.websocket import WebSocketSession
from noria.rpc.subscriptions import Subscriptions

_numbers: Final = itertools.count(1)
_CONTEXTS_KEPT: Final = 256
_CLIENT_IPV6_BITS: Final = 48
"""Providers give one customer up to a /48."""

_log = structlog.get_logger(__name__)


class NodeClients:
    """The part of a node's server that identifies clients and gives each its `Context`.

    It implements `noria.rpc.http.app.Clients`.
    """

    def __init__(self, services: Services) -> None:
        self._services = services
        self._contexts: dict[tuple[str, bool], Context] = {}
        self._warnings: set[str] = set()

    def allows_origin(self, scope: Scope) -> bool:
        """Allow programs, the node's own pages, other local pages and the configured origins."""
        configured = self._services.config.cors_origins
        return origin_allowed(header(scope, b"origin"), configured) or is_own_origin(scope)

    def context(self, scope: Scope) -> Context:
        """Return the context of an HTTP request."""
        key = self._sender(scope)
        found = self._contexts.get(key)
        if found is None:
            if len(self._contexts) >= _CONTEXTS_KEPT:
                self._contexts.clear()
            found = self._contexts[key] = self._new_context(*key)
        return found

    async def serve(self, scope: Scope, session: WebSocketSession) -> None:
        """Serve a connection, then remove its subscriptions and filters."""
        services = self._services
        subscriptions = Subscriptions(services, session.queue, session.drain, session.disconnect)
        context = replace(
            self.context(scope), owner=f"websocket-{next(_numbers)}", subscriptions=subscriptions
        )
        try:
            await session.serve(context, subscriptions.release)
        finally:
            subscriptions.close()
            services.filters.uninstall_all(context.owner)

    def _sender(self, scope: Scope) -> tuple[str, bool]:
        """Return the sender's address, and whether it is a program on this machine."""
        config = self._services.config
        peer = scope["client"][0] if scope.get("client") else ""
        is_trusted = bool(peer and config.proxies) and is_among(peer, config.proxies)
        if is_trusted and (named := forwarded_address(scope["headers"])) is not None:
            return named, False
        expects_strangers = config.is_public or bool(config.proxies)
        if is_local_client(scope) and (not expects_strangers or is_addressed_directly(scope)):
            return peer, True
        # Headers from other machines cause no warning, because any stranger can send them.
        if is_trusted:
            self._warn("rpc_proxy_names_no_client", peer, "let the proxy set X-Forwarded-For")
        elif is_from_this_machine(scope) and (expects_strangers or self._services.consensus is not None):
            remedy = "add its address to rpc_proxy, and let it set X-Forwarded-For"
            self._warn("rpc_proxy_not_trusted", peer, remedy)
        return peer, False

    def _new_context(self, address: str, is_local: bool) -> Context:
        services = self._services
        config = services.config
        has_own = services.consensus is not None and not config.is_public
        return Context(
            services,
            address,
            sees_own=has_own and (config.shares_own or is_local),
            client=address and subscriber(address, _CLIENT_IPV6_BITS),
            is_limited=config.is_public and not is_local,
        )

    def _warn(self, event: str, proxy: str, remedy: str) -> None:
        if event not in self._warnings:
            self._warnings.add(event)
            _log.warning(event, proxy=proxy, reason=f"all users of this proxy count as one client: {remedy}")
