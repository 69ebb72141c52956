"""`Source`, and ``noria oracle new``, ``try`` and ``publish``, against an HTTPS server."""

import io
import itertools
import json
import math
import re
from decimal import Decimal
from functools import partial
from pathlib import Path
from statistics import mean as average

import pytest

from noria import Source
from noria.oracle.client.source import SourceWarning
from noria.oracle.sources.document import InvalidArguments, InvalidSource
from noria.oracle.sources.trial import SourceFailed
from tests.cli.command import assert_one_line_error, noria_dev, noria_here, rpc
from tests.client.runtime import python_runtime
from tests.oracle.https import HttpsServer

URL = "https://api.test/price?pair={pair}"
PAIR = ("--arg", "pair=ETH-USD")
OFFSETS = {"Berlin": 1}
STEP = Decimal("0.1")
CITY = re.compile("[a-z]+", re.IGNORECASE)


@pytest.fixture(autouse=True)
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with HttpsServer(tmp_path) as site:
        site.pages["/price"] = {"id": 7, "name": "\x1b[2JEther", "data": {"last": "3000.12", "tiny": 1.5e-7}}
        for name, value in site.environment.items():
            monkeypatch.setenv(name, value)
        yield site


@pytest.fixture
def oracle(capsys):
    return partial(noria_here, capsys, "oracle")


def test_new_asks_until_it_has_a_number(oracle, monkeypatch, site):
    monkeypatch.setattr(
        "sys.stdin", io.StringIO("ETH-USD\n$.data\n2\nnonsense\nlast\n3\nEther in US dollars\n")
    )
    made = oracle("new", URL)
    assert made.returncode == 0, made
    assert "Next: noria oracle publish price.json --arg=pair=ETH-USD" in made.stdout
    assert "its numbers are at $.data.last, $.data.tiny" in made.stderr
    assert "\x1b" not in made.stdout + made.stderr
    tried = oracle("try", "price.json", *PAIR, "--expect", "2900")
    assert tried.returncode == 0, tried
    assert tried.stdout.startswith("Ether in US dollars: 3,000.12, number with 8 decimals, 1 of 1 page\n")
    assert site.requests[-1].query == {"pair": "ETH-USD"}
    assert_one_line_error(oracle("new", URL), 2, "price.json exists")


def test_new_asks_nothing_of_a_script_and_keeps_a_tiny_price(oracle):
    assert oracle("new", URL, *PAIR, "--path", "$.data.tiny", "-o", "tiny.json").returncode == 0
    result = json.loads(oracle("try", "tiny.json", *PAIR, "--json").stdout)
    assert (result["value"], result["decimals"]) == ("150000000000", 18)


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "answers", "code", "message"),
    [
        ((URL, *PAIR), "", 2, "pass --path"),
        ((URL, *PAIR), "1\n\n\n", 1, "nothing was written"),
        ((URL, "--path", "$.id"), "", 2, "pair is missing"),
        ((URL, *PAIR, "--path", "$.id"), "", 1, "1 warning"),
        ((URL, *PAIR, "--path", "$.data.tiny", "--decimals", "2"), "", 1, "1 warning"),
        ((URL, *PAIR, "--path", "$.data.last", "--expect", "30"), "", 1, "1 warning"),
        ((URL, *PAIR, "--path", "$.data"), "", 1, "is an object"),
        (("https://api.test/gone",), "", 1, "status 404"),
        (("http://api.test/price",), "", 2, "--private"),
    ],
)
def test_new_writes_no_doubtful_source(oracle, monkeypatch, words, answers, code, message):
    monkeypatch.setattr("sys.stdin", io.StringIO(answers))
    assert_one_line_error(oracle("new", *words), code, message)
    assert not list(Path().glob("*.json"))


def test_new_and_try_fail_on_a_stale_page(oracle, site):
    site.clock = lambda: 1_000_000_000
    new = ("new", URL, *PAIR, "--path", "$.data.last")
    outcomes = [oracle(*new), oracle(*new, "--force"), oracle("try", "price.json", *PAIR)]
    assert [each.returncode for each in outcomes] == [1, 0, 1]
    assert all("page 1 is stale" in each.stderr for each in outcomes)


def test_options_map_a_host_and_name_its_root(oracle, monkeypatch, site):
    for name in site.environment:
        monkeypatch.delenv(name)
    Source(URL, path="$.data.last").save("price.json")
    mapped = ("try", "price.json", *PAIR, "--host", f"api.test={site.hosts['api.test']}")
    assert_one_line_error(oracle(*mapped), 1, "certificate")
    assert oracle(*mapped, "--root", site.roots).returncode == 0


def test_a_private_api_needs_the_flag(oracle, tmp_path):
    with HttpsServer(tmp_path, tls=False) as own:
        own.pages["/price"] = {"last": 5}
        assert (
            oracle("new", f"http://127.0.0.1:{own.port}/price", "--path", "$.last", "--private").returncode
            == 0
        )
        own.requests.clear()
        assert_one_line_error(oracle("try", "price.json"), 1, "--private")
        assert not own.requests


@pytest.mark.long
def test_publish_spends_money_once_and_only_after_the_check(oracle):
    source = Source(URL, path="$.id")
    source.save("id.json")
    with noria_dev() as dev:
        publish = partial(oracle, "publish", "id.json", "--node", dev.url)
        start = rpc(dev.url, "eth_blockNumber")
        assert_one_line_error(publish("--force"), 2, "pair is missing")
        assert_one_line_error(publish(*PAIR), 1, "1 warning")
        assert rpc(dev.url, "eth_blockNumber") == start
        assert publish(*PAIR, "--force").stdout == source.name + "\n"
        block = rpc(dev.url, "eth_getBlockByNumber", "latest", True)
        assert source.document.data.hex() in block["transactions"][-1]["input"]
        assert publish(*PAIR, "--force").stdout == source.name + "\n"
        assert rpc(dev.url, "eth_blockNumber") == block["number"]


async def test_try_here_works_beside_a_running_loop():
    source = Source(URL, path="$.data.last")
    assert str(source.try_here(pair="ETH-USD")) == "3000.12"
    with pytest.raises(InvalidArguments, match="pair is missing"):
        source.try_here()
    with pytest.raises(SourceFailed, match="finds nothing"):
        Source(URL, path="$.last").try_here(pair=1)


def test_a_changing_text_is_reported(site):
    counter = itertools.count()
    site.pages["/flight"] = lambda request: {"state": "landed", "note": f"as of 12:0{next(counter)}"}
    with pytest.warns(SourceWarning, match="first at byte 10"):
        Source(site.url("/flight"), path="$.note", returns="text").try_here()
    assert Source(site.url("/flight"), path="$.state", returns="text").try_here() == "landed"


def corrected(celsius, city, step=STEP):
    return celsius + step * math.floor(OFFSETS[CITY.match(city)[0]])


@pytest.mark.slow
def test_a_function_brings_its_imports_constants_and_helpers(site):
    python_runtime()
    key = "hours"

    def typical(pages: HttpsServer, city):
        return average(corrected(hour, city) for hour in pages[0].json()[key])

    site.pages["/weather"] = {"hours": [21.1, 21.3]}
    source = Source("https://api.test/weather?city={city}", function=typical, decimals=1)
    source.save("weather.json")
    assert Source.load("weather.json").name == source.name
    assert source.try_here(city="Berlin") == Decimal("21.3")


def test_a_function_that_cannot_be_published_is_refused():
    def foreign(pages):
        return pytest.approx(1)

    with pytest.raises(InvalidSource, match="pytest cannot be part"):
        Source(URL, function=foreign)
    with pytest.raises(InvalidSource, match="with def"):
        Source(URL, function=lambda pages: 1)
