"""Short commands share units, and keep their own outputs, failures and files."""

import subprocess
import sys
from concurrent.futures import CancelledError, wait
from contextlib import contextmanager
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria.jail.project.mounting import project_problem
from tests.native.joining.programs import WAIT_SECONDS, until
from tests.native.joining.settings import calls_seem_short as calls_seem_short
from tests.native.joining.settings import one_miner

pytestmark = pytest.mark.long

LINES = 24
OPTIONS = {"memory": "256 MiB", "logs": False, "progress": False}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


@pytest.fixture
def view(project_view):
    if problem := project_problem():
        pytest.skip(problem)


@contextmanager
def warm(workers, **options):
    executor = NativeExecutor.local(workers, **OPTIONS, **options)
    try:
        submit_all(executor, [f"true {number}" for number in range(8)], waits=True)
        yield executor
    finally:
        executor.shutdown(cancel_futures=True, stop_running=True)


def submit_all(executor, scripts, *, waits=False):
    """Submit shell commands while no result makes room for them."""
    with executor._backend._joiner.lock:
        futures = [executor.submit_command(["sh", "-c", script]) for script in scripts]
    assert not (waits and wait(futures, WAIT_SECONDS).not_done)
    return futures


@pytest.mark.parametrize("options", [{}, {"resume": "../kept"}, {"mirror": False, "output": "out"}], ids=str)
def test_each_command_has_its_own_output_log_status_and_file(view, options):
    scripts = [f"echo {n}; echo {n} >&2; echo {n} > {n}.txt; test {n} != 13" for n in range(LINES)]
    with warm(2, **options) as executor:
        before = executor.stats().done
        futures = dict(enumerate(submit_all(executor, scripts, waits=True)))
        assert executor.stats().done - before < LINES
    assert "exit code 1" in str(futures.pop(13).exception())
    for n, future in futures.items():
        line = b"%d\n" % n
        assert (future.result(), future.log, dict(future.files)) == (line, f"{n}\n", {f"{n}.txt": line})
    assert {path.name for path in Path().rglob("*.txt")} == {f"{n}.txt" for n in futures}


def test_appended_lines_arrive_once_each_also_if_they_are_equal(view):
    Path("table").touch()
    with warm(2, resume="../kept") as executor:
        submit_all(executor, [f"echo row >> table # {n}" for n in range(LINES)], waits=True)
    assert Path("table").read_text() == "row\n" * LINES


def test_a_kill_between_a_commands_edit_and_its_result_loses_no_file_and_doubles_no_row(view, monkeypatch):
    def run():
        with NativeExecutor.local(1, **OPTIONS, resume="../kept", output="out", writes=["table"]) as executor:
            submit_all(executor, ["echo row >> table; echo made > made"], waits=True)[0].result()

    Path("table").touch()
    with monkeypatch.context() as killed:
        killed.setattr("noria.client.resume.record.ResultRecord.save", lambda *_: None)
        killed.setattr("noria.native.project.returning.forget_applied", lambda _: None)
        run()
    run()
    assert (Path("table").read_text(), Path("out/made").read_text()) == ("row\n", "made\n")


def test_with_one_worker_a_command_sees_the_files_of_those_before_it(view):
    with warm(1) as executor:
        futures = submit_all(executor, [f"ls | wc -l; touch {n}" for n in range(LINES)], waits=True)
    assert [int(future.result()) for future in futures] == list(range(LINES))


def test_calls_with_their_own_outputs_share_a_unit(view):
    with warm(2) as executor:
        before = executor.stats().done
        with executor._backend._joiner.lock:
            futures = [
                executor.options(outputs=[f"{n}.txt"]).submit_command(["sh", "-c", f": > {n}.txt"])
                for n in range(LINES)
            ]
        assert [list(future.result(WAIT_SECONDS) or future.paths) for future in futures] == [
            [f"{n}.txt"] for n in range(LINES)
        ]
        assert executor.stats().done - before < LINES


def test_a_stuck_command_holds_back_no_file_and_stops_alone(view):
    scripts = [f"echo {n} > {n}.txt" for n in range(LINES)]
    scripts[6] = "echo stuck >&2; sleep 600"
    with warm(2) as executor:
        if executor._backend.workers < 2:
            pytest.skip("needs two cores")
        futures = submit_all(executor, scripts)
        stuck = futures.pop(6)
        assert not wait(futures, WAIT_SECONDS).not_done
        assert len(list(Path().glob("*.txt"))) == LINES - 1
        until(lambda: stuck.log == "stuck\n")
        assert stuck.stop()
        with pytest.raises(CancelledError):
            stuck.result(WAIT_SECONDS)


RUN = """
import os, sys, time
from concurrent.futures import wait
from noria import NativeExecutor
from noria.client.maps.call_costs import CallCosts

note = CallCosts.note
CallCosts.note = lambda costs, calls, _, size, _places: note(costs, calls, calls / 1e3, size)
# The long command tells whether it has followed another in its jail, and when it has begun.
LONG = "ls ~; date +%s.%N; echo begun >&2; sleep 8"
executor = NativeExecutor("500 NOR", memory="256 MiB", time_limit=60, logs=False, resume="kept")
for round in range(3):
    wait([executor.submit_command(["sh", "-c", f"true {round} {n}"]) for n in range(4)])
with executor._backend._joiner.lock:
    scripts = [*(f"touch ~/mark; echo {n}" for n in range(5)), LONG, "echo last"]
    *short, long, last = [executor.submit_command(["sh", "-c", script]) for script in scripts]
if sys.argv[1] == "first":
    wait(short)
    while not long.log:
        time.sleep(0.05)
    print(short[-1].cost, time.time(), flush=True)
    os._exit(0)
print(all(each.is_reused for each in short), *long.result().decode().split(), last.result().decode())
executor.shutdown()
"""


@pytest.mark.timeout(600)
def test_a_later_run_takes_over_a_long_command_that_has_shared_a_unit(tmp_path):
    def run(which):
        command = [sys.executable, "-c", RUN, which]
        return subprocess.check_output(command, text=True, timeout=2 * WAIT_SECONDS).split()

    with one_miner(tmp_path):
        cost, killed_at = run("first")
        are_reused, mark, begun_at, last = run("second")
    # Only a call that has shared the long one's unit is free.
    assert (cost, are_reused, mark, last) == ("0", "True", "mark", "last")
    assert float(begun_at) < float(killed_at)
