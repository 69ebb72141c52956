"""Verified, native and streaming jobs treat money alike when the chain reorganises or a miner leaves.

A test that closes "at once" does not wait until the job has read the new branch.
"""

import asyncio

import pytest

from noria.account.jobs.recovery import close_orphaned_jobs
from noria.account.wallet import Wallet
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.bindings.sending import TransactionSender
from noria.market.requester.errors import JobError, JobNotOpened
from noria.market.requester.job import JobRunner
from noria.market.requester.job_contract import JobContract
from noria.primitives.types import NOR
from tests.contracts.market import REQUESTER, key_of
from tests.inference.streaming.conftest import patience  # noqa: F401
from tests.market.lifecycle.world import BUDGET, SHARE, Native, Streaming, Verified, a_world
from tests.market.miner.conftest import modules, pool  # noqa: F401

pytestmark = pytest.mark.slow

MORE = 50 * NOR
only_streaming = pytest.mark.parametrize("world", [Streaming], indirect=True)
"""The simulation's stories show the same for the other kinds."""


@pytest.fixture(params=[Verified, Native, Streaming])
async def world(request, tmp_path, pool, modules, patience):  # noqa: F811
    async with a_world(tmp_path, pool, modules[1], request.param()) as made:
        yield made


@only_streaming
async def test_an_undisturbed_job_pays_its_results_and_gets_the_rest_back(world):
    await world.open()
    await world.settle(await world.call() + await world.call())


# ---------------------------------------------------------------- a reverted opening


@only_streaming
async def test_a_reverted_opening_that_returns_keeps_its_receipts(world):
    await world.open()
    first = await world.call()
    world.fork(world.before_opening)
    await world.until(lambda: "reverted job 1" in world.view().problem)
    await world.include_opening()
    await world.until(lambda: not world.view().problem and world.miners[0].assignment.is_canonical)
    await world.settle(first + await world.call())


@pytest.mark.long
async def test_closing_during_a_reverted_opening_leaves_the_job_to_recovery(world):
    await world.open()
    cost = await world.call()
    world.fork(world.before_opening)
    await world.kind.close()
    assert not world.kind.job.is_closed_on_chain
    assert "could not be closed on chain yet" in world.view().problem
    await world.include_opening()
    await close_orphaned_jobs(world.chain, Wallet(key_of(REQUESTER)), world.journal)
    await world.settle(cost)


@pytest.mark.long
async def test_a_job_neither_funds_nor_closes_another_job_of_its_account_that_took_its_number(world):
    await world.open()
    world.fork(world.before_opening)
    assert world.open_another(REQUESTER) == 1
    other = await read_job(world.chain, 1)
    with pytest.raises(JobNotOpened, match="reverted job 1"):
        await world.kind.job.top_up(MORE)
    await world.kind.close()
    assert await read_job(world.chain, 1) == other


# ---------------------------------------------------------------- reverted funding


@pytest.mark.long
async def test_a_job_whose_account_can_no_longer_pay_the_opening_ends(world):
    await world.open()
    await world.call()
    world.fork(world.before_opening)
    await world.spend(await world.contract.balance() - BUDGET // 2)
    balance = await world.contract.balance()
    await world.until(lambda: "Nothing is locked" in world.view().problem)
    with pytest.raises(JobError, match="nothing was paid"):
        await world.call()
    await world.kind.close()
    assert (world.view().spent, await world.contract.balance()) == ("0", balance)


async def revert_a_top_up(world):
    await world.open()
    cost = await world.call()
    before = world.head()
    await world.kind.job.top_up(MORE)
    assert int(world.view().budget) == BUDGET + MORE
    world.fork(before)
    return cost


@pytest.mark.long
@pytest.mark.parametrize("returns", [False, True], ids=["displaced", "sent again"])
async def test_a_reverted_top_up_leaves_the_budget_until_it_returns(world, returns):
    first = await revert_a_top_up(world)
    if not returns:
        await world.spend()
    await world.until(lambda: int(world.view().budget) == BUDGET)
    await world.settle(first + await world.call(), budget=BUDGET + returns * MORE)


@pytest.mark.long
async def test_closing_at_once_after_a_reverted_top_up(world):
    cost = await revert_a_top_up(world)
    await world.spend()
    await world.settle(cost)


@pytest.mark.long
@only_streaming
async def test_a_top_up_from_another_program_joins_the_budget(world):
    await world.open()
    await world.contract.top_up(1, MORE)
    await world.until(lambda: int(world.view().budget) == BUDGET + MORE)
    assert world.kind.job.lifecycle.vouchers.limit == BUDGET + MORE
    await world.settle(await world.call(), budget=BUDGET + MORE)


@pytest.mark.long
@only_streaming
async def test_a_top_up_that_may_be_another_jobs_does_not_raise_a_renumbered_jobs_budget(world):
    await world.open()
    await world.call()
    await world.renumber()
    await world.until(lambda: world.view().job == 2)
    world.chain.mine()
    await world.contract.top_up(2, MORE)
    await world.until(lambda: world.kind.job.lifecycle.escrow.held == BUDGET + MORE)
    assert int(world.view().budget) == world.kind.job.lifecycle.vouchers.limit == BUDGET
    await world.kind.close()


async def adopt(world):
    former = world.kind.job.lifecycle
    former.park()
    await world.kind.close()
    parked = former.parked()
    job = JobRunner(world.contract, world.transport, parked.configure(former.config), journal=world.journal)
    job.lifecycle.adopt(parked, former.escrow.granted)
    world.kind.job = job
    world.kind.running = asyncio.create_task(job.run())
    await world.until(world.states)


@pytest.mark.long
@pytest.mark.parametrize("is_adopted", [False, True])
@pytest.mark.parametrize("world", [Verified], indirect=True)
async def test_only_direct_top_ups_raise_the_budget_of_a_job_that_has_taken_anothers_number(
    world, is_adopted
):
    await world.open()
    await world.kind.job.top_up(MORE)
    lost_top_up = world.chain.transactions[-1]
    world.fork(world.before_opening)
    await world.kind.close()

    # The wallet's next job gets the number 1, and its opening leaves the nonce of the lost top-up free.
    world.contract = JobContract(world.chain, TransactionSender(world.chain, key_of(REQUESTER)))
    await world.kind.open(world, world._config(SHARE))
    await world.until(world.states)
    if is_adopted:
        await adopt(world)
    job = world.kind.job.lifecycle
    await world.chain.send(lost_top_up)
    await world.until(lambda: job.escrow.held == BUDGET + MORE)
    assert int(world.view().budget) == job.vouchers.limit == BUDGET

    await job.top_up(2 * NOR)
    await world.contract.top_up(1, NOR)
    await world.until(lambda: job.escrow.held == BUDGET + MORE + 3 * NOR)
    assert int(world.view().budget) == job.vouchers.limit == BUDGET + 3 * NOR


# ---------------------------------------------------------------- a new job number


@pytest.mark.long
@only_streaming
async def test_a_renumbered_job_pays_only_under_its_new_number(world):
    await world.open()
    await world.call()
    await world.renumber()
    await world.until(lambda: world.view().job == 2)
    world.chain.mine()
    await world.settle(await world.call(), number=2)
    assert await world.committed(1) == 0


@pytest.mark.long
async def test_closing_at_once_after_a_new_number(world):
    await world.open()
    await world.call()
    await world.renumber()
    await world.settle(0, number=2)
    assert (await read_job(world.chain, 1)).state is JobState.ASSIGNED


@pytest.mark.long
async def test_a_job_that_returns_to_its_first_number_continues_with_its_receipts(world):
    await world.open()
    first = await world.call()
    branch = world.head()
    await world.renumber()
    await world.until(lambda: world.view().job == 2)
    world.chain.mine()
    await world.call()
    world.fork(branch)
    # The job learns its number first, and then reads that job's assignments.
    await world.until(lambda: world.view().job == 1 and world.states())
    assert int(world.view().spent) == first
    await world.settle(first + await world.call())


# ---------------------------------------------------------------- a lower cap


async def revert_the_raises(world):
    await world.open(share=0)
    before = world.head()
    cost = await world.call()
    nonce = await world.contract.nonce()
    world.fork(before)
    return cost, nonce


@pytest.mark.long
async def test_a_cap_that_falls_below_the_voucher_is_raised_again(world):
    first, nonce = await revert_the_raises(world)
    while await world.contract.nonce() < nonce:
        await world.spend()
    await world.until_caps_are_read()
    await world.settle(first + await world.call())


@pytest.mark.long
async def test_closing_at_once_after_a_lower_cap_sends_the_raise_again(world):
    cost, _ = await revert_the_raises(world)
    await world.settle(cost)


# ---------------------------------------------------------------- a lost miner


async def lose_the_working_miner(world):
    await world.open(miners=2)
    cost = await world.call()
    index = [each.done for each in world.view().assignments].index(1)
    await world.miners[index].transport.close()
    return cost, index


@pytest.mark.long
@only_streaming
async def test_a_lost_miner_is_paid_for_its_results_and_another_continues(world):
    first, index = await lose_the_working_miner(world)
    await world.until(lambda: world.states()[index] != "ready")
    second = await world.call()
    assert [each.done for each in world.view().assignments] == [1, 1]
    await world.settle(first + second)


@pytest.mark.long
async def test_closing_at_once_after_losing_a_miner(world):
    cost, _ = await lose_the_working_miner(world)
    await world.settle(cost)
