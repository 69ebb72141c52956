"""Placement, leases and failures, with scripted agents and a fake clock."""

import asyncio
import random

import pytest

from noria.cluster import messages
from noria.cluster.messages import (
    Done,
    Ended,
    Failed,
    Get,
    Gone,
    Join,
    Leave,
    Logged,
    Offer,
    Put,
    Refused,
    Report,
    Take,
    Wait,
    encode,
)
from noria.cluster.miner import spool
from noria.cluster.miner.work import ResourceNeed
from noria.primitives.releases import own_version
from noria.work.workers import MachineFailure
from tests.cluster.harness import until
from tests.cluster.lease_miners import CALL, GIB, settle
from tests.cluster.lease_miners import miner as miner


async def test_a_silent_agents_unit_goes_first_elsewhere_and_its_late_result_is_ignored(miner):
    unit = miner.run()
    miner.run(b"later")
    silent = await miner.join()
    await silent.take()
    await miner.wait(29)
    assert len(miner.attempts.agents) == 1
    await miner.wait(2)
    other = await miner.join()
    assert await other.take() == [b"a"]
    assert await silent.end(data=b"late") == Gone()
    await other.end()
    assert unit.result() == b"done"
    assert [each.name for each in miner.attempts.snapshot().dropped] == ["peer-0?"]


async def test_lost_answers_and_repeated_requests_are_harmless(miner):
    log = []
    unit = miner.run(on_log=lambda *part: log.append(part))
    agent = await miner.join()
    (lost,) = (await agent.poll()).start
    await agent.take()
    assert agent.held == {b"a": lost}
    assert (await agent.ask(Take(agent.session, 1, frozenset(), frozenset()))).start == []
    for _ in range(2):
        assert await agent.ask(Report(agent.session, 1, [Logged(lost.lease, 0, b"x")])) == Done()
        assert await agent.put(b"a", 4, 0, b"ab") == Done()
    await agent.put(b"a", 4, 2, b"cd")
    await agent.end()
    assert (unit.result(), log) == (b"abcd", [(0, b"x")])


async def test_a_repeated_join_is_no_loss(miner):
    agent = await miner.join()
    await agent.ask(Join(miner.ticket.secret, own_version(), encode(Offer("again", 1, GIB)), None))
    snapshot = miner.attempts.snapshot()
    assert ([each.name for each in snapshot.agents], snapshot.dropped) == (["again"], ())


async def test_a_lease_serves_only_its_own_agent_while_it_lasts(miner):
    unit = miner.run()
    owner = await miner.join()
    await owner.take()
    other = await miner.join()
    lease = owner.held[b"a"].lease
    for session in (owner.session, other.session):
        assert await other.ask(Get(session, lease, b"", 0)) == Gone()
        await other.ask(Report(session, 1, [Ended(lease, b"false")]))
    assert await owner.ask(Get(owner.session, lease, b"", 0)) == Done(b"a")
    await owner.end()
    assert await owner.ask(Get(owner.session, lease, b"", 0)) == Gone()
    assert unit.result() == b"done"


async def test_a_revoked_ticket_settles_nothing_and_gets_nothing_from_an_open_poll(miner, monkeypatch):
    unit = miner.run()
    busy = await miner.join()
    await busy.take()
    idle = await miner.join()
    monkeypatch.setattr(messages, "POLL_SECONDS", 60)
    poll = asyncio.create_task(idle.poll())
    await until(lambda: miner.attempts.agents[1].takes)
    miner.tickets.revoke(miner.ticket.id)
    assert "revoked" in (await busy.end()).reason
    assert "revoked" in (await poll).reason
    assert not unit.done()


async def test_a_ticket_limits_cores_and_kinds(miner):
    ticket = miner.tickets.issue(cores=6, native=True)
    assert [(await miner.join(4, ticket=ticket)).joined.cores for _ in range(2)] == [4, 2]
    assert isinstance((await miner.join(ticket=ticket)).joined, Wait)
    assert "--native" in (await miner.join(ticket=miner.tickets.issue())).joined.reason
    assert (await miner.join(5000)).joined.cores == 1018


async def test_a_hung_agent_loses_its_unit_and_keeps_the_core_until_it_is_dropped(miner):
    miner.run()
    hung = await miner.join()
    await hung.take()
    other = await miner.join()
    await miner.wait(1001, hung, other)
    miner.run(b"b")
    assert await other.take() == [b"a"]
    orders = await hung.poll()
    assert (orders.start, orders.stop) == ([], [hung.held[b"a"].lease])
    await miner.wait(121, hung, other)
    assert "did not stop" in (await hung.poll()).reason


@pytest.mark.parametrize("elsewhere", [b"done", "no such\npackage"])
async def test_five_failures_drop_an_agent_only_if_the_units_succeed_elsewhere(miner, elsewhere):
    first = await miner.join()
    second = await miner.join(2)
    for _ in range(5):
        unit = miner.run()
        await first.take()
        await first.end(data="broken")
        await second.take()
        await second.end(data=elsewhere)
    if elsewhere == b"done":
        assert "failed 5 units in a row" in (await first.poll()).reason
    else:
        assert (str(unit.exception()), len(miner.attempts.agents)) == ("no such?package", 2)


async def test_several_broken_agents_cannot_fail_the_queue_while_a_sound_one_is_busy(miner):
    sound = await miner.join()
    broken = [await miner.join() for _ in range(4)]
    units = [miner.run(b"%d" % number) for number in range(30)]
    for agent in broken * 15:
        for name in await agent.take():
            await agent.end(name, "broken")
    while names := await sound.take():
        await sound.end(*names)
    assert [unit.result() for unit in units] == [b"done"] * 30
    assert [each.peer for each in miner.attempts.agents] == [sound.peer]


async def test_a_call_needs_one_agent_with_all_its_resources_and_time(miner):
    need = ResourceNeed(CALL, 2, 8 * GIB, gpus=1, gpu_memory_bytes=20, seconds=100)
    enough = {"cores": 2, "memory": 8 * GIB, "gpus": (10, 40, 20), "seconds": 101}
    refused = miner.run(b"refused", need)
    for lack in ({"cores": 1}, {"memory": 7 * GIB}, {"gpus": (10, 10)}, {"seconds": 99}):
        assert await (await miner.join(**enough | lack)).take() == []
    miner.attempts.placement.refuse_unfit("none can come")
    miner.run(b"a", need)
    agent = await miner.join(**enough)
    assert await agent.take() == [b"a"]
    assert (agent.held[b"a"].gpus, str(refused.exception())) == ((2,), "none can come")


async def test_a_wide_call_drains_only_one_agent(miner):
    agents = [await miner.join(2), await miner.join(2)]
    for name in (b"1", b"2", b"3", b"4", b"wide", b"5", b"6"):
        miner.run(name, ResourceNeed(CALL, 2) if name == b"wide" else ResourceNeed())
    for agent in agents:
        await agent.end((await agent.take())[0])
    assert [await agent.take() for agent in agents] == [[], [b"5"]]
    await agents[0].end(b"2")
    assert await agents[0].take() == [b"wide"]


async def test_waiting_for_a_gpu_or_a_long_call_leaves_no_core_idle(miner):
    agent = await miner.join(3, gpus=(1,))
    miner.run(b"gpu", ResourceNeed(CALL, gpus=1))
    second = miner.run(b"second gpu", ResourceNeed(CALL, gpus=1))
    miner.run(b"call", ResourceNeed(CALL))
    assert await agent.take() == [b"gpu", b"call"]
    second.cancel()
    miner.run(b"wide", ResourceNeed(CALL, 3))
    miner.run(b"later call", ResourceNeed(CALL))
    miner.run(b"unit")
    assert await agent.take() == [b"unit"]


async def test_a_call_that_waits_for_a_gpu_does_not_let_a_wide_call_starve(miner):
    agent = await miner.join(3, gpus=(1,))
    miner.run(b"gpu", ResourceNeed(CALL, gpus=1))
    miner.run(b"second gpu", ResourceNeed(CALL, gpus=1))
    miner.run(b"call", ResourceNeed(CALL))
    miner.run(b"wide", ResourceNeed(CALL, 2))
    miner.run(b"later call", ResourceNeed(CALL))
    assert await agent.take() == [b"gpu", b"call"]


async def test_units_share_a_models_weights_and_return_to_their_prompt(miner):
    need = ResourceNeed(memory_bytes=GIB, model="m", model_bytes=4 * GIB)
    agents = [await miner.join(4, 8 * GIB), await miner.join(4, 8 * GIB)]
    for number in range(3):
        miner.run(b"%d" % number, need, marks=frozenset({number}))
    assert [await agent.take() for agent in agents] == [[b"0", b"1"], [b"2"]]
    await agents[0].end(b"0")
    await agents[1].end(b"2")
    miner.run(b"again", need, marks=frozenset({2}))
    assert await agents[1].take() == [b"again"]


async def test_outputs_wait_for_room_by_account_and_in_total(miner, monkeypatch):
    monkeypatch.setattr(spool, "ACCOUNT_BYTES_MAX", 15)
    monkeypatch.setattr(spool, "BYTES_MAX", 25)
    units = {name: miner.run(name, account=name[:1]) for name in (b"a1", b"a2", b"b", b"c")}
    agent = await miner.join(4)
    assert [type(await agent.put(name, 10, 0, b"")) for name in await agent.take()] == [
        Done,
        Wait,
        Done,
        Wait,
    ]
    units[b"a1"].cancel()
    await settle()
    await miner.attempts.spool.close()
    assert await agent.put(b"a2", 10, 0, b"") == Done()
    await agent.put(b"a2", 10, 5, b"gap")
    assert isinstance(await agent.poll(), Refused)


async def test_an_output_never_fills_the_miners_disk(miner, monkeypatch):
    monkeypatch.setattr(spool, "FREE_BYTES_MIN", 1 << 60)
    unit = miner.run()
    agent = await miner.join()
    await agent.take()
    assert await agent.put(b"a", 1, 0, b"x") == Gone()
    assert "disk has no room" in str(unit.exception())


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_whatever_happens_each_unit_gets_its_own_result_and_no_agent_is_overfull(miner, seed):
    dice = random.Random(seed)
    needs = {b"%d" % n: ResourceNeed(CALL, dice.randint(1, 4), gpus=dice.randint(0, 2)) for n in range(40)}
    units = {name: miner.run(name, need) for name, need in needs.items()}
    agents = [await miner.join(4, gpus=(1, 1)) for _ in range(3)]
    while not all(unit.done() for unit in units.values()):
        agent = dice.choice(agents)
        await agent.take()
        gpus = [gpu for order in agent.held.values() for gpu in order.gpus]
        assert len(set(gpus)) == len(gpus)
        assert sum(needs[name].cores for name in agent.held) <= 4
        roll = dice.random()
        if roll < 0.1:
            await agent.ask(Leave(agent.session))
            agents[agents.index(agent)] = await miner.join(4, gpus=(1, 1))
        elif roll < 0.2:
            units.pop(dice.choice(list(units))).cancel()
        elif agent.held:
            name = dice.choice(list(agent.held))
            await agent.end(name, name)
    assert [unit.result() for unit in units.values()] == list(units)
    for agent in agents:
        for name in list(agent.held):
            await agent.end(name)
        await agent.poll()
    assert [(each.busy, each.gpus_busy) for each in miner.attempts.snapshot().agents] == [(0, 0)] * 3


@pytest.mark.long
async def test_damaged_requests_get_an_answer_and_never_fail_a_unit_with_an_unnamed_error(miner):
    dice = random.Random(0)
    kinds = set()
    for _ in range(150):
        unit = miner.run()
        agent = await miner.join()
        await agent.take()
        lease = agent.held[b"a"].lease
        requests = [
            Take(agent.session, 9, frozenset({lease}), frozenset()),
            Put(agent.session, lease, 9, 0, b"abc"),
            Report(agent.session, 9, [Logged(lease, 0, b"x"), Failed(lease, "why")]),
        ]
        data = bytearray(encode(dice.choice(requests)))
        data[-dice.randint(1, 14)] = dice.randrange(256)
        kinds.add(type(await miner.server.answer(agent.peer, bytes(data))))
        await agent.ask(Leave(agent.session))
        assert unit.cancel() or isinstance(unit.exception(), MachineFailure)
    assert kinds >= {Done, Gone, Refused}


@pytest.mark.parametrize("has_batch", [False, True])
async def test_a_model_that_fits_no_machine_for_ten_minutes_fails_unless_a_batch_system_decides(
    miner, has_batch
):
    miner.attempts.has_batch = has_batch
    small = await miner.join(memory=2 * GIB)
    large = await miner.join()
    model = ResourceNeed(memory_bytes=GIB, model="m", model_bytes=8 * GIB)
    units = [miner.run(name, model) for name in (b"a", b"b")]
    await miner.wait(1, small, large)
    await miner.wait(700, small, large)
    await large.ask(Leave(large.session))
    await miner.wait(1, small)
    await miner.wait(599, small)
    assert not any(unit.done() for unit in units)
    await miner.wait(2, small)
    for unit in units:
        assert unit.done() != has_batch
        assert has_batch or "no machine that fits" in str(unit.exception())


async def test_only_new_pieces_extend_an_attempt(miner):
    name = bytes(200 << 10)
    unit = miner.run(name)
    agent = await miner.join()
    await agent.take()

    async def fetch(numbers):
        for number in numbers:
            await miner.wait(20, agent)
            await agent.ask(Get(agent.session, agent.held[name].lease, b"model", number * len(name)))

    await fetch(range(60))
    await fetch([0] * 50)
    assert not unit.done()
    await fetch([0])
    assert "no result within 1000 seconds" in str(unit.exception())


async def test_an_answer_has_only_what_the_agent_has_room_for(miner):
    miner.run(b"first")
    miner.run(b"second")
    agent = await miner.join(cores=2)
    [order] = (await agent.ask(Take(agent.session, 1, frozenset(), frozenset(), room=1))).start
    assert await agent.ask(Get(agent.session, order.lease, b"", 0, room=3)) == Done(b"fir")
