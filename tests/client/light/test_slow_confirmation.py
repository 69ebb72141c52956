"""If confirmation takes too long for a job, the user learns the cause and the remedy."""

from types import SimpleNamespace

import pytest

from noria.client.chain_setup import Connected
from noria.client.light.access import LightAccess
from noria.light.messages import Send, Sent
from noria.market.requester.errors import JobNotOpened, OpeningOverdue
from tests.client.light.world import PLAN, SESSION, USER, in_world


async def open_job(world):
    contract = Connected(await world.laptop()).job_contract(SimpleNamespace(key=USER))
    return await contract.open(PLAN, SESSION.address)


@pytest.mark.parametrize(("delay", "limit"), [("confirmation_blocks", 63), ("confirmation_seconds", 180)])
@in_world()
async def test_a_job_that_would_miss_its_draw_costs_nothing(world, monkeypatch, delay, limit):
    monkeypatch.setattr(LightAccess, delay, limit)
    with pytest.raises(JobNotOpened, match=rf"{limit} .*many miners.*--node"):
        await open_job(world)
    assert await world.honest.nonce(USER.address) == 0
    monkeypatch.setattr(LightAccess, delay, limit - 1)
    assert (await open_job(world)).number == 1


@pytest.mark.slow
@in_world()
async def test_an_overdue_opening_names_the_delay(world, monkeypatch):
    async def swallow(query):
        return Sent("")

    monkeypatch.setattr(LightAccess, "confirmation_seconds", 170)
    for server in world.servers:
        server.lies[Send] = swallow
    with pytest.raises(OpeningOverdue, match=r"refund.*about 170 s.*--node"):
        await open_job(world)
