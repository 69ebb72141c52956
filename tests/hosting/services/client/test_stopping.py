"""What `close` and `restore` do about the server, and whether their last words are true. Time is virtual."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.hosting.client.last_backups import NotSaved
from noria.hosting.client.surveys import Survey
from noria.hosting.heads import Certificate, Head, Term
from noria.hosting.hub.views import State
from noria.hosting.messages import Status
from noria.hosting.services.client import hosts as hosts_module
from noria.hosting.services.client import set_aside, stopping
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.client.stopping import StopSession
from noria.hosting.services.messages import RELEASE, Copied, GetService, ServiceStatus
from noria.hosting.stops import ServerStop
from noria.network.errors import RequestTimeout
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from tests.virtual_time import run_virtually

A, B, C = HOSTS = tuple(bytes([number]) * 20 for number in range(1, 4))
LEASE = b"l" * 32


class Scene(ServiceHosts):
    """The real calls, to hosts that are only a few variables. `loses` tells which answers never arrive."""

    def __init__(self, monkeypatch):
        self.name = "dash"
        self.access = Mock(head=AsyncMock(side_effect=ChainAccessError("no node")))
        self.app = SimpleNamespace(
            id=b"", name="dash", state=State.OPEN, lease=LEASE, hosts=HOSTS, allowed=HOSTS
        )
        self.app.term = Term(LEASE, HOSTS)
        self.statuses = dict.fromkeys(HOSTS, ServiceStatus("standby"))
        self.former, self.silent = (), set()
        self.loses = lambda order: False
        self.is_stopped, self.copy_problem = False, ""
        self.orders, self.lines, self.saved = [], [], []
        self.owner = Mock(survey=self.survey, stop_of=self.stop_of)
        self.hosted = Mock(report=self.lines.append, owner=lambda _: self.owner, survey=self.survey)
        self.hosted.lease.read = AsyncMock(return_value=self.app)
        now = lambda: asyncio.get_running_loop().time()  # noqa: E731
        for module in (hosts_module, set_aside, stopping):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=now, time=now))
        monkeypatch.setattr(hosts_module, "find_app", AsyncMock(return_value=self.app))
        monkeypatch.setattr(set_aside, "read_tenure", AsyncMock(return_value=SimpleNamespace(lease=LEASE)))
        monkeypatch.setattr(set_aside, "list_set_aside", AsyncMock())
        monkeypatch.setattr(set_aside, "save_here", AsyncMock(side_effect=lambda *a: self.saved.append(a[2])))

    async def ask(self, host, body, kind):
        if host in self.silent:
            raise RequestTimeout("silence")
        if isinstance(body, GetService):
            return replace(self.statuses[host], term=self.app.term.hash, former_leaders=self.former)
        self.orders.append((host, body))
        problem = "" if body.stop_seconds == RELEASE else self.copy_problem
        if not problem:
            self.is_stopped = body.stop_seconds != RELEASE
        if self.loses(body):
            raise RequestTimeout("the answer is lost")
        return Copied(not problem, problem)

    async def survey(self, _app=None):
        answers = {host: Status(b"", (), (), 0, 0) for host in HOSTS if host not in self.silent}
        head = Certificate(Head(LEASE, self.app.term.members)) if answers else None
        return Survey(answers, dict.fromkeys(self.silent, "silence"), head, None)

    async def stop_of(self, _survey):
        return ServerStop(600, bytes(32)) if self.is_stopped else None

    def replace_member(self, *members):
        old = self.app.term
        if members[0] != old.members[0] and self.former is not None:
            self.former += (old.members[0],)
        self.app.term = Term(LEASE, members, old.number + 1, old.hash)

    def close(self, backup=None, transaction=None, *, force=False):
        async def run():
            async with StopSession(self.hosted, self, self.app, force=force).held() as flush:
                await (backup or AsyncMock())()
                await flush()
                await (transaction or AsyncMock())()
                self.app.state = State.CLOSING

        run_virtually(run())

    @property
    def warnings(self):
        return [line for line in self.lines if line.startswith("warning")]


@pytest.fixture
def scene(monkeypatch):
    return Scene(monkeypatch)


def test_a_lost_answer_repeats_the_same_order(scene):
    scene.loses = lambda _: len(scene.orders) == 1
    scene.close()
    assert scene.orders[0] == scene.orders[1]
    assert (scene.is_stopped, scene.warnings) == (True, [])
    assert "the server also starts again by itself" in scene.lines[0]


@pytest.mark.parametrize("silent", [{A}, {B, C}], ids=["a silent leader", "a leader alone"])
def test_closing_without_a_fresh_copy_needs_force(scene, silent):
    scene.silent = silent
    with pytest.raises(NotSaved, match=r"no fresh copy.*nothing has changed.*--force"):
        scene.close()
    assert (scene.orders, scene.app.state) == ([], State.OPEN)
    scene.close(force=True)
    assert ["later writes are missing" in line for line in scene.warnings] == [True]


def test_nothing_has_changed_only_if_the_server_starts_again(scene):
    scene.loses = lambda order: order.stop_seconds != RELEASE
    with pytest.raises(NotSaved, match="nothing has changed"):
        scene.close()
    assert not scene.is_stopped
    assert len({order.session for _, order in scene.orders}) == 1


def test_a_stop_that_cannot_be_ended_is_told_with_the_way_back(scene):
    async def backup():
        scene.silent = set(HOSTS)

    with pytest.raises(
        OperationError, match=r"may still be stopped.*within 11 minutes.*noria deploy"
    ) as error:
        scene.close(backup)
    assert "nothing has changed" not in str(error.value).lower()


def test_a_release_outlasts_the_stall_that_has_failed_the_command(scene):
    async def backup():
        scene.silent = set(HOSTS)
        asyncio.get_running_loop().call_later(80, scene.silent.clear)

    with pytest.raises(NotSaved):
        scene.close(backup)
    assert not scene.is_stopped


@pytest.mark.parametrize(
    ("state", "words"),
    [
        (State.OPEN, "starts again. If the transaction still takes effect"),
        (State.CLOSING, "repeat the command"),
    ],
)
def test_a_failed_transaction_may_have_taken_effect(scene, state, words):
    async def transaction():
        scene.app.state = state
        raise ChainAccessError("the node is gone")

    with pytest.raises(OperationError, match=f"the node is gone.*{words}"):
        scene.close(transaction=transaction)
    assert scene.is_stopped == (state == State.CLOSING)


@pytest.mark.parametrize("step", ["backup", "transaction"])
def test_ctrl_c_starts_the_server_again_unless_the_transaction_may_be_under_way(scene, step):
    with pytest.raises(asyncio.CancelledError):
        scene.close(**{step: AsyncMock(side_effect=asyncio.CancelledError)})
    assert scene.is_stopped == ("may still be stopped" in scene.lines[-1]) == (step == "transaction")


def test_a_slow_backup_renews_the_stop_at_the_present_leader(scene):
    async def backup():
        scene.replace_member(B, C)
        await asyncio.sleep(2 * stopping.RENEWAL_SECONDS + 1)

    scene.close(backup)
    assert [host for host, _ in scene.orders] == [A, B, B, B]
    assert scene.warnings == []


@pytest.mark.parametrize(
    ("is_stopped", "silent", "seconds", "warns"),
    [(False, (), 1, True), (True, (), 900, False), (True, HOSTS, 1, False), (True, HOSTS, 900, True)],
    ids=["an update", "a slow transaction", "silence", "silence for longer than a stop"],
)
def test_a_stop_that_may_not_have_lasted_until_the_transaction_is_told(
    scene, is_stopped, silent, seconds, warns
):
    async def transaction():
        scene.is_stopped, scene.silent = is_stopped, set(silent)
        await asyncio.sleep(seconds)

    scene.close(transaction=transaction)
    assert ["may lack the server's last writes" in line for line in scene.warnings] == [True] * warns


@pytest.mark.parametrize("silent", [(), HOSTS], ids=["a renewal", "silence"])
def test_nothing_hides_that_an_update_has_ended_the_stop_right_after_the_last_copy(scene, silent):
    async def stop_of(_survey):
        scene.owner.stop_of = scene.stop_of
        scene.is_stopped = False

    async def transaction():
        await asyncio.sleep(stopping.RENEWAL_SECONDS + 1)
        scene.silent = set(silent)

    scene.owner.stop_of = stop_of
    scene.close(transaction=transaction)
    assert scene.is_stopped
    assert ["may lack the server's last writes" in line for line in scene.warnings] == [True]


def test_a_stop_outlasts_a_takeover_during_the_transaction(scene):
    scene.close(transaction=AsyncMock(side_effect=lambda: scene.replace_member(B, C)))
    assert scene.warnings == []


def test_data_that_is_set_aside_during_the_backup_is_saved_once(scene):
    scene.statuses[B] = replace(scene.statuses[B], left_at=5)

    async def backup():
        scene.statuses[C] = replace(scene.statuses[C], left_at=9)

    scene.close(backup)
    assert scene.saved == [B, C]


@pytest.mark.parametrize(
    ("members", "silent", "is_recorded", "named"),
    [((B, C), A, True, True), ((A, B), C, True, False), ((A, B), C, False, True), (None, C, False, False)],
    ids=["a former leader", "a former standby", "no host has seen all terms", "the first term"],
)
def test_an_absent_host_is_named_if_it_may_have_led(scene, members, silent, is_recorded, named):
    scene.former = () if is_recorded else None
    if members:
        scene.replace_member(*members)
    scene.silent = {silent}
    scene.close()
    assert [checksum_address(silent) in line for line in scene.warnings] == [True] * named


@pytest.mark.parametrize("seconds", [3, 60])
def test_a_replaced_leader_gets_a_moment_to_set_its_data_aside(scene, seconds):
    scene.replace_member(B, C)
    done = replace(scene.statuses[A], left_at=7)
    scene.statuses[A] = replace(scene.statuses[A], phase="paused", has_data=True)

    async def backup():
        asyncio.get_running_loop().call_later(seconds, scene.statuses.update, {A: done})

    scene.close(backup)
    assert (scene.saved, len(scene.warnings)) == (([A], 0) if seconds == 3 else ([], 1))
