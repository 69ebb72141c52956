from pathlib import Path

import pytest

from tests.conftest import PEERS
from tests.pages.browser import CHROMIUM, chromium


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    if CHROMIUM is None:
        pytest.skip("Chromium is not installed (Debian: apt install chromium)")
    with chromium(tmp_path_factory.mktemp("profile")) as running:
        yield running


@pytest.fixture
def tab(browser):
    """A tab whose pages must raise no exception and break no security policy."""
    with browser.tab() as opened:
        for domain in ("Runtime", "Log", "Page"):
            opened.send(f"{domain}.enable")
        opened.send(
            "Page.addScriptToEvaluateOnNewDocument", source=Path(__file__).with_name("tap.js").read_text()
        )
        yield opened
        opened.run("0")
        assert opened.events("Runtime.exceptionThrown") == []
        assert [
            each for each in opened.events("Log.entryAdded") if each["entry"]["source"] == "security"
        ] == []


@pytest.fixture(scope="session")
def axe():
    path = PEERS / "axe-core" / "axe.min.js"
    if not path.exists():
        pytest.skip("axe-core is not installed: make peers")
    return path
