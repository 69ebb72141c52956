"""Real hosts in one process: what they serve, refuse, charge and keep."""

import secrets
import time

import pytest

from noria.hosting import messages as wire
from noria.hosting.heads import Certificate
from tests.hosting.cluster import hosting_cluster
from tests.hosting.list_app import HEAD, list_app

pytestmark = [pytest.mark.slow]


async def visit(cluster, host, request: bytes, name="notes", links=None, **fields) -> wire.Response:
    fields = {"time": int(time.time()), "is_read": request.startswith(b"GET"), **fields}
    body = wire.Visit(request, nonce=secrets.token_bytes(16), **fields)
    return await cluster.ask(host, body, wire.Response, name, key=None, links=links)


async def test_every_member_takes_writes_and_reads_them(tmp_path):
    async with hosting_cluster(tmp_path) as cluster:
        hosts = await cluster.open()
        await cluster.install(*list_app())
        app, items = await cluster.chain.app(), b""
        for number, host in enumerate(hosts):
            items += b"%04d" % number
            answer = await visit(cluster, host, b"POST / HTTP/1.1\r\n\r\n%04d" % number)
            assert answer.data == HEAD + items
            assert Certificate.checked(answer.confirmed, app.lease, hosts).head.members == hosts
            for reader in hosts:
                assert (await visit(cluster, reader, b"GET / HTTP/1.1\r\n\r\n")).data == HEAD + items
