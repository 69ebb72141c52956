"""Fetches through a proxy."""

import asyncio
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

from noria.oracle.fetching.link import Link
from noria.oracle.fetching.settings import FetchSettings
from tests.oracle.fetching.offline import OK, PRICE, PUBLIC, PUBLIC_6, Offline, broken


async def test_a_page_arrives_through_a_tunnel(site):
    heads = asyncio.Queue()

    async def copy(reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def tunnel(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        from_site, to_site = await asyncio.open_connection("127.0.0.1", site.port)
        writer.write(OK + b"\r\n")
        await asyncio.gather(copy(reader, to_site), copy(from_site, writer))
        heads.put_nowait(head)

    async with await asyncio.start_server(tunnel, "127.0.0.1", 0) as proxy:
        settings = site.settings(proxy=f"http://me:p%40ss@127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        async with site.fetcher(settings) as fetcher:
            assert (await fetcher.fetch(PRICE)).content == b"3000.12"
        head = await heads.get()
    assert head.startswith(b"CONNECT 127.0.0.1:%d " % site.port)
    assert b"proxy-authorization: Basic bWU6cEBzcw==\r\n" in head
    assert "bWU6" not in repr(vars(settings)) + repr(site.requests)


@pytest.mark.parametrize(
    "answer", [b"HTTP/1.1 407 No\r\n\r\n", b"hello\r\n\r\n", OK + b"\r\nx", OK * 999], ids=len
)
async def test_the_proxy_gets_the_checked_address_and_must_agree(answer):
    link, transport = Link(), Mock(is_closing=lambda: False)
    link.connection_made(transport)
    link.data_received(answer)
    settings = FetchSettings(proxy="http://proxy.test:1")
    with broken("proxy"):
        await Offline([PUBLIC_6], settings, connect=lambda *_: asyncio.sleep(0, link)).fetch(PRICE)
    transport.write.assert_called_once_with(b"CONNECT [2e00::1]:443 HTTP/1.1\r\nhost: [2e00::1]:443\r\n\r\n")
    transport.abort.assert_called_once()


async def test_a_proxy_keeps_the_address_rule_and_is_never_bypassed():
    network = Offline(settings=FetchSettings(proxy=f"http://{PUBLIC}:1"))
    for network.addresses, rule in (["10.0.0.1"], "address"), ([PUBLIC], "address"), ([PUBLIC_6], "proxy"):
        with broken(rule):
            await network.fetch(PRICE)
    assert network.dialled == [(PUBLIC, 1)]


async def test_a_proxy_gets_a_name_only_if_the_owner_leaves_lookups_to_it():
    with broken("name"):
        await Offline([], FetchSettings(proxy="http://proxy.test:1")).fetch(PRICE)
    link, transport = Link(), Mock(is_closing=lambda: False)
    link.connection_made(transport)
    link.data_received(b"HTTP/1.1 403 No\r\n\r\n")
    settings = FetchSettings(proxy="http://proxy.test:1/?dns=proxy")
    network = Offline([], settings, connect=lambda *_: asyncio.sleep(0, link))
    with broken("proxy", "403"):
        await network.fetch(PRICE)
    transport.write.assert_called_once_with(b"CONNECT api.test:443 HTTP/1.1\r\nhost: api.test:443\r\n\r\n")
    assert network.names == []
