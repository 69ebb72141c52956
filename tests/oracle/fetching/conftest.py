"""A site with one page, and a fetcher that knows only this site."""

import pytest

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
