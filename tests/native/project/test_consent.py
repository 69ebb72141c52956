"""A group's machines see a project only after its user has agreed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from noria.jail.project.mounting import project_problem
from noria.native.project.choice import NO_CONSENT
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error
from tests.cli.network.computers import LOCAL, Computers, line_with
from tests.cli.network.computers import computer as computer
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

SCRIPT = """
import os
from noria import NativeExecutor

with NativeExecutor("20 NOR", memory="256 MiB", time_limit=60, mirror=True, progress=False) as executor:
    print(executor.submit(lambda: os.path.exists("a.txt") and open("a.txt").read()).result())
"""


def answer(user, reply: bytes, *words: str) -> None:
    """Run a command at a terminal, and answer its question."""
    keyboard, terminal = os.openpty()
    for descriptor in (keyboard, terminal):
        user.stack.callback(os.close, descriptor)
    child = user.start(*words, stdin=terminal)
    line_with(child, "Native calls can work in your project")
    while child.stdout.read(1) not in ("]", ""):
        pass
    os.write(keyboard, reply)
    assert child.wait(LIMIT_SECONDS) == 0


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("project_view")
def test_consent_is_given_and_withdrawn_for_one_user(computer: Computers, tmp_path: Path) -> None:
    require_jail()
    python_runtime()
    if problem := project_problem():
        pytest.skip(problem)
    founder, laptop = computer("founder"), computer("laptop")
    assert_one_line_error(laptop.run("project", "on"), 1, "noria network use")
    founder.found_alone("--native")
    line = founder.output("invite").split()[-1]
    (study := tmp_path / "study").mkdir()
    (study / "a.txt").write_text("seen")

    def run_script():
        env = os.environ | laptop.environment
        done = subprocess.run(
            [sys.executable, "-c", SCRIPT], cwd=study, env=env, capture_output=True, timeout=150
        )
        return done.stdout.decode(), done.stderr.decode()

    laptop.output("use", line)
    result, said = run_script()
    assert (result, said.count(NO_CONSENT), "FileNotSent" in said) == ("", 1, True), said
    answer(laptop, b"y\n", "use", line)
    result, said = run_script()
    assert (result, " has read 1 file, 4 bytes" in said) == ("seen\n", True), said
    assert "only the files that you name" in founder.output("project")
    assert "only the files that you name" in laptop.output("project", "off")
    laptop.output("use", line, "--project")
    assert "see your project" in laptop.output("project")


@pytest.mark.soak
def test_a_joining_member_is_asked(computer: Computers) -> None:
    python_runtime()
    founder, member = computer("founder"), computer("member")
    founder.found_alone()
    line = founder.output("invite").split()[-1]
    answer(member, b"y\n", "join", line, *LOCAL)
    assert "see your project" in member.output("project")
    member.output("join", line, *LOCAL, "--no-project")
    assert "only the files that you name" in member.output("project")
