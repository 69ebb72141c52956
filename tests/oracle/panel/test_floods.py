"""The bounds on what a stranger's requests and feeds can do to those of others."""

import asyncio
import random
from collections import Counter
from contextlib import aclosing, closing
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from noria.bindings.transactions import sign_transaction
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle import observer, observer_sandbox
from noria.oracle.computations import reporting
from noria.oracle.fetching import fetcher
from noria.oracle.fetching.connections import Connection, Response
from noria.oracle.fetching.page import FetchError, Page, Priority
from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Answered, Reported
from noria.oracle.observer_sandbox import COMPILE_SECONDS, Declined
from noria.oracle.page_reader import PageReader
from noria.oracle.panel import links, posting, schedule
from noria.oracle.panel.records import ROW_BYTES, RecordStore
from noria.oracle.sources.document import build_source
from noria.oracle.terms import TRY_DELAYS_SECONDS
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id
from tests.cases import CASES
from tests.client.runtime import python_runtime
from tests.oracle.chain import TEST_ORACLE
from tests.oracle.panel.network import GET, PRICE, Member, panel_network, virtual

pytestmark = pytest.mark.long
FEED, REQUEST = Priority
SLOW = build_source(
    {
        "title": "Slow",
        "returns": "number",
        "decimals": 0,
        "get": [{"url": "https://slow.test/", "path": "$.last"}],
    }
)
SEEDS = range(CASES)


class Web:
    """The real fetcher on an imagined web, where each hostile site stalls at the step that it is named after.

    Nothing is resolved or dialled, and lookups take virtual time instead of a thread.
    """

    def __init__(self, monkeypatch, stall_seconds=30, **options):
        loop = asyncio.get_running_loop()
        self._addresses, self._silent = {}, set()

        def thread(target, args, **_):
            seconds = stall_seconds if args[0].startswith("name") else 0.01
            return SimpleNamespace(start=partial(loop.call_later, seconds, target, *args))

        async def exchange(connection, request):
            await asyncio.sleep(60 if connection.target.host.startswith("body") else 0.01)
            return Response(429 if b"/refused" in request else 200, 0, 0, 0, bytes(32), b"{}", False)

        monkeypatch.setattr(fetcher, "threading", SimpleNamespace(Thread=thread))
        monkeypatch.setattr(fetcher, "interface_addresses", tuple)
        monkeypatch.setattr(fetcher, "interface_subnets", tuple)
        monkeypatch.setattr(Connection, "exchange", exchange)
        self._fetcher = fetcher.Fetcher(lookup=self._lookup, connect=self._connect, **options)

    def _lookup(self, name):
        address = self._addresses.setdefault(name, f"2e00::{len(self._addresses):x}")
        if name.startswith("dial"):
            self._silent.add(address)
        return [address]

    async def _connect(self, host, port):
        await asyncio.sleep(60 if host in self._silent else 0.01)
        return SimpleNamespace(close=lambda: None)

    async def seconds_for(self, host, delay=0, priority=REQUEST, path=""):
        """Return how long a page takes, or the rule that it breaks."""
        await asyncio.sleep(delay)
        clock = asyncio.get_running_loop().time
        start = clock()
        try:
            await self._fetcher.fetch(f"https://{host}.test/{path}", priority=priority)
        except FetchError as error:
            return error.rule
        return clock() - start


@pytest.mark.sampled(3)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("steps", ["name dial body shared", "name", "shared"])
@virtual
async def test_255_requests_that_stall_at_any_step_delay_no_other_site(monkeypatch, steps, seed):
    """Attack: a stranger floods the panel with slow requests or downloads.

    The pages of 256 requests are fetched at once. Messages are paced, feeds first, and never wait behind
    records.
    """
    web, dice, hostile = Web(monkeypatch), random.Random(seed), []
    for request in range(255):
        block = dice.choice((0, 0, 0, 4))
        for page in range(5):
            step = dice.choice(steps.split())
            host = "body" if step == "shared" else f"{step}-{request}-{page}"
            hostile += [web.seconds_for(host, block + delay) for delay in (0, 10)]
    sound = [
        web.seconds_for(f"sound-{at}-{priority}", at + dice.random() / 2, priority)
        for at in (0, 4, 10, 14)
        for priority in Priority
    ]
    results = await asyncio.gather(*hostile, *sound)
    assert results[len(hostile) :] == [pytest.approx(0.03)] * len(sound)


@virtual
async def test_a_site_serves_about_80_pages_of_a_burst_of_requests_and_feeds_before_them(monkeypatch):
    web = Web(monkeypatch)
    *burst, feed = await asyncio.gather(
        *(web.seconds_for("sound") for _ in range(100)), web.seconds_for("sound", 0.5, FEED)
    )
    served = [seconds != "rate" for seconds in burst]
    assert served == sorted(served, reverse=True)
    assert 79 <= sum(served) <= 84
    assert feed < 1


def feed_pages(web, host, per_second):
    """Fetch a site steadily for longer than a request's page waits."""
    return [web.seconds_for(host, page / per_second, FEED) for page in range(int(25 * per_second))]


@pytest.mark.parametrize(("per_second", "is_served"), [(3.5, True), (4.5, False)])
@virtual
async def test_feeds_with_about_four_pages_a_second_use_up_a_sites_turns(monkeypatch, per_second, is_served):
    web = Web(monkeypatch)
    *_, request = await asyncio.gather(*feed_pages(web, "sound", per_second), web.seconds_for("sound", 2))
    assert (request != "rate") == is_served


@pytest.mark.soak
@pytest.mark.parametrize(("requests", "result"), [(255, pytest.approx(0.03)), (256, "rate")])
@virtual
async def test_two_tries_of_256_requests_fill_the_fetcher(monkeypatch, requests, result):
    web = Web(monkeypatch)
    # A feed takes the site's turns, so that the pages of the first try still wait at the second.
    hostile = feed_pages(web, "body", 5)
    hostile += [web.seconds_for("body", 2 + delay) for delay in TRY_DELAYS_SECONDS[:2] * (5 * requests)]
    *_, sound = await asyncio.gather(*hostile, web.seconds_for("sound", 13))
    assert sound == result


@pytest.mark.parametrize(("requests", "result"), [(25, pytest.approx(0.03)), (26, "rate")])
@virtual
async def test_26_requests_fill_the_smallest_fetcher(monkeypatch, requests, result):
    """With few open files, a fetcher has the limit of release 0.4.0: 128 pages of requests."""
    web = Web(monkeypatch, open_files=1_024)
    hostile = [
        web.seconds_for(f"body-{page}", delay) for page in range(5 * requests) for delay in TRY_DELAYS_SECONDS
    ]
    sound = [web.seconds_for("sound", delay + 0.1) for delay in TRY_DELAYS_SECONDS]
    assert (await asyncio.gather(*hostile, *sound))[len(hostile) :] == [result] * 3


@pytest.mark.parametrize(("stall_seconds", "result"), [(30, pytest.approx(0.03)), (300, "rate")])
@virtual
async def test_lookups_that_outlast_their_requests_add_up(monkeypatch, stall_seconds, result):
    """Two waves of 128 requests with five names each. The first has expired before the second."""
    web = Web(monkeypatch, stall_seconds)
    hostile = [web.seconds_for(f"name-{start}-{page}", start) for start in (0, 100) for page in range(640)]
    *_, request, feed = await asyncio.gather(
        *hostile, web.seconds_for("sound", 101), web.seconds_for("other", 101, FEED)
    )
    assert (request, feed) == (result, pytest.approx(0.03))


@virtual
async def test_one_request_that_a_site_refuses_can_pause_all_tries_of_another(monkeypatch):
    web = Web(monkeypatch)
    refused = [web.seconds_for("sound", delay, path="refused") for delay in TRY_DELAYS_SECONDS]
    next_block = [web.seconds_for("sound", 6 + delay) for delay in TRY_DELAYS_SECONDS]
    feeds = [web.seconds_for("sound", 6 + delay, FEED) for delay in TRY_DELAYS_SECONDS]
    results = await asyncio.gather(*refused, *next_block, *feeds)
    assert results == ["busy"] * 6 + [pytest.approx(0.03)] * 3


async def flood(net, sources):
    """Ask for all sources in one block, and return the requests."""
    key = net.chain.keys[1]
    first = await net.access.nonce(key.address)
    for nonce, source in enumerate(sources, first):
        fields = {"to": ORACLE_HUB, "value": NOR, "data": calls.ask_call(source.name, b"", 0), "gas": 160_000}
        await net.access.send(
            sign_transaction(key, chain_id=net.access.chain_id, nonce=nonce, tip=1, fee=10**10, **fields)
        )
    await net.blocks()
    return await views.read_open_requests(net.access)


@pytest.fixture
def slow_site(monkeypatch):
    fetch = Member._fetch

    async def fetch_or_time_out(member, url, headers):
        if "slow.test" not in url:
            return await fetch(member, url, headers)
        await asyncio.sleep(5)
        raise FetchError("timeout", "the page did not arrive within 5 s")

    monkeypatch.setattr(Member, "_fetch", fetch_or_time_out)


@pytest.mark.parametrize("ahead", [40, pytest.param(180, marks=pytest.mark.soak)])
@virtual
async def test_slow_requests_delay_another_only_if_they_fill_the_schedule(
    tmp_path, monkeypatch, slow_site, ahead
):
    monkeypatch.setattr(schedule, "REQUESTS_MAX", ahead + 1)
    async with panel_network(tmp_path, 4, oracle=replace(TEST_ORACLE, ask_blocks=30)) as net:
        await net.send(calls.publish_call(SLOW.terms, SLOW.data))
        *_, sound, _ = await flood(net, [SLOW] * ahead + [PRICE] * 2)
        await net.blocks()
        assert [each.id for each in await net.events(Answered)] == [sound.id]


@virtual
async def test_a_flood_of_answers_neither_overruns_a_collector_nor_holds_up_a_feed(tmp_path, monkeypatch):
    async with panel_network(tmp_path, 4) as net:
        # A requester can vary its arguments until all its requests have the same collector.
        monkeypatch.setattr("noria.oracle.panel.rounds.collectors", lambda signers, key: list(signers))
        monkeypatch.setattr(posting, "ANSWERS_MAX", 8)
        signer = net.chain.panel.signers[0]
        [collector] = [member for member in net.members if member.key.address == signer]
        answer, arrivals = collector.reporter.links.local, Counter()

        async def counted(request):
            arrivals[request.peer, int(net.now())] += 1
            return await answer(request)

        collector.transport.serve(net.protocol.name, counted)
        await net.open(every=2, heartbeat=2)
        requests = await flood(net, [PRICE] * 30)
        assert (await net.next(Reported, blocks=1)).time == requests[0].time
        await net.blocks(7)
        assert len(await net.events(Answered)) == 30
        assert max(arrivals.values()) <= links.PER_SECOND + links.OPEN_MAX


def with_function(body):
    fields = {"title": "F", "returns": "text", "function": "f", "get": [{"url": GET[0]["url"]}]}
    return build_source(fields, f"def f(pages):\n    {body}".encode())


def page_reader():
    async def fetch(url, headers, **_):
        return Page(url, 200, 0, bytes(32), b"{}")

    reader = PageReader(SimpleNamespace(fetch=fetch), {})
    reader.aclose = reader.close
    return aclosing(reader)


@pytest.mark.parametrize("seed", SEEDS)
@virtual
async def test_a_function_waits_for_one_poorer_feed_but_for_all_earlier_requests(monkeypatch, seed):
    source, dice, clock = with_function("return 1"), random.Random(seed), asyncio.get_running_loop().time

    async def costly(*_):
        await asyncio.sleep(1)
        return SimpleNamespace(error=None)

    async def seconds_for(reader, delay, priority, rank):
        await asyncio.sleep(delay)
        start = clock()
        await reader.observe(source, b"", 0, priority, rank)
        return clock() - start

    monkeypatch.setattr(observer, "_evaluate", costly)
    async with page_reader() as reader:
        hostile = [seconds_for(reader, dice.uniform(0, 0.4), each, 0) for each in [FEED, REQUEST] * 63]
        sound = [seconds_for(reader, 0.5, *each) for each in ((FEED, -1), (FEED, 1), (REQUEST, 0))]
        *_, richer_feed, poorer_feed, request = await asyncio.gather(*hostile, *sound)
    assert 1 < richer_feed <= 2
    assert 64 < poorer_feed <= 65
    assert 63 < request <= 64


async def test_a_function_that_burns_its_fuel_slowly_is_stopped_and_the_next_one_runs(monkeypatch):
    python_runtime()
    slow = with_function("memory = bytearray(1 << 29)\n    while True: memory[::4160]")
    usual = observer_sandbox.allowed_seconds
    async with page_reader() as reader:
        # A tenth of the limit also stops it on a fast machine.
        monkeypatch.setattr(observer_sandbox, "allowed_seconds", lambda fuel: usual(fuel) / 10)
        with pytest.raises(Declined, match="processor time"):
            await reader.observe(slow, b"", 0, FEED, -1)
        monkeypatch.setattr(observer_sandbox, "allowed_seconds", usual)
        assert (await reader.observe(with_function("return 'sound'"), b"", 0, FEED, 0)).text == b"sound"


@pytest.mark.parametrize(
    ("sources", "seconds", "is_run"),
    [(54, COMPILE_SECONDS, True), (55, COMPILE_SECONDS, False), (10, 10, True), (11, 10, False)],
)
@virtual
async def test_55_sources_that_compile_slowly_stop_other_computations(monkeypatch, sources, seconds, is_run):
    async def run(source, data, sandbox, time):
        await asyncio.sleep(0.1 if source.name == b"sound" else seconds)

    monkeypatch.setattr(reporting, "observe_computation", run)
    computations = reporting.Computations(None, (), ())
    names = [*(b"%d" % number for number in range(sources)), b"sound"]
    documents = [SimpleNamespace(name=name, computation=SimpleNamespace(program=None)) for name in names]
    *_, result = await asyncio.gather(
        *(computations.observe(each, b"") for each in documents), return_exceptions=True
    )
    assert isinstance(result, Declined) != is_run


@pytest.mark.parametrize("seed", SEEDS)
def test_a_record_stays_until_later_ones_of_its_kind_fill_half_of_the_store(tmp_path, seed):
    dice, quota, later = random.Random(seed), 100_000, 0
    with closing(RecordStore(tmp_path / "records", quota, lambda: 0)) as store:
        store.add(b"sound", of_request=False)
        while store.find(blob_id(b"sound")):
            record, of_request = dice.randbytes(dice.randint(16, 5_000)), dice.random() < 0.7
            store.add(record, of_request=of_request)
            later += 0 if of_request else len(record) + ROW_BYTES
    assert quota / 2 - len(b"sound") - ROW_BYTES <= later <= quota
