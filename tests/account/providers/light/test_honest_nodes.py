"""A light client gives a node's answers, and never accuses a node that lags, reorganises or fails."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.account.providers.light import nodes, tracker
from noria.account.providers.network_access import FINALITY_POLL_SECONDS, finality_problem
from noria.bindings.access import CallReverted, ChainAccessError, InsufficientFunds
from noria.bindings.market.views import read_job_count
from noria.bindings.sending import send_transaction
from noria.bindings.transactions import sign_transaction
from noria.execution.system_contracts import JOB_MARKET
from noria.hosting.client.gateways import address_of
from noria.light import headers
from noria.light import messages as m
from noria.light.checkpoints import format_checkpoint, is_recent
from noria.light.step_messages import encode_answer
from noria.network.discovery.peer_lists import PeerRecord, encode_peers, socket_of
from noria.network.errors import DialFailed, Refusal
from noria.network.light import PEER_QUERIES
from noria.network.transport import Request
from noria.node.sync.light_server import ALL_QUERIES
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from tests.account.providers.light.world import PLAN, SESSION, USER, in_world, jobs
from tests.chain.harness import PARAMETERS, PROGRAM, heads
from tests.rpc.evm import init_code


@in_world()
async def test_it_answers_like_a_node(world, monkeypatch):
    # The first decoding fixes the message's limit for the whole process, so it must precede the patch.
    m.decode_answer(m.encode_message(m.Headers([], bytes(32), 0, 0)), m.Headers)
    for module in (m, tracker):
        monkeypatch.setattr(module, "PAGE_HEADERS", 2)
    await world.blocks(4)
    laptop, node = await world.laptop(), world.honest
    assert (await laptop.head()).number >= 6
    assert (laptop.chain_id, laptop.genesis_root) == (node.chain_id, node.genesis_root)
    assert list(laptop.facts.programs.values()) == [PROGRAM]
    assert await address_of(laptop, "notes") is None
    with pytest.raises(CallReverted, match="JobMarket"):
        await jobs(laptop).close(1)
    for gas in (None, 21_000):
        with pytest.raises(InsufficientFunds):
            await send_transaction(laptop, SESSION, USER.address, b"", value=1, gas=gas)

    opened = await jobs(laptop).open(PLAN, SESSION.address)
    events = await node.logs([JOB_MARKET], [], 0, opened.block)
    assert await laptop.logs([JOB_MARKET], [], 0, opened.block) == events
    assert await laptop.final_nonce(USER.address) == 0
    async with asyncio.timeout(400):
        while await laptop.finalised_number() <= opened.block:
            await world.blocks(1)

    assert await laptop.final_nonce(USER.address) == 1
    assert await laptop.result(events[0].transaction) == await node.result(events[0].transaction)
    for number in (0, 1, opened.block, 10**6):
        assert await laptop.block(number) == await node.block(number)
    assert world.warnings == []


@in_world()
async def test_an_estimate_sees_the_fees(world):
    laptop = await world.laptop()
    stores_fees = bytes.fromhex("485f553a60015500")
    await send_transaction(laptop, USER, b"", init_code(stores_fees), gas=100_000)
    contract = keccak256(rlp.encode([USER.address, b""]))[12:]
    assert await laptop.estimate_gas(USER.address, contract, b"", 0) > 21_000 + 2 * 22_100


@in_world()
async def test_two_programs_share_a_wallet(world):
    laptops = [await world.laptop() for _ in range(2)]
    opened = await asyncio.gather(
        *map(lambda each, key: jobs(each).open(PLAN, key.address), laptops, (USER, SESSION))
    )
    assert {job.number for job in opened} == {1, 2}
    assert await world.honest.nonce(USER.address) == 2


@in_world()
async def test_pending_transactions_count_and_have_their_own_receipts(world):
    laptop = await world.laptop()
    fields = {"chain_id": laptop.chain_id, "tip": 3, "fee": 10**10, "gas": 30_000, "value": 1, "data": b""}
    raws = [sign_transaction(USER, nonce=nonce, to=SESSION.address, **fields) for nonce in range(2)]
    second = await laptop.send(raws[1])
    assert (await laptop.nonce(USER.address), await laptop.result(second)) == (0, None)
    await laptop.send(raws[0])
    assert await laptop.nonce(USER.address) == 2
    await world.blocks(3)
    assert (await world.servers[0].truth(m.GetPending(USER.address, 0))).transactions == raws
    assert await laptop.result(second) == await world.honest.result(second) is not None


@pytest.mark.long
@in_world(miners=4)
async def test_lag_and_reorganisation_are_no_lies(world):
    network, (first, second, third, _) = world.network, world.nodes
    laptop = await world.laptop(*world.servers[:3])

    async def read_until(done):
        async with asyncio.timeout(400):
            while not done():
                assert await read_job_count(laptop) == 0
                await asyncio.sleep(1)

    fork = first.execution.head.number
    network.partition([0, 3], [1, 2])
    await read_until(lambda: min(node.execution.head.number for node in world.nodes) > fork + 4)
    tips = [node.execution.head.hash for node in (first, second)]
    network.partition()
    await read_until(lambda: len(heads(network)) == 1)

    assert not all(map(third.engine.is_canonical, tips))
    assert (await jobs(laptop).open(PLAN, SESSION.address)).number == 1
    assert world.warnings == []


@pytest.mark.long
@in_world(miners=4)
async def test_the_blocks_of_one_miner_alone_are_never_read(world):
    world.network.partition([0], [1, 2, 3])
    await world.blocks(1)
    await jobs(world.honest).open(PLAN, SESSION.address)
    await world.blocks(2)
    assert await read_job_count(await world.laptop(world.servers[0])) == 0


@in_world()
async def test_reported_nodes_outlive_the_named_one(world):
    named, other = world.servers[:2]

    async def peers(request):
        return encode_peers([PeerRecord(other.peer, (socket_of(other.address),))])

    named.transport.serve(world.topics.peers, peers)
    laptop = await world.laptop(named)
    await named.transport.close()
    assert await read_job_count(laptop) == 0
    await laptop.close()

    (world.folder / "memory" / "anchor").write_bytes(b"damaged")
    assert await read_job_count(await world.laptop(named)) == 0
    assert world.warnings == []


@pytest.mark.long
@in_world()
async def test_an_expired_checkpoint_is_renewed_by_named_nodes_only(world):
    named, other = world.servers[:2]
    rules = world.nodes[0].chain.rules
    await world.network.run_until(lambda: not is_recent(rules, 0, world.network.wall()), slots=600)
    await named.transport.close()
    (world.folder / "memory").mkdir()
    (world.folder / "memory" / "known-peers").write_text(other.address)
    with pytest.raises(ChainAccessError, match="does not accept connections"):
        await world.laptop(named)

    assert await (await world.laptop(named, other)).finalised_number() > 0
    # The saved checkpoint is recent now, so any node will do.
    (world.folder / "memory" / "known-peers").write_text(other.address)
    assert await read_job_count(await world.laptop(named)) == 0


@in_world()
async def test_failed_starts_give_their_cause(world):
    gone, old, good, _ = world.servers
    await gone.transport.close()
    with pytest.raises(ChainAccessError, match=r"127\.0\.0\.1 does not accept connections"):
        await world.laptop(gone)
    old.transport._handlers.clear()
    with pytest.raises(ChainAccessError, match="still starting, or runs a much older Noria"):
        await world.laptop(old)
    with pytest.raises(ChainAccessError, match="clock"):
        await world.laptop(good, clock_error=200)
    assert await read_job_count(await world.laptop(gone, old, good)) == 0
    assert world.warnings == []


@in_world()
async def test_a_node_limits_each_peer_and_all_together(world):
    server, query = world.servers[0], m.encode_message(m.GetPayload((await world.honest.head()).hash))

    async def answered(peers):
        server.asked.clear()
        for peer in peers:
            with contextlib.suppress(Refusal):
                await server.answer(Request("", peer, query))
        return len(server.asked)

    assert await answered(["one"] * 300) == PEER_QUERIES.burst
    await asyncio.sleep(1.01)
    assert await answered(["one"] * 300) == 20
    assert await answered(range(2_000)) == ALL_QUERIES.burst - 20


@in_world()
async def test_a_node_refuses_what_it_cannot_answer(world):
    unknown, nobody = b"\x01" * 32, bytes(20)
    queries = (
        m.GetHeaders([unknown]),
        m.GetPayload(unknown),
        m.GetBody(unknown),
        m.GetAccount(unknown, nobody, []),
        m.GetCall(unknown, nobody, nobody, b"", bytes(32), []),
        m.GetLogs([nobody], [], 0, 2**62),
        m.GetBody(b"short"),
        m.Sent(""),
    )
    for query in queries:
        with pytest.raises(Refusal):
            await world.servers[0].answer(Request("", "peer", m.encode_message(query)))


@in_world()
async def test_a_host_name_is_resolved_at_each_dial_and_must_lead_to_the_named_peer(world, monkeypatch):
    """Attack: a seed's name leads to a stranger, or the file's server hangs or replays an older file.

    A client checks the peer id, refreshes beside its job, and keeps the higher serial. A server can still
    withhold a newer file.
    """
    seed, other = world.servers[:2]
    answers = [DialFailed("Name or service not known"), other.address, seed.address]

    async def resolve(address):
        assert address == f"/dns/seed.test/tcp/1/p2p/{seed.peer}"
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return [f"{answer.partition('/p2p/')[0]}/p2p/{seed.peer}"]

    async def dial(address):
        return next(server.peer for server in world.servers if server.address.startswith(f"{address}/"))

    monkeypatch.setattr(nodes, "resolve", resolve)
    transport = SimpleNamespace(dial=dial, peers=list, request=AsyncMock(side_effect=DialFailed("")))
    transport.disconnect = lambda peer: None
    named = nodes.Nodes(transport, world.root, [f"/dns/seed.test/tcp/1/p2p/{seed.peer}"], print)
    named.start(lambda node: asyncio.Event().wait())
    try:
        await world.network.run_until(lambda: "cannot resolve seed.test" in str(named.failure()))
        await world.network.run_until(lambda: "another node than the expected one" in str(named.failure()))
        assert named.active == []
        await world.network.run_until(lambda: named.active)
        assert named.active[0].socket == socket_of(seed.address)
    finally:
        await named.close()


@pytest.mark.long
@in_world(miners=2, leak_epochs=10)
async def test_finality_that_returns_without_a_trusted_miner_is_not_called_stopped(world):
    """Attack: a node claims finality to hide a stall from a light client.

    An unproven claim needs most answering nodes, and only changes the warning's words.
    """
    stays, leaves = world.nodes
    servers = world.servers[::2]

    def lag():
        return stays.chain.status.epoch - stays.chain.status.finalised.epoch

    await world.network.run_until(lambda: stays.chain.status.finalised.epoch > 0)
    await leaves.stop()
    await world.network.run_until(lambda: lag() > 5)
    laptop = await world.laptop(*servers)
    assert "finality has stopped" in await finality_problem(laptop)

    await world.network.run_until(lambda: lag() <= 2)
    await asyncio.sleep(2 * PARAMETERS.epoch_slots + 8)
    for client in (laptop, await world.laptop(*servers)):
        problem = await finality_problem(client)
        assert "stopped" not in problem
        assert "cannot verify" in problem
        assert str(world.folder / "laptop" / "checkpoint") in problem

    # One node's word, against another's, is not enough.
    servers[0].transport.serve(world.steps_protocol, AsyncMock(return_value=encode_answer(b"", b"")))
    assert "finality has stopped" in await finality_problem(await world.laptop(*servers))

    (world.folder / "laptop" / "checkpoint").write_text(format_checkpoint(stays.chain.status.finalised))
    assert await finality_problem(await world.laptop(*servers)) == ""


@pytest.mark.long
@in_world(miners=2)
async def test_the_warning_ends_when_the_missing_miner_brings_finality_back(world):
    stays, leaves = world.nodes
    servers = world.servers[::2]

    def lag():
        return stays.chain.status.epoch - stays.chain.status.finalised.epoch

    await leaves.stop()
    await world.network.run_until(lambda: lag() > 5)
    laptop = await world.laptop(*servers)
    assert "finality has stopped" in await finality_problem(laptop)

    await leaves.start()
    await leaves.catch_up(stays)
    await world.network.run_until(lambda: lag() <= 2)
    await asyncio.sleep(FINALITY_POLL_SECONDS)
    assert await finality_problem(laptop) == ""
    assert await finality_problem(await world.laptop(*servers)) == ""


@pytest.mark.long
@in_world(miners=4, leak_epochs=10)
async def test_a_client_that_can_confirm_nothing_after_a_leak_names_the_remedy(world, monkeypatch):
    monkeypatch.setattr(headers, "FRESH_BLOCKS", 8)
    stays, *others = world.nodes
    for node in others:
        await node.stop()
    await world.network.run_until(lambda: stays.chain.status.finalised.epoch > 10)
    path = world.folder / "laptop" / "checkpoint"
    with pytest.raises(ChainAccessError, match="noria chain checkpoint") as failure:
        await world.laptop(world.servers[0])
    assert str(path) in str(failure.value)

    path.write_text(format_checkpoint(stays.chain.status.finalised))
    assert await finality_problem(await world.laptop(world.servers[0])) == ""
