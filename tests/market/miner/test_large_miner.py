"""A miner whose workers change or number hundreds: its windows, its unpaid work and its turns."""

import asyncio
from concurrent.futures import CancelledError
from contextlib import AsyncExitStack
from unittest.mock import Mock

import pytest

from noria.market.messages import INLINE_BYTES_MAX, UNITS_MAX, Ask, BlobPart, Unit
from noria.market.miner.assignment import UNRELEASED_MAX, WINDOW
from noria.market.miner.scheduling import cluster as rules
from noria.market.miner.scheduling.turns import FairShare
from noria.market.protocol import LARGE_WINDOW
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.market.miner.assignments import new_assignment, run_all
from tests.market.miner.world import Requester, a_miner
from tests.native.miner_world import World, call

MEMBER = b"m" * 20
OTHER = b"o" * 20
STRANGER = b"s" * 20


class FakeCluster:
    """Holds its units until the test ends them."""

    def __init__(self, workers):
        self.workers = workers
        self.units = []

    def watch(self, callback):
        self.on_change = callback

    def resize(self, workers):
        self.workers = workers
        self.on_change()

    def put(self, unit, *, is_bounded=False):
        unit.pool = self
        unit.set_running_or_notify_cancel()
        self.units.append(unit)
        return unit

    def stop(self, unit):
        if unit in self.units:
            self.units.remove(unit)
            unit.is_stopping = True
            unit.fail(CancelledError())

    def loading(self):
        return None

    async def end(self, count, seconds=1.0, output=b""):
        for _ in range(count):
            self.units.pop(0).settle(Outcome(Status.OK, output, b"", 100, seconds))
            await asyncio.sleep(0)


async def is_member(account):
    return account != STRANGER


@pytest.fixture
async def start(tmp_path, pinned):
    async with AsyncExitStack() as stack:

        async def start(workers, *, has_agents=True, **changes):
            pool = FakeCluster(workers)
            changes |= {"cluster": pool} if has_agents else {"workers": workers}
            miner = a_miner(tmp_path, pool, pinned, gets_logs=is_member, **changes)
            return await stack.enter_async_context(miner)

        yield start


@pytest.fixture
def hire(echo):
    async def hire(miner, count, job=1, account=MEMBER, voucher=10**15):
        miner.chain.open(job, program=echo, requester=account)
        boss = Requester(miner, echo, job)
        await boss.hello()
        units = [boss.unit(number, account) for number in range(count)]
        for first in range(0, count, UNITS_MAX):
            assert await boss.order(*units[first : first + UNITS_MAX], voucher=voucher) == []
        return boss

    return hire


async def running(*bosses):
    return [(await boss.collect(0)).running for boss in bosses]


@pytest.mark.long
@pytest.mark.parametrize(("workers", "window"), [(32, WINDOW), (33, LARGE_WINDOW), (1024, LARGE_WINDOW)])
async def test_one_job_fills_a_machine(start, hire, workers, window):
    boss = await hire(await start(workers, has_agents=False), 2 * workers + 10)
    assert await running(boss) == [2 * workers]
    assert (await boss.hello()).window == window


async def test_the_miner_follows_its_workers_from_zero_and_back(start, hire):
    miner = await start(0)
    boss = await hire(miner, 300)
    polled = await boss.collect(0)
    assert (polled.running, polled.queued, polled.note) == (0, 300, "waiting for the cluster")
    assert (await miner.ask(Ask())).workers == 1
    miner.cluster.resize(100)
    async with asyncio.timeout(10):
        polled = await boss.collect(20_000)
    assert (polled.running, polled.queued, polled.note) == (200, 100, "")
    assert (await miner.ask(Ask())).workers == 100
    miner.cluster.resize(1)
    await miner.cluster.end(200)
    await boss.collect_all(200)
    assert await running(boss) == [2]


async def test_a_cold_batch_system_gets_a_full_order(start, hire):
    boss = await hire(await start(0, batch_cores=1000), 0)
    assert (await boss.hello()).workers == 32


@pytest.mark.parametrize("batch_cores", [0, 8])
async def test_units_fail_free_if_no_agent_comes(start, hire, monkeypatch, batch_cores):
    monkeypatch.setattr(rules, "WAIT_SECONDS", 0)
    boss = await hire(await start(0, batch_cores=batch_cores), 100)
    assert (await boss.collect(0)).earned == "0"
    assert boss.failures == ({} if batch_cores else dict.fromkeys(range(100), "machine"))


def test_the_wait_begins_again_only_after_a_pause():
    times = [*range(0, 700, 50), 800]
    load = rules.ClusterLoad(has_batch=False, clock=iter(times).__next__)
    assignment = new_assignment()
    assert [time for time in times if load.is_overdue(assignment)] == [600, 650]


@pytest.mark.long
@pytest.mark.parametrize(
    ("seconds", "voucher", "expected"), [(5, 10**15, 114), (0, 10**15, 64), (5, None, 54)]
)
async def test_a_stranger_earns_credit_with_paid_time(start, hire, seconds, voucher, expected):
    miner = await start(500)
    boss = await hire(miner, 300, account=STRANGER, voucher=voucher)
    assert await running(boss) == [UNRELEASED_MAX]
    await miner.cluster.end(10, seconds)
    assert await running(boss) == [expected]


async def test_a_member_who_does_not_pay_gets_two_rounds(start, hire):
    miner = await start(50)
    boss = await hire(miner, 200, voucher=None)
    await miner.cluster.end(104)
    polled = await boss.collect(0)
    assert (polled.running, polled.held) == (0, 104)
    assert await boss.order(boss.unit(200)) == [(200, "unpaid")]


def ordered(count, *, sealed=False, **options):
    assignment = new_assignment()
    assignment.unreleased_max = 300
    for number in range(count):
        assert assignment.order(Unit(number, 100, [], sealed), **options) is None
    return assignment


def test_unrevealed_results_leave_a_stranger_one_core():
    assignment = ordered(400, sealed=True)
    assert run_all(assignment, 1) == 300
    assignment.unreleased_max = 400
    assignment.begin()
    assert not assignment.may_begin()


def test_all_streams_fit_in_one_answer():
    assignment = ordered(300, streamed=True)
    assignment.is_trusted = True
    assert run_all(assignment, 1) == UNITS_MAX


async def test_large_inputs_have_a_budget_that_spares_small_ones(start, hire, monkeypatch):
    data = bytes(INLINE_BYTES_MAX + 1)
    monkeypatch.setattr(rules, "INPUT_BYTES_MAX", 3 * len(data))
    miner = await start(100)
    boss = await hire(miner, 0)
    await boss.put(blob_id(data), data)
    await boss.order(*[boss.unit(number, BlobPart(blob_id(data), len(data))) for number in range(50)])
    assert await running(boss, await hire(miner, 50, 2, OTHER)) == [3, 50]
    await miner.cluster.end(3)
    assert await running(boss) == [3]


async def test_large_outputs_keep_a_job_from_growing(start, hire):
    miner = await start(1)
    boss = await hire(miner, 200)
    await miner.cluster.end(1, output=bytes(1 << 20))
    miner.cluster.resize(100)
    assert await running(boss) == [UNRELEASED_MAX]


async def test_accounts_share_a_new_machine_equally_and_their_jobs_share_their_part(start, hire, monkeypatch):
    monkeypatch.setattr(FairShare.__init__, "__defaults__", (lambda: 0.0,))
    miner = await start(1)
    bosses = [await hire(miner, 100, job) for job in (1, 2, 3)]
    bosses.append(await hire(miner, 100, 4, OTHER))
    miner.cluster.resize(60)
    assert await running(*bosses) == pytest.approx([20, 20, 20, 60], abs=1)


async def test_a_new_job_inherits_the_time_of_cancelled_units(start, hire):
    miner = await start(1)
    first = await hire(miner, 1)
    other = await hire(miner, 50, 2, OTHER)
    miner.service.status().assignments[0].units[0].begun_seconds -= 1000
    await first.collect(0, cancel=[0])
    await miner.cluster.end(1)
    second = await hire(miner, 50, 3)
    miner.cluster.resize(10)
    assert await running(second, other) == [0, 20]


@pytest.mark.parametrize("has_agents", [False, True])
async def test_a_quota_covers_all_jobs_of_an_account(start, hire, has_agents):
    miner = await start(8, has_agents=has_agents, cores_per_member=3)
    bosses = [await hire(miner, 2), await hire(miner, 20, 2), await hire(miner, 3, 3, OTHER)]
    assert await running(*bosses) == [2, 1, 3]
    await miner.pool.end(2, seconds=0)
    assert await running(*bosses) == [0, 3, 3]
    assert (await bosses[0].hello()).workers == 3


async def test_a_quota_holds_calls_back_and_refuses_larger_ones(start):
    world = World()
    world.miner = await start(2, has_agents=False, start_native=world.host, cores_per_member=1)
    boss = await world.hire()
    assert await boss.order(call(boss, 0), call(boss, 1), call(boss, 2, cores=2)) == [(2, "machine")]
    assert await running(boss) == [1]


async def test_calls_that_never_end_leave_other_jobs_a_place_in_the_cluster(start, hire):
    world = World()
    world.miner = await start(8, start_native=world.host)
    bosses = [await world.hire(1), await world.hire(2)]
    for boss in bosses:
        await boss.order(*[call(boss, 100 * boss.job + number) for number in range(20)])
    assert await running(*bosses, await hire(world.miner, 20, 3)) == [12, 4, 3]


async def test_a_model_that_fills_the_queue_leaves_other_jobs_a_place(start, hire, modules):
    miner = await start(8)
    model = Mock(source=modules[0])
    miner.service._assignments.scheduler.model = lambda each: model if each.record.job == 1 else None
    assert await running(await hire(miner, 20), await hire(miner, 20, 2)) == [16, 4]


async def test_the_wait_for_the_first_agent_is_no_worker_time(start, hire):
    miner = await start(0)
    await hire(miner, 1)
    unit = miner.service.status().assignments[0].units[0]
    unit.begun_seconds -= 1000
    miner.cluster.resize(1)
    assert unit.spent_seconds < 100
