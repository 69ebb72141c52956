"""Each warning has its own consent, and only the consent to a secret publishes one."""

import json
import time
from functools import partial
from pathlib import Path

import pytest

from noria import Source
from noria.cli.oracle.loading import load_source
from noria.oracle.client.source import SourceWarning
from noria.oracle.sources.checks import averaged
from noria.oracle.sources.document import InvalidSource
from noria.oracle.sources.trial import exposed_secrets, outside_calls
from tests.cli.command import assert_one_line_error, noria_dev, noria_here, rpc
from tests.client.runtime import python_runtime
from tests.oracle.https import HttpsServer
from tests.oracle.sources.making import observed, with_function, with_paths

KEY = "k3y-0f-my-0wn-4cc0unt"


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with HttpsServer(tmp_path) as site:
        site.pages["/flight"] = {"date": "2020-01-01", "delay": 143}
        site.pages["/match"] = {"winner": 133604, "updated": int(time.time())}
        for name, value in site.environment.items():
            monkeypatch.setenv(name, value)
        yield site


@pytest.fixture
def oracle(site, capsys):
    return partial(noria_here, capsys, "oracle")


@pytest.mark.long
def test_only_the_consent_to_a_secret_publishes_it(oracle, site):
    """Attack: a source's author publishes a key while accepting another warning.

    Each warning has its own consent. The checks are heuristics, and can miss a key.
    """
    Source(site.url(f"/flight?access_key={KEY}"), path="$.delay").save("delay.json")
    Source(*[site.url("/match")] * 3, path="$.winner", decimals=0).save("winner.json")
    Path("model.py").write_text(f"API_KEY = '{KEY}'\ndef f(x: int) -> int: return x")
    python_runtime()
    with noria_dev() as dev:

        def publish(*words):
            return oracle("publish", *words, "--node", dev.url)

        def is_public(text):
            count = int(rpc(dev.url, "eth_blockNumber"), 16) + 1
            blocks = [rpc(dev.url, "eth_getBlockByNumber", hex(number), True) for number in range(count)]
            return text.encode().hex() in json.dumps(blocks)

        refused = publish("delay.json")
        assert_one_line_error(refused, 1, "2 warnings")
        assert "--accept stale" in refused.stderr
        assert "--force" not in refused.stderr
        assert_one_line_error(publish("delay.json", "--accept", "stale"), 1, "1 warning")
        for words in (["delay.json", "--force"], ["model.py:f"], ["model.py:f", "--force"], ["winner.json"]):
            refused = publish(*words)
            assert_one_line_error(refused, 1)
            assert f"--accept {'average' if 'winner.json' in words else 'secret'}" in refused.stderr
        assert (is_public(KEY), is_public("winner")) == (False, False)
        assert publish("winner.json", "--accept", "average").returncode == 0
        assert publish("delay.json", "--accept", "stale", "--accept", "secret").returncode == 0
        assert (is_public(KEY), is_public("winner")) == (True, True)


def test_three_pages_of_team_ids_bring_a_warning(oracle, site):
    Source(*[site.url("/match")] * 3, path="$.winner", decimals=0).save("winner.json")
    tried = oracle("try", "winner.json")
    assert (tried.returncode, '"int256"' in tried.stderr) == (1, True)
    assert "warning" not in oracle("try", "winner.json", "--accept", "average").stderr
    with pytest.warns(SourceWarning, match=r'accept=\["average"\]'):
        Source.load("winner.json").try_here()
    assert Source.load("winner.json", accept=["average"]).try_here() == 133604
    with pytest.raises(InvalidSource, match="stale"):
        Source.load("winner.json", accept=["all"])


@pytest.mark.parametrize(("key", "count", "warnings"), [("teamId", 2, 1), ("teamId", 1, 0), ("price", 2, 0)])
def test_an_id_is_averaged_with_decimals_too(key, count, warnings):
    source = with_paths(*[f"$.{key}"] * count)
    assert len(averaged(source, observed(source, *[{key: 133604}] * count))) == warnings


def test_a_computation_is_checked_too(tmp_path):
    code = "import datetime\ndef f(api_key: str, key: str) -> int: return datetime.date.today().day"
    (tmp_path / "age.py").write_text(code)
    source = load_source(f"{tmp_path}/age.py:f")
    assert [each.partition(" looks")[0] for each in exposed_secrets(source)] == ["the argument api_key"]


@pytest.mark.parametrize(
    ("tail", "line", "warns"),
    [
        ("p?app_id=1", "", True),
        (f"v3/{'9a' * 16}/latest", "", True),
        ("p", f"MINE = 'ghp_{'a' * 36}'", True),
        (f"v3/0x{'9a' * 20}", "", False),
        ("v1/historicalexchangerates/2026", "", False),
        ("p", f"# API_KEY = '{KEY}'", True),
        ("p", "PASSWORD: str = 'hunter'", True),
        ("p", f"HEADERS = {{'Authorization': 'Bearer {KEY}'}}", True),
        ("p", f"URL = 'https://api.test/?apikey={KEY}&x=1'", True),
        ("p?team_id=1", "KEY = 'temperature_2m_max'; sort_key = 'updated'", False),
        ("p", f"PUBLIC_KEY = '{KEY}'; TOKEN = '0x{'12' * 20}'", False),
        ("p", "KEY = 'price'; token = 'USDC'; API_KEY = 'x-api-key'", False),
        ("p", "TOKEN = 'EPjFWdd5AufqSSqeM2qN1xzybapC8G4wEGGkZwyTDt1v'", False),
        ("p", "row_key = '123e4567-e89b-12d3-a456-426614174000'", False),
        ("p?steam_app_id=730", "APP_ID = '1245620'", False),
        ("p", "API_KEY = os.environ['API_KEY']", False),
    ],
)
def test_secrets_in_urls_and_code(tail, line, warns):
    found = exposed_secrets(with_function(f"{line}\ndef f(pages): return 1", tail=tail))
    assert (len(found), KEY in str(found)) == (warns, False)


def test_a_trial_fetches_only_the_sources_own_url(oracle, site):
    path = "/v1/123e4567-e89b-12d3-a456-426614174000/rate"
    site.pages[path] = {"rate": 5}
    Source(site.url(path), path="$.rate").save("rate.json")
    assert (oracle("try", "rate.json").returncode, len(site.requests)) == (0, 2)


def test_new_does_not_send_a_private_text_on_to_publish(oracle, site):
    made = oracle("new", site.url("/match"), "--path", "$.winner", "--text", "--private")
    assert (made.returncode, "publish" in made.stdout, "gateway" in made.stdout) == (0, False, True)


@pytest.mark.parametrize(("argument", "warns"), [("f'https://api.test/{x}'", True), ("x", False)])
def test_pandas_can_reach_the_network(tmp_path, argument, warns):
    code = f"import pandas as pd\ndef f(x: str) -> int: return len(pd.read_json({argument}))"
    (tmp_path / "api.py").write_text(code)
    assert len(outside_calls(load_source(f"{tmp_path}/api.py:f"))) == warns
