"""The project view for calls that are detached, kept by a miner, or made by a submitted script."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from noria.jail.project.mounting import project_problem
from tests.cli.job.script_group import HOSTING, Laptop, await_log, calls
from tests.cli.network.computers import computer as computer
from tests.client.files.repositories import write
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("runtime"), pytest.mark.timeout(1_200)]

FILES = {
    "in/0": "a",
    "in/1": "b",
    "in/2": "c",
    "private": "p",
    ".noriaignore": "private",
    "data": Path("in"),
    "table": "-\n",
}
SWEEP = """
import os, sys, time
from pathlib import Path
from noria import NativeExecutor

def work(number, seconds):
    text = Path(f"data/{number}").read_text()
    assert ("private" in os.listdir()) == (how != "submitted") and not os.access("private", os.R_OK)
    Path(f"result{number}").write_text(text)
    with open("table", "a") as table:
        table.write(f"{text}\\n")
    print("has read it", flush=True)
    time.sleep(seconds)
    return text

how = sys.argv[1]
options = {"allow": ["FileNotSent"]} | ({"detach": "1h"} if how == "detached" else {})
with NativeExecutor(resume="sweep", time_limit="1m", memory="256 MiB", **options) as executor:
    count, seconds = (1, 3) if how == "kept" else (3, 0)
    futures = [executor.submit(work, number, seconds) for number in range(count)]
    if "leave" in sys.argv:
        executor.leave()
    else:
        print("got", "".join(each.result() for each in futures), sum(each.is_reused for each in futures))
"""


def read(*names):
    return "".join(Path(name).read_text() for name in names)


def sweep(laptop, *words):
    command = [sys.executable, "sweep.py", *words]
    env = os.environ | laptop.computer.environment
    return subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def swept(laptop, *words):
    with sweep(laptop, *words) as script:
        printed, said = script.communicate(timeout=400)
    assert script.returncode == 0, said
    return printed.strip()


def await_calls(laptop, event, count):
    def has_them():
        assert calls(laptop.host, event) >= count
        return True

    wait_for(f"{count} calls", has_them, 400)


def detached_script(laptop):
    begun = calls(laptop.host, "started")
    swept(laptop, "detached", "leave")
    write(".", {"in/1": "X"})
    os.utime("in/0")
    laptop.output("collect", "sweep", "--wait")
    assert [swept(laptop, "detached") for _ in range(2)][1] == "got aXc 3"
    assert read("result0", "result1", "result2") == "aXc"
    assert calls(laptop.host, "started") == begun + 4
    assert sorted(read("table").split()) in (list("-Xac"), list("-Xabc"))


def detached_command(laptop):
    write(".", {"lines": "0\n1\n"})
    options = "--native", "--detach", "1h", "--time-limit", "1m", "--memory", "256MiB", "--map", "lines"
    words = "run", *options, "--output-dir", "out", "--writes", "table", "--", "sh", "-c"
    words += ("sleep 2; ls >/dev/null; tee copy{} < data/{}; echo {} >> table",)
    begun, ended = calls(laptop.host, "started"), calls(laptop.host, "ended")
    with laptop.start(*words) as command:
        await_calls(laptop, "started", begun + 1)
        command.kill()
    write(".", {"in/0": "X"})
    await_calls(laptop, "ended", ended + 1)
    # The first repetition may leave before the result has arrived.
    refused = next(done for done in (laptop.run(*words) for _ in range(2)) if done.returncode)
    assert (refused.returncode, "'in/0' has changed" in refused.stderr) == (1, True), refused
    assert laptop.output("collect", "out", "--wait") == "ab"
    assert (read("out/copy0", "out/copy1"), sorted(read("table").split())) == ("ab", list("-01"))
    laptop.output(*words)
    assert laptop.output("collect", "out", "--wait") == "Xb"
    assert (read("out/copy0"), sorted(read("table").split())) == ("X", list("-01"))


def kept_result(laptop):
    """The script is killed once its call has read its input, and the miner keeps the result."""
    for text, runs in ("a", 1), ("X", 2):
        shutil.rmtree("sweep", ignore_errors=True)
        begun = calls(laptop.host, "started")
        with sweep(laptop, "kept") as script:
            assert any("has read it" in line for line in script.stderr)
            script.kill()
        if text != read("in/0"):
            write(".", {"in/0": text})
        assert (swept(laptop, "kept"), calls(laptop.host, "started") - begun) == (f"got {text} 0", runs)


def submitted_script(laptop):
    Path("data").unlink()
    shutil.copytree("in", "data")
    job = laptop.submit("sweep.py", "submitted")
    await_log(laptop.host, "the script has ended")
    assert "got abc 0" in laptop.output("logs", job)
    laptop.output("collect", job, "--wait")
    assert (read("result0", "result2", ".noriaignore"), sorted(read("table").split())) == (
        "acprivate",
        list("-abc"),
    )


def test_calls_see_the_project_while_their_user_is_away(computer, tmp_path, monkeypatch, project_view):
    require_jail()
    if problem := project_problem():
        pytest.skip(problem)
    host = computer("host")
    host.found_alone(*HOSTING)
    laptop = Laptop(computer("laptop"), host)
    laptop.computer.output("project", "on")
    for story in detached_script, detached_command, kept_result, submitted_script:
        write(tmp_path / story.__name__, FILES | {"sweep.py": SWEEP})
        monkeypatch.chdir(tmp_path / story.__name__)
        story(laptop)
