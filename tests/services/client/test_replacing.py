"""An update or a restore lets no further visitor or host in, and drops no confirmed write."""

import asyncio
from types import SimpleNamespace
from unittest.mock import DEFAULT, AsyncMock, Mock

import pytest

from noria.hosting.client.hosted_app import HostedApp, Installed
from noria.hosting.client.owner import HostsFailed, Survey
from noria.hosting.client.terms import Terms
from noria.hosting.hub.views import State
from noria.hosting.version import CHUNK_BYTES
from noria.primitives.errors import OperationError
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
    hosted = AsyncMock(report=Mock(), owner=Mock(return_value=AsyncMock()))
    hosted.owner().hidden.return_value = []
    hosted.install.return_value = Installed(None, 1, 3, None, 0, [])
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
    monkeypatch.setattr(hosted_service, "await_serving", AsyncMock(return_value=None))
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

    async def close(force, flush):
        service._hosts.standing.return_value = Standing(led_by(B), answers, {})
        return [await asyncio.wait_for(stops.get(), 10) for _ in range(2)]

    hosted.close = close
    assert await service.close() == [(A, 600), (B, 600)]


async def test_closing_ends_if_the_running_host_dies_during_the_backup(hosted):
    service = hosted_service.HostedService(hosted)
    running = ServiceStatus("running")
    service._hosts.standing.return_value = Standing(led_by(A), dict.fromkeys(HOSTS, running), {})
    service._hosts.take_copy.return_value = ""

    async def close(force, flush):
        service._hosts.standing.return_value = Standing(led_by(A), {B: running, C: running}, {})
        await flush()

    hosted.close = close
    with pytest.raises(OperationError, match="no fresh copy"):
        await service.close()


async def test_data_that_is_set_aside_during_the_backup_is_saved_once(hosted):
    service = hosted_service.HostedService(hosted)
    answers = {A: ServiceStatus("running"), B: ServiceStatus("standby", left_at=5)}
    service._hosts.standing.return_value = Standing(led_by(A), answers, {})
    service._hosts.take_copy.return_value = ""
    service._save_set_aside = AsyncMock()

    async def close(force, flush):
        answers[C] = ServiceStatus("standby", left_at=9)
        await flush()

    hosted.close = close
    await service.close()
    assert [call.args[1] for call in service._save_set_aside.call_args_list] == [B, C]


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize(("later", "saved"), [("old", ["old"]), ("new", ["old", "new"])])
async def test_what_was_written_during_the_backup_is_saved_too(closes, later, saved, monkeypatch):
    monkeypatch.setattr("noria.hosting.client.hosted_app.Lease", lambda *_: AsyncMock())
    access = Mock(head=AsyncMock(return_value=SimpleNamespace(number=9)))
    access.facts.number.return_value = 1
    hosted = HostedApp(access, None, None, "dash", print)
    hosted.lease.read.return_value.state = State.OPEN
    hosted.lease.close.return_value.closing_block = 1
    owner = AsyncMock()
    owner.survey.return_value = SimpleNamespace(is_blank=False, roots="old")
    owner.backup.side_effect = lambda survey: survey.roots
    hosted.owner = lambda _: owner
    files = []
    hosted.save_here = files.append
    transaction = hosted.lease.close if closes else hosted.lease.reset

    def transact(*_):
        assert files == saved
        return DEFAULT

    transaction.side_effect = transact

    async def flush():
        owner.survey.return_value = SimpleNamespace(is_blank=False, roots=later)

    if closes:
        await hosted.close(flush=flush)
    else:
        await hosted.redraw(led_by(A), Terms(), HOSTS, force=False, flush=flush)
    assert files == saved
    transaction.assert_awaited_once()
