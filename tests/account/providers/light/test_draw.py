"""The client's draw through a light client, which proves every draw and limits its rate of queries."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.bindings.market.views import read_assignments
from noria.market.requester.assignment.connection import NotReachable
from noria.market.requester.lifecycle.client_draw import LiveMarket
from noria.market.requester.lifecycle.tickets import TICKETS_TO_JUDGE, DrawRules, draw_tickets
from tests.account.providers.light.world import PLAN, SESSION, in_world, jobs

RULES = DrawRules(is_lot=True, miners=4, replicas=2, max_price=PLAN.max_price)


class OneAbsent(LiveMarket):
    """Reads the real chain. All miners answer but one."""

    def __init__(self, access, absent):
        super().__init__(access, SimpleNamespace(peers=list), "")
        self._absent = absent

    async def ask(self, miner, contact):
        if miner == self._absent:
            raise NotReachable("connection refused")
        return 1


@pytest.mark.long
@in_world(3)
async def test_a_light_client_draws_its_miners_and_opens_a_job_with_them(world):
    laptop = await world.laptop()
    absent, *present = (miner.address for miner in world.network.spec.miners)
    outcome = await draw_tickets(OneAbsent(laptop, absent), RULES)
    assert len(outcome.tickets) >= TICKETS_TO_JUDGE
    assert set(outcome.miners) == set(present)

    opened = await jobs(laptop).open(
        replace(PLAN, drawn=outcome.tickets, spares=outcome.spares), SESSION.address
    )
    assert tuple(row.miner for row in await read_assignments(laptop, opened.number)) == outcome.miners
    assert world.warnings == []
