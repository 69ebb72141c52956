"""Serves hosted web applications beside a full node."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

from noria.node.full import FullNode
from noria.operate.reports import Report


@asynccontextmanager
async def serving_gateway(node: FullNode, report: Report) -> AsyncIterator[None]:
    """Serve applications if the node's settings ask for it. Raise `CannotListen`."""
    config = node.config
    if config.gateway is None:
        yield
        return
    from noria.hosting.gateway.front import Front
    from noria.hosting.gateway.sites import Gateway
    from noria.hosting.hosts import Hosts
    from noria.hosting.http_messages import BODY_BYTES_MAX, HEADER_BYTES_MAX
    from noria.rpc.config import RpcConfig
    from noria.rpc.http.server import CannotListen, HttpServer

    hosts = Hosts(node.links)
    front = Front(Gateway(hosts).answer, config.gateway_settings())
    limits = RpcConfig(
        config.gateway_host, config.gateway, max_body_bytes=BODY_BYTES_MAX, max_header_bytes=HEADER_BYTES_MAX
    )
    try:
        (server := HttpServer(front, limits)).bind()
    except CannotListen:
        if not config.gateway_fallback:
            raise
        (server := HttpServer(front, replace(limits, port=0))).bind()
    await server.start()
    # A gateway with a domain stands behind a proxy for TLS.
    is_local = config.gateway_domain.rpartition(".")[2] == "localhost"
    address = f"{{name}}.{config.gateway_domain}"
    node.gateway_url = f"http://{address}:{server.port}" if is_local else f"https://{address}"
    report("info", f"Gateway on port {server.port}: {node.gateway_url.format(name='NAME')}")
    try:
        yield
    finally:
        await server.stop()
        await hosts.close()
