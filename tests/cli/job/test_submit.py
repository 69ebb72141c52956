"""`noria job submit` and the commands that follow it, with real processes on loopback."""

import hashlib
import re
import shutil
import signal
import time
from pathlib import Path

import pytest

from tests.cli.command import assert_one_line_error, unwrapped
from tests.cli.job.script_group import (
    HOSTING,
    WAIT_SECONDS,
    Laptop,
    await_log,
    calls,
    found,
    join_quick,
    script_logs,
)
from tests.cli.network.computers import Computers, line_with
from tests.cli.network.computers import computer as computer
from tests.native.jails import require_jail
from tests.native.package_index import files_of
from tests.native.package_index import publish as publish
from tests.node.networks import wait_for
from tests.pages.conftest import browser as browser
from tests.pages.conftest import tab as tab

pytestmark = [pytest.mark.usefixtures("runtime", "project"), pytest.mark.timeout(1_200)]

TWO_STEPS = """
import sys
import time
from pathlib import Path

from noria import NativeExecutor

count, seconds = map(int, sys.argv[1:])
offset = int(Path("offset.txt").read_text())

def score(number):
    time.sleep(seconds)
    return number * number + offset

def refine(best):
    if not Path("state").exists():
        Path("state").write_text("half done")
        raise RuntimeError("the first attempt fails")
    return f"{best} after {Path('state').read_text()}"

with NativeExecutor(resume="sweep", time_limit="5m", memory="256 MiB") as executor:
    scores = list(executor.map(score, range(count), chunksize=1))
    print("step 1:", scores)
    final = executor.options(retries=1, checkpoint="state").submit(refine, max(scores)).result()
Path("results").mkdir(exist_ok=True)
Path("results/final.txt").write_text(f"{scores}\\n{final}\\n")
Path("notes.txt").write_text("the script's")
"""
ENDLESS = """
import time
from pathlib import Path

from noria import NativeExecutor

Path("partial.txt").write_text("written before the end")
with NativeExecutor(resume="sweep", time_limit="20m", memory="128 MiB") as executor:
    list(executor.map(time.sleep, [900] * 8, chunksize=1))
"""


@pytest.fixture
def project(computer: Computers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_jail()
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path("two_steps.py").write_text(TWO_STEPS)
    Path("endless.py").write_text(ENDLESS)
    Path("offset.txt").write_text("100")
    Path("notes.txt").write_text("sent")


@pytest.fixture
def laptop(computer: Computers, project: None) -> Laptop:
    """The user of a quick group, whose only founder has one core and one place for a script."""
    host = computer("host")
    host.found_alone(*HOSTING)
    return Laptop(computer("laptop"), host)


def final_text(count: int) -> str:
    scores = [number * number + 100 for number in range(count)]
    return f"{scores}\n{scores[-1]} after half done\n"


@pytest.mark.long
def test_a_script_runs_without_its_laptop_which_collects_its_files_and_money(laptop: Laptop) -> None:
    job = laptop.submit("two_steps.py", 2, 0)
    Path("notes.txt").write_text("an edit since then")
    await_log(laptop.host, "the script has ended")
    assert "step 1: [100, 101]" in laptop.output("logs", job, "--follow")
    assert "has ended with exit code 0" in unwrapped(laptop.output("show", job))
    assert_one_line_error(laptop.run("cancel", job + 1), 2, "belongs to your script", f"noria job logs {job}")
    assert laptop.values("show", job + 1)["call_states"] == {"done": 3}

    assert "are back in your wallet" in laptop.output("collect", job, "--wait")
    assert Path("results/final.txt").read_text() == final_text(2)
    assert Path("notes.txt").read_text() == "an edit since then"
    assert Path(f"notes.txt.job-{job}").read_text() == "the script's"
    assert script_logs(laptop.host) == ""
    laptop.assert_only_work_and_fees_are_spent()

    assert "no new files" in laptop.output("collect", job)
    assert "step 1: [100, 101]" in laptop.output("logs", job)
    assert laptop.values("show", job)["call_states"] == {"done": 3}
    assert [row["script"]["exit_code"] for row in laptop.values("list")["jobs"]] == [0]


@pytest.mark.long
def test_the_owner_reads_and_cancels_one_call_of_a_script(laptop: Laptop) -> None:
    Path("lines").write_text("900\n0\n")
    words = (
        "--map",
        "lines",
        "--memory",
        "128MiB",
        "--",
        "sh",
        "-c",
        'echo "nap $0" >&2; sleep $0; echo up',
        "{}",
    )
    job = laptop.submit("--", "noria", "job", "run", "--native", *words)
    wait_for("its log", lambda: "] nap 900" in laptop.run("logs", job, "--line", 1).stdout, WAIT_SECONDS)
    assert laptop.values("show", job)["call_table"][0]["state"] == "running"
    assert "line 1 of job" in laptop.output("cancel", job, "--line", 1)
    await_log(laptop.host, "exit code 1")
    assert laptop.values("show", job)["call_states"] == {"cancelled": 1, "done": 1}
    assert calls(laptop.host, "stopped") == 1


@pytest.mark.soak
def test_a_script_with_a_package_also_uses_another_member(
    computer: Computers, publish, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish("tinyextra", "1")
    for name, text in files_of("tinyextra", "1").items():
        (tmp_path / "site" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "site" / name).write_text(text)
    Path("two_steps.py").write_text(f"import tinyextra\n{TWO_STEPS}")
    host, other = computer("host"), computer("other")
    found(host, other)
    laptop = Laptop(computer("laptop"), host)

    with monkeypatch.context() as patch:
        patch.setenv("PYTHONPATH", str(tmp_path / "site"))
        submitting = laptop.start("submit", "--time-limit", "1h", "two_steps.py", 12, 2)
    job = int(line_with(submitting, "You can leave").split()[1])
    assert submitting.wait(WAIT_SECONDS) == 0
    await_log(host, "the script has ended")
    assert calls(host, "ended") > 0
    assert calls(other, "ended") > 0
    laptop.output("collect", job)
    assert Path("results/final.txt").read_text() == final_text(12)
    wait_for(
        "the refunds", lambda: laptop.values("list")["jobs"][0]["script"]["is_settled"], WAIT_SECONDS, pause=5
    )
    laptop.assert_only_work_and_fees_are_spent()


@pytest.mark.soak
def test_a_late_machine_gets_calls_and_none_runs_after_a_cancellation(
    laptop: Laptop, computer: Computers
) -> None:
    host, late = laptop.host, computer("late")
    job = laptop.submit("endless.py")
    wait_for("the first call", lambda: calls(host, "started"), WAIT_SECONDS)
    join_quick(late, host, "--native")
    wait_for("the late machine's call", lambda: calls(late, "started"), WAIT_SECONDS)

    before = laptop.money()
    refused = laptop.run("submit", "endless.py")
    assert_one_line_error(refused, 1, "no money has moved", "has no free place", "runs no submitted scripts")
    assert laptop.money() == before

    assert "partial.txt" in laptop.values("collect", job)["written"]
    cancelling = laptop.start("cancel", job)

    def have_ended() -> bool:
        return all(calls(each, "started") == calls(each, "stopped") for each in (host, late))

    wait_for("the calls' end", have_ended, 60)
    assert "it was cancelled" in line_with(cancelling, "are back in your wallet")
    assert cancelling.wait(WAIT_SECONDS) == 0
    assert have_ended()
    assert "KeyboardInterrupt" in laptop.output("logs", job)
    assert_one_line_error(laptop.run("collect", job), 1, "has not succeeded")
    assert Path("partial.txt").read_text() == "written before the end"
    laptop.assert_only_work_and_fees_are_spent()


@pytest.mark.soak
def test_a_collection_outlasts_a_kill_and_a_full_disk(laptop: Laptop, tmp_path: Path) -> None:
    size = 96 << 20
    job = laptop.submit("sh", "-c", f"head -c {size} /dev/urandom > large && sha256sum large > sum")
    await_log(laptop.host, "exit code 0")
    collecting = laptop.start("collect", job)

    def fetched() -> int:
        return sum(each.stat().st_size for each in laptop.computer.home.glob("noria/submitted/*/incoming/*"))

    wait_for("the first piece", fetched, WAIT_SECONDS, pause=0.01)
    collecting.kill()
    collecting.wait()
    assert 0 < fetched() < size

    # The project lies on a disk that is too small.
    mount = 'mount -t tmpfs -o size=1m tmpfs "$PWD" && exec "$@"'
    namespace = "unshare", "--user", "--map-root-user", "--mount", "sh", "-c", mount, "sh"
    cramped = laptop.start("collect", job, wrapper=namespace)
    assert "keeps all files" in line_with(cramped, "error: the disk is full")
    assert cramped.wait(WAIT_SECONDS) == 1

    assert laptop.values("collect", job)["written"] == ["large", "sum"]
    with Path("large").open("rb") as file:
        assert hashlib.file_digest(file, "sha256").hexdigest() in Path("sum").read_text()
    laptop.assert_only_work_and_fees_are_spent()


@pytest.mark.soak
def test_the_page_follows_a_script_whose_money_returns_while_its_host_is_off(
    laptop: Laptop, computer: Computers, tab
) -> None:
    second = computer("second")
    join_quick(second, laptop.host, *HOSTING)
    address = second.status()["members"]["miners"][1]
    job = laptop.submit("--on", address, "sh", "-c", "echo step >> rows; echo begun; sleep 3000")
    web = laptop.computer.start("--port", "0", command="web")
    tab.open(line_with(web, "your jobs").split()[-1])
    assert tab.table("Jobs from this machine")[0]["State"].startswith("submitted")
    tab.choose(f"job {job}")
    tab.sees("is running")
    tab.sees("[script] begun")

    following = laptop.start("logs", job, "--follow")
    line_with(following, "begun\n")
    second.output("down", "--yes")
    line_with(following, "waiting for it")
    second.output("up")
    line_with(following, "starts again from the top")
    tab.sees("has started 2 times")
    wait_for("the second start", lambda: script_logs(second).count("\nbegun") == 2, WAIT_SECONDS)
    assert "written before a restart" in laptop.output("collect", job)
    assert Path("rows").read_text() == "step\n"

    second.output("down", "--yes")
    assert "unknown state" in unwrapped(laptop.run("list").stderr)
    assert_one_line_error(laptop.run("collect", job), 1, "does not answer")
    assert "are back in your wallet" in laptop.output("cancel", job)
    second.output("up")
    line_with(following, "the script has ended")
    tab.sees("has ended")


@pytest.mark.soak
def test_scripts_follow_each_other_and_a_lost_record_loses_nothing(laptop: Laptop) -> None:
    Path("crash.py").write_text("raise SystemExit(3)")
    laptop.run("submit", "--memory", "512MiB", "crash.py")
    crashed = laptop.run("collect", 1, "--wait")
    assert "has ended with exit code 3" in crashed.stdout
    assert_one_line_error(crashed, 1, "has not succeeded")
    assert_one_line_error(laptop.run("logs", 1, "--follow"), 1, "exit code 3")

    # Its end would close a detached job, so the command must wait for its result.
    run = "noria job run --native --detach 2h --time-limit 1m --memory 128MiB --output-dir out -- touch made"
    job = laptop.submit("sh", "-c", f"{run} && ln -s out latest && echo home > ~/kept")
    await_log(laptop.host, "the script has ended")
    shutil.rmtree(laptop.computer.home / "noria/submitted" / laptop.values("show", job)["script"]["name"])
    assert f"noria job collect {job}" in laptop.run("list", "--all").stderr
    collected = laptop.output("collect", job)
    assert "'latest' cannot return" in collected
    assert ".noria-home/kept" in collected
    assert [file.name for file in Path("out").rglob("made")] == ["made"]
    laptop.assert_only_work_and_fees_are_spent()


@pytest.mark.soak
def test_parallel_scripts_for_bash_each_get_their_variable(computer: Computers) -> None:
    host = computer("host")
    host.found_alone("--native")
    laptop = Laptop(computer("laptop"), host)
    assert_one_line_error(laptop.run("submit", "true"), 1, "noria network up --native --native-scripts 4")
    host.output("up", "--native", "--native-scripts", "4")
    Path("my loop.sh").write_text(
        '#!/bin/bash\n#SBATCH -t 10\necho {1..3} > "out$SEED"\nsleep 10\nexit $SEED\n'
    )
    options = "--time-limit", "1h", "--memory", "256MiB", "--budget", "50 NOR"
    children = [
        laptop.start("submit", *options, "--env", f"SEED={seed}", "./my loop.sh") for seed in range(3)
    ]
    outputs = [child.communicate(timeout=WAIT_SECONDS)[0] for child in children]
    for seed, output in enumerate(outputs):
        print(output)
        assert output.count("#SBATCH") == 1
        [job] = re.findall(r"noria job logs (\d+)", output)
        assert laptop.run("logs", job, "--follow").returncode == min(seed, 1)
    listed = laptop.run("list")
    print(listed.stdout, listed.stderr)
    assert unwrapped(listed.stderr).count("has ended with exit code") == 3
    for record in laptop.records():
        print(laptop.run("collect", record.job).stdout)
    assert [Path(f"out{seed}").read_text() for seed in range(3)] == ["1 2 3\n"] * 3
    laptop.assert_only_work_and_fees_are_spent()


@pytest.mark.soak
def test_an_interrupted_submit_leaves_no_money_behind(laptop: Laptop) -> None:
    laptop.output("collect", laptop.submit("true"), "--wait")
    for seconds, number in (0, signal.SIGINT), (1, signal.SIGKILL), (2, signal.SIGINT), (4, signal.SIGINT):
        submitting = laptop.start("submit", "--time-limit", "1h", "--memory", "512MiB", "sleep", 3000)
        line_with(submitting, "you trust")
        time.sleep(seconds)
        submitting.send_signal(number)
        last_words = submitting.communicate(timeout=WAIT_SECONDS)[0]
        print(seconds, last_words)
        assert "Traceback" not in last_words
        if "nothing was submitted" not in last_words:
            print(laptop.run("cancel"))

        def is_settled() -> bool:
            laptop.output("list")
            return all(record.is_settled for record in laptop.records())

        wait_for("the refunds", is_settled, WAIT_SECONDS, pause=3)
        laptop.assert_only_work_and_fees_are_spent()
