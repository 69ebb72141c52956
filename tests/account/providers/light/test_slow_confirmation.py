"""If confirmation takes too long for a job, the user learns the cause and the remedy."""

from types import SimpleNamespace

import pytest

from noria.account.providers.light.access import LightAccess
from noria.client.job import setup as chain_setup
from noria.client.job.setup import Connected
from noria.light.messages import Send, Sent
from noria.market.requester.errors import JobNotOpened, OpeningOverdue
from tests.account.providers.light.world import PLAN, SESSION, USER, in_world


async def open_job(world):
    contract = Connected(await world.laptop()).job_contract(SimpleNamespace(key=USER))
    return await contract.open(PLAN, SESSION.address)


@pytest.mark.parametrize(("delay", "limit"), [("confirmation_blocks", 63), ("confirmation_seconds", 180)])
@in_world(has_wages=False)
async def test_before_the_fork_a_job_that_would_miss_its_draw_costs_nothing(world, monkeypatch, delay, limit):
    await assert_refused_from(world, monkeypatch, delay, limit)


@in_world()
async def test_a_job_that_would_miss_its_draw_costs_nothing(world, monkeypatch):
    monkeypatch.setattr(LightAccess, "confirmation_seconds", 6_000)
    await assert_refused_from(world, monkeypatch, "confirmation_blocks", 1023)


async def assert_refused_from(world, monkeypatch, delay, limit):
    monkeypatch.setattr(LightAccess, delay, limit)
    with pytest.raises(JobNotOpened, match=rf"{limit} .*many miners.*--node"):
        await open_job(world)
    assert await world.honest.nonce(USER.address) == 0
    monkeypatch.setattr(LightAccess, delay, limit - 1)
    assert (await open_job(world)).number == 1


@pytest.mark.long
@in_world()
async def test_an_overdue_opening_names_the_delay(world, monkeypatch):
    async def swallow(query):
        return Sent("")

    monkeypatch.setattr(LightAccess, "confirmation_seconds", 90)
    for server in world.servers:
        server.lies[Send] = swallow
    began = world.network.wall()
    with pytest.raises(OpeningOverdue, match=r"refund.*about 90 s.*--node"):
        await open_job(world)
    assert world.network.wall() - began >= 3 * 90


async def seconds_to_open(world, monkeypatch):
    monkeypatch.setattr(chain_setup, "slots_to_wait", lambda slot, epoch_slots: 30)
    began = world.network.wall()
    await open_job(world)
    return world.network.wall() - began


@pytest.mark.long
@in_world(has_wages=False)
async def test_before_the_fork_a_job_waits_out_the_end_of_an_epoch(world, monkeypatch):
    assert await seconds_to_open(world, monkeypatch) > 30


@in_world()
async def test_a_job_opens_at_the_end_of_an_epoch(world, monkeypatch):
    assert await seconds_to_open(world, monkeypatch) < 30
