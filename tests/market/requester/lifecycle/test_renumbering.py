"""A job keeps its receipts and bans when a reorganisation changes its number."""

import asyncio
from contextlib import closing
from dataclasses import replace

from noria.market.requester.call_table import unit_rows
from noria.market.requester.journal import JobJournal
from tests.market.requester.fakes import FakeMiner
from tests.market.requester.jobs import running_job


async def renumber(job, number):
    job.chain.stored = replace(job.chain.stored, number=number)
    await asyncio.sleep(0.1)


async def test_the_journal_keeps_the_receipts_of_each_branch(tmp_path):
    with closing(JobJournal(tmp_path / "jobs.sqlite")) as journal:
        receipts = []
        async with running_job([FakeMiner(0)], replicas=1, journal=journal) as job:
            for data, number in ((b"first", 8), (b"second", 7), (b"third", 7)):
                (unit,) = job.order(data)
                receipts.append((await unit.future).replicas[0].receipt)
                await renumber(job, number)
        assert [(each.job, each.index) for each in receipts] == [(7, 0), (8, 0), (7, 1)]
        stored = {(each.k, each.index, each.receipt) for each in journal.receipts(job.runner.row)}
        assert stored == {(each.k, each.index, each.encode()) for each in receipts}
        rows = unit_rows(journal, journal.jobs()[0], bytes)
        assert sorted(row.unit for row in rows) == sorted(each.unit_id for each in receipts)


async def test_a_miner_that_is_caught_in_a_superseded_assignment_gets_no_further_work():
    async with running_job([FakeMiner(0), FakeMiner(1)], replicas=1) as job:
        await job.results(job.order(b"unit"))
        former = job.runner.assignments[0]
        await renumber(job, 8)
        job.runner.scheduler.ban(former.index, "a local run contradicts its result")
        await job.results(job.order(b"a", b"b", b"c", b"d"))
        # The other miner has also repeated the caught one's result.
        assert [each.done for each in job.runner.view().assignments] == [0, 5]
