"""Servers on free ports of loopback, and a client that sends bytes as they are."""

import asyncio
from contextlib import asynccontextmanager, suppress

from noria.hosting.gateway.front import Front
from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.http_messages import BODY_BYTES_MAX, HEADER_BYTES_MAX
from noria.rpc.config import RpcConfig
from noria.rpc.http.server import HttpServer


@asynccontextmanager
async def serving(app):
    limits = {"max_body_bytes": BODY_BYTES_MAX, "max_header_bytes": HEADER_BYTES_MAX}
    server = HttpServer(app, RpcConfig(port=0, shutdown_seconds=0.1, **limits))
    server.bind()
    await server.start()
    try:
        yield server.port
    finally:
        await server.stop()


def front(answer, **settings):
    return serving(Front(answer, GatewaySettings(**settings)))


async def exchange(port, data):
    """Send bytes, and return all that arrives until the server closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    received = b""
    with suppress(ConnectionError):
        async with asyncio.timeout(60):
            while piece := await reader.read(1 << 20):
                received += piece
    writer.close()
    return received


def ask(*headers, line=b"GET / HTTP/1.1", host=b"notes.localhost", body=b""):
    return b"\r\n".join([line, b"Host: " + host, b"Connection: close", *headers, b"", body])


def status_of(received):
    return int(received[9:12])
