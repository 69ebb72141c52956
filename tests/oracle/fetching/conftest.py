"""A site with one page, and a fetcher that knows only this site."""

import pytest

from noria.oracle.fetching import rates
from tests.oracle.https import HttpsServer


@pytest.fixture
def site(tmp_path):
    with HttpsServer(tmp_path, ("api.test", "www.api.test", "otherapi.test")) as site:
        site.pages["/price"] = "3000.12"
        yield site


@pytest.fixture
async def fetcher(site):
    async with site.fetcher() as fetcher:
        yield fetcher


@pytest.fixture
def one_second(monkeypatch):
    """The current second never ends, and no fetch waits for the next."""
    monkeypatch.setattr(rates, "WINDOW_SECONDS", 10**6)
    wait = rates.RateLimit.wait
    monkeypatch.setattr(
        rates.RateLimit, "wait", lambda self, keys, priority, _: wait(self, keys, priority, 0)
    )
