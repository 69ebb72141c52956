"""Calls read and write files in the same way on this machine and on miners."""

import errno
import os
import random
import sqlite3
import tempfile
import threading
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path, PurePosixPath
from unittest.mock import Mock

import joblib
import pytest

import noria.joblib  # noqa: F401 - it registers the backend
from noria import CannotTravel, FileChanged, FileNotWritten, LocalExecutor, MachineTrouble, MalformedResult
from noria.client.files import output
from noria.client.files.output import OutputFolder
from noria.client.files.unit_files import SCRATCH, UnitFiles
from noria.client.job.corrections import Corrections, Corrector, Origin
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.network_futures import NetworkFuture
from noria.market.requester.verification.verified_result import Rerun
from noria.work.files.output import split_output
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.client.network_world import executor, world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import Behaviour
from tests.work.files.folders import raw_output

pytestmark = pytest.mark.slow

A = Path("data/a.txt")
PATIENCE = 120.0


def local(**settings):
    return LocalExecutor(1, runtime=python_runtime(), progress=False, **settings)


@pytest.fixture(params=["local", pytest.param("network", marks=pytest.mark.long)])
def make(request, monkeypatch, tmp_path):
    @contextmanager
    def on_miners(**settings):
        with world(monkeypatch, tmp_path), executor(**settings) as made:
            yield made

    return local if request.param == "local" else on_miners


def read(path):
    return Path(path).read_text()


def write(name, text="new", error=None):
    Path(name).write_text(text)
    if error:
        raise error
    return name


def draw(number):
    """Odd calls need scratch space, and would notice the file of another call."""
    value = random.random()
    if number % 2:
        os.mkdir("/tmp/once")  # noqa: PTH102
    return number, value


def through_a_database(number):
    with sqlite3.connect("/tmp/only-in-a-call.db") as database:
        database.execute("create table t (n)")
        return database.execute("select ?", (number,)).fetchone()[0]


def through_a_file(text):
    with tempfile.TemporaryDirectory() as folder:
        return read(write(f"{folder}/a", text))


@pytest.mark.long
def test_files_travel_in_both_directions(make, tmp_path):
    with make(files=["data"], output="results") as made:
        assert list(made.map(read, ["data/b é.txt", tmp_path / "outside.txt"], chunksize=2)) == [
            "two",
            "outside",
        ]
        A.write_text("edited")
        text = made.submit(read, "data/a.txt")
        written = made.submit(write, "data/a.txt", text)
        assert (written.exception(PATIENCE), text.files) == (None, {})
        estimate = made.estimate(write, ["estimated"])
        assert getattr(estimate, "local", estimate).has_folder
        changed = made.submit(write, "data/a.txt", "changed by a call")
        failed = made.submit(write, "discarded", "", KeyError())
        assert isinstance(changed.exception(PATIENCE), FileExistsError)
        assert changed.files == {"data/a.txt": b"changed by a call"}
        assert (type(failed.exception(PATIENCE)), failed.files) == (KeyError, {})
    assert A.read_text() == "edited"
    assert [path.name for path in Path("results").iterdir()] == ["data"]
    assert sorted(map(read, Path("results/data").iterdir())) == ["changed by a call", "edited"]


@pytest.mark.long
def test_scratch_space_costs_one_failed_attempt(make):
    with make() as made:
        first = made.submit(through_a_file, "a")
        assert (first.result(PATIENCE), first.files) == ("a", {})
        second = made.submit(through_a_file, "b")
        assert second.result(PATIENCE) == "b"
        assert made.submit(through_a_database, 7).result(PATIENCE) == 7
        for _ in range(2):
            error = made.submit(read, "data/a.txt").exception(PATIENCE)
        assert "Path argument" in error.__notes__[0]
        assert not made._backend.calls.files.has_folder(read.__code__)
        if make is local:
            assert made.stats().units == 2 + 1 + 2 + 2 * 2
        else:
            assert first.cost - first.settled.cost > 0 == second.cost - second.settled.cost


@pytest.mark.long
def test_grouped_calls_get_scratch_space_and_keep_their_streams(make, monkeypatch):
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 4)
    results = []
    for settings, options in (({"files": []}, {}), ({}, {}), ({}, {"chunksize": 4})):
        with make(seed=1, **settings) as made:
            results.append(list(made.map(draw, range(6), **options)))
            assert made._backend.calls.counter.ended <= made._backend.calls.counter.expected == 6
    assert results[0] == results[1] == results[2]
    assert [number for number, _ in results[0]] == list(range(6))
    assert len({value for _, value in results[0]}) == 6


@pytest.mark.long
def test_joblib_tasks_get_paths_and_scratch_space(make):
    def run(function, values, batch_size=4):
        return joblib.Parallel(batch_size=batch_size)(map(joblib.delayed(function), values))

    results = []
    for settings in ({"files": []}, {}):
        with make(seed=1, **settings) as made, joblib.parallel_config(backend="noria", executor=made):
            results.append(run(draw, range(6)))
            assert run(read, sorted(Path("data").glob("*.txt"))) == ["one", "two"]
    assert results[0] == results[1]
    with joblib.parallel_config(backend="noria", local=True, max_workers=1, output="results"):
        run(write, "ab")
    assert read("results/a") == read("results/b") == "new"


def test_a_file_in_the_scratch_space_is_named():
    lost = Path("/tmp", os.urandom(8).hex())
    with local() as made, pytest.warns(FileNotWritten, match="scratch space"):
        assert made.submit(write, lost).result() == lost


@pytest.mark.long
def test_a_returned_path_cannot_cause_an_upload():
    def names_a_file(path):
        raise FileNotFoundError(2, "missing", path.with_name("b é.txt"))

    with local() as made:
        named = made.submit(names_a_file, A).exception().filename
        returned = made.submit(lambda path: [path], A).result()
        assert (type(named), type(returned[0]), returned) == (PurePosixPath, PurePosixPath, [A])
        assert isinstance(made.submit(read, named).exception(), FileNotFoundError)


def test_a_file_that_changes_before_its_call_is_named(monkeypatch):
    may_end = threading.Event()
    monkeypatch.setattr(OutputFolder, "write", lambda *_: may_end.wait(PATIENCE))
    with local(output="results") as made:
        made.submit(write, "blocks the worker")
        future = made.submit(read, A)
        A.write_text("ONE")
        may_end.set()
        with pytest.raises(FileChanged, match=r"a\.txt"):
            future.result(PATIENCE)
        assert made.submit(read, A).result(PATIENCE) == "ONE"


@pytest.mark.long
def test_the_second_attempt_has_an_ordinary_disk_and_can_return_a_path(make):
    def explore():
        Path("a/b").mkdir(parents=True)
        os.chdir("a/b")
        os.chdir("..")
        os.close(os.dup(os.open("/tmp/b", os.O_CREAT | os.O_RDWR)))
        return Path.cwd(), Path("b").stat().st_mode & 0o777, os.path.exists("")  # noqa: PTH110

    with make() as made:
        assert made.submit(explore).result(PATIENCE) == (PurePosixPath("/a"), 0o755, False)


@pytest.mark.long
def test_miners_without_folders_leave_the_first_error(monkeypatch, tmp_path):
    old = [Behaviour(takes_folders=False) for _ in range(2)]
    with world(monkeypatch, tmp_path, old), executor(miners=2) as made:
        future = made.submit(through_a_file, "a")
        assert isinstance(future.exception(PATIENCE), OSError)
        assert future.cost == future.settled.cost
        assert made.submit(abs, -1).result(PATIENCE) == 1


@pytest.mark.long
def test_colluding_miners_cannot_write_outside_the_output(monkeypatch, tmp_path):
    def lie(outcome, _):
        planted = [(b"../planted", b""), (b"a", b"")]
        return replace(outcome, output=raw_output(split_output(outcome.output)[0], planted))

    liars = [Behaviour(lie=lie) for _ in range(2)]
    with world(monkeypatch, tmp_path, liars), executor(output="results", miners=2) as made:
        assert isinstance(made.submit(abs, -1).exception(PATIENCE), MalformedResult)
    assert [path.name for path in Path().iterdir()] == ["data"]


@pytest.mark.long
def test_a_full_disk_pauses_the_job(monkeypatch, tmp_path):
    is_full, has_room = threading.Event(), threading.Event()

    def save(*arguments, save=OutputFolder._save):
        if folder.room.is_full:
            is_full.set()
        if not has_room.is_set():
            raise OSError(errno.ENOSPC, "full")
        return save(*arguments)

    monkeypatch.setattr(OutputFolder, "_save", save)
    monkeypatch.setattr(output, "RETRY_SECONDS", 0.01)
    with world(monkeypatch, tmp_path), executor(output="results") as made, pytest.warns(MachineTrouble):  # noqa: PT031
        folder, first = made._backend.calls.files.output, made.submit(write, "a")
        try:
            assert is_full.wait(PATIENCE)
            assert made._job_thread._runner.scheduler.is_paused()
            second = made.submit(write, "b")
        finally:
            has_room.set()
        assert (first.result(PATIENCE), second.result(PATIENCE)) == ("a", "b")
    assert read("results/a") == read("results/b") == "new"


def test_a_correction_names_a_call_whose_files_alone_differ():
    corrections = Corrections()
    future = NetworkFuture("f", lambda outcome: outcome.output, UnitFiles(SCRATCH))
    false, true = (raw_output(b"value", [(b"a", content)]) for content in (b"false", b"true"))
    rerun = Rerun(Mock(status=Status.OK, output=true), False, Outcome(Status.OK, false, b"", 0, 0))
    Corrector(corrections, Origin(0), future)(rerun)
    assert [(each.result(), each.files) for each in corrections.in_order()] == [(b"value", {"a": b"true"})]


def test_a_refusal_opens_no_job(monkeypatch, tmp_path):
    Path("data/.env").touch()
    with world(monkeypatch, tmp_path), executor() as made:
        with pytest.raises(CannotTravel, match="hidden"):
            made.map(read, [A] * 1000 + [Path("data/.env")])
        assert made.stats().state == "new"
