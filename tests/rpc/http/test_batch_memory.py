"""Small batches with large answers stay within the server's memory budget."""

import asyncio
import json
import tracemalloc

import pytest
from websockets.asyncio.client import connect

from noria.primitives.types import MIB
from noria.rpc import RpcConfig, RpcServer
from noria.rpc.context import Context
from noria.rpc.params import TEXT
from noria.rpc.registry import Registry
from noria.rpc.workers import Workers
from tests.rpc.conftest import WAIT_SECONDS, Rpc

ACCOUNT = "0x" + "99" * 20


def batch(*methods):
    return [{"jsonrpc": "2.0", "id": number, "method": name} for number, name in enumerate(methods)]


async def test_unfinished_batches_of_both_transports_share_the_budget(backend, http):
    methods, made = Registry(), []
    is_holding, may_end = asyncio.Event(), asyncio.Event()

    @methods.method("large", TEXT)
    def large(context: Context) -> str:
        """Return almost a MiB."""
        made.append(True)
        return "x" * (MIB - 1_000)

    @methods.method("small", TEXT)
    def small(context: Context) -> str:
        """Return more than four large answers leave of the budget."""
        return "x" * 10_000

    @methods.method("hold", TEXT)
    async def hold(context: Context) -> str:
        """Keep the batch unfinished."""
        is_holding.set()
        await may_end.wait()
        return ""

    async with (
        asyncio.timeout(WAIT_SECONDS),
        RpcServer(backend, RpcConfig(port=0, max_buffered_bytes=4 * MIB), methods) as server,
        connect(server.websocket_url, max_size=None) as socket,
    ):

        async def answered(*names):
            response = await http.post(server.http_url, json=batch(*names))
            return sum("result" in each for each in response.raise_for_status().json())

        holder = asyncio.create_task(answered(*["large"] * 4, "hold"))
        await is_holding.wait()
        greedy = batch(*["large"] * 30)
        assert (await http.post(server.http_url, json=greedy)).status_code == 503
        await socket.send(json.dumps(greedy))
        first, *rest = json.loads(await socket.recv())
        assert len(made) == 4 + 1 + 1
        assert "result" in first
        assert [(each["id"], each["error"]["code"]) for each in rest] == [(n, -32005) for n in range(1, 30)]
        assert await answered("small", "small") == 2
        may_end.set()
        assert await holder == 5
        assert await answered(*["large"] * 4) == 4


@pytest.mark.parametrize("ending", ["f3", "fd"], ids=["return", "revert"])
async def test_the_calls_of_one_batch_stop_at_the_size_of_a_response(serve, http, chain, ending):
    # PUSH3 0x10000, PUSH0 and the ending give 64 KiB of zeros, so all answers together have 25 MiB.
    call = ("eth_call", {"to": ACCOUNT}, "latest", {ACCOUNT: {"code": f"0x620100005f{ending}"}})
    async with serve(max_response_bytes=MIB) as server:
        tracemalloc.start()
        try:
            answers = await Rpc(server.http_url, http, chain).batch(*[call] * 200)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert answers[-1]["code"] == -32003
    assert peak < 15 * MIB


async def test_each_worker_has_one_batch_whose_results_are_not_counted_yet(serve, monkeypatch):
    run, waiting = Workers.run, []

    async def watched(workers, *arguments):
        waiting.append(workers._waiting)
        return await run(workers, *arguments)

    monkeypatch.setattr(Workers, "run", watched)
    body = json.dumps([each | {"params": [{"to": ACCOUNT}]} for each in batch("eth_call")])
    async with serve(workers=2) as server, connect(server.websocket_url) as socket:
        for _ in range(16):
            await socket.send(body)
        assert [json.loads(await socket.recv())[0]["result"] for _ in range(16)] == ["0x"] * 16
    assert max(waiting) < 2
