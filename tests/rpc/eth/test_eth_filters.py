"""Queries for logs, and filters that are polled."""

from __future__ import annotations

from typing import Any

import httpx
import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed

from noria.execution.accounts import DevAccount
from noria.execution.dev.chain import DevChain
from noria.execution.events import HEADS_CAPACITY, HeadEvent
from noria.rpc import Backend, RpcServer
from noria.rpc.feed import RecentEntries
from tests.rpc import evm
from tests.rpc.conftest import Rpc, Serve, Ws, hexed

UNKNOWN = "0x" + "ab" * 32


def topic(value: int) -> str:
    return hexed(evm.word(value))


@pytest.fixture
async def loggers(rpc: Rpc, dev_keys: list[DevAccount]) -> tuple[str, str]:
    """Two contracts that log; deployed in blocks 1 and 2."""
    return await rpc.deploy(dev_keys[0], evm.LOGGER), await rpc.deploy(dev_keys[0], evm.LOGGER)


async def log(rpc: Rpc, sender: DevAccount, contract: str, value: int) -> dict[str, Any]:
    """Emit a log with this topic, in a block of its own."""
    call = {"from": hexed(sender.address), "to": contract, "data": hexed(evm.word(value) + evm.word(value))}
    receipt = await rpc.mined(await rpc("eth_sendTransaction", call))
    (found,) = receipt["logs"]
    return found  # type: ignore[no-any-return]


async def test_logs_by_everything(rpc: Rpc, dev_keys: list[DevAccount], loggers: tuple[str, str]) -> None:
    a, b = loggers
    first, second, third = [await log(rpc, dev_keys[0], *pair) for pair in ((a, 1), (b, 1), (a, 2))]

    async def query(**wanted: Any) -> list[Any]:
        return await rpc("eth_getLogs", {"fromBlock": "0x0", **wanted})  # type: ignore[no-any-return]

    assert await query() == [first, second, third]
    assert await query(address=a) == [first, third]
    assert await query(address=[a, b]) == [first, second, third]
    assert await query(address=[]) == [first, second, third]
    assert await query(topics=[topic(1)]) == [first, second]
    assert await query(topics=[[topic(1), topic(2)]]) == [first, second, third]
    assert await query(topics=[[]]) == [first, second, third]
    assert await query(topics=[None]) == [first, second, third]
    assert await query(topics=[None, topic(1)]) == []
    assert await query(address=b, topics=[topic(2)]) == []
    assert await query(fromBlock="0x4") == [second, third]
    assert await query(toBlock="0x3") == [first]
    assert await query(fromBlock="0x4", toBlock="0x4") == [second]
    after_head = hex(int(third["blockNumber"], 16) + 1)
    assert await query(fromBlock=after_head) == []
    installed = await rpc("eth_newFilter", {"fromBlock": "0x0", "toBlock": "0xffffff"})
    assert await rpc("eth_getFilterLogs", installed) == [first, second, third]
    assert await rpc("eth_getLogs", {}) == [third]
    assert await rpc("eth_getLogs", {"blockHash": second["blockHash"]}) == [second]
    assert await rpc("eth_getLogs", {"blockHash": second["blockHash"], "address": a}) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("wanted", "code", "words"),
    [
        (
            {"fromBlock": "0x5", "toBlock": "0x4"},
            -32602,
            "invalid block range params: from block 5 is after to block 4",
        ),
        ({"fromBlock": "0x0", "toBlock": "0x1"}, -32602, "block range extends beyond current head block"),
        ({"fromBlock": "0x10", "toBlock": "0x20"}, -32602, "block range extends beyond current head block"),
        ({"fromBlock": "0x10"}, -32602, "block range extends beyond current head block"),
        ({"blockHash": UNKNOWN}, -32000, "unknown block"),
        (
            {"blockHash": UNKNOWN, "toBlock": "0x1"},
            -32602,
            "invalid argument 0: cannot specify both BlockHash",
        ),
        ({"address": "0x12"}, -32602, "invalid argument 0: hex string has length 2, want 40 for address"),
        ({"topics": ["0x12"]}, -32602, "invalid argument 0: hex string has length 2, want 64 for hash"),
        ({"topics": [None] * 5}, -32602, "invalid argument 0: exceed max topics"),
        ({"topics": "all"}, -32602, "invalid argument 0: "),
        ([], -32602, "invalid argument 0: "),
        (None, -32602, "missing value for required argument 0"),
    ],
)
async def test_bad_queries(rpc: Rpc, wanted: Any, code: int, words: str) -> None:
    failure = await rpc.failure("eth_getLogs", wanted)
    assert failure.code == code
    assert failure.message.startswith(words)


async def test_limits_of_queries(
    serve: Serve, rpc: Rpc, chain: DevChain, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    for _ in range(3):
        await log(rpc, dev_keys[0], loggers[0], 1)
    async with serve(max_logs=2, max_log_blocks=3) as server:
        limited = Rpc(server.http_url, rpc.http, chain)
        assert len(await limited("eth_getLogs", {"fromBlock": "0x2", "toBlock": "0x4"})) == 2
        failure = await limited.failure("eth_getLogs", {"fromBlock": "0x3", "toBlock": "0x5"})
        assert failure.code == -32005
        assert failure.message.startswith("query returned more than 2 results")
        failure = await limited.failure("eth_getLogs", {"fromBlock": "0x2", "toBlock": "0x5"})
        assert failure.code == -32005
        assert failure.message.startswith("block range too large: 4 blocks, at most 3")


# ---------------------------------------------------------------- polled filters


async def test_log_filter(rpc: Rpc, dev_keys: list[DevAccount], loggers: tuple[str, str]) -> None:
    a, b = loggers
    old = await log(rpc, dev_keys[0], a, 1)
    name = await rpc("eth_newFilter", {"fromBlock": "0x0", "address": a, "topics": [[topic(1), topic(3)]]})
    assert await rpc("eth_getFilterChanges", name) == [old]
    new = await log(rpc, dev_keys[0], a, 1)
    await log(rpc, dev_keys[0], a, 2)
    await log(rpc, dev_keys[0], b, 1)
    newer = await log(rpc, dev_keys[0], a, 3)
    assert await rpc("eth_getFilterChanges", name) == [new, newer]
    assert await rpc("eth_getFilterChanges", name) == []
    assert await rpc("eth_getFilterLogs", name) == [old, new, newer]


async def test_only_a_development_node_polls_past_logs(
    serve: Serve, rpc: Rpc, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    logs = [await log(rpc, dev_keys[0], loggers[0], value) for value in range(3)]
    for wanted, expected in [
        ({"fromBlock": "earliest"}, logs),
        ({"fromBlock": "0x4"}, logs[1:]),
        ({"fromBlock": "0x3", "toBlock": "0x4"}, logs[:2]),
        ({"fromBlock": "0x6"}, []),
        ({"fromBlock": "latest"}, []),
        ({}, []),
    ]:
        name = await rpc("eth_newFilter", wanted)
        assert [await rpc("eth_getFilterChanges", name) for _ in range(2)] == [expected, []]
    async with serve(Backend(rpc.chain, "noria/test")) as server:
        real = Rpc(server.http_url, rpc.http, rpc.chain)
        assert await real("eth_getFilterChanges", await real("eth_newFilter", {"fromBlock": "0x0"})) == []


async def test_past_logs_come_in_pages_and_before_a_reorganisation(
    serve: Serve, rpc: Rpc, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    old = [await log(rpc, dev_keys[0], loggers[0], value) for value in range(3)]
    async with serve(max_logs=2) as server:
        limited = Rpc(server.http_url, rpc.http, rpc.chain)
        name = await limited("eth_newFilter", {"fromBlock": "0x0"})
        await rpc("anvil_rollback", 1)
        new = await log(rpc, dev_keys[0], loggers[0], 9)
        pages = [await limited("eth_getFilterChanges", name) for _ in range(4)]
    assert pages == [old[:2], [old[2], old[2] | {"removed": True}], [new], []]


async def test_filter_with_a_last_block(
    rpc: Rpc, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    name = await rpc("eth_newFilter", {"fromBlock": "0x4", "toBlock": "0x4"})
    logs = [await log(rpc, dev_keys[0], loggers[0], 1) for _ in range(3)]
    assert await rpc("eth_getFilterChanges", name) == [logs[1]]


async def test_filter_reports_removed_logs(
    rpc: Rpc, chain: DevChain, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    name = await rpc("eth_newFilter", {})
    before = chain.head.hash
    found = await log(rpc, dev_keys[0], loggers[0], 1)
    await chain.revert_to(before)
    assert await rpc("eth_getFilterChanges", name) == [found, found | {"removed": True}]


async def test_many_logs_come_in_pieces(
    serve: Serve, rpc: Rpc, chain: DevChain, dev_keys: list[DevAccount]
) -> None:
    counter = await rpc.deploy(dev_keys[0], evm.COUNTER)
    before = chain.head.hash
    async with serve(max_logs=4) as server:
        limited = Rpc(server.http_url, rpc.http, chain)

        async def poll() -> list[dict[str, Any]]:
            found = []
            while piece := await limited("eth_getFilterChanges", name):
                assert len(piece) <= 4
                found += piece
            return found

        name = await limited("eth_newFilter", {"address": counter})
        logs = []
        for count in (10, 4, 3):
            call = {"from": hexed(dev_keys[0].address), "to": counter, "data": hexed(evm.word(count))}
            logs += (await rpc.mined(await rpc("eth_sendTransaction", call)))["logs"]
        assert [int(log["topics"][0], 16) for log in logs] == [*range(10, 0, -1), *range(4, 0, -1), 3, 2, 1]
        assert await poll() == logs
        await chain.revert_to(before)
        assert await poll() == [log | {"removed": True} for log in reversed(logs)]


async def test_filter_range_applies_to_removed_logs(
    rpc: Rpc, chain: DevChain, dev_keys: list[DevAccount], loggers: tuple[str, str]
) -> None:
    name = await rpc("eth_newFilter", {"fromBlock": "0x4"})
    before = chain.head.hash
    _, found = [await log(rpc, dev_keys[0], loggers[0], 1) for _ in range(2)]
    await chain.revert_to(before)
    assert await rpc("eth_getFilterChanges", name) == [found, found | {"removed": True}]


async def test_block_filter(rpc: Rpc, chain: DevChain) -> None:
    await chain.mine()
    name = await rpc("eth_newBlockFilter")
    mined = [hexed((await chain.mine()).hash) for _ in range(3)]
    assert await rpc("eth_getFilterChanges", name) == mined
    assert await rpc("eth_getFilterChanges", name) == []


async def test_pending_filter(rpc: Rpc, dev_keys: list[DevAccount]) -> None:
    name = await rpc("eth_newPendingTransactionFilter")
    sent = [await rpc("eth_sendRawTransaction", hexed(evm.signed(dev_keys[0], nonce))) for nonce in range(2)]
    assert await rpc("eth_getFilterChanges", name) == sent
    assert await rpc("eth_getFilterChanges", name) == []


async def test_uninstall(rpc: Rpc) -> None:
    name = await rpc("eth_newBlockFilter")
    assert await rpc("eth_uninstallFilter", name) is True
    assert await rpc("eth_uninstallFilter", name) is False
    failure = await rpc.failure("eth_getFilterChanges", name)
    assert (failure.code, failure.message) == (-32000, "filter not found")


@pytest.mark.parametrize("method", ["eth_getFilterChanges", "eth_getFilterLogs"])
async def test_unknown_filter(rpc: Rpc, method: str) -> None:
    assert (await rpc.failure(method, "0x1")).message == "filter not found"
    assert (await rpc.failure(method, 1)).code == -32602


async def test_only_log_filters_have_logs(rpc: Rpc) -> None:
    assert (
        await rpc.failure("eth_getFilterLogs", await rpc("eth_newBlockFilter"))
    ).message == "filter not found"


async def test_filters_expire(server: RpcServer, rpc: Rpc) -> None:
    now = 0.0
    server._services.filters._now = lambda: now
    kept, left = await rpc("eth_newBlockFilter"), await rpc("eth_newBlockFilter")
    now = 299.0
    await rpc("eth_getFilterChanges", kept)
    now = 300.0
    assert (await rpc.failure("eth_getFilterChanges", left)).message == "filter not found"
    assert await rpc("eth_getFilterChanges", kept) == []
    assert len(server._services.filters) == 1


async def test_too_many_filters(serve: Serve, http: httpx.AsyncClient, chain: DevChain) -> None:
    async with serve(max_filters=2, max_total_filters=3) as server:
        rpc = Rpc(server.http_url, http, chain)
        first = await rpc("eth_newBlockFilter")
        await rpc("eth_newBlockFilter")
        failure = await rpc.failure("eth_newFilter", {})
        assert (failure.code, failure.message) == (-32005, "too many filters: at most 2; uninstall some")
        async with connect(server.websocket_url, proxy=None) as socket:
            client = Ws(socket)
            await client("eth_newBlockFilter")
            await rpc("eth_uninstallFilter", first)
            await rpc("eth_newBlockFilter")
            with pytest.raises(Exception, match="too many filters on this node"):
                await client("eth_newBlockFilter")


async def test_events_that_the_node_lost_are_not_passed_over(
    server: RpcServer, rpc: Rpc, chain: DevChain, ws: Ws
) -> None:
    filters = [await rpc("eth_newBlockFilter"), await rpc("eth_newFilter", {})]
    heads = await ws("eth_subscribe", "newHeads")
    header = await chain.mine()
    await ws.next(heads)
    # Overflow the event queue, as if the loop had been blocked.
    for _ in range(HEADS_CAPACITY + 1):
        chain.events.heads.publish(HeadEvent([], [header], header))
    with pytest.raises(ConnectionClosed, match="lost events: subscribe again"):
        await ws.socket.recv()
    for name in filters:
        failure = await rpc.failure("eth_getFilterChanges", name)
        assert failure.message.startswith("filter not found: some of its changes have expired")
    again = await rpc("eth_newBlockFilter")
    assert await rpc("eth_getFilterChanges", again) == []
    mined = await chain.mine()
    assert await rpc("eth_getFilterChanges", again) == [hexed(mined.hash)]


async def test_filter_that_is_far_behind(server: RpcServer, rpc: Rpc, chain: DevChain) -> None:
    server._services.feed.heads = RecentEntries(2)
    name = await rpc("eth_newBlockFilter")
    mined = [hexed((await chain.mine()).hash) for _ in range(2)]
    assert await rpc("eth_getFilterChanges", name) == mined
    for _ in range(3):
        await chain.mine()
    failure = await rpc.failure("eth_getFilterChanges", name)
    assert failure.message.startswith("filter not found: some of its changes have expired")
    assert (await rpc.failure("eth_getFilterChanges", name)).message == "filter not found"


async def test_the_buffer_keeps_only_unread_changes(server: RpcServer, rpc: Rpc, chain: DevChain) -> None:
    services = server._services

    def buffered() -> int:
        services.feed.catch_up()
        services.filters.release(services.feed)
        return len(services.feed.heads._entries)

    await rpc("eth_newPendingTransactionFilter")
    await chain.mine()
    assert buffered() == 0
    slow, quick = await rpc("eth_newBlockFilter"), await rpc("eth_newBlockFilter")
    mined = [hexed((await chain.mine()).hash) for _ in range(3)]
    assert await rpc("eth_getFilterChanges", quick) == mined
    assert buffered() == 3
    assert await rpc("eth_getFilterChanges", slow) == mined
    assert buffered() == 0
    assert await rpc("eth_getFilterChanges", slow) == []


def test_journal() -> None:
    journal: RecentEntries[int] = RecentEntries(3)
    assert journal.since(0) == []
    for entry in range(5):
        journal.append(entry)
    assert journal.end == 5
    assert journal.since(5) == []
    assert journal.since(4) == [4]
    assert journal.since(2) == [2, 3, 4]
    assert journal.since(1) is None
