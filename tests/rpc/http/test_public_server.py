"""A public server: who a client is, behind a proxy too, and what each client may do."""

import asyncio
import json
import re
import resource
from contextlib import AsyncExitStack

import pytest
from structlog.testing import capture_logs
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from noria.node.config import NodeConfig
from noria.node.errors import InvalidSetting
from noria.primitives.types import MIB
from noria.rpc import RpcConfig, RpcServer, client_limits
from noria.rpc.config import node_rpc_config
from noria.rpc.context import Context
from noria.rpc.http.origins import is_local_client
from noria.rpc.methods import public_methods, registry_for
from noria.rpc.registry import Registry
from noria.rpc.server import PUBLIC_OPEN_FILES
from tests.rpc.conftest import RpcFailure, Ws

PUBLIC = {"is_public": True, "proxies": ("127.0.0.1",)}
NO_REFILL = {"client_calls_per_second": 1e-6}
ONE = {"x-forwarded-for": "198.51.100.1"}
OTHER = {"x-forwarded-for": "198.51.100.2"}


def request(method="eth_chainId"):
    return {"jsonrpc": "2.0", "id": 1, "method": method}


async def refusals(http, server, headers, count=1, method="eth_chainId"):
    """Send a batch, and return the messages of its errors."""
    response = await http.post(server.http_url, json=[request(method)] * count, headers=headers)
    return [each["error"]["message"] for each in response.json() if "error" in each]


def socket_of(server, headers, **options):
    return connect(server.websocket_url, additional_headers=headers, proxy=None, **options)


@pytest.mark.parametrize(
    ("forwarded", "client"),
    [
        (["203.0.113.9, 198.51.100.1"], "198.51.100.1"),
        (["203.0.113.9", "198.51.100.1"], "198.51.100.1"),
        (["::ffff:198.51.100.1"], "198.51.100.1"),
        (["2001:db8:1:ffff::1%eth0"], "2001:db8:1::/48"),
        (["198.51.100.1, unknown"], "127.0.0.1"),
        ([""], "127.0.0.1"),
    ],
)
async def test_the_last_forwarded_value_names_the_client(serve, http, forwarded, client):
    headers = [("x-forwarded-for", value) for value in forwarded]
    async with serve(**PUBLIC, **NO_REFILL, client_burst=1) as server:
        (refusal,) = await refusals(http, server, headers, 2)
    assert refusal.startswith(f"server busy: {client} may")


async def test_only_a_public_server_raises_the_usual_limit_of_open_files(serve):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1_024, hard))
    try:
        async with serve():
            assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == 1_024
        async with serve(**PUBLIC):
            assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == min(hard, PUBLIC_OPEN_FILES)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_a_forged_header_from_another_address_changes_nothing(serve, http):
    """Attack: a client forges its address, or passes for the owner behind a proxy.

    Only a trusted proxy's last value names a client. A public server has no owner's methods.
    """
    async with serve(is_public=True, proxies=("192.0.2.0/24",), **NO_REFILL, client_burst=2) as server:
        with capture_logs() as logs:
            assert await refusals(http, server, ONE, 2) == []
            assert "127.0.0.1 may" in (await refusals(http, server, OTHER))[0]
        assert [each["event"] for each in logs] == ["rpc_proxy_not_trusted"]
        assert await refusals(http, server, {}, 3) == []


@pytest.mark.parametrize("trace", [{"host": "rpc.example"}, {"host": "203.0.113.9"}, {"via": "1.1 proxy"}])
async def test_the_users_of_a_proxy_that_names_nobody_are_limited_together(serve, http, trace):
    async with serve(**PUBLIC, **NO_REFILL, client_burst=2, allowed_hosts=("rpc.example",)) as server:
        with capture_logs() as logs:
            assert await refusals(http, server, {}, 3) == []
            assert logs == []
            assert len(await refusals(http, server, trace, 3)) == 1
    assert [each["event"] for each in logs] == ["rpc_proxy_names_no_client"]


def test_a_proxy_without_any_settings_is_not_local():
    assert not is_local_client({"client": ("127.0.0.1", 5), "headers": [], "http_version": "1.0"})


async def test_every_path_draws_on_one_allowance(serve, http):
    """Attack: one client uses up a public RPC server.

    Each client has an allowance of calls, filters and WebSockets. The operator's programs have their own
    places. All WebSockets share a limit on unread messages. Many clients together can still fill the server,
    and one client's costly calls can keep its worker threads busy.
    """
    async with serve(**PUBLIC, **NO_REFILL, client_burst=9) as server, socket_of(server, ONE) as socket:

        async def single(headers):
            return (await http.post(server.http_url, json=request(), headers=headers)).json()

        assert await Ws(socket)("eth_chainId")
        assert (await http.get(server.http_url, headers=ONE | {"accept": "text/html"})).status_code == 200
        assert len(await refusals(http, server, ONE, 2, "no_method")) == 2
        assert ["result" in await single(ONE) for _ in range(7)] == [True] * 5 + [False] * 2
        with pytest.raises(RpcFailure, match="server busy"):
            await Ws(socket)("eth_chainId")
        assert (await http.get(server.http_url, headers=ONE)).status_code == 429
        assert "result" in await single(OTHER)


async def test_the_fast_path_tells_clients_on_one_connection_apart(serve):
    async with serve(**PUBLIC, **NO_REFILL, client_burst=3) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        body = json.dumps(request())
        served = []
        for user in [1] * 5 + [2] * 5 + [1]:
            head = "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
            head += f"content-length: {len(body)}\r\nx-forwarded-for: 198.51.100.{user}\r\n\r\n"
            writer.write((head + body).encode())
            length = re.search(rb"content-length: (\d+)", await reader.readuntil(b"\r\n\r\n"))[1]
            served.append(b"result" in await reader.readexactly(int(length)))
        writer.close()
    assert served == [True, True, True, False, False] * 2 + [False]


async def test_a_client_has_a_burst_of_1000_and_16_filters_in_total(serve, http):
    async with serve(**PUBLIC, **NO_REFILL) as server, socket_of(server, ONE) as socket:
        assert await refusals(http, server, ONE, 15, "eth_newBlockFilter") == []
        await Ws(socket)("eth_newBlockFilter")
        with pytest.raises(RpcFailure, match=r"too many filters: 198.51.100.1 may have 16"):
            await Ws(socket)("eth_newBlockFilter")
        assert await refusals(http, server, OTHER, 16, "eth_newBlockFilter") == []
        assert len(await refusals(http, server, OTHER, 1_000)) == 16


async def test_strangers_websockets_leave_room_for_other_clients_and_the_operator(serve):
    async with serve(**PUBLIC, max_websockets=9) as server, AsyncExitStack() as held:

        async def refusal(headers):
            with pytest.raises(InvalidStatus) as refused:
                await socket_of(server, headers)
            return refused.value.response.body

        sockets = [await held.enter_async_context(socket_of(server, ONE)) for _ in range(8)]
        assert b"198.51.100.1 may have 8" in await refusal(ONE)
        await held.enter_async_context(socket_of(server, OTHER))
        assert b"too many WebSocket" in await refusal(OTHER)
        own = [await held.enter_async_context(socket_of(server, {})) for _ in range(9)]
        await sockets[0].close()
        for socket in own:
            assert await Ws(socket)("eth_chainId")
        await held.enter_async_context(socket_of(server, ONE))


@pytest.mark.parametrize("answers", [1, 3], ids=["in the transport", "in the outbox"])
async def test_strangers_who_read_nothing_share_one_limit_on_memory(backend, answers):
    methods = Registry()
    turns = asyncio.Lock()

    @methods.method("test_large", {})
    async def large(context: Context) -> str:
        """Return more than the system's buffers take, after the previous answer has filled them."""
        async with turns:
            await asyncio.sleep(0.02)
        return "x" * 8 * MIB

    # A transport takes one answer, and the outbox keeps the others. Three clients exceed only one limit.
    config = RpcConfig(port=0, **PUBLIC, max_buffered_bytes=(10 if answers == 1 else 36) * MIB)
    async with RpcServer(backend, config, methods) as server, AsyncExitStack() as held, asyncio.timeout(20):
        sockets = []
        for number in range(3):
            headers = {"x-forwarded-for": f"203.0.113.{number}"}
            socket = await held.enter_async_context(socket_of(server, headers, max_size=None))
            held.callback(socket.transport.abort)
            socket.transport.pause_reading()
            for _ in range(answers):
                await socket.send(json.dumps(request("test_large")))
            sockets.append(socket)
        async with socket_of(server, ONE, max_size=None) as reader:
            assert len(await Ws(reader)("test_large")) == 8 * MIB
        sockets[0].transport.resume_reading()
        with pytest.raises(ConnectionClosed):
            [await sockets[0].recv() for _ in range(answers)]


async def test_the_table_of_clients_is_bounded_and_keeps_the_active_ones(serve, http, monkeypatch):
    monkeypatch.setattr(client_limits, "CLIENTS_MAX", 3)
    async with serve(**PUBLIC, **NO_REFILL, client_burst=1) as server:
        await refusals(http, server, OTHER)
        await refusals(http, server, ONE)
        for number in range(4):
            await refusals(http, server, {"x-forwarded-for": f"203.0.113.{number}"})
            assert await refusals(http, server, ONE)
        assert await refusals(http, server, OTHER) == []


async def test_a_proxy_alone_only_separates_the_filters(serve, http):
    async with serve(proxies=("127.0.0.1",), client_burst=1) as server:
        assert len(await refusals(http, server, ONE, 129, "eth_newBlockFilter")) == 1
        assert await refusals(http, server, OTHER, 1, "eth_newBlockFilter") == []
        assert await refusals(http, server, OTHER, 1, "txpool_status") == []


async def test_a_public_server_lacks_traces_the_mempool_and_the_owners_methods(serve, http):
    every = registry_for(development=False, consensus=True)
    costly = {name for name in every.methods if "trace" in name or "txpool" in name}
    dropped = set(every.methods) - set(public_methods(every).methods)
    assert dropped == costly | {"noria_machine", "noria_earningsByDay"}
    async with serve(is_public=True) as server:
        assert "does not exist" in (await refusals(http, server, {}, 1, "txpool_status"))[0]


def test_a_nodes_settings_reach_its_server_or_are_refused():
    config = node_rpc_config(NodeConfig(rpc_public=True, rpc_proxy=("10.0.0.0/8",)))
    assert (config.is_public, config.proxies) == (True, ("10.0.0.0/8",))
    with pytest.raises(InvalidSetting, match=r"rpc_proxy.*localhost"):
        NodeConfig(rpc_proxy=("localhost",))
    with pytest.raises(InvalidSetting, match="only one"):
        NodeConfig(rpc_public=True, rpc_own=True)
