"""A real panel, the stand-in of a development chain and a trial read the same websites."""

import itertools
import json
import time
from contextlib import suppress

import pytest
from structlog.testing import capture_logs

from noria.oracle import rehearsal
from noria.oracle.fetching.page import Page
from noria.oracle.hub.events import Answered
from noria.oracle.observer_sandbox import Declined
from noria.oracle.sources.doubts import Concern
from noria.oracle.sources.trial import SourceFailed, run_trial
from tests.client.runtime import python_runtime
from tests.node.dev.oracle_developer import NAME, RAIN, dev, number, page_source, site, start  # noqa: F401
from tests.oracle.https import Reply
from tests.oracle.panel.network import PRICE, WORD, panel_network
from tests.oracle.sources.making import with_function
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long
EXPIRED = (b"", b"expired")
NO_PAGE = (b"", b"too few pages gave a value")

# Whether the source is a text, the site's status and value for its nth fetch, the callback, and the trial.
SITES = {
    "steady text": (True, lambda n: (200, "wet"), (b"wet", b""), []),
    "counting text": (True, lambda n: (200, f"wet {n}"), EXPIRED, [Concern.CHANGING]),
    "two servers": (True, lambda n: (200, "ab"[n % 2]), EXPIRED, [Concern.CHANGING]),
    "number within the spread": (False, lambda n: (200, 1_000 + (n == 1)), (number(1_000), b""), []),
    "number beyond the spread": (False, lambda n: (200, 100 * (n + 1)), EXPIRED, [Concern.QUORUM]),
    "half of the members fail": (False, lambda n: (500 if n % 2 else 200, 7), EXPIRED, [Concern.QUORUM]),
    "down": (False, lambda n: (500, 7), NO_PAGE, None),
}


def serve(site, behaviour):  # noqa: F811
    count = itertools.count()

    def page(request):
        status, value = behaviour(next(count))
        return Reply(json.dumps({"value": value}).encode(), status)

    site.pages["/Leeds"] = page


@pytest.mark.parametrize("name", SITES)
async def test_the_stand_in_and_a_trial(dev, site, name, monkeypatch):  # noqa: F811
    # The test's site stands for a public one.
    monkeypatch.setattr("noria.node.dev.oracle.StandIn._has_mapped_host", lambda *_: False)
    is_text, behaviour, callback, concerns = SITES[name]
    source = NAME if is_text else RAIN
    serve(site, behaviour)
    await dev.ask(source=source)
    assert (await dev.results(), await dev.failed_transactions()) == ([callback], [])
    serve(site, behaviour)
    found = None
    with suppress(SourceFailed):
        found = [each.concern for each in (await run_trial(source, b"city=Leeds", site.settings())).warnings]
    assert found == concerns


@pytest.mark.parametrize(
    ("name", "first"),
    [
        ("counting text", b"wet 0"),
        ("number beyond the spread", number(100)),
        ("half of the members fail", number(7)),
    ],
    ids=["text", "number", "error"],
)
async def test_a_mapped_host_that_changes_gives_its_first_value(dev, site, name, first):  # noqa: F811
    is_text, behaviour, _, _ = SITES[name]
    serve(site, behaviour)
    with capture_logs() as logs:
        await dev.ask(source=NAME if is_text else RAIN)
        assert await dev.results() == [(first, b"")]
    assert "first_value_used" in [each["event"] for each in logs]


async def test_a_site_that_allows_this_machine_one_request_still_gives_its_value(dev, site):  # noqa: F811
    serve(site, lambda n: (429 if n % 2 else 200, 7))
    await dev.ask()
    trial = await run_trial(RAIN, b"city=Leeds", site.settings())
    assert (await dev.results(), trial.warnings, len(site.requests)) == ([(number(7), b"")], [], 4)


@pytest.mark.parametrize(("status", "callback", "fetches"), [(200, (number(1), b""), 2), (500, NO_PAGE, 1)])
async def test_a_mock_that_counts_gives_its_first_reply(dev, site, monkeypatch, status, callback, fetches):  # noqa: F811
    monkeypatch.setattr(rehearsal, "TEXT_PAUSE_SECONDS", 3_600)  # A number does not wait.
    serve(site, lambda n: (200 if n else status, n + 1))
    await dev.ask()
    assert (await dev.results(), len(site.requests)) == ([callback], fetches)


def test_a_real_panel_gives_the_same_callbacks(tmp_path):
    async def callbacks():
        found = {}
        async with panel_network(tmp_path, 4) as net:
            for name, (is_text, behaviour, _, _) in SITES.items():

                async def fetch(url, headers, behaviour=behaviour, count=itertools.count()):  # noqa: B008
                    status, value = behaviour(next(count))
                    return Page(url, status, 0, bytes(32), json.dumps({"last": value}).encode())

                for member in net.members:
                    member._fetch = fetch
                request = await net.ask(WORD if is_text else PRICE)
                found[name] = EXPIRED
                for _ in range(8):  # 80 s cover the last try.
                    await net.blocks(5)
                    if answers := [each for each in await net.events(Answered) if each.id == request.id]:
                        found[name] = answers[0].answer, answers[0].error
                        break
        assert found == {name: callback for name, (_, _, callback, _) in SITES.items()}

    run_virtually(callbacks())


async def test_a_text_with_the_time_in_seconds_expires(site, monkeypatch):  # noqa: F811
    monkeypatch.setattr(rehearsal, "TEXT_PAUSE_SECONDS", 1.1)
    site.pages["/Leeds"] = lambda request: {"value": f"wet at {int(time.time())}"}
    async with rehearsal.Rehearsal(site.settings()) as panel:
        assert (await panel.round(NAME, b"city=Leeds", 0)).quorum_warning.concern is Concern.CHANGING


async def test_a_function_that_needs_more_time_than_reporters_give(site, monkeypatch):  # noqa: F811
    python_runtime()
    monkeypatch.setattr("noria.oracle.observer_sandbox.allowed_seconds", lambda fuel: -1)
    monkeypatch.setattr("noria.oracle.computations.metering.POLL_SECONDS", 0)
    source = with_function("def f(pages): return 7", get=[{"url": "https://api.test/{city}"}])
    trial = await run_trial(source, b"city=Leeds", site.settings())
    assert (trial.reading.number, [each.concern for each in trial.warnings]) == (7 * 10**8, [Concern.SLOW])
    async with rehearsal.Rehearsal(site.settings()) as panel:
        with pytest.raises(Declined, match="processor time"):
            await panel.round(source, b"city=Leeds", 0)
