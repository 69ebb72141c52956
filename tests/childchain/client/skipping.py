"""Customers who skip a child's history, and the real node that they ask."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from noria.childchain.client.history.choice import HistoryChoice
from noria.childchain.client.light.session import LightSession
from noria.childchain.hub.calls import finalize_call
from noria.childchain.hub.periods import window_end
from noria.childchain.node.service import ChildConfig, open_child
from tests.childchain.client.shop import TICKS_MAX
from tests.childchain.operator.shop import serving


class Town:
    """A shop with a follower that serves its RPC at `url`."""

    def __init__(self, shop, node, url):
        self.shop, self.node, self.url = shop, node, url
        self.steps, self.ticks = [], 0

    @property
    def log(self):
        return "\n".join(map(str, self.steps))

    @asynccontextmanager
    async def customer(self, *urls):
        """Open Alice's session. The follower stands at the operator's URL, unless `urls` name other nodes."""
        shop = self.shop
        await self.node.step()
        child = replace(shop.child, url=None if urls else self.url)
        wanted = HistoryChoice(skips=True, urls=urls)
        arguments = (shop.parent.access, child, shop.parent.keys[1], self.steps.append, shop.parent.now)
        async with LightSession(*arguments, wanted=wanted) as session:
            yield session

    async def tick(self):
        self.ticks += 1
        assert self.ticks < TICKS_MAX, self.log
        await self.shop.tick()
        await self.node.step()

    async def operate(self):
        """Commit what waits, and finalise what is due."""
        shop = self.shop
        await shop.serve()
        history = shop.replica.history
        for n in range(history.final_count() + 1, shop.replica.safe_count + 1):
            if window_end(history.terms, history.batch(n)).has_passed(history.head):
                await shop.parent.transact(shop.parent.keys[0], finalize_call(history.batch(n)))

    async def age(self):
        """Make all batches final."""
        await self.shop.parent.advance(self.shop.replica.terms.window_seconds)
        await self.operate()
        await self.node.step()


@pytest.fixture
async def town(shop, tmp_path, monkeypatch):
    config = ChildConfig(child=1, folder=tmp_path / "follower", clock=shop.parent.now)
    async with open_child(shop.parent.access, config) as node, serving(node) as rpc:
        town = Town(shop, node, rpc.url)
        shop.turn = town.operate
        monkeypatch.setattr("noria.childchain.client.session.BaseSession.pause", lambda _: town.tick())
        monkeypatch.setattr("noria.childchain.client.light.session.CATCH_UP_SECONDS", 0)
        yield town
