"""Calls append to the tables that they were sent, as those of a process pool do."""

import csv
import multiprocessing
import os
import shutil
import sqlite3
import time
import zipfile
from concurrent.futures import ProcessPoolExecutor, wait
from contextlib import chdir, closing
from functools import partial
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria import FileNotWritten, LocalExecutor, Pool
from noria.client.resume.lineage import SUCCESSORS
from noria.client.resume.program import current_script_run
from noria.client.resume.record import ResultRecord
from noria.primitives.disk.databases import SharedDatabase
from tests.cli.command import noria
from tests.cli.native.folders import forget_a_result
from tests.client.network_world import executor, world
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

SANDBOX = partial(LocalExecutor, 1)
TABLE = Path("data/a.txt")
SENT = ["data/scores.csv", "data/runs.db", "data/parts.zip", "data/last"]


def trial(depth):
    with Path("data/scores.csv").open("a", newline="") as file:
        table = csv.writer(file)
        if not file.tell():
            table.writerow(["depth", "score"])
        table.writerow([depth // 2, "equal"])
    with closing(sqlite3.connect("data/runs.db")) as database, database:
        database.execute("create table if not exists runs (id integer primary key, depth)")
        number = database.execute("insert into runs (depth) values (?)", [depth]).lastrowid
    with zipfile.ZipFile("data/parts.zip", "a") as archive:
        archive.writestr(zipfile.ZipInfo(f"part {depth}"), "text")
    Path("data/last").write_text(str(depth))
    Path(f"data/own {number}").write_text(str(depth))
    print("tried", depth)
    return number


def state():
    with closing(sqlite3.connect("data/runs.db")) as database:
        runs = list(database.iterdump())
    return runs, {path.name: path.read_bytes() for path in Path("data").glob("[spol]*")}


def append(row):
    with TABLE.open("a") as file:
        file.write(f" {row}{os.environ.get('MORE', '')}")
    return row


def append_other(row):
    return append(row)


def append_or_hang(row):
    """Hang once the table has the row z, and so only in the call's turn."""
    is_endless = "z" in TABLE.read_text()
    while is_endless:
        pass
    return append(row)


def rows():
    return sorted(TABLE.read_text().split()[1:])


def test_headers_databases_archives_and_overwritten_files_are_those_of_a_pool(tier, capsys):
    for name in SENT:
        Path(name).touch()
    shutil.copytree("data", "../pool/data")
    with chdir("../pool"), ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        wanted = list(pool.map(trial, range(4))), state()
    with tier(files=SENT, writes=["data"], logs=True) as made:
        assert (list(made.map(trial, range(4), chunksize=2)), state()) == wanted
    said = capsys.readouterr().err
    assert [said.count(f"tried {depth}") for depth in range(4)] == [1] * 4
    assert (said.count("one at a time"), said.count("may differ"), said.count("another run")) == (1, 0, 0)


def test_a_closing_executor_runs_its_line_without_the_cancelled_calls(tier):
    made = tier(files=[TABLE], writes=["data"])
    futures = [made.submit(append, row) for row in "abcde"]
    made.shutdown(wait=False)
    futures[0].result()
    is_cancelled = futures[-1].cancel()
    made.shutdown()
    assert not wait(futures, 0).not_done
    assert rows() == list("abcd" if is_cancelled else "abcde")


def test_a_shutdown_stops_the_calls_that_wait_for_their_turn():
    with SANDBOX(files=[TABLE], writes=["data"]) as made:
        futures = [made.submit(append_or_hang, row) for row in "zabc"]
        futures[0].result()
        while len(made._backend.calls.files.line._waiting) < 2:
            time.sleep(0.01)
        with pytest.raises(TimeoutError):
            futures[2].result(0.01)
        assert futures[2].cancel()
        made.shutdown(stop_running=True)
    assert not wait(futures, 0).not_done
    assert ([future.cancelled() for future in futures], rows()) == ([False, True, True, True], ["z"])


def test_parallel_workers_of_a_pool_and_of_joblib_lose_no_row():
    import joblib

    import_module("noria.joblib")
    with Pool(2, local=True, files=[TABLE], writes=[TABLE]) as pool:
        assert sorted(pool.imap_unordered(append, "aab")) == list("aab")
    with joblib.parallel_config("noria", local=True, files=[TABLE], writes=[TABLE]):
        joblib.Parallel(2)(joblib.delayed(append)(row) for row in "bcc")
    assert rows() == list("aabbcc")


def test_replicas_on_a_network_lose_no_row_and_the_cost_has_all_attempts(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path), executor(miners=2, replicas=2, files=[TABLE], writes=["data"]) as made:
        futures = [made.submit(append, row) for row in "aab"]
    assert ([future.result() for future in futures], rows()) == (list("aab"), list("aab"))
    assert sum(future.cost for future in futures) > sum(future.settled.cost for future in futures)


def resumed(tier, calls, **options):
    """Submit all calls at once in a new run of a script, and return which were reused."""
    current_script_run().id = os.urandom(8)
    with tier(files=[TABLE], writes=[TABLE], resume="run", **options) as made:
        futures = [made.submit(*call) for call in calls]
    assert [future.result() for future in futures] == [call[1] for call in calls]
    return [future.is_reused for future in futures]


def test_a_resumed_run_adds_only_the_missing_rows(tier):
    calls = [(append, row) for row in "aabc"]
    resumed(tier, calls[:3])
    assert (resumed(tier, calls), rows()) == ([True, True, True, False], list("aabc"))


def test_no_stored_result_brings_the_rows_of_other_calls_into_a_table_that_was_reset():
    calls = [(append, row) for row in "abc"]
    resumed(SANDBOX, calls)
    TABLE.write_text("one")
    resumed(SANDBOX, calls[1:])
    assert (resumed(SANDBOX, calls[1:]), rows()) == ([True, True], list("bc"))


def test_rows_whose_results_were_not_saved_are_neither_doubled_nor_undone(monkeypatch):
    calls = [(append, row) for row in "abc"]
    with monkeypatch.context() as patch:
        patch.setattr(ResultRecord, "save", Mock())
        resumed(SANDBOX, calls[:2])
    assert (resumed(SANDBOX, calls), rows()) == ([False] * 3, list("abc"))
    with pytest.warns(FileNotWritten, match="keeps the earlier edit"):
        resumed(SANDBOX, calls, env={"MORE": "!"}, changed="rerun")
    assert rows() == ["a", "b", "c!"]


def test_a_call_that_waits_for_a_future_appends_once():
    for _ in range(2):
        current_script_run().id = os.urandom(8)
        with SANDBOX(files=[TABLE], writes=["data"], resume="run") as made:
            futures = [made.submit(append, made.submit(str, "a")), made.submit(append_other, "b")]
        assert ([future.result() for future in futures], rows()) == (["a", "b"], ["a", "b"])


def test_a_call_that_another_function_has_overtaken_does_not_make_that_one_new():
    calls = [(append, "a"), (append_other, "b")]
    current_script_run().id = os.urandom(8)
    with SANDBOX(files=[TABLE], writes=[TABLE], resume="run") as made:
        endless = made.submit(lambda: any(iter(int, 1)))
        futures = [made.submit(*call) for call in calls]
        assert futures[0].cancel()
        endless.stop()
    resumed(SANDBOX, calls)
    assert (resumed(SANDBOX, calls), TABLE.read_text()) == ([True, True], "one b a")


def test_a_resumed_map_follows_each_edit_only_once(monkeypatch):
    def run():
        current_script_run().id = os.urandom(8)
        with SANDBOX(files=[TABLE], writes=["data"], resume="run") as made:
            list(made.map(append, range(8)))

    run()
    spy = Mock(wraps=SharedDatabase.query)
    monkeypatch.setattr(SharedDatabase, "query", lambda *given: spy(*given))
    run()
    assert rows() == list("01234567")
    assert sum(each.args[1] == SUCCESSORS for each in spy.mock_calls) == 7


@pytest.mark.parametrize("is_native", [False, True])
def test_the_lines_of_a_command_append_and_resume(is_native):
    Path("add.py").write_text("def main(row):\n    open('data/a.txt', 'a').write(' ' + row)\n")
    words = ["add.py", "--output", "out.jsonl"]
    if is_native:
        require_jail()
        words = ["--native", "--output-dir", "out", "--", "sh", "-c", "printf ' %s' $0 >>data/a.txt", "{}"]

    def run(lines):
        Path("lines.txt").write_text("\n".join(lines))
        ended = noria(
            "job", "run", "--local", "--map", "lines.txt", "--files", TABLE, "--writes", TABLE, *words
        )
        assert (ended.returncode, rows()) == (0, list(lines)), ended.stderr
        return ended.stderr

    run("aab")
    # A kill has come between a line's edit and its record, and has cut the log.
    if is_native:
        forget_a_result()
    else:
        Path("out.jsonl").write_text("".join(Path("out.jsonl").read_text().splitlines(True)[1:]))
    with Path("out/.noria-run/edits" if is_native else ".out.jsonl.edits").open("ab") as log:
        log.write(b'{"first": ["\xff')
    assert "2 done before" in run("aabc")
    if not is_native:
        TABLE.write_text("one")
        run("aabc")
