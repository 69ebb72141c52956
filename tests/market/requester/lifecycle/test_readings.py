"""The job reads the chain while its own transactions are in flight, and counts each amount once."""

import asyncio
import sys
from dataclasses import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import JobState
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


async def test_assignments_from_before_the_draw_change_neither_budget_nor_cost():
    async def lagging(number):
        return []

    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        before = job.runner.view()
        job.chain.assignments = lagging
        await asyncio.sleep(0.1)
        await job.runner.close()
        view = job.runner.view()
        assert (view.budget, view.spent) == (before.budget, before.spent)


async def test_a_node_that_lacks_the_opening_and_its_funding_does_not_end_the_job():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        chain = job.chain
        send = chain.open

        async def then_lag(*arguments):
            opened = await send(*arguments)
            asyncio.get_running_loop().call_later(0.02, vars(chain).update, dict(vars(chain)))
            vars(chain).update(stored=None, money=0, block=0)
            return opened

        chain.open = then_lag
        (unit,) = job.order(b"unit")
        assert (await unit.future).output == unit.expected.output


async def test_a_job_that_closes_after_a_reverted_draw_shows_no_cost():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:

        async def close_without_miners(*_):
            job.chain.stored = replace(job.chain.stored, state=JobState.ENDED, assignments=0, free=0)

        await job.results(job.order(b"unit"))
        job.chain.close = close_without_miners
        await job.runner.close()
        assert (job.runner.state, job.runner.view().spent) == ("closed", "0")


async def test_another_thread_sees_all_assignments_during_a_reading():
    async with running_job([FakeMiner(0), FakeMiner(1)]) as job:
        await job.results(job.order(b"unit"))
        counts = set()
        # The interpreter can switch threads at each call.
        sys.setprofile(lambda *_: counts.add(len(job.runner.assignments)))
        try:
            await asyncio.sleep(0.02)
        finally:
            sys.setprofile(None)
        assert counts == {2}
