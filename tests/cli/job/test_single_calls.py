"""Find and cancel one stuck call from another terminal, on a real network."""

import json
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from noria import CallCancelled, Executor, NativeExecutor
from tests.cli.command import noria
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
WAIT = 180


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    require_jail()
    python_runtime()
    home = tmp_path_factory.mktemp("single")
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "NORIA_NODE"):
            patch.setenv(name, str(home / name))
        folder = home / "NORIA_NODE"
        try:
            up = noria("network", "up", "--native", "--nodes", "2", "--units", "1", "--dir", folder)
            assert up.returncode == 0, up
            yield home
        finally:
            noria("network", "down", "--dir", folder)


@pytest.fixture(autouse=True)
def project(network, tmp_path, monkeypatch):
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(network / name))
    monkeypatch.chdir(tmp_path)


def table():
    return json.loads(noria("job", "show", "--json").stdout or "{}").get("call_table", [])


def running(name):
    def find():
        return next((row for row in table() if (row["name"], row["state"]) == (name, "running")), None)

    return wait_for(name, find, WAIT)


def test_a_run_names_its_stuck_line_which_is_cancelled_alone_and_repeated_later():
    Path("lines").write_text("".join(f"s{number}\n" for number in range(1, 41)))
    Path("act.sh").write_text(
        '[ "$1" = s9 ] && exit 3; [ "$1" = s7 ] && { echo stuck >&2; sleep 900; }; echo "$1"'
    )
    words = [
        "job",
        "run",
        "--native",
        "--map",
        "lines",
        "--files",
        "act.sh",
        "--output-dir",
        "out",
        "--",
        "sh",
        "act.sh",
        "{}",
    ]

    def start():
        with Path("errors").open("w") as errors:
            command = [sys.executable, "-m", "noria.cli.main", *words]
            return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)

    def finish(run, cancel):
        try:
            assert "line 7 of job" in noria(*cancel()).stdout
            return run.communicate(timeout=WAIT)[0].split(), run.returncode
        finally:
            run.kill()

    def advised():
        command = re.compile("`noria (job cancel .*?)`")
        advice = wait_for("the note", lambda: command.search(Path("errors").read_text()), WAIT)
        stuck, failed, *_ = table()
        assert (stuck["name"], stuck["state"], len(stuck["machines"])) == ("line 7", "running", 1)
        assert (failed["name"], failed["ending"]) == ("line 9", "exit code 3")
        assert failed["peak_memory_bytes"] > 0
        assert noria("job", "logs", "--line", "7").stdout == "[line 7: sh act.sh s7] stuck\n"
        return advice[1].split()

    expected = [f"s{number}" for number in range(1, 41) if number not in (7, 9)], 1
    assert finish(start(), advised) == expected
    assert "cancelled" in Path("errors").read_text()
    assert finish(start(), lambda: running("line 7") and ["job", "cancel", "--line", "7"]) == expected


def test_the_stuck_item_of_a_chunk_and_of_joined_calls_is_named_and_frees_its_core():
    def act(number):
        return time.sleep(900) if number == 700 else number

    with NativeExecutor("500 NOR", memory="256 MiB", time_limit="20m") as executor:
        try:
            # Each miner has one core, so the third stuck call runs only if an earlier one has ended there.
            for _ in range(2):
                results = executor.map(act, range(1000), timeout=WAIT)
                running("item 700")
                assert noria("job", "cancel", "--item", "700").returncode == 0
                assert [next(results) for _ in range(700)] == list(range(700))
                with pytest.raises(CallCancelled):
                    next(results)
            futures = [executor.submit(act, number) for number in range(650, 750)]
            running("call 50")
            assert noria("job", "cancel", "--call", "50").returncode == 0
            assert isinstance(futures.pop(50).exception(WAIT), CallCancelled)
            assert [each.result(WAIT) for each in futures] == [n for n in range(650, 750) if n != 700]
        finally:
            executor.shutdown(stop_running=True)


def test_a_verified_call_is_cancelled_alone():
    def act(number):
        while number == 2:
            pass
        return number

    with Executor("500 NOR") as executor:
        try:
            futures = [executor.submit(act, number) for number in range(4)]
            assert running("call 2")["machines"]
            assert noria("job", "cancel", "--call", "2").returncode == 0
            assert isinstance(futures.pop(2).exception(WAIT), CallCancelled)
            assert [each.result(WAIT) for each in futures] == [0, 1, 3]
        finally:
            executor.shutdown(stop_running=True)
    assert [row["state"] for row in table()] == ["cancelled", "done", "done", "done"]
