"""The job reads the chain while its own transactions are in flight, and counts each amount once."""

import asyncio
from dataclasses import replace

from noria.bindings.access import ChainAccessError
from noria.primitives.types import NOR
from tests.market.requester.fakes import FakeMiner
from tests.market.requester.jobs import running_job


def confirmed_late(send):
    async def late(*arguments):
        await send(*arguments)
        await asyncio.sleep(1)

    return late


async def test_a_top_up_that_a_block_shows_before_its_confirmation_counts_once():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        job.chain.top_up = confirmed_late(job.chain.top_up)
        await job.runner.top_up(NOR)
        assert job.runner.budget.total == 5 * NOR


async def test_a_raise_between_two_requests_of_a_reading_changes_no_budget():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        totals = []

        async def after_a_raise(number):
            totals.append(job.runner.budget.total)
            await job.chain.raise_cap(number, 0, 1)
            return list(job.chain.rows)

        job.chain.assignments = after_a_raise
        await asyncio.sleep(0.1)
        assert totals[:3] == [4 * NOR] * 3


async def test_a_new_price_starts_a_new_assignment():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        kept = job.runner.assignments[1].budget.received
        job.chain.rows[0] = replace(job.chain.rows[0], price=1)
        await asyncio.sleep(0.1)
        view = job.runner.view()
        assert (view.assignments[0].price, int(view.spent)) == ("1", kept)


async def test_closing_waits_for_a_node_that_is_away():
    async def away(number):
        raise ChainAccessError("connection refused")

    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        job.chain.job = away
        asyncio.get_running_loop().call_later(10, delattr, job.chain, "job")
        await job.runner.close()
        assert job.runner.is_closed_on_chain
