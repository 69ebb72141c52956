"""When an update counts as failed, and what its last words say."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import ChainAccessError
from noria.hosting.client.hosted_app import InstalledVersion
from noria.hosting.client.owner import HostsFailed
from noria.hosting.client.surveys import BaseVersion
from noria.hosting.http_messages import HttpError
from noria.hosting.services.client import hosted_service, starting
from noria.hosting.services.client.hosts import ServiceState
from noria.hosting.services.client.starting import StartupFailure, await_serving
from noria.hosting.services.messages import ServiceStatus
from noria.hosting.services.settings import ServiceSettings
from noria.primitives.errors import OperationError
from noria.work.files.manifest import Entry, Folder

LEADER = bytes(20)
APP = SimpleNamespace(is_frozen=False, lease=bytes(32), term=SimpleNamespace(members=(LEADER,)))
BROKEN = StartupFailure("it has ended", is_own=True)
UNHEALTHY = StartupFailure("GET /health gets the status 500", is_own=True, answers=True)
UNKNOWN = StartupFailure("the running host gives no answer", is_own=False)
SILENT = StartupFailure("it has not answered", is_own=True, is_silent=True)
PROMPT = {"has_served": True}
NO_ANSWER = HttpError(502, "no response")


def standing(phase="running", **fields):
    return ServiceState(APP, {LEADER: ServiceStatus(phase, version=2, **fields)}, {})


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Each look at the hosts takes 4 s."""
    times = iter(range(0, 10_000, 4))
    monkeypatch.setattr(starting, "time", SimpleNamespace(monotonic=lambda: next(times)))
    monkeypatch.setattr(starting, "PAUSE_SECONDS", 0)


async def outcome(replies, check="/health", **fields):
    hosts = Mock(standing=AsyncMock(return_value=standing(**fields)))
    return await await_serving(hosts, 2, AsyncMock(side_effect=replies), check, Mock())


async def test_the_check_demands_a_status_below_400_and_waits_for_a_server_that_loads():
    assert await outcome([302]) is None
    assert await outcome([NO_ANSWER, *[503] * 40, 200]) is None
    assert await outcome([500] * 3) == UNHEALTHY
    assert (await outcome([400] * 3)).answers
    assert (await outcome([503] * 45)).answers
    assert await outcome([NO_ANSWER] * 45) == StartupFailure("GET /health gets no HTTP answer", is_own=True)


async def test_a_check_that_does_not_reach_the_server_blames_no_version():
    assert not (await outcome([HttpError(503, "No host runs it now")] * 45)).is_own
    assert not (await outcome([ChainAccessError("the node is gone")])).is_own


async def test_without_a_check_the_owner_sends_no_request():
    assert await outcome([], check="") is None


async def test_a_server_that_ignores_the_probe_is_silent_unless_it_passes_the_check():
    assert (await outcome([], check="", is_slow=True)).is_silent
    assert not (await outcome([], check="", is_slow=True, restarts=2)).is_silent
    assert await outcome([], check="", is_slow=True, port=8000) is None
    assert await outcome([200], is_slow=True) is None
    assert not (await outcome([NO_ANSWER] * 45, is_slow=True)).is_silent


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "failures", "back", "words"),
    [
        (
            {},
            [BROKEN, None],
            None,
            "2 does not serve: it has ended. The previous code serves again as version 3",
        ),
        (
            {},
            [UNHEALTHY, None],
            None,
            "2 fails its check: .* serves again .* although there GET /health .* 404",
        ),
        ({}, [BROKEN, BROKEN], None, "installed again, but version 3 does not serve"),
        ({}, [BROKEN, UNKNOWN], None, "installed again, but version 3 is not known to serve"),
        ({}, [BROKEN], HostsFailed("silence"), "2 does not serve: .* It may still be installed"),
        ({}, [UNKNOWN], None, "2 is not known to serve: .* was not brought back"),
        ({"phase": "starting", "restarts": 2}, [BROKEN], None, "stays installed, so nothing serves"),
        ({"phase": "stopped", "stopped_until": 1}, [BROKEN, None], None, "previous code serves again"),
        ({"phase": "stopped"}, [UNHEALTHY], None, "stays installed, so visitors reach it"),
        (PROMPT, [SILENT, None], None, "serves again as version 3.* --version 2` installs it again"),
    ],
)
async def test_the_last_words_say_what_serves(before, failures, back, words, monkeypatch):
    with pytest.raises(OperationError, match=words):
        await update(monkeypatch, before, failures, back, check="/health")


@pytest.mark.parametrize(
    ("before", "keeps_silent"),
    [({}, False), (PROMPT | {"is_slow": True}, False), (PROMPT, True)],
    ids=["a predecessor that has not answered", "a slow predecessor", "a rollback"],
)
async def test_a_silent_version_that_may_only_be_slow_stays_with_a_warning(before, keeps_silent, monkeypatch):
    monkeypatch.setattr(hosted_service.HostedService, "_warn_of_hidden", AsyncMock())
    hosted = await update(monkeypatch, before, [SILENT], keeps_silent=keeps_silent)
    assert hosted.install.call_count == 1
    assert "version 2 has opened its port, but is not known to serve" in hosted.report.call_args[0][0]


@pytest.mark.long
@pytest.mark.parametrize("leader", [LEADER, bytes([1]) * 20], ids=["the same leader", "another"])
async def test_an_update_warns_of_a_takeover_that_happens_meanwhile(leader, monkeypatch):
    monkeypatch.setattr(hosted_service.HostedService, "_warn_of_hidden", AsyncMock())
    began = SimpleNamespace(lease=APP.lease, term=SimpleNamespace(members=(leader, LEADER)))
    hosted = await update(monkeypatch, {}, [None], began=began)
    warnings = [f"taken over from 0x{leader.hex()}" in call.args[0] for call in hosted.report.call_args_list]
    assert warnings == [True] * (leader != LEADER)


@pytest.mark.parametrize("state", [None, Folder([])], ids=["an update", "a restore"])
async def test_only_an_update_advises_replacing_the_files_that_the_server_has_changed(state, monkeypatch):
    monkeypatch.setattr(hosted_service, "hidden_files", AsyncMock(return_value=["db.json"]))
    hosted = await update(monkeypatch, {}, [None], state=state)
    warnings = ["db.json. To replace one" in call.args[0] for call in hosted.report.call_args_list]
    assert warnings == [True] * (state is None)


async def update(monkeypatch, before, failures, back=None, **options):
    monkeypatch.setattr(hosted_service, "ServiceHosts", lambda *_: AsyncMock())
    monkeypatch.setattr(hosted_service, "await_serving", AsyncMock(side_effect=failures))
    hosted = AsyncMock(report=Mock(), owner=Mock(return_value=AsyncMock()))
    hosted.owner().ask_all.return_value = {}, {}
    hosted.lease.read.return_value = APP
    installed = InstalledVersion(Mock(), 2, 3, None, 0, [])
    hosted.install.side_effect = [installed, back or replace(installed, version=3)]
    service = hosted_service.HostedService(hosted)
    service._hosts.standing.return_value = standing(**before)
    service._request = AsyncMock(return_value=404)
    settings = ServiceSettings(("serve",), "3.12")
    previous, new = (
        hosted_service.ServiceVersion(Folder([Entry(name, 0, ())]), {}, settings) for name in "ab"
    )
    await service._replace(previous, new, BaseVersion(), Mock(), **options)
    return hosted
