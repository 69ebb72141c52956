"""The lab is isolated and leaves nothing behind."""

import select
import subprocess
import sys
from pathlib import Path

from tests.lab.machines import WAIT_SECONDS
from tests.lab.wiring import Lab

OWNER = """
import pathlib, sys
from tests.lab.machines import Machine
machine = Machine(pathlib.Path(sys.argv[1]))
# The daemon inherits this process's standard error from the machine's first process.
machine.administer("sh", "-c", "exec >/proc/1/fd/2 2>&1; setsid -f sh -c 'echo started; exec sleep 600'")
sys.stdin.read()
"""


def test_two_labs_with_the_same_addresses_are_separate(tmp_path: Path) -> None:
    with Lab(tmp_path / "one") as one, Lab(tmp_path / "two") as two:
        server, _ = (lab.add("ws1", "10.77.0.11") for lab in (one, two))
        near, far = (lab.add("ws2", "10.77.0.12") for lab in (one, two))
        with server.socket() as listener, near.socket() as inside, far.socket() as outside:
            listener.bind(("10.77.0.11", 30400))
            listener.listen()
            assert inside.connect_ex(("10.77.0.11", 30400)) == 0
            assert outside.connect_ex(("10.77.0.11", 30400)) != 0


def test_a_killed_test_leaves_no_daemon(tmp_path: Path) -> None:
    command, repository = [sys.executable, "-c", OWNER, str(tmp_path / "ws1")], Path(__file__).parents[2]
    with subprocess.Popen(command, cwd=repository, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as owner:
        assert owner.stderr is not None
        assert owner.stderr.readline() == b"started\n"
        owner.kill()
        # The pipe ends only when the daemon has exited.
        assert select.select([owner.stderr], [], [], WAIT_SECONDS)[0]
        assert owner.stderr.read() == b""
