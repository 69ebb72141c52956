"""A verified job for which the chain has drawn miners of another release. In virtual time."""

from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.bindings.access import MinerContact
from noria.client.job import miner_choice
from noria.market.messages import Collect
from noria.market.requester.assignment import connection
from noria.market.requester.errors import MinersUnreachable, NoMiners
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.named_miners import other_releases
from noria.network.errors import RequestRefused
from noria.primitives.addresses import checksum_address
from tests.market.requester.fakes import PROGRAM, ROOT, FakeMiner, FakeNetwork, TruthfulRuns, key_of
from tests.market.requester.job_inputs import right
from tests.market.requester.jobs import running_job
from tests.market.requester.old_miners import named  # noqa: F401
from tests.market.requester.verification.audited_jobs import SlowLink, virtually
from tests.releases import NEW, OLD, UPDATE_THERE


@virtually
async def test_an_old_miner_gets_no_order_or_voucher_and_is_replaced(named):  # noqa: F811
    old = SlowLink(0, release=OLD)
    async with running_job([old, SlowLink(1)], spare=[SlowLink(2)]) as job:
        await job.results(units := job.order(b"one", b"two"))
        right(units)
        assert [each.state for each in job.runner.view().assignments] == ["unreachable", "ready", "ready"]
        job.check_money()
    assert (old.requests, named()) == (0, [checksum_address(old.address)])


@virtually
async def test_a_job_without_another_miner_names_the_old_one_and_closes():
    old = FakeMiner(0, release=OLD)
    async with running_job([old], replicas=1, local_runs=TruthfulRuns()) as job:
        job.chain.block_seconds = 0.5
        await job.results(units := job.order(b"unit"))
    with pytest.raises(MinersUnreachable, match=f"{checksum_address(old.address)} {UPDATE_THERE}"):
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


@virtually
async def test_a_process_names_only_a_few_old_miners(named):  # noqa: F811
    miners = [FakeMiner(number, release=OLD) for number in range(2 * connection.NAMED_MAX)]
    assert len(await other_releases(*reaching(miners), [each.address for each in miners])) == len(miners)
    assert len(named()) == connection.NAMED_MAX


@dataclass
class Config:
    plan: JobPlan
    draw = custody = None


async def checked(miners, *, is_named):
    """Return the plan with which a job for two replicas would open."""
    named_miners = tuple(each.address for each in miners if is_named)
    plan = JobPlan(
        program=PROGRAM,
        details=b"",
        budget=9,
        share=1,
        max_price=1,
        miners=len(miners),
        replicas=2,
        public=False,
        named=named_miners,
    )
    access, transport = reaching(miners)
    config = await miner_choice.without_other_releases(
        SimpleNamespace(access=access), transport, Config(plan)
    )
    return config.plan


@virtually
async def test_a_job_opens_without_the_named_miners_of_other_releases_but_with_absent_ones():
    miners = [FakeMiner(0, release=NEW), FakeMiner(1), FakeMiner(2, release=OLD)]
    miners[2].is_up = False
    plan = await checked(miners, is_named=True)
    assert (plan.named, plan.miners) == ((miners[1].address, miners[2].address), 2)
    miners[2].is_up = True
    with pytest.raises(NoMiners, match=r"too few miners can be hired: miner 0x.* runs Noria"):
        await checked(miners, is_named=True)


@virtually
async def test_the_contract_gets_no_draw_that_can_only_yield_other_releases(monkeypatch):
    miners = [FakeMiner(0, release=OLD), FakeMiner(1)]
    registered = AsyncMock(return_value=[each.address for each in miners])
    monkeypatch.setattr(miner_choice, "read_miner_addresses", registered)
    assert (await checked(miners, is_named=False)).miners == 2
    miners[1].release = OLD
    with pytest.raises(NoMiners, match=UPDATE_THERE):
        await checked(miners, is_named=False)


def reaching(miners):
    """Return an access that knows the miners' addresses, and a transport that can dial them."""

    async def contact(address):
        peer = next(each.peer for each in miners if each.address == address)
        return MinerContact(peer, (f"/dns/{peer}/tcp/30400",))

    return SimpleNamespace(genesis_root=ROOT, contact=contact), FakeNetwork(miners, key_of(99).address)
