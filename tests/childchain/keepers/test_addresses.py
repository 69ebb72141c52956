"""A stranger's URL reaches no private address, and a group can still use its own network."""

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest

from noria.bindings.access import ChainAccessError
from noria.childchain.client.keepers.directory import NAMED_MAX, NETWORKS_VARIABLE, RpcDirectory
from noria.childchain.hub import calls
from noria.childchain.hub.keepers import NamedKeeper, Roster
from noria.execution.system_contracts import KEEPERS as KEEPERS_CONTRACT
from tests.childchain.keepers.shop import KEEPERS
from tests.childchain.operator.shop import ALICE, CAROL, HUB, OWNER, serving


@pytest.fixture(autouse=True)
def no_networks(monkeypatch):
    monkeypatch.delenv(NETWORKS_VARIABLE, raising=False)


@asynccontextmanager
async def web_server(head="404 Not Found"):
    """Yield a local server's port, and the list of its requests."""
    requests = []

    async def answer(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(f"HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1], requests


async def failure(url, **options):
    async with RpcDirectory() as directory:
        with pytest.raises(ChainAccessError) as caught:
            await directory.named(url, **options).ask("noria_child", kind=dict)
    return str(caught.value)


async def move_keeper(shop, url):
    roster = Roster(1, (NamedKeeper(KEEPERS[0].address, url),))
    seen = shop.parent.chain.head
    await shop.parent.mine()
    signature = KEEPERS[0].sign((await shop.committee()).rotation_digest(roster, bytes(32), seen.hash))
    await shop.parent.transact(
        OWNER, calls.rotate_call(1, roster, seen.number, [signature]), to=KEEPERS_CONTRACT
    )


async def test_no_spelling_of_a_private_address_is_dialled():
    async with web_server() as (port, requests):
        for host in ("127.0.0.1", "127.1", "0x7f000001"):
            assert f"set {NETWORKS_VARIABLE}=127.0.0.1" in await failure(f"http://{host}:{port}")
        for url in ("", f"ftp://127.0.0.1:{port}", "http://["):
            assert "malformed" in await failure(url)
        assert "cannot find" in await failure(f"http://user@127.0.0.1:{port}")
    assert not requests


async def test_a_name_is_looked_up_once_and_no_redirect_is_followed(monkeypatch):
    lookups = []

    async def look_up(host, port, **_):
        lookups.append(host)
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

    async with (
        web_server() as (inner, reached),
        web_server(f"302 Found\r\nLocation: ws://127.0.0.1:{inner}/") as (outer, asked),
    ):
        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", look_up)
        assert "private address" in await failure(f"http://keeper.test:{outer}")
        monkeypatch.setenv(NETWORKS_VARIABLE, "127.0.0.1")
        assert "redirect" in await failure(f"http://keeper.test:{outer}")
        assert "redirect" in await failure(f"http://keeper.test:{outer}", is_trusted=True)
    assert (lookups, len(asked), reached) == (["keeper.test"] * 3, 2, [])


@pytest.mark.parametrize(
    "head",
    [
        "302 Found\r\nLocation: /a\r\nLocation: /b",
        "302 Found\r\nLocation: /again",
        "302 Found\r\nLocation: ws://[",
        "200 OK\r\nContent-Length: 1",
        "200 OK\r\nTransfer-Encoding: unknown",
    ],
)
async def test_a_malformed_handshake_counts_as_a_keeper_that_is_down(monkeypatch, head):
    monkeypatch.setenv(NETWORKS_VARIABLE, "127.0.0.1")
    async with web_server(head) as (port, _):
        assert "cannot reach a node" in await failure(f"http://127.0.0.1:{port}")


async def test_a_full_batch_crosses_a_private_network_for_those_who_have_chosen_it(lone, monkeypatch):
    async with serving(lone.keepers[0]) as rpc:
        await move_keeper(lone, rpc.url)
        lone.directory.nodes[rpc.url] = lone.keepers[0]
        async with RpcDirectory() as directory, lone.node(directory=directory) as node:
            for nonce in range(18):
                await lone.pay(node, ALICE, nonce, data=bytes(110_000), gas=1_200_000)
            await lone.commit(node)
            assert NETWORKS_VARIABLE in str((await lone.replica("wary", directory)).missing)
        async with RpcDirectory([rpc.url]) as directory:
            assert (await lone.replica("told", directory)).safe.hash == node.safe()
        monkeypatch.setenv(NETWORKS_VARIABLE, "::1, 127.0.0.0/8")
        async with RpcDirectory() as directory:
            assert (await lone.replica("member", directory)).safe.hash == node.safe()


async def test_a_successor_does_not_trust_the_urls_of_the_former_operator(lone):
    async with web_server() as (port, requests), RpcDirectory() as directory:
        await move_keeper(lone, f"http://127.0.0.1:{port}")
        await lone.parent.transact(OWNER, calls.halt_call(1))
        await lone.parent.transact(CAROL, calls.take_call(1), HUB.bond_min_wei)
        async with lone.node(key=CAROL, directory=directory) as node:
            assert NETWORKS_VARIABLE in node.operator.committer.collector.problems[KEEPERS[0].address]
    assert not requests


async def test_endless_rotations_close_the_oldest_connection(lone):
    async with serving(lone.keepers[0]) as rpc, RpcDirectory() as directory:
        first = directory.named(rpc.url, is_trusted=True)
        await first.start()
        for number in range(NAMED_MAX):
            directory.named(f"{rpc.url}/{number}")
        await directory._closing.wait()
        assert not first._is_connected
