"""The journal's lines, and the commands that show logs."""

import asyncio
import json
from contextlib import closing
from dataclasses import astuple, replace

import pytest

from noria.client.logs import store
from noria.client.logs.following import follow_entries, last_lines
from noria.client.logs.store import LogWriter, read_entries
from noria.jail.protocol.joined import EarlierOutcome, pack_earlier
from noria.jail.protocol.outputs import pack_output
from noria.market.call_usage import CallUsage
from noria.market.requester import journal_writer
from noria.market.requester.journal import JobJournal
from noria.market.requester.status import JobView
from noria.native.bootstrap.lookups import SOUGHT
from noria.native.result import NativeResult
from noria.operate.web import jobs
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.logs import CUT, clip
from tests.cli.command import file_with, noria, noria_here
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.pages.journals import result_of, writer_for
from tests.work.clipped_logs import check_clipped, rows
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


def stored_logs(journal, capsys, result):
    """Return a unit's log as `noria job logs` shows it, and as the job's page reads it."""
    writer = writer_for(journal)
    writer.keep(result)
    is_native = isinstance(result, NativeResult)
    writer.write(lambda: JobView("closed", "", "1", "1", 1, 1, job=12, is_native=is_native), force=True)
    shown = json.loads(noria_here(capsys, "job", "logs", "--json").stdout)["log"]
    return shown, asyncio.run(jobs.call(None, writer.row, "0"))["log"]


def test_the_journal_keeps_the_start_and_the_end_of_a_log(journal, capsys):
    shown, on_page = stored_logs(journal, capsys, replace(result_of(1), log=clip(rows(30_000))))
    check_clipped(shown.encode(), rows(30_000))
    assert on_page == shown


def test_the_journal_keeps_the_log_of_each_joined_call_without_reports(journal, capsys):
    report = f"\n{SOUGHT}eJ{'A' * 20_000}\n".encode()
    output = pack_output(b"", EMPTY_FOLDER)
    logs = b"one\n", b"", b"unfinished", b"\0noria: missed []\n"
    earlier = pack_earlier([EarlierOutcome(1, output, log + CallUsage(1, 1).line()) for log in logs])
    result = NativeResult(*astuple(result_of(1)))
    result = replace(result, replicas=result_of(1).replicas, log=earlier + rows(3000) + report)
    shown, on_page = stored_logs(journal, capsys, result)
    start = "one\nunfinished\nnoria: missed []\n"
    assert shown.startswith(start)
    check_clipped(shown.removeprefix(start).encode(), rows(3000))
    assert on_page == shown


def test_a_log_that_an_earlier_release_has_cut_ends_with_a_whole_line(journal, capsys, monkeypatch):
    monkeypatch.setattr(journal_writer, "_stored_log", lambda _: rows(3000)[: 16 << 10])
    assert set(stored_logs(journal, capsys, result_of(1))) == {(rows(1934) + CUT).decode()}


def test_lines_that_cannot_be_stored_leave_a_marked_gap(journal, tmp_path):
    places = iter([journal.path, tmp_path / "no" / "folder", journal.path])
    writer = LogWriter(lambda: (next(places), 1))
    for text in "abc":
        writer.add(b"u", "f()", text)
        writer.flush()
    assert [entry.text for entry in follow_entries(journal, 1)] == [
        "a",
        "[noria: up to 84 bytes are missing here]",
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
