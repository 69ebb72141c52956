"""Odd requests add nothing to a cookie, hide no second request, and leave no stream behind."""

import asyncio
import threading
import time
from contextlib import asynccontextmanager, closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote

import pytest

from noria.hosting.gateway import front
from noria.hosting.services.gateway import services
from noria.hosting.services.tickets import sign_ticket
from tests.hosting.services.gateway.scene import OWNER, running_script, until

pytestmark = pytest.mark.slow

GET = b"GET / HTTP/1.1\r\nHost: dash.localhost\r\n\r\n"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: notes.localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


async def greet(_reader, writer):
    writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")


async def ticket_of(scene):
    return sign_ticket(OWNER, await scene.services.audience("dash", scene.origin()), time.time())


async def test_text_after_a_ticket_does_not_reach_the_cookie(start, ask):
    scene = await start(running_script(greet), is_public=False)
    ticket = await ticket_of(scene)
    for rest, status in (("", 303), ("=", 401), ("====; Domain=localhost", 401)):
        assert (await ask(scene.port, f"/.noria/login?ticket={quote(ticket + rest)}")).status_code == status


@pytest.mark.long
async def test_an_expelled_member_gets_the_rate_limit_of_a_public_service(start, ask, monkeypatch):
    monkeypatch.setattr(services, "VERDICT_SECONDS", 0)
    monkeypatch.setattr(front, "BURST_SECONDS", 10)
    scene = await start(running_script(greet), rate=1)
    headers = {"cookie": f"noria-login={await ticket_of(scene)}"}
    assert {(await ask(scene.port, headers=headers)).status_code for _ in range(15)} == {204}
    scene.members.remove(OWNER.address)
    assert {(await ask(scene.port, headers=headers)).status_code for _ in range(25)} == {204, 429}


@asynccontextmanager
async def running_http_server(paths, ended):
    """Python's own server takes a body that its handler does not read for the next request."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        timeout = 10

        def do_GET(self):
            paths.append(self.path)
            self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

        def finish(self):
            super().finish()
            ended.set()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.timeout = 10
        serving = asyncio.create_task(asyncio.to_thread(server.handle_request))
        try:
            yield server.server_port
        finally:
            await serving


async def test_the_body_of_a_get_is_no_second_request(start, ask):
    paths = []
    ended = threading.Event()
    scene = await start(running_http_server(paths, ended))
    await ask(scene.port, content=b"GET /second HTTP/1.1\r\nX-Forwarded-For: ::1\r\n\r\n")
    await until(ended.is_set)
    assert paths == ["/"]


@pytest.mark.parametrize("second", [GET, UPGRADE], ids=["request", "websocket"])
async def test_a_stream_ends_with_its_visitor_who_has_sent_a_second_request(start, second):
    has_ended = asyncio.Event()

    async def tick(_reader, writer):
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        try:
            while True:
                writer.write(b"tick")
                await writer.drain()
                await asyncio.sleep(0.01)
        finally:
            has_ended.set()

    scene = await start(running_script(tick))
    reader, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    with closing(writer):
        writer.write(GET)
        await reader.readuntil(b"tick")
        writer.write(second)
    await until(has_ended.is_set)
