"""An owner's real client and a group's real hosts, whose start-ups take a minute or more."""

import asyncio
import time
from unittest.mock import patch

import pytest

from noria.hosting import messages as wire
from noria.hosting.client.owner import HostsFailed, Owner, StartFailed
from noria.hosting.host import replica as replica_module
from noria.hosting.host import server
from noria.hosting.hosts import Hosts
from noria.hosting.http_messages import HttpError, HttpRequest
from noria.hosting.hub.calls import app_id
from noria.hosting.start_ups import START_SECONDS, UNDER_WAY, UPDATE_SECONDS
from noria.hosting.version import PROGRAM
from noria.primitives.addresses import checksum_address
from tests.hosting.chain import OWNER
from tests.hosting.list_app import version_of
from tests.simulation.agents.shared_stories import check
from tests.simulation.hosting.stage import SHOP, Stage
from tests.simulation.services.jail import BROKEN

pytestmark = pytest.mark.long
THREE_TIMES_SLOWER = 63
"""The seconds of a start-up with all its fuel, and of a new worker."""


class SlowShop:
    """A deployed shop. From then on, each start-up takes `seconds`, and is counted in `starts`."""

    async def start(self, world, seconds):
        world.is_group = True
        self.stage = stage = await Stage.create(world, 0, is_wary=False)
        await asyncio.sleep(3)
        stage.command(stage.deploy, SHOP)
        assert await stage.finish_commands(20)
        self.app = await stage.chain.app(SHOP)
        self.replicas = [stage.hosts[host].replicas[app_id(SHOP)] for host in self.app.term.members]
        self.gateway = Hosts(stage.links)
        self.said = []
        self.starts = 0
        for replica in self.replicas:
            runner = replica._tools.runner

            async def start(*arguments, usual=runner.start):
                self.starts += 1
                await asyncio.sleep(seconds)
                return await usual(*arguments)

            runner.start = start
        await self.post("before")
        return self

    async def post(self, row):
        request = HttpRequest(SHOP, "POST", f"/{row}".encode(), [])
        return (await self.stage.laptop.spawn(self.gateway.visit(request))).body

    async def deploy(self, code, seconds=180):
        version, read = version_of({PROGRAM: code}, "wasi")
        chunks = {chunk: read(chunk) for chunk in version.chunks}
        owner = Owner(self.stage.links, self.app, OWNER, self.said.append)

        async def install():
            try:
                return await owner.install(version, chunks, is_static=False, seconds=seconds)
            except (HostsFailed, StartFailed) as error:
                return error

        return await self.stage.laptop.spawn(install())

    @property
    def terms(self):
        return [replica.record.term.number for replica in self.replicas]


async def a_slow_start_up_succeeds(world):
    shop = await SlowShop().start(world, THREE_TIMES_SLOWER)
    deploying = asyncio.create_task(shop.deploy(b"new code"))
    await asyncio.sleep(2)
    request = HttpRequest(SHOP, "POST", b"/meanwhile", [])
    visit = wire.Visit(request.encode(), int(time.time()), bytes(16))
    await shop.stage.laptop.spawn(
        shop.stage.ask(shop.stage.links, OWNER, shop.app.term.members[1], SHOP, visit)
    )

    assert len((await deploying).head.members) == 3
    assert await shop.post("after") == b'{"code": "new code", "rows": ["before", "after"]}'
    assert (shop.terms, shop.starts) == ([0, 0, 0], 3)
    [line] = shop.said
    assert "waiting for the hosts to run the start-up" in line


async def a_slow_failure_reaches_the_owner(world):
    shop = await SlowShop().start(world, THREE_TIMES_SLOWER)
    error = await shop.deploy(BROKEN.encode())
    assert isinstance(error, StartFailed)
    assert str(error).startswith("[noria: only the end of the log follows")
    assert str(error).endswith("a line\nthe cause")
    assert (shop.terms, shop.starts) == ([0, 0, 0], 3)


async def an_endless_start_up_is_ended_named_and_charged(world):
    shop = await SlowShop().start(world, 10**6)
    meter = shop.replicas[0].meter
    began, fuel = time.monotonic(), meter.fuel
    error = await shop.deploy(b"endless")

    assert f"more than 90 s on the leading host {checksum_address(shop.app.term.members[0])}" in str(error)
    assert time.monotonic() - began < START_SECONDS + 5
    assert (shop.terms, shop.starts) == ([0, 0, 0], 1)
    assert meter.fuel - fuel > 8 * 10**10
    assert b'["before", "after"]' in await shop.post("after")
    # The charges of further attempts end at the overdraft's limit.
    meter.charge(replica_module.OVERDRAFT_MAX - meter.overdraft - 4 * 10**10)
    await shop.deploy(b"endless")
    assert "more than --use allows" in str(await shop.deploy(b"endless"))
    assert shop.starts == 2


async def a_cold_host_serves_again(world):
    shop = await SlowShop().start(world, 0)
    runner = shop.replicas[0]._tools.runner
    images = []

    async def warm_up(*_):
        if not images:
            await asyncio.sleep(THREE_TIMES_SLOWER)
            images.append("built")

    async def run(*arguments, usual=runner.run):
        await warm_up()
        return await usual(*arguments)

    runner.run, runner.warm_up = run, warm_up
    with pytest.raises(HttpError, match="took too long"):
        await shop.post("cold")
    await asyncio.sleep(THREE_TIMES_SLOWER + 1)
    assert b'["before", "warm"]' in await shop.post("warm")


async def an_update_outwaits_the_warm_up_that_holds_its_worker(world):
    shop = await SlowShop().start(world, THREE_TIMES_SLOWER)
    runner = shop.replicas[0]._tools.runner
    # After one long start-up, the application has only one of the leader's workers.
    assert (await shop.deploy(b"new code")).head.refusal == 0
    runner.warm_up = lambda *_: asyncio.sleep(THREE_TIMES_SLOWER)
    usual, runner.run = runner.run, runner.warm_up
    with pytest.raises(HttpError, match="took too long"):
        await shop.post("cold")
    runner.run = usual

    outcome = await shop.deploy(b"newer code")
    assert not isinstance(outcome, HostsFailed), outcome
    assert b"newer code" in await shop.post("after")
    assert (shop.terms, shop.starts) == ([0, 0, 0], 6)


async def lying_hosts_hold_the_owner_only_for_a_time(world):
    shop = await SlowShop().start(world, 0)
    began = time.monotonic()

    async def call_it_open(*_):
        await asyncio.sleep(9)
        return wire.Response(b"", status=UNDER_WAY)

    with patch.object(server, "_install", call_it_open):
        assert isinstance(await shop.deploy(b"new code", seconds=60), HostsFailed)
    assert UPDATE_SECONDS < time.monotonic() - began < UPDATE_SECONDS + 30


@pytest.mark.parametrize(
    "story",
    [
        a_slow_start_up_succeeds,
        a_slow_failure_reaches_the_owner,
        an_endless_start_up_is_ended_named_and_charged,
        a_cold_host_serves_again,
        an_update_outwaits_the_warm_up_that_holds_its_worker,
        lying_hosts_hold_the_owner_only_for_a_time,
    ],
)
def test_a_story(story):
    check(story)
