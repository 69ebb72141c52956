"""Once a shared job has ended, each script's row shows its own part of the chain's charge."""

import itertools
from contextlib import closing
from dataclasses import replace

import pytest
from msgspec import json, structs

from noria.account.jobs.chain import settle
from noria.account.jobs.charges import with_chain
from noria.account.jobs.store import job_values, view_of
from noria.bindings.market.job_on_chain import JobOnChain
from noria.bindings.market.values import JobState
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.parking import EarlierWork, ParkedChannel
from noria.market.requester.status import ADOPTED
from tests.market.requester.fakes import FakeMiner
from tests.market.requester.jobs import running_job


class SharedJob:
    """Three scripts have each received two wei's worth of receipts from each of two miners."""

    def __init__(self, job, stored):
        self.job = job
        self.stored = replace(stored, state="closed", is_alive=False)

    def row(self, script, received="2", **changes):
        view = self.job.runner.view()
        amounts = {"received": received, "earned": "2", "earlier": str(2 * script if received else 0)}
        values = {
            "state": ADOPTED if script < 2 else "lingering",
            "assignments": tuple(structs.replace(each, **amounts) for each in view.assignments),
            "spent": "4",
            "spent_earlier": str(4 * script),
        }
        return replace(self.stored, view=json.encode(structs.replace(view, **values | changes)))

    def on_chain(self, committed, state=JobState.ENDED, **changes):
        rows = [replace(row, committed=committed[row.k]) for row in self.job.chain.rows]
        job = replace(self.job.chain.job_now, state=state, **changes)
        return JobOnChain(job, rows, block=99, close_blocks=9)


@pytest.fixture
async def shared(tmp_path):
    with closing(JobJournal(tmp_path / "jobs.db")) as journal:
        async with running_job([FakeMiner(0), FakeMiner(1)], journal=journal) as job:
            await job.results(job.order(b"light"))
        (stored,) = journal.jobs()
    return SharedJob(job, stored)


def spent(row, found):
    return int(job_values(with_chain(row, found))["spent_wei"])


async def test_each_committed_wei_belongs_to_the_script_that_ordered_it(shared):
    # The last script also bears what a miner charges beyond its receipts.
    owners = [0, 0, 1, 1, 2, 2, 2]
    for first, second in itertools.product(range(8), repeat=2):
        found = shared.on_chain((first, second))
        charged = owners[:first] + owners[:second]
        for script, state in enumerate([ADOPTED, ADOPTED, "closed"]):
            row = with_chain(shared.row(script), found)
            values = job_values(row)
            assert values["state"] == state
            assert int(values["spent_wei"]) == charged.count(script)
            assert sum(int(each["earned_wei"]) for each in values["places"]) == charged.count(script)
            assert int(values["spent_earlier_wei"]) == sum(owner < script for owner in charged)
            assert view_of(row).is_settled
            assert with_chain(row, found) == row


async def test_receipts_count_while_a_miner_can_still_commit_them(shared):
    found = shared.on_chain((6, 0), JobState.CLOSING)
    for row in map(shared.row, range(3)):
        assert spent(row, found) == 4
        assert not view_of(with_chain(row, found)).is_settled


@pytest.mark.parametrize("change", [{"number": 77}, {"royalty": 77}])
async def test_receipts_under_another_number_or_price_cost_nothing(shared, change):
    found = shared.on_chain((2, 1), **change)
    rows = [with_chain(shared.row(script), found) for script in range(3)]
    assert [int(view_of(row).spent) for row in rows] == [0, 0, 3]
    assert [spent(row, found) for row in rows] == [0, 0, 3]


async def test_an_adopter_that_was_killed_at_once_shows_its_charge(shared):
    earlier = EarlierWork(wei=4, count=2, last_receipts=(), last_unit=2)
    channels = tuple(
        ParkedChannel(1, row.k, row.miner, row.price, earlier=earlier) for row in shared.job.chain.rows
    )
    parked = structs.replace(shared.job.runner.lifecycle.parked(), channels=channels)
    row = shared.row(2, assignments=parked.inherited_assignments(), spent="0")
    assert spent(row, shared.on_chain((5, 1))) == 1


async def test_rows_of_the_fifth_release_keep_their_receipts(shared):
    found = shared.on_chain((6, 6))
    assert [spent(shared.row(script, received=None), found) for script in range(3)] == [4, 4, 4]
    assert view_of(with_chain(shared.row(0, received=None), found)).is_settled


async def test_a_closed_row_is_rewritten_only_once_the_job_has_ended(shared, tmp_path):
    with closing(JobJournal(tmp_path / "jobs.db")) as journal:
        before = journal.jobs()
        settle(journal, shared.row(2), shared.on_chain((2, 1), JobState.ASSIGNED, number=77))
        assert journal.jobs() == before
        settle(journal, shared.row(2), shared.on_chain((2, 1), number=77))
        assert view_of(journal.find(77)).spent == "3"
