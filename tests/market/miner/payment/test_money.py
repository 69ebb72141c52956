"""A miner releases only results that the payment voucher covers, and is paid for all of them."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from noria.bindings.market.values import JobState
from noria.bindings.typed_data import sign_voucher
from noria.market.messages import Allow
from noria.market.miner.assignment import UNRELEASED_MAX
from noria.work.units.ids import ProgramId
from tests.market.miner.fake_chain import BOSS, DOMAIN, PRICE
from tests.market.miner.world import STRANGER, Miner, Requester, declined
from tests.work.modules import turns

pytestmark = pytest.mark.slow

ENOUGH = 10**13


async def one_price(requester: Requester) -> int:
    """Run a unit and return its price."""
    await requester.order(requester.unit(1_000, b"same"), voucher=ENOUGH)
    await requester.collect_all(1)
    return int(requester.results.pop(1_000).fuel) * PRICE


async def working(miner: Miner, program: ProgramId, number: int = 1, **changes: int) -> Requester:
    miner.chain.open(number, program=program, **changes)
    requester = Requester(miner, program, job=number)
    await requester.hello()
    return requester


async def test_results_are_held_until_a_voucher_covers_them(miner: Miner, echo: ProgramId) -> None:
    each = await one_price(await working(miner, echo))
    requester = await working(miner, echo, 2)
    await requester.order(*[requester.unit(n, b"same") for n in range(4)])
    while requester.last is None or requester.last.held < 4:
        await requester.collect(1_000)
    assert requester.results == {}
    assert (requester.last.needed, requester.last.earned) == (str(each), "0")
    # One wei less than the price of two units releases only the first.
    await requester.collect(5_000, allow=requester.voucher(2 * each - 1))
    await requester.collect_all(1)
    answer = await requester.collect(0)
    assert (answer.held, answer.needed, answer.earned) == (3, str(2 * each), str(each))
    await requester.collect_all(2, allow=requester.voucher(2 * each))
    answer = await requester.collect(0)
    assert (answer.held, answer.needed, answer.earned) == (2, str(3 * each), str(2 * each))
    await requester.collect_all(4, allow=requester.voucher(4 * each))
    answer = await requester.collect(0)
    assert (answer.held, answer.needed, answer.earned) == (0, "0", str(4 * each))
    assert sorted(result.index for result in requester.results.values()) == [0, 1, 2, 3]


async def test_a_voucher_only_rises(miner: Miner, echo: ProgramId) -> None:
    each = await one_price(await working(miner, echo))
    requester = await working(miner, echo, 2)
    await requester.order(voucher=2 * each)
    await requester.order(requester.unit(1, b"same"), requester.unit(2, b"same"), voucher=each)
    await requester.collect_all(2)


async def test_a_voucher_must_be_the_jobs_own(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    for key, job, k in ((STRANGER, 1, 0), (requester.key, 2, 0), (requester.key, 1, 1)):
        forged = Allow(str(ENOUGH), sign_voucher(key, DOMAIN, job, k, ENOUGH))
        assert await declined(requester.collect(0, allow=forged)) == "wrong-signature"
    assert await declined(requester.collect(0, allow=Allow(str(ENOUGH), bytes(65)))) == "wrong-signature"
    # The requester's account may sign as well.
    await requester.order(requester.unit(1, b"x"))
    requester.allowed = ENOUGH
    allow = Allow(str(ENOUGH), sign_voucher(BOSS, DOMAIN, 1, 0, ENOUGH))
    await requester.collect_all(1, allow=allow)


async def test_a_voucher_beyond_the_cap_is_worth_the_cap(miner: Miner, echo: ProgramId) -> None:
    each = await one_price(await working(miner, echo))
    requester = await working(miner, echo, 2, cap=2 * each)
    await requester.order(*[requester.unit(n, b"same") for n in range(3)], voucher=10**20)
    await requester.collect_all(2)
    while requester.last is None or not requester.last.held:
        await requester.collect(1_000)
    assert requester.last.earned == str(2 * each)
    assert await requester.order(requester.unit(9, b"same")) == [(9, "unpaid")]
    # A higher cap releases the third result.
    miner.chain.change_assignment(2, cap=10**15)
    await requester.collect_all(3)
    assert await requester.order(requester.unit(9, b"same")) == []
    await requester.collect_all(4)


@pytest.mark.long
async def test_unpaid_work_is_bounded(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    units = [requester.unit(n, b"same") for n in range(200)]
    assert await requester.order(*units) == []
    while requester.last is None or requester.last.held < UNRELEASED_MAX:
        await requester.collect(1_000)
    assert (requester.last.running, requester.last.queued) == (0, 200 - UNRELEASED_MAX)
    assert await requester.order(requester.unit(900, b"same")) == [(900, "unpaid")]
    assert requester.results == {}
    await requester.collect_all(200, allow=requester.voucher(ENOUGH))
    assert sorted(result.index for result in requester.results.values()) == list(range(200))


async def test_unrevealed_results_are_bounded(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(*[requester.unit(n, b"x", sealed=True) for n in range(100)], voucher=ENOUGH)
    while len(requester.seals) < UNRELEASED_MAX:
        await requester.collect(1_000)
    answer = await requester.collect(100)
    assert (answer.running, answer.queued) == (0, 100 - UNRELEASED_MAX)
    async with asyncio.timeout(30):
        while len(requester.results) < 100:
            await requester.collect(1_000, open=[n for n in requester.seals if n not in requester.results])


async def test_a_closing_job_gets_only_the_results_it_paid_for(miner: Miner, echo: ProgramId) -> None:
    each = await one_price(await working(miner, echo))
    requester = await working(miner, echo, 2)
    await requester.order(*[requester.unit(n, b"same") for n in range(10)], voucher=3 * each)
    await requester.collect_all(3)
    while requester.last is None or requester.last.held < 7:
        await requester.collect(1_000)
    miner.chain.close(2)
    await miner.wait_until(lambda: miner.chain.state.assignments[2, 0].committed == 3 * each)
    # This voucher arrives too late.
    await requester.collect(0, allow=requester.voucher(10 * each))
    answer = await requester.collect(0)
    assert requester.failures == {n: "closing" for n in range(10) if n not in requester.results}
    assert (answer.earned, answer.held) == (str(3 * each), 0)
    assert await requester.order(requester.unit(50, b"same")) == [(50, "closing")]
    miner.chain.mine(10, final=True)
    await miner.wait_until(
        lambda: [b.paid for b in miner.chain.state.batches.values() if b.job == 2] == [True]
    )
    assert len(requester.results) == 3


async def test_a_deadline_ends_a_job_without_a_close_call(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo, deadline=miner.chain.times[-1] + 50)
    await requester.order(requester.unit(1, b"x"), voucher=ENOUGH)
    await requester.collect_all(1)
    miner.chain.mine(60)
    await miner.wait_until(lambda: miner.chain.calls == ["settle"])
    assert await requester.order(requester.unit(2, b"x")) == [(2, "closing")]


async def test_units_that_run_end_with_their_job(miner: Miner, spin: ProgramId) -> None:
    requester = await working(miner, spin)
    await requester.order(
        *[requester.unit(n, turns(10**12), limit=5 * 10**12) for n in range(4)], voucher=ENOUGH
    )
    await miner.wait_until(lambda: miner.pool.stats().running)
    miner.chain.close()
    await miner.wait_until(lambda: miner.pool.stats().running == 0)
    while len(requester.failures) < 4:
        await requester.collect(1_000)
    assert set(requester.failures.values()) == {"closing"}


async def test_royalties_are_part_of_the_price(miner: Miner, echo: ProgramId) -> None:
    each = await one_price(await working(miner, echo)) // PRICE
    miner.chain.open(2, program=echo, royalty=5)
    requester = Requester(miner, echo, job=2)
    await requester.hello()
    await requester.order(requester.unit(1, b"same"), voucher=each * (PRICE + 5) - 1)
    while requester.last is None or not requester.last.held:
        await requester.collect(1_000)
    assert requester.last.needed == str(each * (PRICE + 5))
    await requester.collect_all(1, allow=requester.voucher(each * (PRICE + 5)))


@pytest.mark.long
@pytest.mark.parametrize("has_wages", [False, True])
async def test_public_jobs_carry_weight_but_before_the_fork_only_drawn_ones_with_replicas(
    miner: Miner, echo: ProgramId, has_wages: bool
) -> None:
    cases: tuple[tuple[dict[str, Any], bool], ...] = (
        ({}, True),
        ({"directed": True}, has_wages),
        ({"public": False}, False),
        ({"replicas": 1}, has_wages),
        ({"assignments": 1}, has_wages),
    )
    for number, (changes, weighs) in enumerate(cases, 1):
        miner.chain.open(number, program=echo, **changes)
        requester = Requester(miner, echo, job=number)
        await requester.hello()
        await requester.order(
            requester.unit(1, b"x"), requester.unit(2, b"x", limit=2 * 10**8), voucher=ENOUGH
        )
        await requester.collect_all(2)
        assert requester.results[1].weight == (requester.results[1].fuel if weighs else 0)
        # A unit with a fuel limit above U_MAX never carries weight.
        assert requester.results[2].weight == 0
    assert miner.chain.state.jobs[1].state is JobState.ASSIGNED
