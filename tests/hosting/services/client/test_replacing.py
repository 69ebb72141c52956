"""An update or a restore lets no further visitor or host in, and drops no confirmed write."""

from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import DEFAULT, AsyncMock, Mock

import pytest

from noria.hosting.client import hosted_app
from noria.hosting.client.hosted_app import HostedApp, InstalledVersion
from noria.hosting.client.last_backups import NotSaved
from noria.hosting.client.owner import HostsFailed, StartFailed
from noria.hosting.client.surveys import BaseVersion, Survey
from noria.hosting.client.terms import Terms
from noria.hosting.heads import Certificate, Head, Roots
from noria.hosting.hub.views import State
from noria.hosting.messages import Status
from noria.hosting.services.client import hosted_service
from noria.hosting.services.client.hosted_service import HostedService, by_kind, close_any
from noria.hosting.services.client.packing import with_settings
from noria.hosting.services.messages import ServiceStatus
from noria.hosting.services.settings import ServiceSettings
from noria.hosting.version import CHUNK_BYTES, Update
from noria.primitives.errors import OperationError
from noria.work.files.manifest import Folder

A, B, C = HOSTS = [bytes([number]) * 20 for number in range(1, 4)]
LEASE = b"l" * 32
TERM = SimpleNamespace(members=HOSTS)
APP = SimpleNamespace(
    state=State.OPEN, draws=1, lease=LEASE, hosts=HOSTS, allowed=HOSTS, price=1, escrow=1, term=TERM
)
PUBLIC = ServiceSettings(("python", "app.py"), "3.12", visitors="public")
VERSION, CHUNKS = with_settings(Folder([], CHUNK_BYTES, bytes(32)), {}, PUBLIC)
BACKUP = SimpleNamespace(version=VERSION, chunks=CHUNKS, state=None, terms=None, update=Update(1, VERSION.id))


def survey(*answering, number=1, counter=1, is_native=True):
    """Each `counter` has another state."""
    update = Update(number, VERSION.id, is_native=is_native)
    roots = Roots(state=bytes([counter]) * 32, update=update.encode())
    confirmed = Certificate(Head(LEASE, tuple(HOSTS), counter=counter, roots=roots))
    answers = dict.fromkeys(answering, Status(b"", (), (), 0, 0))
    faults = {host: "silent" for host in HOSTS if host not in answers}
    return Survey(answers, faults, *((confirmed, update) if answers else (None, None)))


@pytest.fixture
def hosted(monkeypatch):
    """An open application whose hosts give the `surveys` in turn, and then repeat the last."""
    monkeypatch.setattr(hosted_app, "Lease", lambda *_: AsyncMock())
    monkeypatch.setattr(hosted_app, "PAUSE_SECONDS", 0)
    times = iter(range(0, 10_000, 10))
    monkeypatch.setattr(hosted_app, "time", SimpleNamespace(monotonic=lambda: next(times)))
    monkeypatch.setattr(hosted_service, "ServiceHosts", lambda *_: AsyncMock())
    monkeypatch.setattr(hosted_service, "check_seated", AsyncMock())
    monkeypatch.setattr(hosted_service, "await_serving", AsyncMock(return_value=None))
    access = Mock(head=AsyncMock(return_value=SimpleNamespace(number=9)))
    access.facts.number.return_value = 1
    lines = []
    hosted = HostedApp(access, None, None, "dash", lines.append)
    hosted.lines, hosted.files, hosted.surveys = lines, [], [survey()]
    hosted.lease.read.return_value = hosted.lease.find_open.return_value = APP
    hosted.lease.close.return_value.closing_block = 1
    owner = AsyncMock(versions=lambda _: [Update(1, bytes(32))])
    owner.survey.side_effect = lambda: hosted.surveys.pop(0) if hosted.surveys[1:] else hosted.surveys[0]
    owner.has_same_content.side_effect = lambda one, other: one.roots == other.roots
    owner.folder.return_value = VERSION
    owner.reader.return_value = CHUNKS.__getitem__
    owner.hidden.return_value = owner.variables.return_value = []
    owner.ask_all.return_value = {}, {}

    def backup(found):
        if not found.confirmed:
            raise HostsFailed("no host gives a backup")
        return found.confirmed.head.counter

    owner.backup.side_effect = backup
    hosted.owner = lambda _: owner
    hosted.save_here = hosted.files.append
    hosted.warn_of_variables = AsyncMock()
    hosted.await_final_draw = AsyncMock()
    hosted.install = AsyncMock(return_value=InstalledVersion(APP, 1, 3, None, 0, []))
    return hosted


def packed(_kept):
    return SimpleNamespace(
        version=VERSION,
        chunks=CHUNKS,
        settings=PUBLIC,
        visitors=None,
        gives_shell=False,
        foreign=(),
        binaries=(),
    )


def installed_visitors(hosted):
    version, chunks, *_ = hosted.install.call_args.args
    return ServiceSettings.of(version, chunks.__getitem__).visitors


def warnings(hosted):
    return [line for line in hosted.lines if line.startswith("warning")]


@pytest.mark.long
@pytest.mark.parametrize("answering", [(), (C,)], ids=["silence", "a lone host"])
@pytest.mark.parametrize(
    "command",
    [
        lambda hosted: HostedService(hosted).deploy(packed, Terms(), print),
        lambda hosted: HostedService(hosted).rollback(None, print),
        lambda hosted: HostedService(hosted).restore(BACKUP, Terms(), print),
        lambda hosted: HostedService(hosted).execute(["python", "job.py"], print),
        lambda hosted: hosted.deploy(Mock(), Terms(), print),
        lambda hosted: hosted.rollback(None, print),
    ],
    ids=["deploy", "rollback", "restore", "exec", "sandboxed deploy", "sandboxed rollback"],
)
async def test_no_decision_rests_on_fewer_than_two_hosts(hosted, command, answering):
    hosted.surveys = [survey(*answering)]
    with pytest.raises(HostsFailed, match=r"too few hosts answer.*nothing has changed"):
        await command(hosted)
    hosted.install.assert_not_called()
    hosted.lease.reset.assert_not_called()


async def test_an_update_outlasts_a_stall_and_names_the_version_that_two_hosts_have_told(hosted):
    hosted.surveys = [survey(C, number=1), survey(A, C, number=2)]
    service = HostedService(hosted)
    service._hosts.standing.return_value = Mock(running=ServiceStatus("running", has_served=True))
    await service.deploy(packed, Terms(), print)
    assert hosted.install.call_args.kwargs["basis"] == BaseVersion(LEASE, 2)


@pytest.mark.parametrize(("state", "words"), [(None, "stay as they were"), (VERSION, "dash is empty")])
async def test_a_failed_start_up_keeps_the_state_only_in_an_update(hosted, state, words):
    hosted.access.facts.epoch_seconds = 1
    hosted.owner(APP).install.side_effect = StartFailed("log")
    with pytest.raises(OperationError, match=words):
        await HostedApp.install(hosted, VERSION, CHUNKS, False, Mock(), state, basis=BaseVersion())


async def test_silence_is_no_sandboxed_application(hosted):
    with pytest.raises(HostsFailed, match="too few hosts"):
        await by_kind(hosted)
    hosted.surveys = [survey(A, B, C), survey(), survey(), survey(C)]
    assert [type(await by_kind(hosted)) for _ in range(2)] == [HostedService] * 2


async def test_only_force_closes_an_application_of_unknown_kind(hosted):
    with pytest.raises(HostsFailed, match="--force"):
        await close_any(hosted)
    hosted.lease.close.assert_not_called()
    await close_any(hosted, force=True)
    hosted.lease.close.assert_awaited_once()
    assert warnings(hosted) == ["warning: no backup: no host gives a backup"]


async def test_a_service_that_answers_late_is_not_closed_while_its_server_runs(hosted):
    hosted.surveys = [survey(A, B, C)]
    with pytest.raises(NotSaved, match="is a native service"):
        await hosted.close(force=True)
    hosted.lease.close.assert_not_called()


@pytest.mark.parametrize(
    ("first", "last", "visitors"),
    [
        (survey(A, B), survey(A, B), "public"),
        (survey(C), survey(C), "owner"),
        (survey(A, B), survey(A, B, number=2), "owner"),
    ],
    ids=["known", "a lone host", "another update"],
)
async def test_a_restore_keeps_the_named_miners_and_does_not_guess_the_visitors(
    hosted, monkeypatch, first, last, visitors
):
    async def consenting(_hosts, _settings, _foreign, named, _report, _seated):
        return named or [*HOSTS, bytes(20)]

    @asynccontextmanager
    async def held():
        yield AsyncMock()

    monkeypatch.setattr(hosted_service, "consenting", consenting)
    monkeypatch.setattr(hosted_service, "StopSession", Mock(return_value=Mock(held=held, update=last.update)))
    hosted.surveys = [first]
    await HostedService(hosted).restore(BACKUP, Terms(), print, force=True)
    hosted.lease.reset.assert_awaited_once_with(APP, HOSTS)
    assert hosted.install.call_args.kwargs["basis"] == BaseVersion(dismissed=LEASE)
    assert installed_visitors(hosted) == visitors
    assert any("only you may visit" in line for line in hosted.lines) == (visitors == "owner")


@pytest.mark.long
@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize(("later", "saved"), [(5, [5]), (6, [5, 6]), (4, [5])])
async def test_what_was_written_during_the_backup_is_saved_too(hosted, closes, later, saved):
    hosted.surveys = [survey(A, B, C, counter=5)]
    transaction = hosted.lease.close if closes else hosted.lease.reset

    def transact(*_):
        assert hosted.files == saved
        return DEFAULT

    transaction.side_effect = transact

    async def flush():
        hosted.surveys = [survey(A, B, C, counter=later)]

    if closes:
        await hosted.close(flush=flush)
    else:
        await hosted.redraw(APP, HOSTS, force=False, flush=flush)
    assert (hosted.files, warnings(hosted)) == (saved, [])
    transaction.assert_awaited_once()


@pytest.mark.long
@pytest.mark.parametrize(
    ("answers", "files", "warning"),
    [
        ([((C,), 1), (HOSTS, 5)], [5], None),
        ([((C,), 1)], [1], "only one host answers"),
        ([(HOSTS, 5), (HOSTS, 5), (HOSTS, 6)], [5, 6], None),
        ([(HOSTS, 5), (HOSTS, 5), ((), 0)], [5], "may lack the writes of the last moments"),
    ],
    ids=["a stall", "a survivor", "a late write", "silence after the transaction"],
)
async def test_closing_a_sandboxed_application_saves_the_newest_state_or_warns(
    hosted, answers, files, warning
):
    hosted.surveys = [survey(*hosts, counter=counter, is_native=False) for hosts, counter in answers]
    await hosted.close()
    assert hosted.files == files
    assert [warning in line for line in warnings(hosted)] == [True] * bool(warning)
