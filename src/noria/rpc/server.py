"""The RPC server: start-up, serving and shutdown."""

from __future__ import annotations

from typing import Final, Self

from starlette.middleware.cors import CORSMiddleware
from starlette.types import ASGIApp

from noria.primitives.system.limits import allow_open_files
from noria.rpc.backend import Backend
from noria.rpc.config import LOCAL_HOSTS, RpcConfig
from noria.rpc.context import Services
from noria.rpc.http.app import RpcApp
from noria.rpc.http.origins import HostGate
from noria.rpc.http.server import HttpServer
from noria.rpc.methods import public_methods, registry_for
from noria.rpc.node_clients import NodeClients
from noria.rpc.registry import Registry

PUBLIC_OPEN_FILES: Final = 8_192
"""Strangers can occupy 1,024 connections here and six descriptors for each of up to 512 peers. The usual soft
limit of 1,024 would then leave the node none for its stores."""
_WILDCARDS: Final = ("0.0.0.0", "::", "")
_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "::": "::1", "": "127.0.0.1"}


class RpcServer:
    """JSON-RPC over HTTP and WebSocket on one port, in the running event loop.

    An asynchronous context manager: it listens inside the ``with`` block. Run the loop with uvloop for speed.

    Parameters
    ----------
    backend
        The node to serve.
    config
        Listen address and client limits.
    registry
        The methods; by default all that the backend supports.

    Examples
    --------
    >>> async def serve(backend: Backend) -> None:
    ...     async with RpcServer(backend, RpcConfig(port=0)) as server:
    ...         print(server.http_url)
    """

    def __init__(
        self, backend: Backend, config: RpcConfig | None = None, registry: Registry | None = None
    ) -> None:
        self._config = config or RpcConfig()
        methods = registry or registry_for(
            development=backend.accounts is not None, consensus=backend.consensus is not None
        )
        if self._config.is_public:
            methods = public_methods(methods)
        self._services = services = Services(backend, self._config, methods)
        app = _guarded(RpcApp(self._config, methods, NodeClients(services), backend.consensus), self._config)
        self._http = HttpServer(app, self._config, lambda: services.filters.release(services.feed))

    @property
    def port(self) -> int:
        """The bound port."""
        return self._http.port

    @property
    def http_url(self) -> str:
        """URL for HTTP clients on this machine."""
        return f"http://{self._shown_host()}:{self.port}"

    @property
    def websocket_url(self) -> str:
        """URL for WebSocket."""
        return f"ws://{self._shown_host()}:{self.port}"

    @property
    def listening(self) -> str:
        """The bound address for display. Unlike `http_url`, it shows that other machines can connect."""
        host = self._config.host
        if host not in _WILDCARDS:
            return self.http_url
        return f"http://{_in_url(host or _WILDCARDS[0])}:{self.port} (every address of this machine)"

    async def start(self) -> None:
        """Listen and serve until `stop`.

        Raises
        ------
        CannotListen
            If the port is in use, the address is not local, or permission is denied.
        """
        if self._config.is_public:
            allow_open_files(PUBLIC_OPEN_FILES)
        self._http.bind()
        self._services.workers.start()
        self._services.feed.start()
        await self._http.start()

    async def stop(self) -> None:
        """Stop listening, let requests in progress finish within the time limit, end all connections."""
        if not self._http.is_serving:
            return
        await self._http.stop()
        await self._services.feed.stop()
        await self._services.workers.stop(self._config.shutdown_seconds)

    async def __aenter__(self) -> Self:
        """Start the server."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the server."""
        await self.stop()

    def _shown_host(self) -> str:
        host = self._config.host
        return _in_url(_LOOPBACK.get(host, host))


def _in_url(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _guarded(app: ASGIApp, config: RpcConfig) -> ASGIApp:
    """Wrap the application in the configured CORS and host checks."""
    guarded: ASGIApp = app
    if config.cors_origins:
        guarded = CORSMiddleware(
            guarded,
            allow_origins=list(config.cors_origins),
            allow_methods=["GET", "POST"],
            allow_headers=["content-type"],
        )
    if "*" in config.allowed_hosts:
        return guarded
    own = () if config.host in _WILDCARDS else (_in_url(config.host),)
    return HostGate(guarded, {*LOCAL_HOSTS, *own, *config.allowed_hosts})
