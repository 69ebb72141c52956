"""The journal's lines, and the commands that show logs."""

import json
from contextlib import closing

import pytest

from noria.client.logs import store
from noria.client.logs.following import follow_entries, last_lines
from noria.client.logs.store import LogWriter, read_entries
from noria.market.requester.journal import JobJournal
from tests.cli.command import file_with, noria, noria_here
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.pages.journals import writer_for
from tests.work.modules import ECHO


@pytest.fixture
def journal(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "jobs.sqlite"))
    with closing(JobJournal()) as opened:
        yield opened


def write(journal, row, *texts):
    writer = LogWriter(lambda: (journal.path, row))
    for text in texts:
        writer.add(b"\xab" * 32, "f()", text)
        writer.flush()


def test_the_journal_keeps_only_the_latest_lines_of_the_latest_jobs(journal, monkeypatch):
    monkeypatch.setattr(store, "JOB_BYTES_MAX", 3_000)
    monkeypatch.setattr(store, "JOBS_MAX", 2)
    for row in (1, 2, 3):
        write(journal, row, *(f"{'x' * 1000}\n{number}" for number in range(9)))
    assert [len(read_entries(journal.path, row)) for row in (1, 2, 3)] == [0, 3, 3]
    assert [text[0] for _, text in last_lines(journal, 3, 3)] == ["7", "x", "8"]
    assert "missing" in next(follow_entries(journal, 3)).text


def test_a_follower_gets_each_entry_once_until_the_program_leaves(journal, capsys):
    row = writer_for(journal).row
    entries = follow_entries(journal, row)
    write(journal, row, "one")
    assert next(entries).text == "one"
    write(journal, row, "two\nthree")
    journal.release(row)
    assert [entry.text for entry in entries] == ["two\nthree"]
    assert noria_here(capsys, "job", "logs", "--follow").stdout == "[f()] one\n[f()] two\n[f()] three\n"
    first = noria_here(capsys, "job", "logs", "-f", "--json", "--unit", "0xab").stdout.splitlines()[0]
    assert json.loads(first) == {"unit": "ab" * 32, "label": "f()", "log": "one\n"}
    assert noria_here(capsys, "job", "logs", "-f", "--unit", "cd").returncode == 2
    assert "add --follow" in noria_here(capsys, "job", "logs").stderr


def test_lines_that_cannot_be_stored_leave_a_marked_gap(journal, tmp_path):
    places = iter([journal.path, tmp_path / "no" / "folder", journal.path])
    writer = LogWriter(lambda: (next(places), 1))
    for text in "abc":
        writer.add(b"u", "f()", text)
        writer.flush()
    assert [entry.text for entry in follow_entries(journal, 1)] == [
        "a",
        "[noria: lines are missing here]",
        "c",
    ]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["script", "program", "command"])
def test_job_run_shows_a_line_once_with_its_label(tmp_path, kind):
    lines = file_with(tmp_path / "in.jsonl", "4711\n")
    if kind == "script":
        python_runtime()
        words = [file_with(tmp_path / "say.py", "def main(x):\n    print(x)\n"), "--map", lines]
    elif kind == "program":
        (tmp_path / "echo.wasm").write_bytes(ECHO)
        words = [tmp_path / "echo.wasm", "--input", lines]
    else:
        require_jail()
        words = ["--native", "--", "sh", "-c", "echo 4711 >&2"]
    done = noria("job", "run", "--local", "--logs", *words)
    assert done.returncode == 0, done
    assert done.stderr.count("] 4711\n") == done.stderr.count("4711\n") == 1
