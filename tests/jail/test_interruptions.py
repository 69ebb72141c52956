"""A call whose jail the system ends starts again for free. Files stand in for the kernel's counters."""

import os
import queue
import shutil
import signal
import threading
from concurrent.futures import CancelledError, wait
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.jail import kills, restarts
from noria.jail.connections.repeats import with_repeat
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.frames import USAGE
from noria.jail.process import Jail, JailInterrupted, JailUnavailable
from noria.jail.protocol.outputs import split_output
from noria.work.errors import NodeFault
from noria.work.units.logs import LogBuffer
from noria.work.units.receipts import Status
from tests.native.jails import source_of

pytestmark = pytest.mark.slow
MIB = 1 << 20
WAIT = "echo begun >&2; until [ -e ~/go ]; do sleep 0.02; done; "


@pytest.fixture
def begun(monkeypatch):
    """Give a function that returns the jail of the next call that prints."""
    jails = queue.SimpleQueue()
    receive = Exchange._receive

    def announcing(exchange, *kinds):
        frame = receive(exchange, *kinds)
        if frame[1] == b"begun\n":
            jails.put(exchange._jail)
        return frame

    monkeypatch.setattr(Exchange, "_receive", announcing)
    monkeypatch.setattr(restarts, "PAUSES_SECONDS", (0, 0))
    return lambda: jails.get(timeout=100)


@pytest.fixture
def scope(tmp_path, monkeypatch):
    """Give each new jail this scope, with fresh counters."""
    folder = tmp_path / "slice" / "scope"

    def create(jail):
        folder.mkdir(parents=True, exist_ok=True)
        count(folder)
        return folder

    monkeypatch.setattr(Jail, "memory_scope", create)
    return folder


def count(folder, oom=0, oom_kill=0):
    (folder / "new").write_text(f"max 5\noom {oom}\noom_kill {oom_kill}\n")
    (folder / "new").replace(folder / kills.EVENTS)


def go(jail):
    (jail.folder / "home" / "go").touch()


def worker_of(jail):
    pid = jail._process.pid
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())


def stdout(run):
    ended = run.result(100)
    assert ended.status == Status.OK, ended
    return split_output(ended.output)[0]


@pytest.mark.parametrize(
    ("victim", "number"),
    [("bubblewrap", signal.SIGTERM), ("worker", signal.SIGKILL), ("worker", signal.SIGTERM)],
)
def test_a_signal_from_outside_restarts_the_call_with_its_files(new_bench, begun, tmp_path, victim, number):
    run = new_bench().start(WAIT + "cat input", files=source_of({"input": b"data"}, tmp_path / "files"))
    jail = begun()
    os.kill(worker_of(jail) if victim == "worker" else jail._process.pid, number)
    if (victim, number) == ("worker", signal.SIGTERM):
        go(jail)  # The worker outlives this signal, and must discard even a success.
    go(begun())
    assert stdout(run) == b"data"
    assert run.result().log.count(b"begun") == 1


def test_a_restart_with_connections_is_reported(new_bench, begun):
    run = new_bench(trusts_calls=True).start(WAIT, connect=("db.example:5432",))
    begun()._process.terminate()
    go(begun())
    assert run.result(100).log.endswith(with_repeat(b""))


def test_the_live_log_continues_after_a_restart(monkeypatch):
    monkeypatch.setattr(restarts, "PAUSES_SECONDS", (0,))
    log = LogBuffer()
    restarting = restarts.CallRestarts(log.write, is_local=False)
    restarting.log(0, b"first")
    restarting.wait(JailInterrupted("a signal"), threading.Event())
    restarting.log(0, b"next")
    assert log.read(0) == (0, b"first" + restarts.RESTARTED + b"next")


def test_the_third_interruption_fails_the_call_and_blames_no_machine(new_bench, begun):
    run = new_bench().start(WAIT)
    for _ in range(3):
        begun()._process.kill()
    with pytest.raises(MachineFailure, match=r"3 times \(the jail got SIGKILL") as raised:
        run.result(100)
    assert not isinstance(raised.value, NodeFault)


@pytest.mark.parametrize("is_local", [False, True])
def test_only_a_local_call_restarts_in_place_after_a_long_run(new_bench, begun, monkeypatch, is_local):
    monkeypatch.setattr(restarts, "LOST_SECONDS_MAX", 0)
    run = new_bench(trusts_calls=is_local).start(WAIT)
    begun()._process.terminate()
    if is_local:
        go(begun())
    assert isinstance(run.exception(100), type(None) if is_local else JailInterrupted)


def test_a_jail_that_cannot_start_during_a_shutdown_fails_no_call(new_bench, begun, monkeypatch):
    def refuse_once(*_):
        monkeypatch.setattr(Jail, "_start", start)
        raise JailUnavailable("systemd refuses the scope", "wait")

    run = new_bench().start(WAIT + "echo finished")
    jail = begun()
    start = Jail._start
    monkeypatch.setattr(Jail, "_start", refuse_once)
    jail._process.terminate()
    go(begun())
    assert stdout(run) == b"finished\n"


def test_a_stopping_machine_ends_the_pause_before_a_restart(new_bench, begun, monkeypatch):
    monkeypatch.setattr(restarts, "PAUSES_SECONDS", (1000,))
    bench = new_bench()
    run = bench.start(WAIT)
    begun()._process.terminate()
    while not run.note:
        assert not wait([run], 0.01).done
    bench.machine.close()
    with pytest.raises(CancelledError):
        run.result(0)


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_kill_for_the_memory_of_others_restarts_the_call(new_bench, begun, scope, monkeypatch, has_ended):
    run = new_bench().start(WAIT + "echo finished")
    if has_ended:
        monkeypatch.setattr(kills.MemoryKills, "check_if_due", lambda *_: None)
    jail = begun()
    count(scope, oom_kill=1)
    if has_ended:
        go(jail)
    go(begun())
    assert stdout(run) == b"finished\n"


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_kill_for_the_scopes_own_limit_is_the_calls_fault(new_bench, begun, scope, is_removed):
    run = new_bench().start(WAIT, memory_bytes=1024 * MIB)
    jail = begun()
    if is_removed:
        shutil.rmtree(scope)
    else:
        count(scope, oom=1, oom_kill=1)
    count(scope.parent, oom=1, oom_kill=1)
    jail._process.terminate()
    ended = run.result(100)
    assert (ended.status, ended.output) == (Status.MEMORY_LIMIT, b"it used more than 1 GiB of memory")


def test_an_earlier_excess_of_another_scope_is_not_the_calls_fault(scope):
    watched = kills.MemoryKills(Jail.memory_scope(None), MIB)
    count(scope.parent, oom=1, oom_kill=1)
    watched.check_scope()
    shutil.rmtree(scope)
    assert watched.check_scope() is None


@pytest.mark.parametrize(
    ("machine_kills", "peak_bytes", "error"),
    [(7, 2 * MIB, None), (8, 2 * MIB, LimitReached), (8, MIB, JailInterrupted)],
)
def test_without_a_scope_the_peak_decides(tmp_path, monkeypatch, machine_kills, peak_bytes, error):
    monkeypatch.setattr(kills, "MACHINE_COUNTERS", tmp_path / kills.EVENTS)
    count(tmp_path, oom_kill=7)
    watched = kills.MemoryKills(None, MIB)
    count(tmp_path, oom_kill=machine_kills)
    exchange = SimpleNamespace(used=USAGE.pack(0, peak_bytes, 0))
    watched.check_end(exchange, b"exit code 1")
    with pytest.raises(error) if error else nullcontext():
        watched.check_end(exchange, b"signal SIGKILL")


def test_a_call_that_kills_its_own_processes_pays(new_bench, scope):
    ended = new_bench().run("kill -9 1 $$")
    assert (ended.status, ended.output) == (Status.FAILED, b"signal SIGKILL")


@pytest.mark.skipif(not shutil.which("prlimit"), reason="util-linux is not installed")
def test_a_call_cannot_end_its_worker_with_a_limit_and_so_run_for_free(new_bench, begun):
    # The kernel kills even a jail's first process once that exceeds its limit of processor time.
    ended = new_bench().run("prlimit --pid 1 --cpu=0:0; head -c 20000000 /dev/zero; prlimit --cpu=9 false")
    assert (ended.status, ended.output.partition(b"\0")[0]) == (Status.FAILED, b"exit code 1")
    assert ended.log.count(b"Operation not permitted") == 1
