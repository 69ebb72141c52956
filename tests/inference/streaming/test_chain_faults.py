"""A streaming job across reorganisations and failed transactions."""

from dataclasses import replace

import pytest

from noria.bindings.access import TransactionRefused
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_assignments, read_job
from noria.inference.engine.formats import RECORD
from noria.inference.engine.units import AnswerUnit
from noria.market.requester.errors import MinerLost, NoMiners
from tests.contracts.market import STRANGER
from tests.inference.streaming.world import PRICE, ask, new_answer, until

pytestmark = pytest.mark.slow


def head(world):
    return world.chain.market.network.engine.head.hash


def fork(world, block_hash):
    """Replace the blocks after this one with a longer branch of empty ones."""
    market, height = world.chain.market, world.chain.market.block
    market.network.engine.set_head(block_hash)
    world.chain.results.clear()
    while market.block <= height:
        world.chain.mine()


async def answered(world, job):
    return await ask(job, await job.choose(0, wait_seconds=60), new_answer(world.model, 3)).result()


async def renumber(world, job, before):
    """Move the job to a branch on which a stranger's job has its number."""
    number = job.number
    fork(world, before)
    assert world.chain.market.open(requester=STRANGER, named=[0], replicas=1, max_price=PRICE) == number
    await world.chain.send(world.chain.transactions[0])
    await world.mine_until(lambda: job.number == number + 1 and not job.view().units)


async def test_a_reverted_job_continues_with_its_receipts_when_a_block_includes_it_again(world):
    miner, before, job = await world.miner(), head(world), await world.job()
    first = await answered(world, job)
    fork(world, before)
    await world.mine_until(lambda: "reverted" in job.view().problem and not miner.assignment.is_canonical)
    with pytest.raises(MinerLost):
        await ask(job, miner.address, new_answer(world.model)).result()
    await world.chain.send(world.chain.transactions[0])
    await world.mine_until(lambda: not job.view().problem)
    second = await answered(world, job)
    assert second.replicas[0].receipt.index == 1
    assert job.spent == miner.assignment.record.earned == first.cost + second.cost


@pytest.mark.long
async def test_a_renumbered_job_pays_and_closes_under_its_new_number(world):
    _, before, job = await world.miner(), head(world), await world.job()
    await answered(world, job)
    await renumber(world, job, before)
    result = await answered(world, job)
    assert (result.replicas[0].receipt.index, job.spent) == (0, result.cost)
    await job.close()
    assert (await read_job(world.chain, job.number)).state is JobState.CLOSING


@pytest.mark.long
async def test_a_reverted_raise_lowers_the_cap(world):
    await world.miner()
    job, before = await world.job(), head(world)
    cap = int(job.view().assignments[0].cap)
    await job.lifecycle.chain.raise_cap(job.number, 0, cap)
    await world.mine_until(lambda: job.view().free == "0")
    fork(world, before)
    await world.mine_until(lambda: job.view().free == job.view().assignments[0].cap == str(cap))
    assert (await answered(world, job)).cost == job.spent


@pytest.mark.long
async def test_a_failed_raise_ends_the_answer_within_the_cap_and_is_tried_again(world, monkeypatch):
    async def refuse(*arguments):
        refused.append(arguments)
        raise TransactionRefused("no money for gas")

    answer, refused = new_answer(world.model, 200), []
    cap = PRICE * AnswerUnit(answer).fuel_bound_at(40 * RECORD.size)
    miner, job = await world.miner(), await world.job(2 * cap)
    with monkeypatch.context() as patch:
        patch.setattr("noria.market.requester.lifecycle.job.RAISE_RETRY_SECONDS", 1000.0)
        patch.setattr(job.lifecycle.chain, "raise_cap", refuse)
        with pytest.raises(MinerLost, match="used up"):
            await ask(job, miner.address, answer).result()
    await until(lambda: job.view().done)
    assert len(refused) == 1
    assert 0 < job.spent == miner.assignment.record.earned <= cap <= job.remaining
    with pytest.raises(NoMiners, match="could not be raised: no money for gas"):
        await job.choose(0, exclude=[miner.address])

    job.lifecycle._raise_at = 0.0
    await ask(job, miner.address, new_answer(world.model, 20)).result()
    assert (await read_assignments(world.chain, job.number))[0].cap > cap


@pytest.mark.long
async def test_a_job_that_returns_to_its_first_number_still_counts_its_vouchers(world):
    _, before, job = await world.miner(), head(world), await world.job()
    result = await answered(world, job)
    number, remaining, branch = job.number, job.remaining, head(world)
    await renumber(world, job, before)
    fork(world, branch)
    await world.mine_until(lambda: job.number == number)
    assert (job.spent, job.remaining) == (result.cost, remaining)
    assert (await answered(world, job)).replicas[0].receipt.index == 1
    assert not world.journal.bans(world.chain.genesis_root)


async def test_a_node_that_overstates_the_budget_leaves_no_more_for_the_next_job(world, monkeypatch):
    async def overstated(number):
        found = await read_job(world.chain, number)
        return replace(found, free=found.free + budget)

    await world.miner()
    job = await world.job()
    budget = job.remaining
    await answered(world, job)
    remaining = job.remaining
    monkeypatch.setattr(job.lifecycle.chain, "job", overstated)
    await job.close()
    assert job.remaining == remaining < budget
