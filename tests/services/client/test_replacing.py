"""An update or a restore lets no further visitor or host in, and drops no confirmed write."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.owner import HostsFailed, Survey
from noria.hosting.client.terms import Terms
from noria.hosting.version import CHUNK_BYTES
from noria.services.client import hosted_service
from noria.services.client.hosts import Standing
from noria.services.client.packing import with_settings
from noria.services.messages import ServiceStatus
from noria.services.settings import ServiceSettings
from noria.work.files.manifest import Folder

A, B, C = HOSTS = [bytes([number]) * 20 for number in range(1, 4)]


def led_by(leader):
    return SimpleNamespace(hosts=HOSTS, allowed=HOSTS, price=1, term=SimpleNamespace(members=(leader,)))


@pytest.fixture
def hosted(monkeypatch):
    """An open application whose hosts are silent."""
    monkeypatch.setattr(hosted_service, "ServiceHosts", lambda *_: AsyncMock())
    hosted = AsyncMock(report=Mock(), owner=Mock())
    hosted.lease.find_open.return_value = led_by(A)
    hosted.check_update.return_value = Survey({}, dict.fromkeys(HOSTS, "silent"), None, None)
    return hosted


async def test_an_update_does_not_guess_the_visitors(hosted):
    with pytest.raises(HostsFailed, match="who may visit"):
        await hosted_service.HostedService(hosted).deploy(Mock(), Terms(), print)
    hosted.install.assert_not_called()


async def test_a_restore_keeps_the_named_miners_and_does_not_guess_the_visitors(hosted, monkeypatch):
    async def consenting(_hosts, _settings, _foreign, named, _seated):
        return named or [*HOSTS, bytes(20)]

    monkeypatch.setattr(hosted_service, "consenting", consenting)
    monkeypatch.setattr(hosted_service, "await_port", AsyncMock(return_value=None))
    public = ServiceSettings(("python", "app.py"), "3.12", visitors="public")
    version, chunks = with_settings(Folder([], CHUNK_BYTES, bytes(32)), {}, public)
    backup = SimpleNamespace(version=version, chunks=chunks, state=None)
    await hosted_service.HostedService(hosted).restore(backup, Terms(), print, force=True)
    assert hosted.redraw.call_args.args[2] == HOSTS
    version, chunks, *_ = hosted.install.call_args.args
    assert ServiceSettings.of(version, chunks.__getitem__).visitors == "owner"


async def test_a_host_that_takes_over_during_a_slow_backup_is_stopped_too(hosted, monkeypatch):
    monkeypatch.setattr(hosted_service, "RENEWAL_SECONDS", 0)
    service = hosted_service.HostedService(hosted)
    answers = dict.fromkeys(HOSTS, ServiceStatus("running"))
    stops = asyncio.Queue()
    service._hosts.standing.return_value = Standing(led_by(A), answers, {})
    service._hosts.take_copy.side_effect = lambda *stop: stops.put_nowait(stop)

    async def close(force):
        service._hosts.standing.return_value = Standing(led_by(B), answers, {})
        return [await asyncio.wait_for(stops.get(), 10) for _ in range(2)]

    hosted.close = close
    assert await service.close() == [(A, 600), (B, 600)]


@pytest.mark.parametrize(("later", "saved"), [("old", ["old"]), ("new", ["old", "new"])])
async def test_a_restore_also_saves_what_was_written_during_its_backup(later, saved, monkeypatch):
    monkeypatch.setattr("noria.hosting.client.hosted_app.Lease", lambda *_: AsyncMock())
    hosted = HostedApp(None, None, None, "dash", print)
    owner = AsyncMock()
    owner.survey.side_effect = [SimpleNamespace(is_blank=False, roots=each) for each in ("old", later)]
    owner.backup.side_effect = lambda survey: survey.roots
    hosted.owner = lambda _: owner
    files = []
    hosted.save_here = files.append
    await hosted.redraw(led_by(A), Terms(), HOSTS, force=False)
    assert files == saved
    hosted.lease.reset.assert_awaited_once()
