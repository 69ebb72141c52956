"""Serves a web application on this machine, in the hosts' sandbox."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable
from pathlib import Path

from noria.hosting.client.local import running
from noria.hosting.client.packing import Packed
from noria.hosting.gateway.front import Front
from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.gateway.sites import Gateway
from noria.rpc.config import RpcConfig
from noria.rpc.http.server import HttpServer


async def serve_app(
    packed: Packed, port: int, state: Path, show_log: Callable[[bytes], None], on_ready: Callable[[str], None]
) -> None:
    """Serve on loopback until SIGINT or SIGTERM. `on_ready` receives the URL."""
    async with running(packed, state, show_log) as app:
        await app.check_draws()
        front = Front(Gateway(app).answer, GatewaySettings(rate=0))
        server = HttpServer(front, RpcConfig(host="127.0.0.1", port=port, shutdown_seconds=1.0))
        server.bind()
        await server.start()
        stop = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
        try:
            on_ready(f"http://app.localhost:{server.port}")
            await stop.wait()
        finally:
            await server.stop()
