"""Modes, memory maps, WAL databases and locks behave in a call as they do natively."""

import fcntl
import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from noria import LocalExecutor

pytestmark = pytest.mark.long


def outcome(action, *arguments):
    try:
        return action(*arguments)
    except (OSError, TypeError, ValueError, sqlite3.Error) as error:
        return type(error).__name__


def modes():
    Path("a").write_text("a")
    Path("a").chmod(0o750)
    shutil.copy("a", "b")
    Path("a").unlink()
    Path("c").write_text("c")
    return Path("b").stat().st_mode, os.access("b", os.X_OK), os.access("c", os.X_OK)


def maps():
    import mmap

    Path("a").write_bytes(b"one\ntwo\n")
    with Path("a").open("r+b", 0) as file, mmap.mmap(file.fileno(), 0) as both:
        reader = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        private = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
        private[0] = 65
        both[4:7] = b"TWO"
        seen = file.read(), reader.readline(), reader.read(), private[:3], both.rfind(b"T")
        return seen, outcome(reader.write, b""), isinstance(both, mmap.mmap)


def arrays():
    import joblib
    import numpy as np

    np.save("a.npy", np.arange(5.0))
    joblib.dump(np.arange(4.0), "/tmp/j" if os.getcwd() == "/" else ".j")  # noqa: PTH109
    loaded = joblib.load("/tmp/j" if os.getcwd() == "/" else ".j", mmap_mode="r")  # noqa: PTH109
    reader, writer, private = (np.load("a.npy", mmap_mode=mode) for mode in ("r", "r+", "c"))
    writer[1], private[2] = 7, 9
    seen = reader.tolist(), np.load("a.npy").tolist(), loaded.tolist(), outcome(reader.fill, 0)
    os.kept = np.memmap("b", "u1", "w+", shape=3)
    os.kept[:] = 5
    writer[3] = 8
    return seen


def older_handles():
    import mmap

    with Path("a").open("w+b", 0) as file:
        file.write(b"old")
        view, seen = memoryview(mmap.mmap(file.fileno(), 0)), []
        for letter in b"xy":
            view[0] = letter
            file.seek(0)
            seen.append(file.read())
            view[1] = letter
            seen.append(os.pread(file.fileno(), 3, 0))
        return seen


def locks():
    with Path("a").open("w") as first, Path("a").open("w") as second:
        fcntl.lockf(first, fcntl.LOCK_EX)
        fcntl.flock(first, fcntl.LOCK_EX)
        refused = outcome(fcntl.flock, second, fcntl.LOCK_EX | fcntl.LOCK_NB)
        first.close()
        return refused, fcntl.flock(second, fcntl.LOCK_EX)


@pytest.fixture
def call(tmp_path, monkeypatch):
    def run(function, *arguments):
        with LocalExecutor(1, files=[], progress=False) as executor:
            future = executor.submit(function, *arguments)
            return future.result(), dict(future.files)

    monkeypatch.chdir(tmp_path)
    return run


@pytest.mark.parametrize("function", [modes, maps, arrays, older_handles, locks])
def test_the_result_and_the_files_are_the_native_ones(call, function):
    found = call(function)
    expected = function()
    vars(os).pop("kept", None)
    assert found == (expected, {path.name: path.read_bytes() for path in Path().glob("[a-c]*")})


def test_a_read_only_file_refuses_writes(call):
    def protect():
        Path("a").write_text("a")
        Path("a").chmod(0o444)
        return outcome(Path("a").write_text, "b"), os.access("a", os.W_OK), Path("a").read_text()

    assert call(protect)[0] == ("PermissionError", False, "a")


def test_a_call_fails_if_a_file_changes_below_its_map(call):
    def change():
        import mmap

        Path("a").write_bytes(b"old")
        with Path("a").open("r+b", 0) as file:
            view = memoryview(mmap.mmap(file.fileno(), 0))
            file.write(b"new")
            return bytes(view)

    with pytest.raises(Exception, match="changed while it was mapped"):
        call(change)


def test_wal_databases_are_created_read_and_changed(call):
    def create():
        first = sqlite3.connect("a")
        mode = first.execute("PRAGMA journal_mode = WAL").fetchone()
        first.executescript("create table t(n); insert into t values (1)")
        return mode, sqlite3.connect("a").execute("select * from t").fetchall()

    def use(path, change):
        first, os.kept = sqlite3.connect(path), sqlite3.connect(path)
        before = os.kept.execute("select * from t").fetchall()
        if change:
            first.executescript("insert into t values (2)")
        return (
            before,
            os.kept.execute("select * from t").fetchall(),
            first.execute("pragma journal_mode").fetchone(),
        )

    result, files = call(create)
    assert (result, list(files)) == ((("wal",), [(1,)]), ["a"])
    Path("a").write_bytes(files["a"])
    assert call(use, Path("a"), False) == (([(1,)], [(1,)], ("wal",)), {})
    result, files = call(use, Path("a"), True)
    assert (result, list(files)) == (([(1,)], [(1,), (2,)], ("wal",)), ["a"])
    Path("b").write_bytes(files["a"])
    with closing(sqlite3.connect("b")) as native:
        assert native.execute("select * from t, pragma_journal_mode").fetchall() == [(1, "wal"), (2, "wal")]


@pytest.mark.parametrize("runtime", ["python", "python-science"])
def test_a_shelf_keeps_its_values(runtime, tmp_path, monkeypatch):
    def store():
        import shelve

        with shelve.open("a") as shelf:
            shelf.update(x=[1], y=2)
            del shelf["y"]
        with shelve.open("a", "r") as shelf:
            return dict(shelf), shelf.get("y")

    monkeypatch.chdir(tmp_path)
    with LocalExecutor(1, files=[], runtime=runtime, progress=False) as executor:
        assert executor.submit(store).result() == store()


def test_modules_that_a_call_imports_late_work_too(call):
    def late():
        import fcntl
        import sqlite3

        mode = sqlite3.connect("a").execute("pragma journal_mode=wal").fetchone()
        return mode, fcntl.LOCK_UN, __import__("mmap").mmap(-1, 2).read()

    assert call(late)[0] == late()
