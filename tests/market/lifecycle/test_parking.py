"""A parked job stays open, and its adopter continues its vouchers, receipts and row."""

import asyncio
from contextlib import closing

import msgspec
import pytest

from noria.bindings.market.values import JobState
from noria.market.requester.job import JobRunner
from noria.market.requester.journal import DETACHED
from noria.market.requester.lifecycle.parking import ParkedChannel, ParkedJob
from noria.market.requester.unit_listing import UnitListing
from tests.inference.streaming.conftest import patience  # noqa: F401
from tests.market.lifecycle.world import Verified, a_world
from tests.market.miner.conftest import modules, pool  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.fixture
async def world(tmp_path, pool, modules, patience):  # noqa: F811
    async with a_world(tmp_path, pool, modules[1], Verified()) as made:
        await made.open()
        made.kind.job.lifecycle.writer.detach()
        made.kind.job.lifecycle.park()
        yield made


@pytest.mark.long
async def test_an_adopter_continues_the_receipts_and_the_row(world):
    first = await world.call()
    await world.kind.close()
    former = world.kind.job.lifecycle
    (row,) = world.journal.jobs()
    assert former.state == "parked"
    assert (row.state, row.is_alive) == (DETACHED, False)
    assert not world.journal.leftovers(row.chain)

    budget = former.budget.assignments[0]
    receipts = tuple(each.receipt for each in world.journal.receipts(row.id))
    channel = ParkedChannel(1, 0, world.miners[0].address, budget.price, budget.allowed, receipts * 2)
    stored = msgspec.json.encode(msgspec.structs.replace(former.parked(), channels=(channel,)))
    parked = msgspec.json.decode(stored, type=ParkedJob)
    job = JobRunner(world.contract, world.transport, parked.configure(former.config), journal=world.journal)
    job.lifecycle.adopt(parked)
    job.scheduler.continue_after(0, 1)
    world.kind.job = job
    world.kind.running = asyncio.create_task(job.run())
    await world.settle(first + await world.call())
    assert [(each.id, each.state) for each in world.journal.jobs()] == [(row.id, "closing")]
    with closing(UnitListing(world.journal, row.id)) as listing:
        assert listing.last_number() == sum(listing.summary().done) == 2


@pytest.mark.long
async def test_a_cancelled_job_does_not_park(world):
    cost = await world.call()
    world.journal.ask_close(world.kind.job.row)
    await world.kind.running
    await world.settle(cost)


async def test_an_interrupted_job_parks(world):
    world.kind.running.cancel()
    world.kind.running = asyncio.gather(world.kind.running, return_exceptions=True)
    await world.kind.running
    assert world.kind.job.lifecycle.state == "parked"
    assert (await world.contract.job(1)).state is JobState.ASSIGNED
