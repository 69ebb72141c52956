"""A running job commits once in an interval, and its miner loses neither pay nor weight by waiting."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from noria.execution.spec.parameters import DEVNET, mainnet_parameters
from noria.market.miner.payment.batching import GROUP_STEADY_SECONDS, CommitInterval, interval_seconds
from noria.node.group.genesis import PARAMETERS as GROUP
from tests.market.miner.fake_chain import PRICE
from tests.market.miner.world import Miner, Requester, a_miner

pytestmark = pytest.mark.slow
INTERVAL = 64
STEADY = 2 * INTERVAL


@pytest.fixture
async def requester(tmp_path, pool, pinned, echo) -> AsyncIterator[Requester]:
    """A job on a chain with free gas, where every receipt is worth a commit."""
    async with a_miner(
        tmp_path, pool, pinned, commit_seconds=INTERVAL, steady_commit_seconds=STEADY, can_pause=True
    ) as miner:
        miner.chain.open(program=echo)
        requester = Requester(miner, echo)
        await requester.hello()
        yield requester


async def work(requester: Requester, units: int = 1) -> None:
    first = len(requester.results)
    ordered = [requester.unit(number, b"%d" % number) for number in range(first, first + units)]
    await requester.order(*ordered, voucher=10**13)
    await requester.collect_all(first + units)


async def pass_seconds(miner: Miner, seconds: int) -> None:
    """Mine a block for each second, and wait until the miner has acted on the last one."""
    (assignment,) = miner.service.status().assignments
    # The second change is read only after the step that read the first has ended.
    for blocks in (seconds - 2, 0):
        miner.chain.mine(blocks)
        cap = assignment.on_chain.cap + 1
        miner.chain.change_assignment(cap=cap)
        await miner.wait_until(lambda cap=cap: assignment.on_chain.cap == cap)


async def approve_all(requester: Requester, *, flush: bool = False) -> None:
    async with asyncio.timeout(20):
        while not (offers := (await requester.collect(100, flush=flush)).offers):
            pass
    await requester.collect(0, approvals=requester.approvals(offers), flush=flush)


async def all_committed(requester: Requester) -> list[tuple[int, bool]]:
    """Wait for the last commit; return each batch's size and whether it kept its weight."""
    state = requester.miner.chain
    earned = PRICE * sum(result.fuel for result in requester.results.values())
    await requester.miner.wait_until(lambda: state.state.assignments[1, 0].committed == earned)
    return [(batch.count, batch.weight > 0) for batch in state.state.batches.values()]


def test_the_interval_of_each_kind_of_network() -> None:
    epochs = [each.epoch_slots * each.slot_seconds for each in (DEVNET, GROUP, mainnet_parameters())]
    assert [interval_seconds(seconds) for seconds in epochs] == [32, 64, 600]


def test_a_groups_long_interval_yields_to_each_sign_of_a_closing() -> None:
    interval = CommitInterval(INTERVAL, 0, GROUP_STEADY_SECONDS)
    interval.on_commit(0, ends_flush=True)

    def first_due(**signs) -> int:
        return next(now for now in range(1_000) if interval.is_due(now, **signs))

    assert first_due(flush=False) == first_due(flush=False, deadline=10_000) == 600
    assert first_due(flush=True) == first_due(flush=False, deadline=500) == INTERVAL
    assert first_due(flush=False, deadline=700) == 100
    assert first_due(flush=False, deadline=40) == 24


def test_a_clock_that_was_set_back_delays_no_commit() -> None:
    assert CommitInterval(INTERVAL, 10**9).is_due(10**9 - 3600, flush=False)


@pytest.mark.long
async def test_a_running_job_commits_one_approved_batch_in_each_interval(requester: Requester) -> None:
    miner = requester.miner
    for intervals in (1, 2):
        for _ in range(3):
            await work(requester)
            await pass_seconds(miner, 40)
            assert (await requester.collect(0)).offers == []
            assert miner.service.defers_pay
        await pass_seconds(miner, 8)
        assert not miner.service.defers_pay
        await approve_all(requester)
        assert await all_committed(requester) == [(3, True)] * intervals
        await miner.wait_until(lambda: not miner.service.defers_pay)


@pytest.mark.parametrize("sign", ["rest", "detached"])
async def test_a_machine_that_may_sleep_soon_does_not_wait_long(requester: Requester, sign: str) -> None:
    miner = requester.miner
    await work(requester)
    await pass_seconds(miner, INTERVAL)
    assert miner.service.defers_pay
    if sign == "rest":
        miner.service.pause.set_rest("while it runs on battery")
    else:
        miner.service.status().assignments[0].is_detached = True
    await pass_seconds(miner, 2)
    await approve_all(requester)
    assert await all_committed(requester) == [(1, True)]


async def test_the_flush_before_a_close_commits_before_the_miner_sees_the_close(requester: Requester) -> None:
    await work(requester, 12)
    await approve_all(requester, flush=True)

    assert await all_committed(requester) == [(12, True)]


@pytest.mark.long
async def test_further_flushes_wait_for_the_interval_or_the_close(requester: Requester) -> None:
    await work(requester)
    await approve_all(requester, flush=True)
    await all_committed(requester)
    for _ in range(3):
        await work(requester)
        await approve_all(requester, flush=True)
        await pass_seconds(requester.miner, 10)
    assert len(requester.miner.chain.calls) == 1
    requester.miner.chain.close()

    assert await all_committed(requester) == [(1, True), (3, True)]


async def test_a_close_without_a_flush_commits_at_once(requester: Requester) -> None:
    await work(requester, 3)
    requester.miner.chain.close()

    assert await all_committed(requester) == [(3, False)]


@pytest.mark.long
async def test_receipts_get_their_approval_before_the_jobs_deadline(requester: Requester) -> None:
    miner = requester.miner
    miner.chain.change_job(deadline=miner.chain.times[-1] + 40)
    await work(requester, 3)
    await pass_seconds(miner, 20)
    assert (await requester.collect(0)).offers == []
    await pass_seconds(miner, 10)
    await approve_all(requester)

    assert await all_committed(requester) == [(3, True)]


@pytest.mark.long
@pytest.mark.parametrize("approves", [True, False])
async def test_a_miner_commits_before_an_orderly_stop(requester: Requester, approves, monkeypatch) -> None:
    table = "noria.market.miner.assignment_table"
    monkeypatch.setattr(f"{table}.STOP_APPROVAL_SECONDS", 20 if approves else 0)
    monkeypatch.setattr(f"{table}.STOP_COMMIT_SECONDS", 20)
    await work(requester, 3)
    stopping = asyncio.create_task(requester.miner.service.commit_before_stop())
    if approves:
        await approve_all(requester)
    await stopping

    assert len(requester.miner.chain.calls) == 1
    assert await all_committed(requester) == [(3, approves)]


async def test_a_stopping_miner_releases_no_result_that_it_could_not_commit(requester: Requester) -> None:
    await requester.miner.service.commit_before_stop()
    await requester.order(requester.unit(0, b"0"), voucher=10**13)
    async with asyncio.timeout(20):
        while not (await requester.collect(100)).held:
            pass

    assert requester.results == {}


async def test_a_miner_commits_at_once_after_a_crash(requester: Requester) -> None:
    await work(requester, 3)
    await requester.miner.restart()
    await requester.hello()
    await approve_all(requester)

    assert await all_committed(requester) == [(3, True)]
