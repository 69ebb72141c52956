"""A firm's API key stays on its machine, and its feed takes exactly the pages that are fresh enough."""

import asyncio
import time
from functools import partial
from pathlib import Path

import pytest

from noria.cli.oracle.consent import SourceUse
from noria.cli.oracle.source_options import CheckOptions
from noria.cli.oracle.trial import check_source
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.errors import NoFreshValue
from noria.oracle.client.serving import FeedSigner
from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import Page
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.document import build_source
from noria.oracle.sources.file import read_source
from noria.oracle.sources.trial import SourceFailed, exposed_secrets
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.errors import OperationError
from noria.primitives.types import ZERO_HASH
from tests.cli.command import assert_one_line_error, noria_here
from tests.oracle.https import PATIENCE, HttpsServer, Reply
from tests.oracle.sources.making import FIELDS, with_paths

KEY = "hush4c1e9b07a2d85f36"
URL = "https://api.test/price"


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(Fetcher.__init__.__kwdefaults__, "timeout_seconds", PATIENCE)
    with HttpsServer(tmp_path) as site:
        site.pages["/price"] = site.pages[f"/price/{KEY}"] = {"last": 5}
        for name, value in site.environment.items():
            monkeypatch.setenv(name, value)
        yield site


@pytest.fixture
def new(site, capsys):
    return partial(noria_here, capsys, "oracle", "new", "--path", "$.last")


def first_check(**options):
    """Check a source as `serve` does before it opens the feed."""
    source = build_source({**FIELDS, "get": [{"url": f"{URL}?key={KEY}", "path": "$.last"}]})
    return asyncio.run(check_source(source, b"", CheckOptions(**options), SourceUse.KEEP))


def test_a_private_source_shows_neither_key_nor_host(new):
    assert new(f"{URL}/{KEY}", "--private").returncode == 0
    (file,) = Path().glob("*.json")
    assert (read_source(file).title, file.stat().st_mode & 0o077) == ("price", 0)


def test_two_values_of_one_endpoint_get_different_titles(new):
    for metal in ("gold", "tin"):
        assert new(f"{URL}?metal={metal}", "-o", f"{metal}.json").returncode == 0
    assert read_source(Path("gold.json")).title != read_source(Path("tin.json")).title


@pytest.mark.parametrize(("origin", "shown"), [("https://new.test", "https://new.test/…"), ("", "/…")])
def test_a_redirect_does_not_put_the_key_in_the_log(site, origin, shown):
    site.pages["/price"] = Reply("", status=301, headers={"Location": f"{origin}/{KEY}?key={KEY}"})
    with pytest.raises(SourceFailed, match=f"moved to {shown}") as failure:
        first_check()
    assert KEY not in str(failure.value)


def test_a_key_in_an_argument_of_a_public_source_is_reported(new):
    outcome = new(URL + "/{apikey}", "--arg", f"apikey={KEY}")
    assert_one_line_error(outcome, 1, "1 warning")
    assert "argument apikey looks like a secret" in outcome.stderr


@pytest.mark.parametrize(
    ("query", "warnings"), [(f"token={KEY}", 1), ("accessToken=a", 1), ("token=0x" + "12" * 20, 0)]
)
def test_a_token_is_a_secret_unless_it_is_a_coin(query, warnings):
    assert len(exposed_secrets(with_paths("$", tail=f"price?{query}"))) == warnings


def test_accepting_old_pages_keeps_the_other_checks(site):
    site.pages["/price"] = {"last": 5, "date": "2020-01-01"}
    assert first_check(accept=["stale"]).number == 5 * 10**8
    site.pages["/price"] = {"last": 0, "date": "2020-01-01"}
    with pytest.raises(OperationError, match="1 warning"):
        first_check(accept=["stale"])


async def signed(world, *pages):
    """Report once for a feed whose values expire after two minutes. Each page gives its unusual fields."""

    async def fetch(url, headers):
        usual = {"url": url, "status": 200, "date": 0, "certificate": bytes(32), "content": b'{"p": 5}'}
        return Page(**usual | pages[source.urls(b"", 0).index(url)])

    account, source = OracleAccount(world.access, world.key, print), with_paths(*["$.p"] * len(pages))
    feed = FeedDefinition(ZERO_HASH, b"Tin", FeedTerms(10, 60, 50, 120, decimals=8), (account.address,))
    await account.open(feed)
    return await FeedSigner(account, feed, source, b"", fetch, FunctionSandbox()).step()


@pytest.mark.long
async def test_a_value_beyond_the_maximum_age_is_not_signed_as_new(world):
    then = int(time.time()) - 200
    for page in ({"date": then}, {"content": b'{"p": 5, "updated": %d}' % then}):
        with pytest.raises(NoFreshValue, match="stale"):
            await signed(world, page)


@pytest.mark.long
async def test_a_cached_error_page_does_not_stop_the_other_pages(world):
    assert (await signed(world, {}, {}, {"status": 404, "age": 900})).value == 5 * 10**8
