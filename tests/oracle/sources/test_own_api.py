"""What only a user's own API may do: POST, large pages, and flaws beside the value."""

import asyncio
import json

import pytest
from hypothesis import given

from noria.oracle import extract
from noria.oracle.fetching.page import TRUSTED_CONTENT_BYTES_MAX, Page
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.observer import replay
from noria.oracle.record import InvalidRecord
from noria.oracle.sources.checks import explain_error, find_mistakes
from noria.oracle.sources.document import InvalidSource, build_source, parse_published
from noria.oracle.sources.trial import run_trial
from noria.oracle.sources.values import page_json
from tests.oracle.fetching.offline import broken
from tests.oracle.https import HttpsServer
from tests.oracle.sources.making import FIELDS, NOW, mutations, observed, with_function, with_paths

FLAWS = b'{"p": 5.5, "max": 1.7976931348623157e+308, "n": NaN, "i": -Infinity, "k": 1, "k": 2, "l": %s}' % (
    b"9" * 500
)


@pytest.fixture(params=[False, True], ids=["http", "https"])
def api(tmp_path, request):
    with HttpsServer(tmp_path, tls=request.param) as api:
        yield api


def posting(url="https://api.test/", **page):
    return build_source({**FIELDS, "get": [{"url": url, "path": "$.p", **page}]})


def test_a_flaw_refuses_only_its_own_value():
    source = with_paths("$.p")
    reading = observed(source, FLAWS, is_trusted=True)
    assert (reading.number, find_mistakes(source, reading, NOW)) == (550_000_000, [])
    assert observed(source, FLAWS).number is None
    for key, words in dict.fromkeys(("max", "n", "i", "l"), "not a number").items() | {("k", "twice")}:
        source = with_paths(f"$.{key}")
        assert words in explain_error(source, observed(source, FLAWS, is_trusted=True))


@pytest.mark.long
def test_a_function_reads_a_large_page_with_flaws_but_no_verifier_accepts_it(sandbox):
    rows = json.dumps([{"symbol": f"S{n}", "price": n + 0.5} for n in range(20_000)]).encode()
    page = b'{"rows": %s, "rest": %s}' % (rows, FLAWS)
    source = with_function("def f(pages): return sum(row['price'] for row in pages[0].json()['rows'])")
    assert observed(source, page, sandbox=sandbox, is_trusted=True).number == 200_000_000 * 10**8
    source = with_function("def f(pages): return pages[0].json()['k'] == 2")
    reading = observed(source, FLAWS, sandbox=sandbox, is_trusted=True)
    assert "occurs twice" in reading.detail
    with pytest.raises(InvalidRecord, match="unknown program"):
        asyncio.run(replay(reading.record, source, b"", NOW, sandbox))


@pytest.mark.long
@given(mutations(b'{"a": [true, "-12.50e1", 3.25, 7], "b": {"c": "\\ud83d\\ude00"}}'))
def test_both_parsers_agree_on_what_the_panel_accepts(content):
    def parse(is_trusted):
        try:
            return repr(page_json(Page("", 200, 0, b"", content, is_trusted=is_trusted)))
        except extract.NoValue:
            return None

    own = parse(True)
    assert parse(False) in (None, own)


@pytest.mark.long
async def test_a_page_may_have_16_mib(api):
    api.pages["/"] = content = b"x" * TRUSTED_CONTENT_BYTES_MAX
    api.pages["/more"] = content + b"x"
    async with api.fetcher(api.settings(trusted=True)) as fetcher:
        assert (await fetcher.fetch(api.url(), body=b"x" * 32768)).content == content
        with broken("size", "16 MiB"):
            await fetcher.fetch(api.url("/more"))
        with broken("body", "shorten"):
            await fetcher.fetch(api.url(), body=b"x" * 32769)


@pytest.mark.parametrize(
    ("page", "sent"),
    [
        ({"body": '{"query": "{price}", "of": "${pair}"}'}, b'{"query": "{price}", "of": "a\\"&b"}'),
        ({"method": "post", "body": {"id": 1, "params": ["${pair}"]}}, b'{"id":1,"params":["a\\"&b"]}'),
        (
            {"body": "é=${pair}", "headers": {"Content-Type": "application/x-www-form-urlencoded"}},
            b"\xc3\xa9=a%22%26b",
        ),
    ],
)
async def test_a_body_is_posted_with_its_arguments(api, page, sent):
    api.pages["/"] = {"p": 5.5}
    trial = await run_trial(posting(api.url(), **page), b'pair=a"%26b', api.settings(trusted=True))
    [request] = api.requests
    assert (trial.reading.number, request.method, request.body) == (550_000_000, "POST", sent)
    assert request.headers["content-type"] == page.get("headers", {}).get("Content-Type", "application/json")


@pytest.mark.parametrize(
    "page",
    [{"method": "GET", "body": "x"}, {"method": "DELETE"}, {"body": 1}, {"body": [0.1]}, {"body": "\ud800"}],
)
def test_a_bad_request_is_refused(page):
    with pytest.raises(InvalidSource, match='"body"'):
        posting(**page)


async def test_the_panel_never_posts(api):
    source = posting(method="POST")
    with pytest.raises(InvalidSource, match="no POST"):
        parse_published(source.terms, source.data)
    async with api.fetcher(FetchSettings(hosts=api.hosts)) as fetcher:
        with broken("body"):
            await fetcher.fetch("https://api.test/", body=b"")
    assert api.connections == 0


def test_the_panel_sends_a_contact_and_a_gateways_own_host():
    posting(headers={"User-Agent": "Firm admin@firm.test", "X-RapidAPI-Host": "api.test"}).check_public()
    with pytest.raises(InvalidSource, match="repeat the URL's host"):
        posting(headers={"X-RapidAPI-Host": "other.test"}).check_public()
