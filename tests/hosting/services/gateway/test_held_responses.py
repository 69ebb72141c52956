"""A visitor who sees a write saved loses it in no takeover. Real hosts and jails serve a real gateway."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import httpx
import pytest

from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.hosts import Hosts
from noria.hosting.services.gateway.services import ServiceGateway
from noria.hosting.services.messages import service_links
from noria.operate.servers.gateway import listening
from tests.hosting.services.host.group import BRISK, FAST, NAME, service_group

pytestmark = pytest.mark.long

SERVER = """
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

class Diary(BaseHTTPRequestHandler):
    def do_GET(self):
        name = self.path[1:]
        if name.startswith("late"):
            self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
            time.sleep(1)
        if name:
            (Path.home() / name).touch()
        if not name.startswith("late"):
            names = " ".join(sorted(each.name for each in Path.home().glob("[!.]*")))
            self.wfile.write(f"HTTP/1.0 200 OK\\r\\ncontent-length: {len(names)}\\r\\n\\r\\n{names}".encode())

    do_POST = do_DELETE = do_GET

ThreadingHTTPServer(("127.0.0.1", 8000), Diary).serve_forever()
"""


@asynccontextmanager
async def diary(folder, ask):
    """Yield the hosts, and a function that sends a request. Each path but ``/`` saves a file."""
    async with service_group(folder, BRISK) as group:
        await group.deploy({"app.py": SERVER}, visitors="public")
        hosts = Hosts(links := group.links())
        services = ServiceGateway(hosts, service_links(links))
        async with listening(hosts, services, GatewaySettings(), ("127.0.0.1", 0), falls_back=False) as port:
            yield group, partial(ask, port, host=f"{NAME}.localhost:{port}")


async def test_answered_writes_outlast_a_takeover(tmp_path, ask):
    async with diary(tmp_path, ask) as (group, visit):
        together = await asyncio.gather(*(visit(f"/{name}", method="POST") for name in "abc"))
        assert [each.status_code for each in together] == [200] * 3
        # This response has no length, and begins before the write.
        assert (await visit("/late", method="DELETE")).status_code == 200
        await group.stop(group.leader)
        assert (await group.finish(visit("/"))).text == "a b c late"


async def test_without_a_copy_no_write_counts_as_saved_and_nothing_else_waits(tmp_path, ask):
    async with diary(tmp_path, ask) as (group, visit):
        assert (await visit("/a", method="POST")).text == "a"
        copier = group.supervisor().copier
        publish = copier._publish
        may_publish = asyncio.Event()

        async def stall(*arguments):
            await may_publish.wait()
            await publish(*arguments)

        copier._publish = AsyncMock(side_effect=stall)
        assert (await visit("/", method="POST")).text == "a"
        copier._publish.assert_not_called()
        copier._intervals = replace(FAST, response=0.5)
        with pytest.raises(httpx.RemoteProtocolError):
            await visit("/late", method="POST")
        unsaved = await visit("/b", method="POST")
        assert (unsaved.status_code, "may be lost" in unsaved.text) == (504, True)
        assert (await visit("/")).text == "a b late"
        may_publish.set()

        await group.deploy({"app.py": SERVER}, visitors="public", fast_writes=True)
        may_publish.clear()
        assert (await visit("/c", method="POST")).text == "a b c late"
        may_publish.set()
