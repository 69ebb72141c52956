"""A light client asks for each proof once, and for nothing while its job is idle."""

import asyncio
from dataclasses import replace

import pytest

from noria.account.providers.light.nodes import NODES, QUERIES_OPEN
from noria.account.providers.light.reads import Preimages
from noria.account.providers.network_access import finality_problem
from noria.bindings.access import ChainAccessError, MinerContact
from noria.bindings.market.views import read_drawn_miner, read_floor_price
from noria.client.job.setup import read_ahead
from noria.light.messages import GetAccount, GetCall, GetHeaders, GetPayload, Payload, Witness
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.lifecycle import resting
from noria.network.errors import PeerNotConnected, Refusal
from tests.account.providers.light.world import PLAN, SESSION, USER, in_world, jobs
from tests.market.requester.fakes import DOMAIN, PROTOCOL, RULES, FakeNetwork, TrackedUnit

pytestmark = pytest.mark.long


def asked(world, kind=object) -> int:
    return sum(isinstance(query, kind) for server in world.servers for query in server.asked)


@in_world()
async def test_the_reads_of_an_opening_share_their_proofs(world):
    laptop = await world.laptop()
    connected = await read_ahead(laptop, USER.address)
    await asyncio.sleep(5)
    before = asked(world, GetCall)
    assert await connected.has_wages()
    assert await connected.floor_price() == await read_floor_price(world.honest)
    assert asked(world, GetCall) == before
    await asyncio.gather(*(read_drawn_miner(connected.terms, bytes([seed]) * 32) for seed in range(64)))
    assert asked(world, GetCall) - before <= QUERIES_OPEN


@in_world()
async def test_false_data_that_was_read_ahead_changes_no_value(world):
    laptop = await world.laptop()
    liar = world.first(laptop)
    liar.falsify(GetPayload, lambda answer: Payload(answer.header[:-1]))
    liar.falsify(GetAccount, lambda answer: Witness([node[:-1] + b"?" for node in answer.nodes], []))
    laptop.watch(USER.address)
    await world.blocks(2)
    assert asked(world, GetAccount)
    assert await laptop.balance(USER.address) == await world.honest.balance(USER.address)


def test_the_cache_keeps_only_the_newest_small_items():
    cache = Preimages(2, 1)
    for item in (b"a", b"b", b"a", b"c", b"long"):
        cache.add([item])
    assert cache.all() == [b"a", b"c"]


@in_world(window_epochs=64)
async def test_after_a_rest_a_read_is_current_or_fails(world):
    async def refuse(_):
        raise Refusal("not now")

    laptop = await world.laptop()
    laptop.rest(10**6)
    assert laptop.nodes.wanted == NODES, "the checkpoint would expire in that time"
    laptop.rest(60)
    await jobs(world.honest).open(PLAN, SESSION.address)
    await asyncio.sleep(6)
    before = asked(world)
    await asyncio.sleep(40)
    assert (asked(world), len(laptop.nodes.active)) == (before, 1)
    assert await finality_problem(laptop) == ""

    for server in world.servers:
        server.lies[GetHeaders] = refuse
    with pytest.raises(ChainAccessError):
        await laptop.balance(USER.address)
    for server in world.servers:
        server.lies.clear()
    assert await laptop.balance(USER.address) == await world.honest.balance(USER.address)
    assert world.warnings == []


def cut(laptop) -> None:
    """Break the present connections, so that only a request shows it."""
    transport = laptop.nodes.transport
    broken = {node.peer for node in laptop.nodes.active}
    request = transport.request

    async def request_unless_broken(peer, *arguments, **options):
        if peer in broken:
            raise PeerNotConnected(peer)
        return await request(peer, *arguments, **options)

    transport.request = request_unless_broken
    transport.disconnect = broken.discard


@pytest.mark.parametrize("count", [1, NODES])
@in_world(window_epochs=64)
async def test_a_connection_that_broke_during_a_rest_fails_no_read(world, count):
    laptop = await world.laptop(*world.servers[:count])
    cut(laptop)  # An earlier outage must not count against the nodes.
    await asyncio.sleep(10)
    laptop.rest(60)
    await asyncio.sleep(10)
    cut(laptop)
    assert await laptop.balance(USER.address) == await world.honest.balance(USER.address)
    assert len(laptop.nodes.active) == count


@in_world(window_epochs=64)
async def test_an_idle_job_rests_until_it_gets_a_unit_or_its_time_is_over(world, monkeypatch):
    async def unreachable(_):
        return MinerContact("absent", ())

    monkeypatch.setattr(resting, "REST_AFTER_SECONDS", 2)
    monkeypatch.setattr(resting, "REST_SECONDS", 20)
    laptop = await world.laptop()
    contract = jobs(laptop)
    contract.contact = unreachable
    plan = replace(PLAN, named=(world.network.spec.miners[0].address,))
    config = JobConfig(
        plan=plan, sample=0, session_key=SESSION, domain=DOMAIN, rules=RULES, protocol=PROTOCOL
    )
    runner = JobRunner(
        contract, FakeNetwork([], SESSION.address), config, clock=asyncio.get_running_loop().time
    )
    running = asyncio.create_task(runner.run())
    await world.network.run_until(lambda: laptop.nodes.is_resting)

    tracked = TrackedUnit(b"input")
    runner.add(tracked.unit)
    await asyncio.sleep(0.5)
    assert not laptop.nodes.is_resting
    runner.stop(tracked.unit)
    await asyncio.gather(tracked.future, return_exceptions=True)
    await world.network.run_until(lambda: laptop.nodes.is_resting)

    await jobs(world.honest).close(runner.lifecycle.number)
    await asyncio.wait_for(running, 30)
    assert "is over" in runner.lifecycle.end_reason
