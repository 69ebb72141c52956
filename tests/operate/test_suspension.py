"""``--keep-awake`` and the doctor's checks of a desktop. Scripts stand in for the system's programs."""

import os
import shutil
import subprocess
import sys
from unittest.mock import Mock

import pytest

from noria.cli.mining.sharing import SharingOptions
from noria.node.services import market
from noria.operate.miner import suspension
from noria.primitives.machine.keep_awake import LINGER_SECONDS, RENEW_SECONDS, SleepInhibitor

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has logind")
CAT = shutil.which("cat")
FLOCK = shutil.which("flock")
HOLD = f'echo "$@" >> "$0.log"; exec {FLOCK} --shared "$0" {CAT}'
REFUSE = "echo 'Failed to inhibit: Access denied' >&2; exit 1"


@pytest.fixture
def program(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))

    def write(name, script):
        path = tmp_path / name
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        return path

    return write


def is_held(path, seconds=0):
    return subprocess.run([FLOCK, "--wait", str(seconds), path, CAT, "/dev/null"]).returncode == 1


async def test_the_locks_follow_the_work_and_bridge_its_gaps(program):
    locks = [program(name, HOLD) for name in ("systemd-inhibit", "gnome-session-inhibit")]
    inhibitor = SleepInhibitor(iter([False, True, False, True, False]).__next__, pytest.fail)
    later = 1 + RENEW_SECONDS
    for now, expected in (0, False), (1, True), (6, True), (later, True), (later + LINGER_SECONDS, False):
        await inhibitor.update(now)
        assert list(map(is_held, locks)) == [expected] * 2, now
    logind, gnome = (lock.with_suffix(".log").read_text() for lock in locks)
    assert (logind.count("--what=sleep "), gnome.count("--inhibit suspend ")) == (1, 2)


async def test_a_system_unit_finds_the_bus_of_its_users_session(program, monkeypatch):
    monkeypatch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)
    program("systemd-inhibit", HOLD)
    gnome = program("gnome-session-inhibit", 'echo "$DBUS_SESSION_BUS_ADDRESS" > "$0.log"')
    inhibitor = SleepInhibitor(iter([True, False]).__next__, pytest.fail)
    await inhibitor.update(0)
    await inhibitor.update(LINGER_SECONDS)
    assert gnome.with_suffix(".log").read_text() == f"unix:path=/run/user/{os.getuid()}/bus\n"


async def test_a_refusal_is_told_once_and_ends_with_its_cause(program, capsys):
    program("systemd-inhibit", REFUSE)
    assert SharingOptions(keep_awake=True).settings() == {"keep_awake": True}
    assert "Access denied" in capsys.readouterr().err
    told = []
    inhibitor = SleepInhibitor(iter([True, True, False]).__next__, told.append)
    await inhibitor.update(0)
    await inhibitor.update(RENEW_SECONDS)
    assert told == [inhibitor.problem] == [suspension.check_inhibitor().advice]
    lock = program("systemd-inhibit", HOLD)
    await inhibitor.update(2 * RENEW_SECONDS)
    assert (inhibitor.problem, is_held(lock)) == ("", False)


@pytest.mark.parametrize("defers_pay", [True, False])
def test_an_idle_miner_stays_awake_until_its_planned_commit(defers_pay, monkeypatch):
    monkeypatch.setattr(market, "SleepInhibitor", inhibitor := Mock())
    market._keep_awake(Mock(), Mock(native=None, status=lambda: Mock(running=0), defers_pay=defers_pay))
    is_busy, _ = inhibitor.call_args.args
    assert is_busy() == defers_pay


def test_the_lock_dies_with_a_killed_node(program):
    lock = program("systemd-inhibit", HOLD)
    source = (
        "import os, uvloop\n"
        "from noria.primitives.machine.keep_awake import SleepInhibitor\n"
        "uvloop.run(SleepInhibitor(lambda: os.kill(os.getpid(), 9), print).run())"
    )
    done = subprocess.run([sys.executable, "-u", "-c", source], capture_output=True, timeout=60)
    assert (done.returncode, done.stdout) == (-9, b"")
    assert lock.with_suffix(".log").exists()
    assert not is_held(lock, seconds=60)


@pytest.mark.parametrize(
    ("target", "logind", "gnome", "seconds", "status", "words"),
    [
        ("static", "ignore", "suspend", 1200, "warn", "after 20 min"),
        ("static", "ignore", "suspend", 0, "ok", "login screen"),
        ("static", "ignore", "nothing", 1200, "ok", "login screen"),
        ("static", "suspend", "nothing", 0, "warn", "IdleAction"),
        ("masked", "suspend", "suspend", 1200, "ok", "forbids"),
        ("", "", "", "", "warn", "unknown"),
    ],
)
def test_the_doctor_reads_who_suspends(program, target, logind, gnome, seconds, status, words):
    program("systemctl", f"echo {target}; exit 1")
    program("busctl", f"echo 's \"{logind}\"'")
    program("gsettings", f"case $3 in *type) echo \"'{gnome}'\";; *) echo {seconds};; esac")
    result = suspension.check_suspension()
    assert result.status == status
    assert words in result.detail


def test_the_doctor_checks_what_the_owner_has_chosen(program, tmp_path, monkeypatch):
    monkeypatch.setattr(suspension, "known_folders", lambda: [tmp_path])
    for line, names in {
        "job_workers = 1": [],
        "when_idle = true": ["suspension"],
        "hours = '18:00-08:00'": ["suspension"],
        "keep_awake = true": ["keep awake"],
    }.items():
        (tmp_path / "node.toml").write_text(line)
        assert [each.name for each in suspension.desktop_checks(None, is_requested=False)] == names
