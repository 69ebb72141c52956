"""Rates, priorities and status 429."""

import asyncio
from collections import Counter

import pytest

from noria.oracle.fetching import rates
from noria.oracle.fetching.page import Priority
from noria.oracle.fetching.settings import FetchSettings
from tests.oracle.fetching.offline import PRICE, Offline, broken
from tests.oracle.https import Reply
from tests.virtual_time import run_virtually

FEED, REQUEST = Priority


@pytest.mark.parametrize("host", ["api.test", "otherapi.test"])
async def test_a_server_gets_four_requests_under_all_its_names(site, one_second, host):
    async with site.fetcher(rate=4) as fetcher:
        for _ in range(4):
            await fetcher.fetch(PRICE)
        with broken("rate"):
            await fetcher.fetch(f"https://{host}/price")
    assert len(site.requests) == 4


async def test_a_name_gets_four_requests_at_all_its_addresses(one_second):
    network = Offline()
    for number, rule in enumerate(["connection"] * 4 + ["rate"]):
        network.addresses = [f"2e00::{number}"]
        with broken(rule):
            await network.fetch(PRICE)


def test_feeds_overtake_a_flood_of_requests_and_other_sites_do_not_wait():
    settings = FetchSettings(hosts={"api.test": "127.0.0.1:1", "b.test": "127.0.0.1:2"})
    network, ends = Offline(settings=settings, timeout_seconds=3.5), Counter()

    async def fetch(host, priority, rank=0):
        clock = asyncio.get_running_loop().time
        begin = clock()
        [error] = await asyncio.gather(
            network.fetch(f"https://{host}", priority=priority, rank=rank), return_exceptions=True
        )
        ends[host, priority, error.rule, round(clock() - begin, 1)] += 1

    async def flood():
        orders = [("api.test", REQUEST)] * 130 + [("api.test", FEED)] * 4
        orders += [("api.test/richest", FEED, -1), ("b.test", FEED)]
        await asyncio.gather(*(fetch(*order) for order in orders))

    run_virtually(flood())
    assert ends == {
        ("api.test", REQUEST, "connection", 0): 4,
        ("api.test", REQUEST, "rate", 0): 2,
        ("b.test", FEED, "connection", 0): 1,
        ("api.test/richest", FEED, "connection", 1): 1,
        ("api.test", FEED, "connection", 1): 3,
        ("api.test", FEED, "connection", 2): 1,
        ("api.test", REQUEST, "connection", 2): 3,
        ("api.test", REQUEST, "connection", 3): 4,
        ("api.test", REQUEST, "rate", 3.5): 117,
    }


@pytest.mark.parametrize(
    ("retry", "seconds"),
    [("900", 900), ("Thu, 01 Jan 1970 00:10:00 GMT", 500), (None, 30), ("99999999", 3600)],
)
async def test_status_429_names_its_pause(site, fetcher, retry, seconds):
    site.clock = lambda: 100
    site.pages["/price"] = Reply("x", 429, {"retry-after": retry, "content-encoding": "gzip"})
    with broken("busy", f"in {seconds} s"):
        await fetcher.fetch(PRICE)


async def test_status_429_pauses_a_name_for_requests_and_a_page_for_feeds(site, fetcher, monkeypatch):
    monkeypatch.setattr(rates, "PAUSE_SECONDS", 900)

    async def is_sent(path, priority):
        before = len(site.requests)
        await asyncio.gather(fetcher.fetch(site.url(path), priority=priority), return_exceptions=True)
        return len(site.requests) > before

    site.pages["/busy"] = Reply(status=429, headers={"retry-after": "900"})
    assert await is_sent("/busy", REQUEST)
    assert await is_sent("/price", FEED)
    assert not await is_sent("/price", REQUEST)
    assert await is_sent("/busy", FEED)
    assert not await is_sent("/busy", FEED)
    assert await is_sent("/busy?t=1700000000", FEED)
    assert not await is_sent("/busy?t=1700000010", FEED)
    site.pages["/price"] = site.pages["/busy"]
    assert await is_sent("/price", FEED)
    assert not await is_sent("/price", FEED)
    assert (await fetcher.fetch("https://otherapi.test", priority=REQUEST)).status == 404


def test_a_pause_ends_on_time_or_when_the_table_is_full():
    pauses = rates.Pauses()
    for number in range(rates.REMEMBERED_MAX + 1):
        pauses.pause("api.test", b"%d" % number, FEED, 0, 100)
    pauses.check("api.test", b"0", FEED, 0)
    for request, priority, end in (b"1", FEED, 100), (b"9", REQUEST, 100), (b"other", REQUEST, 30):
        with broken("busy"):
            pauses.check("api.test", request, priority, end - 0.1)
        pauses.check("api.test", request, priority, end)
