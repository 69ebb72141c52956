"""Whatever hosts sign and owners do, spending stays within its bound and no wei is stranded."""

import random
from collections import Counter
from contextlib import suppress

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.sending import TransactionReverted
from noria.execution.contract import Hosting, RewardPool
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import HOSTING, SETTLEMENT
from noria.hosting.hub import calls, money, views
from noria.hosting.hub.money import DAY
from noria.hosting.hub.views import State
from tests.hosting.chain import BEFORE_REPAIRS, OWNER, PRICE, STRANGER, hosting_chain

NAMES = ("one", "two")


class World:
    """Greedy hosts that sign anything, and an observer that keeps its own books."""

    def __init__(self, chain, seed):
        self.chain, self.random = chain, random.Random(seed)
        self.funded = self.returned = self.wages = self.fees = 0
        self.done = Counter()
        self.leases = {name: [] for name in NAMES}
        self.payments = {name: [] for name in NAMES}
        """(time, rent, use) since the opening, which is the first entry."""

    async def send(self, key, data, value=0):
        owner, sender = [await self.chain.access.balance(each.address) for each in (OWNER, key)]
        result = await self.chain.send(key, data, value)
        spent = value + result.fee
        self.funded += value
        self.fees += sum(event["fee"] for log in result.logs if (event := RewardPool.decode_log(log)))
        self.returned += await self.chain.access.balance(OWNER.address) - owner + spent * (key == OWNER)
        if key != OWNER:
            self.wages += await self.chain.access.balance(key.address) - sender + spent
        return [event for log in result.logs if (event := Hosting.decode_log(log))]

    async def step(self):
        chain, choose = self.chain, self.random.choice
        app = await chain.app(name := choose(NAMES))
        action = choose(
            ["collect"] * 10 + ["wait"] * 5 + ["change", "draw", "draw", "top_up", "owner", "leave"]
        )
        if app is None or (app.state != State.OPEN and action in ("wait", "change", "draw")):
            action, price, use = "open", PRICE + self.random.randrange(999), self.random.randrange(10**19)
            await chain.mine(2)
            await self.send(
                OWNER,
                calls.open_call(name, price, use),
                money.least_budget(price, use) + self.random.randrange(10**19),
            )
            self.payments[name] = [(chain.now(), 0, 0)]
        elif app.draw_block and action in ("wait", "change", "draw"):
            action = "assign"
            self.leases[name].append(await chain.assign(name))
        elif action == "collect" and self.leases[name]:
            signed = choose(self.leases[name][-2:])
            members = self.random.sample(signed.hosts, choose([2, 3]))
            time = chain.now() + choose([0, 0, 30, 9 * DAY, -600, -DAY])
            fuel = choose([0, self.random.randrange(10**13), 2**255])
            data = chain.collect_call(signed, fuel, time, members)
            tenure = await views.read_tenure(chain.access, app.id, members[0])
            event = (await self.send(chain.miners[members[0]], data))[-1]
            self.payments[name].append((chain.now(), event["rent"], event["use"]))
            assert (await chain.app(name)).escrow == app.escrow - event["rent"] - event["use"]
            is_repaired = chain.spec.forks != BEFORE_REPAIRS
            if set(members[1:]) <= set(app.hosts) and (is_repaired or not tenure.left_block):
                assert event["rent"] + event["use"] == app.payment(tenure, time, fuel, chain.now())
                self.done["foreseen"] += 1
        elif action == "wait":
            await chain.advance(choose([1, 3600, DAY // 2, 2 * DAY]))
        elif action == "change":
            await self.send(STRANGER, chain.change_call(app, self.random.sample(app.hosts, 2)))
        elif action == "draw" and app.term.number:
            await self.send(STRANGER, chain.draw_call(app))
        elif action == "top_up":
            await self.send(STRANGER, calls.top_up_call(app.id), self.random.randrange(10**18))
        elif action == "owner":
            await self.send(OWNER, choose([calls.reset_call, calls.close_call, calls.refund_call])(app.id))
        elif action == "leave" and app.hosts and self.done["leave"] < 2:
            await self.send(chain.miners[choose(app.hosts)], calls.leave_call(app.id))
        else:
            return
        self.done[action] += 1

    async def check(self):
        chain = self.chain
        apps = [app for name in NAMES if (app := await chain.app(name))]
        held = await chain.access.balance(HOSTING)
        assert held == sum(app.escrow for app in apps) == self.funded - self.returned - self.wages - self.fees
        assert await chain.access.balance(SETTLEMENT) == 0
        for app in apps:
            rent = use = 0
            for time, paid_rent, paid_use in reversed(payments := self.payments[app.name]):
                rent, use, seconds = rent + paid_rent, use + paid_use, payments[-1][0] - time
                assert use * DAY <= app.use * (seconds + DAY)
                assert 3 * paid_rent <= money.daily_rent(app.price)
            assert (rent + use) * DAY <= seconds * (money.daily_rent(app.price) + app.use) + app.use * DAY
            assert rent * DAY <= seconds * money.daily_rent(app.price)
        miner = self.random.choice(list(chain.miners))
        hosted = [app.id for app in apps if app.state == State.OPEN and miner in app.hosts]
        hosted = [app for app in hosted if not (await views.read_tenure(chain.access, app, miner)).declined]
        assert sorted(await views.read_hosted(chain.access, miner)) == sorted(hosted)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.soak) for n in range(2, 12))])
async def test_spending_stays_within_its_bound_and_no_wei_is_stranded(tmp_path, seed):
    """Even seeds have the fork ``repairs``.

    Attack: a visitor or a host drains an application's budget. Each seat has a token bucket, which a
    successor inherits. Use never touches the last seven days' rent.
    """
    async with hosting_chain(tmp_path, 6, forks=BEFORE_REPAIRS if seed % 2 else FORKS_AT_GENESIS) as chain:
        world = World(chain, seed)
        for _ in range(300):
            with suppress(CallReverted, TransactionReverted):
                await world.step()
            await world.check()
        print(world.done)
        assert world.done["collect"] > 30
        assert {"open", "assign", "change", "draw", "owner", "top_up", "foreseen"} < set(world.done)
        for name in NAMES:
            if (app := await chain.app(name)).state == State.OPEN:
                await world.send(OWNER, calls.close_call(app.id))
            await chain.mine(chain.spec.parameters.close_blocks + 1)
            if app.state != State.ENDED:
                await world.send(STRANGER, calls.refund_call(app.id))
        await world.check()
        assert await chain.access.balance(HOSTING) == 0
