"""A gateway and a panel of four on the real hub, in virtual time. Only HTTP and the API are in memory."""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import cache

import pytest

from noria.account.providers.node_errors import WrongNetwork
from noria.bindings.access import CallReverted, ChainAccessError
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.fetching.page import Page
from noria.oracle.gateway.app import OracleGatewayApp
from noria.oracle.gateway.follower import RequestFollower
from noria.oracle.gateway.results import KEEP_SECONDS, PaidResults
from noria.oracle.gateway.waiting_room import WAITING_MAX
from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Answered
from noria.oracle.observer import observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.request_names import REQUEST_HEADER
from noria.oracle.sources.document import build_source
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.oracle.gateway.making import FEE, FEE_WEI, URL
from tests.oracle.gateway.slow_api import OWNER, SIGNATURE, SlowApi
from tests.oracle.panel import network
from tests.oracle.panel.network import BLOCK_SECONDS, panel_network, virtual

pytestmark = pytest.mark.long
FLIGHT = b"flight=LH400"
SLOT_SECONDS, WINNERS_PER_SLOT = 2, 1 / 3
"""The main network's lottery."""


SOURCE = SIGNATURE.source(URL, OWNER, FEE)


class BlockingSandbox:
    def __init__(self, sandbox):
        self._run = cache(lambda *unit: asyncio.run(sandbox.run(*unit)))

    async def run(self, record, fuel):
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(self._run, record, fuel).result()


@pytest.fixture(scope="module")
def sandbox():
    python_runtime()
    with FunctionSandbox() as real:
        yield BlockingSandbox(real)


class OwnNode:
    """The gateway's node. It can stay at an old head, or be away."""

    def __init__(self, access):
        self._access, self.stays_at, self.is_away = access, None, False
        self.is_replaced = False

    def __getattr__(self, name):
        return getattr(self._access, name)

    async def head(self):
        if self.is_replaced:
            raise WrongNetwork("the node at https://node.test/secret belongs to another network")
        if self.is_away:
            raise ChainAccessError("cannot reach https://node.test/secret")
        return self.stays_at or await self._access.head()

    async def wait_head(self, after, seconds):
        if self.stays_at:
            await asyncio.sleep(seconds)
        else:
            await self._access.wait_head(after, seconds)
        return await self.head()


class Story:
    def __init__(self, net, calls_per_hour):
        self.net, self.api, self.log, self.calls_per_hour = net, SlowApi(), [], calls_per_hour
        self.node = OwnNode(net.access)
        self.fetches = 0

    def start(self):
        self.results = PaidResults(self.api, self.calls_per_hour, self.log.append)
        follower = RequestFollower(
            self.node, SOURCE, SIGNATURE, self.results, self.log.append, clock=self.net.now
        )
        self.app = OracleGatewayApp(SOURCE, follower, self.results)
        self._following = asyncio.create_task(follower.run())

    async def stop(self):
        assert not self._following.done()
        await stop_tasks([self._following])
        await self.results.stop()

    async def fetch(self, member, url, headers):
        self.fetches += 1
        query = url.partition("?")[2].encode()
        result = await self.app.fetch(query, member.peer, headers.get(REQUEST_HEADER, ""))
        return Page(url, 200 if result else 404, 0, bytes(32), (result or b"").hex().encode())

    async def ask(self, args=FLIGHT, source=SOURCE, at=None):
        """Put a request into the next block, or into the block with this time."""
        while at is not None and self.net.chain.chain.head.timestamp < at - BLOCK_SECONDS:
            await self.net.blocks()
        await self.net.send(calls.ask_call(source.name, args, 0), NOR)
        request = (await views.read_open_requests(self.net.access))[-1]
        assert at in (None, request.time)
        return request

    async def answer(self, request):
        """Return a request's minutes or its error, and the delay of the try that gave it."""
        for _ in range(50):
            for event in await self.net.events(Answered):
                if event.id == request.id:
                    return event.error or SIGNATURE.result.decode(event.answer)[1], event.time - request.time
            await self.net.blocks()
        raise AssertionError(self.log)

    async def earned(self):
        return await views.read_credit(self.net.access, OWNER)


@pytest.fixture
def story(tmp_path, monkeypatch, sandbox):
    @asynccontextmanager
    async def started(calls_per_hour=600, older_reporters=0):
        monkeypatch.setattr(network, "observe", lambda *given, **more: observe(*given[:4], sandbox, **more))
        async with panel_network(tmp_path, 4) as net:
            told = Story(net, calls_per_hour)
            monkeypatch.setattr(network.Member, "_fetch", lambda *given: told.fetch(*given))
            for member in net.members[:older_reporters]:
                member.names_requests = False
            await net.send(calls.publish_call(SOURCE.terms, SOURCE.data))
            told.start()
            try:
                yield told
            finally:
                await told.stop()

    return started


@virtual
async def test_a_request_causes_one_call_and_even_a_slow_api_gives_an_answer(story):
    async with story(older_reporters=2) as it:
        request = await it.ask()
        assert await it.answer(request) == (1, 0)
        assert it.net.chain.chain.head.number == request.block + 1
        assert (it.fetches, it.api.calls, await it.earned()) == (4, 1, FEE_WEI)
        it.api.seconds = 7
        assert await it.answer(await it.ask()) == (2, 10)
        assert (it.api.calls, await it.earned()) == (2, 2 * FEE_WEI)


@virtual
async def test_whoever_does_not_pay_causes_no_call(story):
    """Attack: a stranger uses a gateway's API without paying.

    Only an open request for its own source, with exact arguments, causes a call. An hourly limit bounds all
    calls.
    """
    async with story() as it:
        net = it.net
        copy = SIGNATURE.source(URL, OWNER, "0 NOR")
        page = {"url": SOURCE.pages[0].url, "path": "$"}
        number = build_source({"title": "Delay", "returns": "number", "decimals": 0, "get": [page]})
        for source in (copy, number):
            await net.send(calls.publish_call(source.terms, source.data))
        terms = FeedTerms(10, 600, 100, 3_600, decimals=0)
        with pytest.raises(CallReverted, match="a feed needs a number"):
            await net.access.call(ORACLE_HUB, calls.open_call(FeedDefinition(SOURCE.name, FLIGHT, terms)))
        await net.send(calls.open_call(FeedDefinition(number.name, FLIGHT, terms)), 100 * NOR)
        requests = [await it.ask(source=copy)]
        for args in (FLIGHT + b"&seat=1", FLIGHT + b"&_pages=1", FLIGHT + b"&time=1", b"", b"flight=\xff"):
            requests.append(await it.ask(args))
        now = int(net.now())
        unpaid = (it.app.fetch(b"flight=LH400&time=%d" % (now - n % 100), "") for n in range(1_000))
        assert set(await asyncio.gather(*unpaid)) == {None}
        assert [(await it.answer(request))[1] for request in requests] == [60] * 6
        assert it.fetches > 24
        assert (it.api.calls, await it.earned()) == (0, 0)


@pytest.mark.parametrize(("gap", "lags"), [(10, False), (60, False), (10, True), (60, True)])
@virtual
async def test_a_later_request_never_gets_the_value_of_an_earlier_one(story, gap, lags):
    """Attack: a bettor has a gateway repeat a known value.

    A fetch names its request. One without the name waits for the head, and gets the newest equal request's
    result.
    """
    # A quorum needs both kinds of reporter, so both must get the right value.
    async with story(older_reporters=2) as it:
        first = await it.ask()
        assert await it.answer(first) == (1, 0)
        if lags:
            it.node.stays_at = await it.net.access.head()
        second = await it.ask(at=first.time + gap)
        await it.net.blocks(3)
        it.node.stays_at = None
        assert await it.answer(second) == (2, 10 if lags else 0)


@virtual
async def test_equal_requests_spoil_the_later_tries_of_a_slow_call(story):
    async with story(older_reporters=4) as it:
        it.api.seconds = 7
        first = await it.ask()
        await it.ask(at=first.time + 10)
        await it.ask(at=first.time + 60)
        assert await it.answer(first) == (b"the function failed", 60)
        assert it.api.calls == 3
        await it.net.blocks(6)
        await asyncio.sleep(KEEP_SECONDS)
        assert it.app.health()["unfetchedResults"] == 1
        assert f"request {first.id}: fetches came only before its result" in it.log[-1]


@pytest.mark.parametrize("count", [25, pytest.param(100, marks=pytest.mark.soak)])
@virtual
async def test_with_the_main_networks_block_times_a_slow_function_answers_all_equal_requests(story, count):
    async with story(older_reporters=1) as it:
        net, lottery = it.net, random.Random(1)
        it.api.seconds = 7

        async def next_block():
            # With many miners, the winners are a Poisson process, and those of one slot give one block.
            slots = 1 + int(lottery.expovariate(WINNERS_PER_SLOT))
            time = net.chain.chain.head.timestamp + slots * SLOT_SECONDS
            await asyncio.sleep(time - net.now() + 0.01)
            await net.chain.chain.mine(time)
            await asyncio.sleep(0.01)

        net.blocks = next_block
        for _ in range(count):
            await net.send(calls.ask_call(SOURCE.name, FLIGHT, 0), NOR)
        while await views.read_open_requests(net.access):
            await next_block()
        answers = {each.id: each.answer for each in await net.events(Answered)}
        assert answers == {number: SIGNATURE.result.encode((True, number)) for number in range(1, count + 1)}
        assert (it.api.calls, await it.earned()) == (count, count * FEE_WEI)


@virtual
async def test_a_stranger_reads_a_slow_functions_values_up_to_the_limit_and_pays_no_fee(story):
    async with story(calls_per_hour=2, older_reporters=4) as it:
        it.api.seconds = 7
        requests = [await it.ask()]
        for _ in range(7):
            requests.append(await it.ask(at=requests[-1].time + 10))
        read = [await it.app.fetch(FLIGHT + b"&time=%d" % each.time, "") for each in requests]
        assert read == [SIGNATURE.result.encode((True, minutes)) for minutes in (1, 2)] + [None] * 6
        requests.append(await it.ask(b"flight=BA1"))
        assert {await it.answer(each) for each in requests} == {(b"the function failed", 60)}
        assert (it.api.calls, await it.earned()) == (2, 0)


@virtual
async def test_a_requester_can_neither_cancel_nor_spoil_its_request_by_its_arguments(story):
    async with story() as it:
        it.api.seconds = 50
        request = await it.ask(b"flight=" + b"%2B" * 339)
        while it.net.chain.chain.head.timestamp < request.time + 60:
            with pytest.raises(CallReverted, match="too early to expire"):
                await it.net.access.call(ORACLE_HUB, calls.expire_call(request.id))
            await it.net.blocks()
        assert (await it.answer(request), await it.earned()) == ((1, 60), FEE_WEI)


@virtual
async def test_an_extra_argument_does_not_get_an_earlier_requests_value(story):
    async with story() as it:
        first = await it.ask()
        second = await it.ask(FLIGHT + b"&seat=1", at=first.time + 10)
        assert await it.answer(second) == (b"the arguments do not fit the source", 60)


@virtual
async def test_the_limit_stops_the_sixth_call_which_does_not_get_the_fifths_value(story):
    async with story(calls_per_hour=5, older_reporters=2) as it:
        requests = [await it.ask() for _ in range(5)]
        requests.append(await it.ask(at=requests[-1].time + 10))
        assert [(await it.answer(each))[0] for each in requests] == [1, 2, 3, 4, 5, b"the function failed"]
        assert (it.api.calls, await it.earned()) == (5, 5 * FEE_WEI)
        assert (it.app.health()["ok"], it.app.health()["callsLeft"]) == (True, 0)


@virtual
async def test_a_node_that_was_away_and_a_restart_cost_only_the_requests_that_are_too_old(story):
    async with story() as it:
        it.node.is_away = True
        old = await it.ask()
        young = await it.ask(b"flight=BA1", at=old.time + 56)
        assert it.app.health()["problems"] == ["the node does not answer"]
        it.node.is_away = False
        assert await it.answer(old) == (b"the function failed", 60)
        assert (await it.answer(young))[0] == 1
        assert it.app.health()["ok"]

        await it.stop()
        missed = await it.ask()
        await it.net.blocks(3)
        it.start()
        assert await it.answer(missed) == (2, 10)
        assert it.api.calls == 2

        it.node.stays_at = await it.net.access.head()
        await it.net.blocks(16)
        assert "30 s old" in it.app.health()["problems"][0]


@virtual
async def test_a_request_that_a_reorganisation_moves_gets_a_new_value(story):
    async with story() as it:
        chain = it.net.chain.chain
        parent = chain.head.hash
        orphan = await it.ask()
        await asyncio.sleep(0.1)
        assert it.api.calls == 1
        await chain.revert_to(parent)
        chain.drop(list(chain.mempool))
        for member in it.net.members:
            await member.kill()
            member.start()
        await asyncio.sleep(8)
        moved = await it.ask()
        assert (moved.id, moved.block, moved.time) == (orphan.id, orphan.block, orphan.time + 10)
        assert (await it.answer(moved))[0] == 2


@virtual
async def test_strangers_who_fill_the_waiting_room_do_not_displace_the_reporters(story):
    """Attack: fetches hold a gateway's connections.

    At most 512 wait, for four seconds. The address with the most gives way, so 512 addresses can displace any
    reporter.
    """
    async with story() as it:
        it.api.seconds = 3
        sizes = []

        async def flood():
            while True:
                query = b"flight=X&time=%d" % (it.net.now() + 100)
                await asyncio.gather(
                    *(it.app.fetch(query, f"10.0.0.{n % 100}") for n in range(600)), measure()
                )

        async def measure():
            await asyncio.sleep(0.1)
            sizes.append(len(it.app.room))

        request = await it.ask()
        await asyncio.sleep(0.1)
        flooding = asyncio.create_task(flood())
        assert await it.answer(request) == (1, 0)
        await stop_tasks([flooding])
        assert max(sizes) == WAITING_MAX
        assert len(it.app.room) == 0


@virtual
async def test_a_stranger_with_an_address_for_each_place_costs_a_request_its_first_try(story):
    async with story() as it:
        it.api.seconds = 3
        request = await it.ask()
        await asyncio.sleep(1)
        query = b"flight=X&time=%d" % (it.net.now() + 100)
        await asyncio.gather(*(it.app.fetch(query, f"stranger {n}") for n in range(WAITING_MAX)))
        assert await it.answer(request) == (1, 10)


@virtual
async def test_a_node_that_returns_with_another_chain_is_not_called_silent(story):
    async with story() as it:
        it.node.is_away = True
        await it.net.blocks(3)
        it.node.is_replaced = True
        await it.net.blocks(3)
        [problem] = it.app.health()["problems"]
        assert "another chain: restart the gateway" in problem
        assert sum(problem in line for line in it.log) == 1
