"""A follower's senders share requests to the operator."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

from noria.account.providers.node_errors import LIMIT_EXCEEDED
from noria.account.providers.rpc_access import CALLS_MAX, RpcAccess
from noria.bindings.access import ChainAccessError
from noria.childchain.node.upstream import REQUEST_BYTES, REQUESTS_MAX, Forwarder
from noria.childchain.operator.pacing import Pacing
from noria.rpc.dispatch import Dispatcher
from noria.rpc.errors import RpcError
from tests.childchain.operator.shop import ALICE, BOB, balance, serving


async def test_more_senders_than_a_connection_has_calls_share_one_block(shop, monkeypatch):
    count = 2 * CALLS_MAX
    monkeypatch.setattr(Pacing, "delay", lambda _, now, waiting: 3_600 * (waiting < count))
    monkeypatch.setattr("noria.childchain.operator.sequencer.ANSWER_SECONDS", 3_600)
    raws = [b"malformed", *(shop.sign(ALICE, nonce, value=1) for nonce in range(count))]
    async with shop.node() as node, serving(node) as operator, RpcAccess(operator.url) as upstream:
        forwarder = Forwarder(upstream.send_all)
        (refusal,), *accepted = await asyncio.gather(*(forwarder.forward([raw]) for raw in raws))
        assert refusal.kind == "forwarding"
        assert all(node.chain.engine.transaction_location(each) for (each,) in accepted)
        assert [each.transactions for each in node.operator.sequencer.backlog] == [count]


async def test_only_the_calls_that_a_busy_operator_has_put_off_are_repeated(shop, monkeypatch):
    def counted(dispatcher, *arguments, real=Dispatcher._counted):
        return real(replace(dispatcher, count_call=lambda _: next(verdicts, None)), *arguments)

    verdicts = iter([None, RpcError(LIMIT_EXCEEDED, "server busy")])
    async with shop.node() as node, serving(node) as operator, RpcAccess(operator.url) as upstream:
        await upstream.head()
        monkeypatch.setattr(Dispatcher, "_counted", counted)
        assert await upstream.send_all([shop.sign(ALICE, n, value=1) for n in range(2)]) == [None, None]
        assert (balance(node, BOB), list(verdicts)) == (2, [])


async def test_a_transaction_without_an_answer_is_not_called_refused():
    send_all = AsyncMock(side_effect=[[None, ChainAccessError("the connection is lost")]])
    _, unknown = await Forwarder(send_all).forward([b"first", b"second"])
    assert "may have arrived" in unknown.message


async def test_senders_that_leave_a_stalled_operator_leave_nothing_behind():
    async def send_all(raws):
        sent.extend(raws)
        await resumed.wait()
        return [None] * len(raws)

    sent = []
    resumed = asyncio.Event()
    forwarder = Forwarder(send_all)
    for _ in range(2 * REQUESTS_MAX):
        sender = asyncio.create_task(forwarder.forward([b"abandoned"]))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        sender.cancel()
        await asyncio.wait([sender])
    resumed.set()
    await forwarder.forward([b"awaited"])
    assert sent == [b"abandoned"] * REQUESTS_MAX + [b"awaited"]


async def test_a_huge_transaction_travels_alone():
    send_all = AsyncMock(side_effect=lambda raws: [None] * len(raws))
    await Forwarder(send_all).forward([b"a", bytes(REQUEST_BYTES), b"b", b"c"])
    assert [len(call.args[0]) for call in send_all.call_args_list] == [1, 1, 2]
