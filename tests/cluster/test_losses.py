"""Who is blamed when an agent goes, with scripted agents, a scripted batch system and a fake clock."""

import pytest

from noria.cluster.messages import Gone, Join, Leave, Offer, encode
from noria.primitives.releases import own_version
from noria.work.workers import MachineFailure
from tests.cluster.lease_miners import GIB, miner, settle

__all__ = ["miner"]


def batch_system_says(miner, cause):
    miner.attempts.losses.witness = lambda ticket: cause


async def lose(miner, names=(b"a",), *, leaves=False):
    """Let an agent take some work, and go."""
    agent = await miner.join(len(names))
    assert await agent.take() == list(names)
    if leaves:
        await agent.ask(Leave(agent.session))
    await miner.wait(31)
    return agent


async def assert_unharmed(miner, unit):
    assert [each.count for each in miner.attempts.snapshot().waiting] == [1]
    agent = await miner.join()
    await agent.take()
    await agent.end()
    assert unit.result() == b"done"
    assert not miner.attempts.losses.suspects


@pytest.mark.parametrize(
    ("cause", "leaves"),
    [("interruption", False), ("interruption", True), ("pending", True), ("unexplained", True), (None, True)],
)
async def test_interruptions_fail_nothing_and_mark_nobody(miner, cause, leaves):
    batch_system_says(miner, cause)
    unit = miner.run()
    for _ in range(12):
        await lose(miner, leaves=leaves)
    await assert_unharmed(miner, unit)


@pytest.mark.parametrize("cause", [None, "pending"])
async def test_an_agent_that_returns_was_not_killed_and_its_late_result_is_ignored(miner, cause):
    batch_system_says(miner, cause)
    unit = miner.run()
    agents = [await lose(miner) for _ in range(3)]
    assert not unit.done()
    assert await agents[0].end(data=b"late") == Gone()
    await assert_unharmed(miner, unit)


async def test_an_agent_that_joins_again_before_the_miner_misses_it_is_no_loss(miner):
    unit = miner.run()
    agent = await miner.join()
    for _ in range(4):
        assert await agent.take() == [b"a"]
        agent.held.clear()
        agent.joined = await agent.ask(
            Join(miner.ticket.secret, own_version(), encode(Offer("", 1, GIB)), None)
        )
    await agent.take()
    await agent.end()
    assert unit.result() == b"done"


@pytest.mark.parametrize(("answer", "seconds"), [("interruption", 1), ("pending", 3600)])
async def test_a_late_or_silent_batch_system_only_delays_a_unit(miner, answer, seconds):
    batch_system_says(miner, "pending")
    unit = miner.run()
    for _ in range(3):
        await lose(miner)
    await miner.wait(1000)
    assert not unit.done()
    assert not miner.attempts.snapshot().waiting
    batch_system_says(miner, answer)
    await miner.wait(seconds)
    await assert_unharmed(miner, unit)


@pytest.mark.parametrize(
    ("cause", "leaves", "words"),
    [
        ("memory", False, "says that 3 ran out of memory"),
        ("memory", True, "says that 3 ran out of memory"),
        ("unexplained", False, "could not learn why"),
        (None, False, "could not learn why"),
    ],
)
async def test_a_unit_kills_three_agents_at_most_and_its_account_attracts_no_more(
    miner, cause, leaves, words
):
    batch_system_says(miner, cause)
    unit = miner.run()
    for _ in range(3):
        await lose(miner, leaves=leaves)
    assert await (await miner.join()).take() == []
    await miner.wait(301)
    with pytest.raises(MachineFailure, match=f"3 machines vanished.*{words}"):
        unit.result()
    miner.run()
    miner.run(account=b"bob")
    await settle()
    assert miner.attempts.snapshot().waiting[0].count == 1
    await miner.wait(901)
    assert miner.attempts.snapshot().waiting[0].count == 2


async def test_withdrawing_each_killer_before_its_verdict_gains_nothing(miner):
    batch_system_says(miner, "pending")
    for _ in range(3):
        unit = miner.run()
        await lose(miner)
        unit.cancel()
    await miner.wait(1000)
    batch_system_says(miner, "memory")
    await miner.wait(1)
    assert miner.attempts.losses.suspects == {b"alice"}


async def test_a_killer_takes_no_other_account_s_unit_with_it(miner):
    batch_system_says(miner, "memory")
    killer = miner.run(b"killer", account=b"mallory")
    unit = miner.run()
    for _ in range(2):
        await lose(miner, (b"killer", b"a"))
    shared = await miner.join(2)
    assert await shared.take() == [b"killer"]
    await miner.wait(31)
    assert isinstance(killer.exception(), MachineFailure)
    assert miner.attempts.losses.suspects == {b"mallory"}
    assert not unit.done()


async def test_a_unit_that_is_longer_than_every_job_ends_after_ten(miner):
    unit = miner.run()
    for _ in range(10):
        agent = await miner.join(seconds=20)
        assert await agent.take() == [b"a"]
        await miner.wait(20)
        await agent.ask(Leave(agent.session))
    assert "outlasted the time limits of 10 machines" in str(unit.exception())
    assert not miner.attempts.losses.suspects


@pytest.mark.long
async def test_agents_that_leave_for_ever_hold_a_unit_for_a_hundred_attempts(miner):
    miner.attempts.has_batch = True
    unit = miner.run()
    for _ in range(100):
        await lose(miner, leaves=True)
    assert " 100 times" in str(unit.exception())


@pytest.mark.parametrize("faulty", [9, 10])
async def test_after_a_node_s_own_fault_a_unit_waits_for_another_job_up_to_ten_times(miner, faulty):
    miner.attempts.has_batch = True
    unit = miner.run()
    for _ in range(faulty):
        agent = await miner.join()
        await agent.take()
        await agent.end(data="no space", is_own_fault=True)
    if faulty == 10:
        assert str(unit.exception()) == "no space"
    else:
        await assert_unharmed(miner, unit)


@pytest.mark.parametrize("has_batch", [False, True])
async def test_a_unit_waits_for_no_machine_that_cannot_come_or_cannot_help(miner, has_batch):
    miner.attempts.has_batch = has_batch
    unit = miner.run()
    agent = await miner.join()
    await agent.take()
    await agent.end(data="broken", is_own_fault=not has_batch)
    assert str(unit.exception()) == "broken"


@pytest.mark.parametrize(
    ("cause", "moment", "is_excused"),
    [
        ("unexplained", "after its last poll", True),
        ("unexplained", "after its loss", True),
        ("unexplained", "while it works", False),
        ("memory", "after its last poll", False),
    ],
)
async def test_a_second_agent_of_a_job_excuses_only_a_silence_without_a_reason(
    miner, cause, moment, is_excused
):
    unit = miner.run()
    for _ in range(3):
        batch_system_says(miner, "pending")
        ticket = miner.tickets.issue(native=True, single_use=True)
        agent = await miner.join(ticket=ticket)
        assert await agent.take() == [b"a"]
        await miner.wait(31 if moment == "after its loss" else 1)
        assert "another agent" in (await miner.join(ticket=ticket)).joined.reason
        if moment == "while it works":
            await miner.wait(1, agent)
        batch_system_says(miner, cause)
        await miner.wait(31)
    if is_excused:
        await assert_unharmed(miner, unit)
    else:
        with pytest.raises(MachineFailure, match="3 machines vanished"):
            unit.result()
