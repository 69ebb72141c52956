"""A machine that installs packages loads a compiled library before it takes calls."""

import os
import subprocess
import sys

import pytest

from noria.jail import trial
from noria.jail.machine import JailUnavailable, Machine, MachineSettings
from noria.jail.packages import Packages
from noria.jail.protocol.outputs import pack_output
from noria.primitives.diagnostics.error_text import describe
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.receipts import Status
from tests.native.jails import require_jail

START = """
import pathlib, sys
from noria.jail.machine import Machine, MachineSettings
from noria.jail.packages import Packages
folder = pathlib.Path(sys.argv[1])
Machine(MachineSettings(folder / "machine", 1, 1 << 30, 1 << 30), Packages(folder / "packages", 1 << 30))
"""


def start(folder):
    require_jail()
    packages = Packages(folder / "packages", 1 << 30)
    Machine(MachineSettings(folder / "machine", 1, 1 << 30, 1 << 30), packages).close()


@pytest.mark.slow
def test_the_trial_leaves_nothing_among_the_packages(tmp_path):
    start(tmp_path)
    assert [path for path in tmp_path.rglob("*") if "trial" in path.name] == []


@pytest.mark.slow
def test_a_machine_that_loads_no_library_says_why(tmp_path, monkeypatch):
    monkeypatch.setattr(trial, "_library", lambda: b"no library" * 100)
    with pytest.raises(JailUnavailable) as raised:
        start(tmp_path)
    assert "invalid ELF header" in describe(raised.value)
    assert "choose a folder" in describe(raised.value)


@pytest.mark.long
@pytest.mark.parametrize("name", ["packages", "machine"])
def test_a_noexec_disk_fails_the_trial(tmp_path, name):
    require_jail()
    if os.geteuid() or subprocess.run(["unshare", "--mount", "true"]).returncode:
        pytest.skip("mounting needs root")
    (tmp_path / name).mkdir()
    script = 'mount -t tmpfs -o noexec tmpfs "$0" && exec "$@"'
    command = [
        "unshare",
        "--mount",
        "sh",
        "-c",
        script,
        tmp_path / name,
        sys.executable,
        "-c",
        START,
        tmp_path,
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert "JailUnavailable: a call cannot load a compiled library" in done.stderr
    assert "failed to map segment" in done.stderr


def test_a_strangers_answer_becomes_one_short_line():
    output = pack_output(b"\x1b[2J\n" * 10_000, EMPTY_FOLDER)
    problem = trial.trial_problem(Status.OK, output, b"\xff" * 10_000)
    assert problem.isprintable()
    assert 0 < len(problem) <= 401
    assert trial.trial_problem(Status.OK, pack_output(b"", EMPTY_FOLDER), b"")
