"""A client with several nodes: choice, failover, the saved list and warnings."""

import asyncio
import json
import socket
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from websockets.asyncio.server import serve

from noria.account.providers import network_access, rpc_access
from noria.account.providers.local_network import NoNode, find_nodes
from noria.account.providers.network_access import merge_nodes, watch_finality
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.node_url import DEFAULT_URL, socket_url
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import NODES_MAX, GroupNetwork, save_network
from noria.cli.shared.node_access import connected, rpc_url
from noria.client.wasm.registry import _published
from tests.account.providers.scripted_node import FACTS, HEADER, ROOT, SILENT, Node, Refusal
from tests.releases import OLD_AGENT, OWN_AGENT, UPDATE_THERE

OTHER_CHAIN = {**FACTS, "genesisRoot": "0x" + "99" * 32}
TIP = "eth_maxPriorityFeePerGas"


@pytest.fixture
async def nodes(new_user: None) -> AsyncIterator[list[Node]]:
    """Three nodes whose suggested tip is their index."""
    made = [Node() for _ in range(3)]
    async with AsyncExitStack() as stack:
        for index, node in enumerate(made):
            node.answers |= {
                TIP: hex(index),
                "eth_getBlockByNumber": {**HEADER, "timestamp": hex(int(time.time()))},
            }
            node.server = await stack.enter_async_context(serve(node.handle, "127.0.0.1", 0))
        yield made


@pytest.fixture
def dead() -> Iterator[str]:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{closed.getsockname()[1]}"


@pytest.fixture
def silent() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def use(*urls: str) -> None:
    save_network(GroupNetwork("uni", bytes.fromhex(ROOT[2:]), urls, "invitation", b"k" * 32))


def make_local(node: Node) -> None:
    node.answers["noria_parameters"] = OTHER_CHAIN
    Path("noria-network").mkdir()
    listed = {"name": "node-1", "rpc_port": int(node.url.rpartition(":")[2])}
    Path("noria-network/network.json").write_text(json.dumps({"nodes": [listed]}))


async def test_dead_silent_and_foreign_nodes_are_passed_over(
    nodes: list[Node], dead: str, silent: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc_access, "CONNECT_SECONDS", 3600)
    nodes[0].answers["noria_parameters"] = OTHER_CHAIN
    use(dead, silent, nodes[0].url, nodes[1].url)
    async with asyncio.timeout(30), connected(None) as access:
        assert await access.tip() == 1
    assert nodes[0].asked == [("noria_parameters", [])]


async def test_a_node_with_an_old_head_is_the_last_choice(
    nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc_access, "BEHIND_SECONDS", 3600)
    nodes[0].answers["eth_getBlockByNumber"] = HEADER
    async with RpcAccess(nodes[0].url, nodes[1].url) as access:
        assert await access.tip() == 1


async def test_a_lost_group_does_not_fall_back_to_a_local_network(nodes: list[Node], dead: str) -> None:
    make_local(nodes[0])
    use(dead)
    with pytest.raises(NoNode, match=f"network uni.* from this machine on port {dead.rpartition(':')[2]}"):
        await network_access.open_access(None, print)
    assert not nodes[0].asked


async def test_a_laptop_is_told_to_name_another_member(nodes: list[Node], dead: str) -> None:
    use(dead)
    with pytest.raises(NoNode, match=r"Other members may still run.* --node"):
        await network_access.open_any_access(None, print)
    async with connected(nodes[1].url) as access:
        assert await access.tip() == 1


async def test_a_running_local_network_is_mentioned(
    nodes: list[Node], capsys: pytest.CaptureFixture[str]
) -> None:
    make_local(nodes[0])
    use(nodes[1].url)
    async with connected(None) as access:
        assert await access.tip() == 1
    assert "using the network uni, not the local one in noria-network" in capsys.readouterr().err


async def test_commands_with_an_rpc_option_use_the_saved_network(nodes: list[Node], dead: str) -> None:
    assert rpc_url(None) == DEFAULT_URL
    use(dead, nodes[1].url)
    assert await asyncio.to_thread(rpc_url, None) == nodes[1].url
    assert rpc_url(dead) == dead
    assert rpc_url(None, is_own=True) == DEFAULT_URL


@pytest.mark.long
@pytest.mark.parametrize("loss", ["crash", pytest.param("silence", marks=pytest.mark.slow)])
async def test_a_call_in_flight_moves_to_a_reported_node(
    nodes: list[Node], loss: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def vanish() -> object:
        nodes[0].answers["noria_parameters"] = SILENT
        transport = nodes[0].connections[-1].transport
        (transport.abort if loss == "crash" else transport.pause_reading)()
        return SILENT

    monkeypatch.setattr(rpc_access, "FAILOVER_PING_SECONDS", 1.0)
    nodes[0].answers |= {"noria_nodes": [nodes[1].url, nodes[2].url], TIP: vanish}
    nodes[1].answers["noria_parameters"] = OTHER_CHAIN
    use(nodes[0].url)
    async with connected(None) as access:
        assert await access.tip() == 2
        await access.head()
        await nodes[2].tell_head(6)
        assert (await access.wait_head(5, 30)).number == 6
    assert find_nodes() == [node.url for node in nodes]
    nodes[0].connections[0].transport.abort()


async def test_failover_refuses_a_lagging_node_and_a_replaced_chain(
    nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc_access, "BEHIND_SECONDS", 0)
    async with RpcAccess(nodes[0].url) as access:
        await access.head()
        access.add_nodes([nodes[1].url])
        nodes[0].answers["noria_parameters"] = OTHER_CHAIN
        nodes[1].answers["eth_getBlockByNumber"] = {**HEADER, "number": "0x4"}
        await nodes[0].connections[0].close()
        with pytest.raises(NodeUnreachable, match=r"does not have block 5.*another network"):
            await access.tip()
        nodes[1].answers["eth_getBlockByNumber"] = HEADER
        assert await access.tip() == 1


async def test_a_timeout_names_the_limit_that_expired(silent: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rpc_access, "CONNECT_SECONDS", 0.05)
    with pytest.raises(NodeUnreachable, match=f"{silent}: no answer within 0.05 s"):
        await RpcAccess(silent).tip()


async def test_a_refusal_shows_the_nodes_reason_as_text() -> None:
    node = Node()
    async with serve(
        node.handle,
        "127.0.0.1",
        0,
        process_request=lambda peer, _: peer.respond(400, "Invalid host header\n\x1b[2J"),
    ) as node.server:
        with pytest.raises(NodeUnreachable, match=r"400 Invalid host header \?\[2J; add .* allowed_hosts"):
            await RpcAccess(node.url).start()


async def test_stopped_finality_is_reported(
    nodes: list[Node], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(network_access, "FINALITY_POLL_SECONDS", 0)
    # The lag of 30 lasts for one poll, as after a sleep.
    lags = iter([9, 2, 30, 4, 6, 5])
    nodes[0].answers["noria_finality"] = lambda: {"lagEpochs": next(lags)}
    async with connected(nodes[0].url) as access:
        await watch_finality(access, print)
    printed = capsys.readouterr()
    assert "final for 9 epochs" in printed.err
    assert "if any miners are offline" in printed.err, "the lag does not tell that any are"
    assert "final for 5 epochs" in printed.out


async def test_the_program_list_skips_removed_blocks(nodes: list[Node]) -> None:
    warned: list[str] = []
    removed = Refusal(4444, "block 0 was removed; this node keeps blocks from 3: ask an archive node")
    nodes[0].answers["eth_getLogs"] = lambda wanted: [] if wanted["fromBlock"] == "0x3" else removed
    async with RpcAccess(nodes[0].url) as access:
        assert await _published(access, warned.append) == []
    assert "before block 3 are not listed" in warned[0]


async def test_the_program_list_asks_for_fewer_blocks_if_they_have_too_many_logs(nodes: list[Node]) -> None:
    read = []

    def logs(wanted):
        if wanted["fromBlock"] != wanted["toBlock"]:
            return Refusal(-32005, "query returned more than 10000 results")
        read.append(int(wanted["fromBlock"], 16))
        return []

    nodes[0].answers["eth_getLogs"] = logs
    async with RpcAccess(nodes[0].url) as access:
        assert await _published(access, pytest.fail) == []
        assert sorted(read) == list(range((await access.head()).number + 1))


def test_reported_nodes_follow_known_ones_and_must_be_other_machines() -> None:
    first, gone, known, new = (f"http://10.77.0.{number}:8545" for number in range(1, 5))
    hosts = [
        "127.0.0.1:1",
        "[::ffff:7f00:1]:1",
        "0.0.0.0:1",
        "[fe80::1]:1",
        "name:1",
        "10.0.0.1:1/a",
        "10.0.0.1:0",
    ]
    reported = [*(f"http://{host}" for host in hosts), new, known]
    assert merge_nodes([first, gone, known], reported, first) == (first, known, new, gone)


@pytest.mark.long
@given(
    st.lists(
        st.text()
        | st.builds("http://{}:{}".format, st.ip_addresses() | st.text("[]:.01f"), st.integers(0, 70_000))
    )
)
def test_any_report_gives_a_usable_list(reported: list[str]) -> None:
    merged = merge_nodes([DEFAULT_URL], reported, DEFAULT_URL)
    assert merged[0] == DEFAULT_URL
    assert len([socket_url(url) for url in merged]) <= NODES_MAX


@pytest.mark.parametrize(
    ("version", "is_named"),
    [(OLD_AGENT, True), (OWN_AGENT, False), (Refusal(-32601, "no"), False)],
)
async def test_an_old_node_is_named_and_an_unknown_one_is_not(nodes, version, is_named) -> None:
    nodes[0].answers["web3_clientVersion"] = version
    warnings: list[str] = []
    access = await network_access.open_access(nodes[0].url, warnings.append)
    await access.close()
    assert warnings == [f"the node at {nodes[0].url} {UPDATE_THERE}"] * is_named
