"""Requests and responses: each failure has a named error, and every wait ends."""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import closing
from dataclasses import replace

import pytest

from noria.network.config import Budget, ProtocolSpec
from noria.network.errors import (
    AnswerMalformed,
    InvalidAddress,
    MessageTooLong,
    OverBudget,
    PeerNotConnected,
    ProtocolUnsupported,
    Refusal,
    RequestRefused,
    RequestTimeout,
    TransportBusy,
    TransportClosed,
    UnknownName,
)
from noria.network.peers import PeerId
from noria.network.retry import request_with_retry
from noria.network.transport import Request, peer_id
from noria.primitives.concurrency.background import BackgroundTasks
from tests.network.nodes import nodes
from tests.network.settings import ECHO, SLOW, SMALL, config, connected, eventually, seed, transport, wait

STRANGER = peer_id(seed(99))


async def echo(request: Request) -> bytes:
    return request.data


async def hang(_: Request) -> bytes:
    await asyncio.Event().wait()
    return b""


@pytest.mark.long
@pytest.mark.parametrize("size", [0, 1, 70_000, 1 << 20])
async def test_an_answer_comes_back_whole(size: int) -> None:
    async with connected(config(), config()) as (server, client):
        server.serve(ECHO, echo)
        data = bytes(index % 251 for index in range(size))
        assert await client.request(server.peer_id, ECHO, data) == data


async def test_both_ends_ask_many_things_at_once() -> None:
    async with connected(config(), config()) as (one, two):
        one.serve(ECHO, echo)
        two.serve(ECHO, echo)
        asked = [(node, other, b"%d" % n) for n in range(50) for node, other in ((one, two), (two, one))]
        # Stay within the limit of open requests per peer.
        gate = asyncio.Semaphore(8)

        async def ask(index: int) -> bytes:
            node, other, data = asked[index]
            async with gate:
                return await node.request(other.peer_id, ECHO, data)

        answers = await wait(asyncio.gather(*(ask(index) for index in range(len(asked)))))
        assert answers == [data for _, _, data in asked]


async def test_the_handler_receives_the_peer_and_the_request() -> None:
    seen: list[Request] = []

    async def remember(request: Request) -> bytes:
        seen.append(request)
        return b""

    async with connected(config(), config()) as (server, client):
        server.serve(SMALL, remember)
        await client.request(server.peer_id, SMALL, b"who")
        assert seen == [Request(SMALL, client.peer_id, b"who")]


async def test_a_refusal_carries_its_reason_and_a_crash_hides_it() -> None:
    async def refuse(_: Request) -> bytes:
        raise Refusal("not before Monday\n" + "x" * 500)

    async def fail(_: Request) -> bytes:
        raise ValueError("a secret")

    async with connected(config(), config()) as (server, client):
        server.serve(ECHO, refuse)
        server.serve(SMALL, fail)
        with pytest.raises(RequestRefused, match=r"^not before Monday x+$") as refused:
            await client.request(server.peer_id, ECHO, b"")
        assert len(str(refused.value)) == 256
        with pytest.raises(RequestRefused, match=r"^it failed$"):
            await client.request(server.peer_id, SMALL, b"")


@pytest.mark.long
async def test_a_handler_that_hangs_is_given_up_at_both_ends() -> None:
    async with connected(config(), config()) as (server, client):
        server.serve(SLOW, hang)
        server.serve(ECHO, hang)
        begun = time.monotonic()
        # Both ends have the same timeout, so the client may see the server give up first.
        with pytest.raises((RequestTimeout, RequestRefused, AnswerMalformed)):
            await client.request(server.peer_id, SLOW, b"")
        with pytest.raises(RequestTimeout, match=r"no answer within 0\.3 seconds"):
            await client.request(server.peer_id, ECHO, b"", timeout_seconds=0.3)
        assert time.monotonic() - begun < 10


@pytest.mark.long
async def test_a_stopped_process_is_given_up() -> None:
    async with nodes(2) as (server, client):
        assert await client.ask("request", server.peer_id, ECHO, "hello", answer="answer") == "hello"
        server.signal(signal.SIGSTOP)
        try:
            client.send("request", server.peer_id, SLOW, "hello")
            assert (await client.next("failed"))[1] == "RequestTimeout"
        finally:
            server.signal(signal.SIGCONT)
        assert await client.ask("request", server.peer_id, ECHO, "again", answer="answer") == "again"


@pytest.mark.long
async def test_a_killed_process_is_not_connected_any_more() -> None:
    async with nodes(2) as (server, client):
        client.send("request", server.peer_id, ECHO, "hello")
        await client.next("answer")
        await server.kill()
        await client.next("disconnected", server.peer_id)
        client.send("request", server.peer_id, ECHO, "hello")
        assert (await client.next("failed"))[1] == "PeerNotConnected"


async def test_a_request_arrives_before_the_peer_has_sent_anything_back() -> None:
    is_open = asyncio.Event()
    is_open.set()
    tasks = BackgroundTasks("proxy", expected=(OSError,))

    async def carry(reader, writer, is_gated: bool) -> None:
        with closing(writer):
            while data := await reader.read(1 << 16):
                if is_gated:
                    await is_open.wait()
                writer.write(data)

    async def forward(reader, writer) -> None:
        far = await asyncio.open_connection("127.0.0.1", server.addresses[0].split("/")[4])
        tasks.spawn(carry(reader, far[1], False))
        tasks.spawn(carry(far[0], writer, True))

    async def open_and_echo(request: Request) -> bytes:
        is_open.set()
        return request.data

    async with transport(1) as server, transport(2) as client:
        server.serve(ECHO, open_and_echo)
        with closing(await asyncio.start_server(forward, "127.0.0.1", 0)) as proxy:
            await client.dial(f"/ip4/127.0.0.1/tcp/{proxy.sockets[0].getsockname()[1]}")
            is_open.clear()
            assert await client.request(server.peer_id, ECHO, b"hello") == b"hello"
            await tasks.stop()


async def test_an_invalid_request_raises_a_named_error() -> None:
    async with connected(config(), config()) as (server, client):
        # The data follows the protocol's name at once. It may exceed a window, or look like another name.
        server.serve(SMALL, echo)
        for data in (b"", bytes(1 << 20), b"\x0e/test/small/1\n"):
            with pytest.raises(ProtocolUnsupported):
                await client.request(server.peer_id, ECHO, data)
        with pytest.raises(PeerNotConnected, match="is not connected"):
            await client.request(STRANGER, ECHO, b"")
        with pytest.raises(UnknownName, match='no protocol "/nothing"'):
            await client.request(server.peer_id, "/nothing", b"")
        with pytest.raises(UnknownName):
            server.serve("/nothing", echo)
        with pytest.raises(MessageTooLong, match="at most 16 bytes, not 17"):
            await client.request(server.peer_id, SMALL, bytes(17))
        with pytest.raises(InvalidAddress, match="invalid peer ID"):
            await client.request(PeerId("invalid"), ECHO, b"")


async def test_an_answer_beyond_the_size_is_not_sent_and_not_taken() -> None:
    async def answer(_: Request) -> bytes:
        return bytes(17)

    async with connected(config(), config()) as (server, client):
        server.serve(SMALL, answer)
        with pytest.raises(RequestRefused, match="too long"):
            await client.request(server.peer_id, SMALL, b"")
    generous = config(protocols=(ProtocolSpec(SMALL, 64, 64),))
    async with connected(generous, config()) as (server, client):
        server.serve(SMALL, answer)
        with pytest.raises(AnswerMalformed, match="at most 16"):
            await client.request(server.peer_id, SMALL, b"")


async def test_a_request_beyond_the_size_is_not_read() -> None:
    called: list[Request] = []

    async def answer(request: Request) -> bytes:
        called.append(request)
        return b""

    generous = config(protocols=(ProtocolSpec(SMALL, 1 << 20, 64),))
    async with connected(config(), generous) as (server, client):
        server.serve(SMALL, answer)
        for size in (17, 1 << 20):
            with pytest.raises((AnswerMalformed, PeerNotConnected)):
                await client.request(server.peer_id, SMALL, bytes(size))
        assert await client.request(server.peer_id, SMALL, bytes(16)) == b""
        assert [len(request.data) for request in called] == [16]


@pytest.mark.long
@pytest.mark.parametrize("size", [0, 1 << 20])
async def test_requests_beyond_the_budget_are_refused_and_counted(size: int) -> None:
    strict = config(peer_requests=Budget(0.001, 5))
    async with connected(strict, config()) as (server, client):
        server.serve(ECHO, echo)
        refused = 0
        for _ in range(20):
            try:
                await client.request(server.peer_id, ECHO, bytes(size))
            except OverBudget:
                refused += 1
        assert refused == 15
        assert server.statistics()["requests_refused"] == refused
        await eventually(lambda: server.peers()[0].score < -5)


async def test_open_requests_per_peer_are_limited() -> None:
    open_now = 0
    most = 0
    release = asyncio.Event()

    async def answer(_: Request) -> bytes:
        nonlocal open_now, most
        open_now += 1
        most = max(most, open_now)
        await release.wait()
        open_now -= 1
        return b"done"

    async with connected(config(peer_requests_open=4), config()) as (server, client):
        server.serve(ECHO, answer)
        asked = [asyncio.create_task(client.request(server.peer_id, ECHO, b"")) for _ in range(12)]
        await eventually(lambda: open_now == 4 and sum(task.done() for task in asked) == 8)
        release.set()
        answers = await wait(asyncio.gather(*asked, return_exceptions=True))
        assert answers.count(b"done") == 4
        assert most == 4
        assert await client.request(server.peer_id, ECHO, b"") == b"done"


@pytest.mark.long
async def test_request_bytes_per_peer_are_limited() -> None:
    release = asyncio.Event()
    sizes: list[int] = []

    async def answer(request: Request) -> bytes:
        sizes.append(len(request.data))
        await release.wait()
        return request.data

    # The quota is at least two maximum responses. The server reads a request only if one would still fit.
    size = (1 << 20) // 2
    async with connected(config(peer_request_bytes=1), config()) as (server, client):
        server.serve(ECHO, answer)
        asked = [asyncio.create_task(client.request(server.peer_id, ECHO, bytes(size))) for _ in range(6)]
        await eventually(lambda: len(sizes) == 3 and sum(task.done() for task in asked) == 3)
        with pytest.raises(OverBudget, match="more bytes than your budget allows"):
            await client.request(server.peer_id, ECHO, b"x")
        assert server.statistics()["requests_refused"] == 4
        patient = asyncio.create_task(request_with_retry(client, server.peer_id, ECHO, b"patient"))
        await eventually(lambda: server.statistics()["requests_refused"] > 4)
        release.set()
        answers = await wait(asyncio.gather(*asked, return_exceptions=True))
        assert answers.count(bytes(size)) == 3
        assert await wait(patient) == b"patient"
        assert await client.request(server.peer_id, ECHO, bytes(2 * size)) == bytes(2 * size)


@pytest.mark.long
async def test_retries_are_limited() -> None:
    async with connected(config(peer_requests=Budget(0.001, 1)), config()) as (server, client):
        server.serve(ECHO, echo)
        assert await request_with_retry(client, server.peer_id, ECHO, b"first") == b"first"
        with pytest.raises(OverBudget, match="more requests than your budget allows"):
            await request_with_retry(client, server.peer_id, ECHO, b"second", pauses_max=2)
        assert server.statistics()["requests_refused"] == 3


@pytest.mark.long
async def test_outbound_requests_stay_below_the_stream_limit() -> None:
    # The server refuses nothing, because quick refusals would keep the client below its limit.
    async with connected(config(peer_requests_open=200), config(own_requests_open=256)) as (server, client):
        server.serve(ECHO, hang)
        asked = [
            asyncio.create_task(client.request(server.peer_id, ECHO, b"", timeout_seconds=2))
            for _ in range(200)
        ]
        answers = await wait(asyncio.gather(*asked, return_exceptions=True))
        assert any(isinstance(answer, TransportBusy) for answer in answers)
        assert any(isinstance(answer, RequestTimeout) for answer in answers)
        assert [peer.peer for peer in client.peers()] == [server.peer_id]


@pytest.mark.long
async def test_own_requests_are_bounded() -> None:
    async with connected(config(), config(own_requests_open=2)) as (server, client):
        server.serve(ECHO, hang)
        asked = [
            asyncio.create_task(client.request(server.peer_id, ECHO, b"", timeout_seconds=2))
            for _ in range(2)
        ]
        await asyncio.sleep(0)
        with pytest.raises(TransportBusy, match="too many requests"):
            await client.request(server.peer_id, ECHO, b"")
        assert all(
            isinstance(error, RequestTimeout)
            for error in await asyncio.gather(*asked, return_exceptions=True)
        )


@pytest.mark.long
async def test_a_slow_peer_cannot_prolong_a_cancelled_bulk_request() -> None:
    protocols = (ProtocolSpec(ECHO, 64, 8 << 20, 0.5, is_bulk=True),)
    # The whole answer would take four minutes, at four times the slowest accepted rate.
    slow = config(own_requests_open=1, connection_bytes=Budget(32 << 10, 32 << 10), protocols=protocols)

    async def answer(_: Request) -> bytes:
        asked.cancel()
        return bytes(8 << 20)

    async def has_room() -> bool:
        with pytest.raises((TransportBusy, PeerNotConnected)) as raised:
            await client.request(STRANGER, ECHO, b"")
        return raised.type is PeerNotConnected

    async with connected(config(protocols=protocols), slow) as (server, client), asyncio.timeout(60):
        server.serve(ECHO, answer)
        asked = asyncio.create_task(client.request(server.peer_id, ECHO, b""))
        await asyncio.gather(asked, return_exceptions=True)
        while not await has_room():
            await asyncio.sleep(0.05)


async def test_closing_the_transport_fails_pending_requests() -> None:
    async with connected(config(), config()) as (server, client):
        server.serve(ECHO, hang)
        asked = asyncio.create_task(client.request(server.peer_id, ECHO, b""))
        await asyncio.sleep(0)
        await client.close()
        with pytest.raises(TransportClosed):
            await asked
        with pytest.raises(TransportClosed):
            await client.request(server.peer_id, ECHO, b"")


async def test_a_disconnect_ends_a_request() -> None:
    async with connected(config(), config()) as (server, client):
        server.serve(ECHO, hang)
        asked = asyncio.create_task(client.request(server.peer_id, ECHO, b""))
        await eventually(lambda: server.statistics()["requests_received"] == 1)
        await server.close()
        with pytest.raises((PeerNotConnected, AnswerMalformed)):
            await wait(asked)


async def test_a_node_without_peers_sends_no_request() -> None:
    async with transport(1, replace(config(), protocols=config().protocols[:1])) as node:
        with pytest.raises(PeerNotConnected):
            await node.request(STRANGER, ECHO, b"")
