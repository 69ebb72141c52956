"""The process of a job's guard. `tests/client/linger/test_scripts.py` lets real guards close jobs."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from noria.client.job.guard import GUARD_VARIABLE
from tests.client.job.guard_command import command_of, words
from tests.market.processes import SECONDS
from tests.node.networks import wait_for
from tests.pidfds import pidfd_open, pidfd_send_signal

pytestmark = pytest.mark.slow

CLIENT = """
import os, sys
from pathlib import Path
from types import SimpleNamespace as Fake
from noria.client.job.guard import guarded

key = Fake(secret=b"secret" * 5 + b"!!")
with guarded(Fake(key=key), Fake(session_key=key), Fake(path=Path(sys.argv[1]))):
    if os.fork() == 0:
        sys.stdin.read()
        os._exit(0)
    print(flush=True)
    os.wait()
"""


def guards_of(pid):
    children = [
        int(child) for task in Path(f"/proc/{pid}/task").iterdir() for child in words(task / "children")
    ]
    return [child for child in children if "job.guard import close_after_death" in command_of(child)]


@pytest.fixture
def handles(monkeypatch):
    """Turn guards on, and afterwards end those whose process descriptors the test has collected."""
    monkeypatch.delenv(GUARD_VARIABLE)
    found = []
    yield found
    for handle in found:
        with suppress(ProcessLookupError):
            pidfd_send_signal(handle, signal.SIGKILL)
        os.close(handle)


def guard_of(pid, handles):
    [guard] = guards_of(pid)
    handles.append(pidfd_open(guard))
    return guard


def client(tmp_path):
    command = [sys.executable, "-c", CLIENT, str(tmp_path / "jobs.sqlite")]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def test_a_forked_child_does_not_hide_the_death_of_the_client(tmp_path, handles):
    with client(tmp_path) as process:
        process.stdout.readline()
        guard = guard_of(process.pid, handles)
        assert "secret" not in command_of(guard)
        assert "noria/_core" not in Path(f"/proc/{guard}/maps").read_text()
        process.kill()
        wait_for("the guard wakes", lambda: "msgspec" in Path(f"/proc/{guard}/maps").read_text(), SECONDS)


@pytest.mark.long
def test_the_guard_can_be_turned_off(tmp_path, monkeypatch):
    monkeypatch.setenv(GUARD_VARIABLE, "off")
    with client(tmp_path) as process:
        assert process.stdout.readline() == b"\n"
        assert guards_of(process.pid) == []
