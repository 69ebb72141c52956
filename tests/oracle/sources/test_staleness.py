"""A reporter counts a stale page as a failed one."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.oracle.fetching.page import Page, Priority
from noria.oracle.observer import replay
from noria.oracle.page_reader import PageReader
from noria.oracle.sources.document import InvalidSource, build_source
from noria.oracle.sources.staleness import PANEL_FRESHNESS, Freshness, with_age_limits
from tests.oracle.sources.making import FIELDS, NOW, with_function, with_paths

THREE = with_paths("$.p", "$.p", "$.p", decimals=0)
TOO_FEW = b"too few pages gave a value"


def page(price, age=0):
    return {"p": price, "updated": NOW - age}


def reported(source, priority, *contents, **fields):
    async def fetch(url, headers, **_):
        content = json.dumps(contents[int(url[len("https://api")])]).encode()
        return Page(url, 200, NOW, bytes(32), content, **fields)

    async def read():
        reader = PageReader(SimpleNamespace(fetch=fetch), {})
        try:
            reading = await reader.observe(source, b"", NOW, priority, 0)
        finally:
            await reader.close()
        # A replay knows nothing of staleness, in this release or in an earlier one.
        assert (await replay(reading.record, source, b"", NOW, None)).value == reading.value
        return reading

    return asyncio.run(read())


@pytest.mark.parametrize("priority", Priority)
def test_frozen_pages_neither_move_nor_outvote_fresh_ones(priority):
    reading = reported(THREE, priority, page(80), page(82), page(100, 7200))
    assert (reading.number, reading.stale) == (81, (2,))
    assert "2 hours old" in reading.problems[2]
    assert reported(THREE, priority, page(80), page(100, 7200), page(100, 7200)).error == TOO_FEW


@pytest.mark.parametrize("priority", Priority)
def test_pages_that_are_all_old_count_only_without_a_limit(priority):
    assert reported(THREE, priority, page(5, 10**6), page(5, 10**6), {"p": 5}).number == 5
    limited = with_age_limits(THREE)
    assert reported(limited, priority, page(5, 10**6), page(5, 10**6), {"p": 5}).error == TOO_FEW


def test_a_function_gets_a_daily_page_beside_a_live_one():
    source = with_function("def f(pages, args, time): return 1", pages=2)
    contents = [json.dumps(page(5, age)).encode() for age in (0, 86_400)]
    pages = [Page("https://api0.test/", 200, NOW, bytes(32), content) for content in contents]
    assert Freshness().stale_pages(source, pages, NOW).keys() == {1}
    assert PANEL_FRESHNESS.stale_pages(source, pages, NOW) == {}


def with_headers(*headers):
    get = [{"url": "https://api0.test/", "path": "$.p", "headers": each} for each in headers]
    return build_source({**FIELDS, "decimals": 0, "get": get})


def test_a_lone_page_with_a_limit_fails_if_it_is_frozen_or_from_an_old_cache():
    source = with_age_limits(with_headers({}))
    assert reported(source, Priority.FEED, page(5, 3_600), age=300).number == 5
    assert reported(source, Priority.FEED, page(5, 3_601)).error == TOO_FEW
    assert reported(source, Priority.FEED, page(5), age=301).error == TOO_FEW


def test_the_limits_keep_what_the_author_has_written():
    written = [{"x-key": "1"}, {"cache-control": "no-cache"}, {"Cache-Control": "max-stale=9"}]
    limited = with_age_limits(with_headers(*written))
    limited.check_public()
    # These bytes decide the addresses of feeds.
    written[0]["Cache-Control"] = "noria-fresh"
    written[1]["cache-control"] = "no-cache, noria-fresh"
    assert limited.data == with_headers(*written).data == with_age_limits(limited).data
    computed = with_function("def f(pages): return 1")
    assert (with_age_limits(computed).code, with_age_limits(computed).terms) == (
        computed.code,
        computed.terms,
    )
    with pytest.raises(InvalidSource, match=r"16 headers.*--accept stale"):
        with_age_limits(with_headers({f"{number}-key": "" for number in range(16)}))


@pytest.mark.parametrize(
    ("header", "counts"),
    [
        ("max-stale", True),
        ("no-transform, Max-Stale=90000", True),
        ("max-stale=80000", False),
        ("no-cache", True),
    ],
)
def test_a_source_can_allow_a_page_an_age(header, counts):
    get = [{"url": "https://api0.test/", "path": "$.p", "headers": {"Cache-Control": header}}]
    source = build_source({**FIELDS, "get": get})
    source.check_public()
    assert (reported(source, Priority.FEED, page(5, 86_400)).error is None) == counts


TIMES = st.one_of(
    st.sampled_from(
        [NOW, 10**9, 10**18, 1e80, True, None, "0001-01-01T00:00+23:59", "9999-12-31", "2027-W01"]
    ),
    st.sampled_from(
        ["Mon, 1 Jan 99999999999 0:0 +9999", "1 Jan 2027 1.2.3.4", ", Jan 1 - 0:0", "1-jan-1 : x"]
    ),
    st.text("0123456789:-+,. TZJanGM", max_size=24),
)
KEYS = st.sampled_from(["p", "t", "time", "open", "labels", "2027-01-15", ""])
TREES = st.recursive(
    TIMES, lambda inner: st.lists(inner, max_size=6) | st.dictionaries(KEYS, inner), max_leaves=12
)


@pytest.mark.long
@given(TREES, st.sampled_from(["$", "$.p", "$[0]", "$[-1][1]", "$.p[0]", "$[0].p", "$['2027-01-15']"]))
def test_no_page_breaks_the_check(tree, path):
    hostile = Page("https://api0.test/", 200, 2**64 - 1, bytes(32), json.dumps(tree).encode())
    assert Freshness().stale_pages(with_paths(path), [hostile], NOW).keys() <= {0}
