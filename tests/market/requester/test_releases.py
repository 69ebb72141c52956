"""A verified job for which the chain has drawn miners that are too old. In virtual time."""

import pytest

from noria.market.messages import Collect
from noria.market.requester.assignment import abilities
from noria.market.requester.errors import NoMiners
from noria.network.errors import RequestRefused
from noria.primitives.addresses import checksum_address
from noria.primitives.releases import PEER_TOO_OLD
from tests.market.requester.fakes import TOO_OLD, FakeMiner, TruthfulRuns, key_of
from tests.market.requester.job_inputs import right
from tests.market.requester.jobs import running_job
from tests.market.requester.old_miners import named  # noqa: F401
from tests.market.requester.verification.audited_jobs import SlowLink, virtually


@virtually
async def test_an_old_miner_gets_no_order_or_voucher_and_is_replaced(named):  # noqa: F811
    old = SlowLink(0, release=TOO_OLD)
    async with running_job([old, SlowLink(1)], spare=[SlowLink(2)]) as job:
        await job.results(units := job.order(b"one", b"two"))
        right(units)
        assert [each.state for each in job.runner.view().assignments] == ["closed", "ready", "ready"]
        job.check_money()
    assert (old.requests, named()) == (1, [checksum_address(old.address)])


@virtually
async def test_a_job_without_another_miner_names_the_old_one_and_closes():
    old = FakeMiner(0, release=TOO_OLD)
    async with running_job([old], replicas=1, local_runs=TruthfulRuns()) as job:
        job.chain.block_seconds = 0.5
        await job.results(units := job.order(b"unit"))
    with pytest.raises(NoMiners, match=f"{checksum_address(old.address)} {PEER_TOO_OLD}"):
        units[0].future.result()
    assert (job.runner.budget.spent, job.runner.is_closed_on_chain) == (0, True)


@virtually
async def test_an_old_miner_that_claims_a_newer_version_earns_nothing():
    class Pretender(SlowLink):
        async def respond(self, request, *session):
            if isinstance(request, Collect):
                raise RequestRefused("malformed: Object contains unknown field `seen`")
            return await super().respond(request, *session)

    pretender = Pretender(0)
    async with running_job([pretender, SlowLink(1)], spare=[SlowLink(2)]) as job:
        await job.results(units := job.order(b"one", b"two"))
        right(units)
    assert [side.earned for side in pretender.assignments.values()] == [0]


def test_a_process_names_only_a_few_old_miners(named):  # noqa: F811
    for number in range(2 * abilities.NAMED_MAX):
        abilities.name_old_miner(key_of(number).address)
    assert len(named()) == abilities.NAMED_MAX
