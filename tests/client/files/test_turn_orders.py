"""Calls that append to sent tables lose and double no row, however their attempts begin and end."""

import random
from collections import Counter
from concurrent.futures import CancelledError, wait
from pathlib import Path

import pytest

from noria.client.files import output
from noria.client.files.delivery import backups
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.turns import CONNECTED, REPEATS_MAX
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import pack_output
from noria.native.future import NativeFuture
from noria.native.result import NativeResult
from noria.native.retries.record import AttemptRecord
from noria.native.retries.series import AttemptSeries
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status

TABLES = ("data/a.txt", "data/b é.txt")


class ScriptedJob:
    """Holds the real futures' units until a test lets them begin and end. A call appends its row."""

    def __init__(self):
        for name in TABLES:
            Path(name).write_text("")
        self.files = ExecutorFiles(TABLES, writes=["data"], keeps_tmp=True)
        self.queued = []
        self.running = []
        self.work = {}
        self.runs = Counter()

    def submit(self, row, tables, kind=None, connect=()):
        files = self.files.call(kind)[2]
        call = Call(1, 64 << 20, 1, b"", ("true",), connect=connect)
        future = NativeFuture("append", lambda *_, **__: row, call, files, None)
        self.work[future] = row, tables
        AttemptSeries(self, AttemptRecord(), 0, call, (), files.source, kind, "").order(future)
        return future

    def priced_unit(self, call, make):
        return make(call)

    def add(self, unit, owner, *, is_bounded):
        self.queued.append((unit, owner))

    def stop_unit(self, unit):
        for units in self.queued, self.running:
            for pair in [pair for pair in units if pair[0] is unit]:
                units.remove(pair)
                unit.on_error(CancelledError())

    def begin(self):
        unit, future = self.queued.pop(0)
        if unit.on_start():
            self.running.append((unit, future))
        else:
            unit.on_error(CancelledError())

    def end(self, index=0):
        unit, future = self.running.pop(index)
        self.runs[future] += 1
        row, tables = self.work[future]
        had = {
            entry.path: b"".join(map(unit.folder.read, entry.chunks)) for entry in unit.folder.folder.entries
        }
        texts = {name: had.get(name, b"") + f"{row}\n".encode() for name in tables}
        folder = Folder(Entry(name, len(text), (blob_id(text),)) for name, text in texts.items())
        files = FolderSource(folder, {}, in_memory={blob_id(text): text for text in texts.values()})
        ids = dict.fromkeys(("unit_id", "program", "input_id"), bytes(32))
        numbers = dict.fromkeys(("fuel_limit", "fuel", "cost", "seconds"), 1)
        rest = {"status": Status.OK, "log": b"", "replicas": (), "own_run": False, "files": files}
        unit.on_result(NativeResult(**ids, **numbers, **rest, output=pack_output(b"", folder)))

    def finish(self):
        while self.queued or self.running:
            self.end() if self.running else self.begin()


@pytest.fixture(autouse=True)
def _no_flushes(monkeypatch):
    monkeypatch.setattr(output, "sync_descriptor", lambda _: None)


def rows(name):
    return Path(name).read_text().split()


def add_row(name, row):
    with Path(name).open("a") as table:
        table.write(f"{row}\n")


@pytest.mark.parametrize("seed", range(8))
def test_each_table_has_the_rows_of_the_calls_that_succeeded(seed):
    draw = random.Random(seed)
    job = ScriptedJob()
    wanted = {name: Counter() for name in TABLES}
    futures = []
    edits = 0
    for _ in range(60):
        (step,) = draw.choices(["submit", "begin", "end", "cancel", "stop", "edit"], [8, 12, 8, 1, 1, 1])
        if step == "submit":
            tables = draw.sample(TABLES, draw.randrange(3))
            futures.append(job.submit(draw.choice("xy"), tables, kind=draw.randrange(2)))
        elif step == "begin" and job.queued:
            job.begin()
        elif step == "end" and job.running:
            job.end(draw.randrange(len(job.running)))
        elif step in ("cancel", "stop") and futures:
            getattr(draw.choice(futures), step)()
        elif step == "edit" and edits < 1:
            edits += 1
            add_row(TABLES[0], "mine")
            wanted[TABLES[0]]["mine"] += 1
        # A closing job ends once it has no unit, so no call may wait without one.
        assert job.queued or job.running or all(future.done() for future in futures)
    job.finish()
    assert not wait(futures, 0).not_done
    for future in futures:
        if not future.cancelled():
            row, tables = job.work[future]
            assert (future.result(), future.cost) == (row, job.runs[future])
            for name in tables:
                wanted[name][row] += 1
    assert {name: Counter(rows(name)) for name in TABLES} == wanted


def test_only_the_calls_that_have_begun_run_twice_and_the_rest_keep_their_order(capsys):
    job = ScriptedJob()
    futures = [job.submit(number, TABLES) for number in range(12)]
    other = job.submit("other", (), kind="other")
    for _ in range(3):
        job.begin()
    job.end()
    job.end()
    while job.queued:
        job.begin()
    assert other.running()
    job.finish()
    assert [job.runs[future] for future in futures] == [1, 2, 2] + [1] * 9
    assert rows(TABLES[0]) == rows(TABLES[1]) == list(map(str, range(12)))
    assert capsys.readouterr().err.count("the rest run one at a time") == 1


def test_a_users_edit_repeats_one_call_and_leaves_the_others_parallel(capsys):
    job = ScriptedJob()
    futures = [job.submit(name, [name]) for name in ("data/a.txt", "data/new")]
    add_row(TABLES[0], "mine")
    job.begin()
    job.end()
    job.begin()
    job.begin()
    assert len(job.running) == 2
    job.finish()
    assert ([job.runs[future] for future in futures], rows(TABLES[0])) == ([2, 1], ["mine", "data/a.txt"])
    assert "'data/a.txt' changed while a call edited its copy" in capsys.readouterr().err


def test_a_file_that_changes_during_every_attempt_ends_the_repeats():
    job = ScriptedJob()
    job.submit("first", TABLES[:1])
    future = job.submit("second", TABLES[:1])
    job.begin()
    job.end()
    while job.queued:
        job.begin()
        add_row(TABLES[0], "mine")
        job.end()
    with pytest.raises(FileExistsError, match="stop whatever else writes it"):
        future.result()
    assert future.cost == job.runs[future] == REPEATS_MAX + 1
    assert rows(TABLES[0]) == ["first"] + ["mine"] * (REPEATS_MAX + 1)


def test_a_call_that_loses_to_each_call_of_another_executor_still_adds_its_row():
    fast, slow = ScriptedJob(), ScriptedJob()
    future = slow.submit("slow", TABLES[:1])
    for number in range(REPEATS_MAX + 2):
        slow.begin()
        fast.submit(number, TABLES[:1])
        fast.finish()
        slow.end()
    slow.finish()
    assert (future.result(), future.cost) == ("slow", REPEATS_MAX + 3)
    assert rows(TABLES[0]) == [*map(str, range(REPEATS_MAX + 2)), "slow"]


def test_a_call_runs_again_if_it_ends_while_another_executor_delivers_the_table():
    first, second = ScriptedJob(), ScriptedJob()
    futures = [first.submit("first", TABLES[:1]), second.submit("second", TABLES[:1])]
    second.begin()
    futures[0].turn.before_place = lambda files: second.end() or files
    first.finish()
    second.finish()
    assert [future.result() for future in futures] == rows(TABLES[0]) == ["first", "second"]


def test_a_row_that_another_program_adds_during_a_delivery_stays():
    job = ScriptedJob()
    future = job.submit("call", TABLES[:1])
    future.turn.before_place = lambda files: add_row(TABLES[0], "mine") or files
    job.finish()
    assert (type(future.exception()), rows(TABLES[0])) == (FileExistsError, ["mine"])


@pytest.mark.parametrize(
    ("name", "connect", "words"),
    [("data/a.txt", ("example.org:443",), CONNECTED), ("data/new", (), "name it in files=")],
)
def test_a_call_with_connections_or_without_the_file_is_not_repeated(name, connect, words):
    job = ScriptedJob()
    futures = [job.submit(row, [name], connect=connect) for row in ("first", "second")]
    job.finish()
    with pytest.raises(FileExistsError, match=words) as caught:
        futures[1].result()
    assert (list(job.runs.values()), rows(name)) == ([1, 1], ["first"])
    (backup,) = (path for path in job.files.writer.backups.kept.iterdir() if str(path) in str(caught.value))
    assert rows(backup) == ["second"]


def test_a_long_line_of_calls_that_cannot_start_fails_without_recursion():
    job = ScriptedJob()
    futures = [job.submit(number, TABLES[:1]) for number in range(400)]
    job.begin()
    job.begin()
    job.end()
    job.end()
    while job.queued:
        job.begin()
    job.work[futures[1]] = "-----BEGIN PRIVATE KEY-----\nAAAA", TABLES[:1]
    job.end()
    assert all("private key" in str(future.exception(0)) for future in futures[2:])


def test_the_backups_of_one_table_stay_bounded_while_calls_append(monkeypatch):
    monkeypatch.setattr(backups, "KEPT_BYTES_MAX", 2000)
    job = ScriptedJob()
    futures = [job.submit(f"{number:09}", TABLES[:1]) for number in range(60)]
    job.begin()
    job.begin()
    job.finish()
    assert sorted(rows(TABLES[0])) == [future.result(0) for future in futures]
    assert sum(path.stat().st_size for path in job.files.writer.backups.kept.iterdir()) <= 4000
