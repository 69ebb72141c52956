"""A process is alive, gone or unknown, with /proc and with ps."""

import os
import subprocess
import sys
import time
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pytest

from noria.market.requester.lifecycle import owner
from noria.node.devnet.layout import NetworkError
from noria.node.devnet.processes import read_pid_file, stop_nodes, write_pid_file
from noria.primitives.system import NeedsLinux, commands, identity, processes, require_linux
from noria.primitives.system.processes import ENDED, UNKNOWN_START, ProcessLiveness, start_of, state_of


@pytest.fixture
def mac(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(commands, "_kept", {})


@pytest.fixture
def sleepers():
    started = [subprocess.Popen(["sleep", "300"]) for _ in range(2)]
    yield started
    for each in started:
        each.kill()
        each.wait()


def hide(monkeypatch, pid):
    real = processes._stat_fields
    monkeypatch.setattr(processes, "_stat_fields", lambda each: [] if each == pid else real(each))


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_process_lives_until_it_is_a_zombie(platform, mac, sleepers, monkeypatch):
    monkeypatch.setattr(sys, "platform", platform)
    monkeypatch.setattr(processes, "PS_SECONDS", 0)
    child = sleepers[0]
    start = start_of(child.pid)
    assert state_of(child.pid, start) is ProcessLiveness.ALIVE
    assert state_of(child.pid, start - 5) is ProcessLiveness.GONE
    assert processes.usage_of([child.pid, os.getpid()])[os.getpid()].resident_bytes > 1 << 20
    assert 0 < time.time_ns() - processes.own_start_ns() < 86_400 * 10**9
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert state_of(child.pid, start) is ProcessLiveness.GONE
    child.wait()
    assert [start_of(pid) for pid in (child.pid, 0, -1, 1 << 70)] == [ENDED] * 4


def test_a_loop_does_not_start_ps_in_each_round(mac, sleepers, monkeypatch):
    monkeypatch.setattr(processes, "PS_SECONDS", 300)
    start = start_of(sleepers[0].pid)
    monkeypatch.delattr(subprocess, "run")
    assert state_of(sleepers[0].pid, start) is ProcessLiveness.ALIVE
    sleepers[0].kill()
    sleepers[0].wait()
    assert state_of(sleepers[0].pid, start) is ProcessLiveness.GONE


def test_without_ps_a_process_is_unknown(mac, monkeypatch):
    monkeypatch.setattr(commands.shutil, "which", lambda *_, **__: None)
    assert state_of(os.getpid(), 7) is ProcessLiveness.UNKNOWN
    assert owner.is_alive(os.getpid(), UNKNOWN_START, machine=identity.this_machine(), noted=0)


@pytest.mark.parametrize(
    ("text", "start"),
    [
        ("Ss   Thu Jan  1 00:01:05 1970    \n", 65),
        ("SNXs+ Mon Dec 28 23:20:38 2026\n", 1_798_500_038),
        ("?E   Mon Dec 28 23:20:38 2026    \n", 1_798_500_038),
        ("Z+   -                           \n", ENDED),
        ("S    -                           \n", UNKNOWN_START),
        ("S    Mon Dez 28 23:20:38 2026\n", UNKNOWN_START),
        ("", UNKNOWN_START),
    ],
)
def test_start_times_of_ps(text, start):
    assert processes.parse_ps_start(text) == start


@pytest.mark.parametrize("error", [psutil.NoSuchProcess, psutil.AccessDenied])
def test_the_usage_of_a_hidden_process_is_unknown_until_it_ends(sleepers, monkeypatch, error):
    pid = sleepers[0].pid
    monkeypatch.setattr(psutil, "Process", Mock(side_effect=error(pid)))
    assert processes.usage_of([pid]) is None
    sleepers[0].kill()
    sleepers[0].wait()
    assert processes.usage_of([pid]) == {}


def test_a_job_whose_owner_is_unknown_stays_open(sleepers, monkeypatch):
    pid = sleepers[0].pid
    start = start_of(pid)
    hide(monkeypatch, pid)
    assert owner.is_alive(pid, start, machine=identity.this_machine(), noted=0)
    sleepers[0].kill()
    sleepers[0].wait()
    assert not owner.is_alive(pid, start, machine=identity.this_machine(), noted=time.time())


def test_an_unknown_node_keeps_its_pid_file_and_gets_no_signal(sleepers, tmp_path, monkeypatch):
    network = SimpleNamespace(pid_file=lambda node: tmp_path / node)
    for name, child in zip("ab", sleepers, strict=True):
        write_pid_file(tmp_path / name, child.pid)
    hide(monkeypatch, sleepers[0].pid)
    with pytest.raises(NetworkError, match=f"process {sleepers[0].pid} .* cannot be looked up"):
        stop_nodes(network, ["a", "b"])
    assert [child.poll() for child in sleepers] == [None, -15]
    assert [read_pid_file(path) for path in tmp_path.iterdir()] == [sleepers[0].pid]


def test_a_mac_is_known_by_its_hardware_and_boot(mac, monkeypatch):
    answers = {"sysctl": "BOOT-1\n", "ioreg": '    {\n      "IOPlatformUUID" = "AB-12"\n    }\n'}
    monkeypatch.setattr(identity, "output_of", lambda name, *_, **__: answers[name])
    before = identity.this_machine()
    assert before == f"mac/AB-12 BOOT-1 {identity.HOST_NAMESPACE}"
    answers["sysctl"] = "BOOT-2\n"
    assert not owner.is_alive(os.getpid(), 7, machine=before, noted=time.time())
    answers["sysctl"] = None
    assert owner.is_alive(os.getpid(), 7, machine=before, noted=time.time())


def test_a_feature_for_linux_is_refused_elsewhere(monkeypatch):
    require_linux("--native")
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(NeedsLinux, match=r"^--native needs Linux, but this machine runs macOS"):
        require_linux("--native")
