"""Noria's own clients on a public node whose allowance they have used up."""

import asyncio

import pytest

from noria.account.providers import node_errors, node_socket
from noria.account.providers.endpoint import Endpoint, RpcRefused
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.node_socket import NodeSocket
from noria.account.providers.rpc_access import RpcAccess
from noria.rpc import server as rpc_server
from tests.rpc.conftest import backend, chain, serve  # noqa: F401


@pytest.fixture
def public(serve, monkeypatch):  # noqa: F811
    """Start a public server to which this machine's programs are strangers."""
    monkeypatch.setattr(rpc_server, "is_local_client", lambda _: False)
    return lambda rate, burst: serve(is_public=True, client_calls_per_second=rate, client_burst=burst)


async def test_a_burst_beyond_the_allowance_only_takes_longer(public):
    async with public(500, 20) as server, RpcAccess(server.http_url) as access:
        blocks = await asyncio.gather(*(access.block(0) for _ in range(150)))
        assert {block.number for block in blocks} == {0}


async def test_the_blocking_client_waits_too(public):
    async with public(20, 1) as server:
        node = Endpoint(server.http_url)
        assert (
            await asyncio.to_thread(lambda: [node.call("eth_blockNumber") for _ in range(3)]) == ["0x0"] * 3
        )


async def test_a_node_that_stays_busy_is_not_taken_to_lack_a_block(public, monkeypatch):
    monkeypatch.setattr(node_errors, "BUSY_SECONDS", 0.01)
    async with public(1e-6, 2) as server, RpcAccess(server.http_url) as access:
        await asyncio.gather(access.head(), return_exceptions=True)
        with pytest.raises(NodeUnreachable, match=r"server busy: 127\.0\.0\.1 may make"):
            await access.block(0)
        with pytest.raises(RpcRefused, match="server busy"):
            await asyncio.to_thread(Endpoint(server.http_url).call, "eth_chainId")


async def test_a_subscription_that_was_put_off_is_repeated(public, chain, monkeypatch):  # noqa: F811
    monkeypatch.setattr(node_socket, "_RESUBSCRIBE_SECONDS", 0.02)
    heads = asyncio.Queue()
    async with public(4, 1) as server, asyncio.timeout(20):
        socket = await NodeSocket.open(server.http_url, 20)
        await socket.ask("eth_chainId", kind=str)
        await socket.follow_heads(heads.put)
        while heads.empty():
            await chain.mine()
            await asyncio.sleep(0.1)
        assert b"parentHash" in bytes(await heads.get())
        await socket.close()
