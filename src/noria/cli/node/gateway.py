"""The gateway of ``noria node``: its options and its server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import typer

if TYPE_CHECKING:
    from noria.node.full import FullNode

_option: Final = partial(typer.Option, rich_help_panel="Gateway")


@dataclass(frozen=True, slots=True)
class GatewayOptions:
    """The options of a gateway, named like the settings of `noria.node.config.NodeConfig`."""

    gateway: Annotated[
        int | None, _option(metavar="PORT", help="Serve hosted web applications here; 0 picks a free port.")
    ] = None
    gateway_host: Annotated[
        str | None, _option(help="The gateway's listening address.", show_default="127.0.0.1")
    ] = None
    gateway_domain: Annotated[
        str | None, _option(metavar="DOMAIN", help="Serve each one at NAME.DOMAIN.", show_default="localhost")
    ] = None
    gateway_custom: Annotated[
        list[str] | None, _option(metavar="DOMAIN=NAME", help="Also serve one at a domain. May be repeated.")
    ] = None
    gateway_block: Annotated[
        list[str] | None, _option(metavar="NAME", help="Refuse an application. May be repeated.")
    ] = None
    gateway_proxy: Annotated[
        list[str] | None,
        _option(metavar="ADDRESS", help="Trust this reverse proxy's forwarding headers. May be repeated."),
    ] = None
    gateway_rate: Annotated[
        int | None, _option(help="Requests a second for each visitor; 0 sets no limit.", show_default="10")
    ] = None


@asynccontextmanager
async def serving_gateway(node: FullNode) -> AsyncIterator[None]:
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
    print(f"Gateway on port {server.port}: {node.gateway_url.format(name='NAME')}", flush=True)
    try:
        yield
    finally:
        await server.stop()
        await hosts.close()
