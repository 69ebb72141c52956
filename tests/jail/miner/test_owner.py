"""Members see who runs what on a miner, and only its owner ends a job or drains the machine."""

import asyncio
import time
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from noria.market.messages import (
    DRAIN_SECONDS,
    NAME_CHARACTERS_MAX,
    NAMES_MAX,
    NATIVE_DETAILS,
    AskActivity,
    Drain,
    EndJob,
    MachineActivity,
    Ordered,
    Refused,
    activity_digest,
)
from noria.market.miner.activity import CHECKS_MAX
from noria.market.requester.assignment.connection import MinerRefused, NotReachable
from noria.operate.miner import draining
from noria.operate.miner.owner import OwnerLink
from noria.primitives.errors import OperationError
from tests.market.miner.conftest import modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.fake_chain import BOSS, MINER, ROOT
from tests.market.miner.working_units import working
from tests.market.miner.world import a_miner, declined
from tests.native import miner_world
from tests.native.fake_miners import Miner, call_of, ended, native_job
from tests.native.miner_world import RICH, call
from tests.native.virtual_jobs import virtual

world = miner_world.world
OWNER = MINER.sign(activity_digest(ROOT, "boss"))
MEMBER = BOSS.sign(activity_digest(ROOT, "boss"))


async def work(world):
    jobs = (await world.miner.ask(AskActivity(MEMBER))).jobs
    return {each.job: (each.running.cores, each.waiting.count, each.waiting.cores) for each in jobs}


def start_drain(world, limit_seconds=60):
    class Direct:
        async def ask(self, request, kind, timeout_seconds):
            return await world.miner.ask(request)

    said = []
    link = OwnerLink(None, MINER, Direct(), OWNER)
    waiting = draining.drain_links([link], limit_seconds, lambda _, text: said.append(text), time.monotonic())
    return asyncio.create_task(waiting), said


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(draining, "POLL_SECONDS", 0.01)


async def test_only_members_see_the_work_and_only_the_owner_gives_orders(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, cores=2), call(boss, 1), call(boss, 2, cores=2))
    for order in (Drain(MEMBER, 1), EndJob(MEMBER, 1, "")):
        assert await declined(world.miner.ask(order)) == "wrong-signature"
    assert await declined(world.miner.ask(EndJob(OWNER, 1, ""), "replayer")) == "wrong-signature"
    assert await declined(world.miner.ask(AskActivity(MEMBER), "replayer")) == "not-member"
    assert await declined(world.miner.ask(AskActivity(bytes(65)))) == "not-member"
    assert await declined(world.miner.ask(EndJob(OWNER, 7, ""))) == "unknown-job"
    assert await work(world) == {1: (2, 2, 3)}
    world.members = set()
    assert await declined(work(world)) == "not-member"


async def test_a_crowd_of_strangers_does_not_keep_the_owner_out(tmp_path, pool, pinned):  # noqa: F811
    gate = asyncio.Event()
    async with a_miner(tmp_path, pool, pinned, can_pause=True, is_member=lambda _: gate.wait()) as miner:
        miner.service.activity.read_names = lambda: {n.to_bytes(20): "x" * 999 for n in range(2 * NAMES_MAX)}
        crowd = asyncio.gather(*(miner.ask(AskActivity(MEMBER)) for _ in range(CHECKS_MAX)))
        names = (await miner.ask(AskActivity(OWNER))).names
        assert await declined(miner.ask(AskActivity(MEMBER))) == "busy"
        gate.set()
        await crowd
    assert [len(each.name) for each in names] == [NAME_CHARACTERS_MAX] * NAMES_MAX


async def test_an_ended_job_learns_why_and_stays_out_after_a_restart(world):
    boss, other = await world.hire(1), await world.hire(2)
    await boss.order(call(boss, 0, cores=2, is_resumable=True), call(boss, 1))
    await other.order(call(other, 2))
    first = await world.run(0)
    await world.miner.ask(EndJob(OWNER, 1, "a demo"))
    failures = (await boss.collect()).failures
    assert [(each.reason, each.message[-8:]) for each in failures] == [("owner-ended", ": a demo")] * 2
    await world.run(1)
    assert first.cancelled()
    assert await work(world) == {2: (1, 0, 0)}
    assert await boss.order(call(boss, 3)) == [(3, "owner-ended")]
    await world.miner.restart()
    await boss.hello(details=NATIVE_DETAILS)
    assert await boss.order(call(boss, 4)) == [(4, "owner-ended")]


async def test_the_calls_of_a_closed_job_are_shown_and_ended(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, is_resumable=True))
    run = await world.run(0)
    world.miner.chain.close(1)
    await world.until(lambda: world.status("orphans"))
    assert await work(world) == {1: (1, 0, 0)}
    await world.miner.ask(EndJob(OWNER, 1, ""))
    assert run.cancelled()


async def test_sandbox_units_are_shown_and_ended(world, spin):  # noqa: F811
    boss = await working(world.miner, spin)
    world.miner.service.pause.set_rest("until Monday")
    await boss.order(boss.unit(1, b"x"))
    (job,) = (await world.miner.ask(EndJob(OWNER, 1, ""))).jobs
    assert (job.account, job.is_native, job.waiting.count) == (BOSS.address, False, 1)
    await boss.collect()
    assert boss.failures == {1: "owner-ended"}


async def test_a_drain_starts_nothing_and_waits_until_the_last_result_is_fetched(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, cores=2), call(boss, 1), voucher=RICH)
    task, said = start_drain(world)
    await world.until(lambda: said)
    (await world.run(0)).end()
    await world.until(lambda: "fetched" in said[-1])
    assert not task.done()
    await boss.collect_all(1)
    await boss.collect(0)
    await asyncio.wait_for(task, 20)
    assert "1 running call" in said[0]
    assert await work(world) == {1: (0, 1, 1)}


async def test_a_node_that_cannot_read_the_owners_request_is_named_as_another_release():
    connection = AsyncMock()
    connection.ask.side_effect = MinerRefused("malformed", "unknown request")
    with pytest.raises(OperationError, match="node runs another release"):
        await OwnerLink(None, MINER, connection, OWNER).drain(DRAIN_SECONDS)


async def test_a_requester_that_fetches_nothing_does_not_hold_up_a_drain(world, monkeypatch):
    monkeypatch.setattr(draining, "DELIVERY_SECONDS", 0)
    boss = await world.hire()
    await boss.order(call(boss, 0))
    (await world.run(0)).end()
    task, said = start_drain(world)
    await asyncio.wait_for(task, 20)
    assert "may run again" in said[-1]


async def test_the_limit_and_an_interruption_end_the_rest_and_no_call(world):
    boss = await world.hire()
    await boss.order(call(boss, 0))
    with pytest.raises(OperationError, match="has passed with 1 running call"):
        await start_drain(world, 0)[0]
    assert world.miner.service.pause.rest is None
    task, said = start_drain(world)
    await world.until(lambda: said)
    task.cancel()
    await asyncio.wait([task])
    assert world.miner.service.pause.rest is None
    assert await work(world) == {1: (1, 0, 0)}


async def test_the_rest_of_a_dead_command_ends_by_itself_and_keeps_the_machines_hours(world):
    assert await declined(world.miner.ask(Drain(OWNER, DRAIN_SECONDS + 1))) == "malformed"
    pause = world.miner.service.pause
    pause.drain(0.01)
    pause.set_rest("")
    assert "its owner" in pause.rest
    pause.set_rest("until Monday")
    await world.until(lambda: pause.rest == "this miner rests until Monday")


async def test_a_barred_job_still_gets_a_kept_result(world):
    first = await world.hire(1)
    await first.order(call(first, 0, is_resumable=True), voucher=RICH)
    (await world.run(0)).end()
    await first.collect_all(1)
    second = await world.hire(2)
    await world.miner.ask(EndJob(OWNER, 2, ""))
    assert await second.order(call(second, 0, is_resumable=True), call(second, 1)) == [(1, "owner-ended")]
    await second.collect_all(1)
    assert second.results[0].fuel == 0


@pytest.mark.parametrize("reason", ["closing", "owner-ended"])
@virtual
async def test_a_download_outlasts_the_end_of_a_job_on_its_miner(tmp_path, reason):
    miner = Miner(1, cores=2, content=b"a file")
    miner.behaviour = replace(miner.behaviour, chunk_seconds=8)
    async with native_job(miner, spool=tmp_path) as job:
        (paid,) = job.submit(call_of())
        while not (miner.assignments and miner.side.results):
            await asyncio.sleep(0.1)
        miner.side.order = lambda order: Ordered(
            [Refused(each.number, reason, "demo") for each in order.units]
        )
        await job.run(call_of())
        (late,) = job.submit(call_of())
        await ended([paid, late])
    assert paid.error is None
    assert f"has left the job: {reason}" in str(late.error)


async def test_a_drain_outlasts_a_download_and_a_slow_answer_but_no_long_silence(monkeypatch):
    monkeypatch.setattr(draining, "DELIVERY_SECONDS", 0.001)
    answers = [MachineActivity("", 1, "", int(reads < 3), [], [], reads) for reads in (1, 2, 3)]
    link = AsyncMock()
    link.drain.side_effect = [NotReachable("slow"), *answers]
    await draining.drain_links([link], 60, print, time.monotonic())
    assert link.drain.call_count == 4
    monkeypatch.setattr(draining, "SILENCE_SECONDS", 0)
    link.drain.side_effect = NotReachable("stuck")
    with pytest.raises(NotReachable):
        await draining.drain_links([link], 60, print, time.monotonic())
