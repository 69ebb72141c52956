"""SQLite files that several processes open and write at once."""

import signal
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from noria.primitives.disk.databases import (
    create_private,
    open_database,
    open_to_read,
    run_script,
    transaction,
)
from noria.primitives.disk.storage_faults import NewerData, is_disk_full

SCHEMA = "CREATE TABLE IF NOT EXISTS entry (\n    value INTEGER UNIQUE\n);\nINSERT INTO entry VALUES (0);\n"
FIRST = {1: SCHEMA}
LATER = {1: SCHEMA, 2: "UPDATE entry SET value = value + 4", 3: "UPDATE entry SET value = value * 3"}


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A file that has had only the first migration."""
    open_database(tmp_path / "old", FIRST, synchronous="OFF").close()
    return tmp_path / "old"


def stored(path: Path) -> tuple[int, list[int]]:
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute("PRAGMA user_version").fetchone()[0], values(connection)


def values(connection: sqlite3.Connection) -> list[int]:
    return [value for (value,) in connection.execute("SELECT value FROM entry ORDER BY value")]


@pytest.mark.long
@pytest.mark.parametrize("is_new", [True, False])
def test_many_can_open_a_file_at_once_and_each_migration_runs_once(tmp_path: Path, is_new: bool) -> None:
    together = threading.Barrier(8)

    def first_use(path: Path) -> None:
        together.wait()
        with closing(open_database(path, LATER, synchronous="OFF")) as connection, transaction(connection):
            connection.execute("INSERT INTO entry SELECT max(value) + 1 FROM entry")

    with ThreadPoolExecutor(8) as pool:
        for attempt in range(10):
            path = tmp_path / f"{attempt}.sqlite"
            if not is_new:
                open_database(path, FIRST, synchronous="OFF").close()
            list(pool.map(first_use, [path] * 8))
            assert stored(path) == (3, list(range(12, 21)))


def test_a_file_from_before_numbered_migrations_gets_all_of_them(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "file")) as released:
        released.execute("PRAGMA user_version = 2")
    open_database(tmp_path / "file", LATER, synchronous="OFF").close()
    assert stored(tmp_path / "file") == (3, [12])


def test_a_migrated_file_opens_while_another_process_writes(old: Path) -> None:
    with (
        closing(open_database(old, FIRST, synchronous="OFF")) as writer,
        transaction(writer),
        closing(open_database(old, FIRST, synchronous="OFF", busy_seconds=0)) as reader,
    ):
        assert values(reader) == [0]


KILLED = """
import os, pathlib, sys
from noria.primitives.disk.databases import open_database
# The rows exceed SQLite's cache, so that they reach the disk before the commit.
grow = "UPDATE entry SET value = 7;\\nINSERT INTO entry VALUES (zeroblob(10000000));"
migrations = {1: "", 2: grow, 3: lambda _: os.kill(os.getpid(), 9)}
open_database(pathlib.Path(sys.argv[1]), migrations, synchronous="FULL")
"""


def test_a_killed_migration_leaves_the_file_as_it_was(old: Path) -> None:
    assert subprocess.run([sys.executable, "-c", KILLED, old], check=False).returncode == -signal.SIGKILL
    assert Path(f"{old}-wal").stat().st_size > 1_000_000
    assert stored(old) == (1, [0])
    open_database(old, LATER, synchronous="OFF").close()
    assert stored(old) == (3, [12])


def test_a_migration_on_a_full_disk_leaves_the_file_as_it_was(old: Path) -> None:
    fill = "PRAGMA max_page_count = 10;\nINSERT INTO entry VALUES (zeroblob(100000));"
    with pytest.raises(sqlite3.OperationalError) as caught:
        open_database(old, LATER | {3: fill}, synchronous="OFF")
    assert is_disk_full(caught.value)
    assert stored(old) == (1, [0])
    open_database(old, LATER, synchronous="OFF").close()
    assert stored(old) == (3, [12])


def test_a_reader_migrates_nothing_and_refuses_a_newer_file(old: Path) -> None:
    open_to_read(old, LATER).close()
    assert stored(old) == (1, [0])
    open_database(old, LATER, synchronous="OFF").close()
    with pytest.raises(NewerData):
        open_to_read(old, FIRST)


def test_a_reader_that_stays_is_not_waited_for_without_end(tmp_path: Path) -> None:
    path = tmp_path / "file.sqlite"
    with closing(sqlite3.connect(path, isolation_level=None)) as reader:
        run_script(reader, SCHEMA)
        reader.execute("BEGIN")
        assert values(reader) == [0]
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            open_database(path, {1: ""}, synchronous="OFF", busy_seconds=0.02)


def change(connection: sqlite3.Connection, statement: str, error: BaseException | None = None) -> None:
    with transaction(connection):
        run_script(connection, statement)
        if error is not None:
            raise error


@pytest.mark.parametrize("error", [ValueError(), KeyboardInterrupt()])
def test_a_change_that_fails_is_undone(tmp_path: Path, error: BaseException) -> None:
    path = tmp_path / "file.sqlite"
    with (
        closing(open_database(path, {1: ""}, synchronous="OFF")) as one,
        closing(sqlite3.connect(path)) as other,
    ):
        with pytest.raises(type(error)):
            change(one, SCHEMA, error)
        assert one.execute("SELECT name FROM sqlite_master").fetchall() == []
        change(one, SCHEMA)
        with pytest.raises(sqlite3.IntegrityError):
            change(one, "INSERT INTO entry VALUES (1);\nINSERT INTO entry VALUES (0);")
        change(one, "INSERT INTO entry VALUES (2);")
        assert values(other) == [0, 2]


def test_a_commit_that_fails_is_undone(tmp_path: Path) -> None:
    with closing(open_database(tmp_path / "file.sqlite", {1: ""}, synchronous="OFF")) as connection:
        connection.execute("PRAGMA foreign_keys = ON")
        connection.execute("CREATE TABLE parent (id INTEGER PRIMARY KEY)")
        connection.execute(
            "CREATE TABLE entry (value INTEGER REFERENCES parent (id) DEFERRABLE INITIALLY DEFERRED)"
        )
        with pytest.raises(sqlite3.IntegrityError):
            change(connection, "INSERT INTO entry VALUES (5);")
        change(connection, "INSERT INTO entry VALUES (NULL);")
        assert values(connection) == [None]


def test_creating_an_open_file_again_keeps_its_log_safe_from_other_processes(tmp_path: Path) -> None:
    path, link = tmp_path / "file", tmp_path / "link"
    reader = "import sqlite3, sys; d = sqlite3.connect(sys.argv[1]); d.execute('ANALYZE'); d.close()"
    create_private(path)
    assert path.stat().st_mode & 0o777 == 0o600
    with closing(open_database(path, {1: ""}, synchronous="OFF")) as connection:
        run_script(connection, SCHEMA)
        create_private(path)
        subprocess.run([sys.executable, "-c", reader, path], check=True)
        assert (tmp_path / "file-wal").exists()
    link.symlink_to(path)
    with pytest.raises(OSError, match="symbolic link"):
        create_private(link, follow_symlinks=False)


def test_a_file_that_its_store_refuses_is_closed(tmp_path: Path) -> None:
    def refuse(connection: sqlite3.Connection) -> None:
        seen.append(connection)
        raise LookupError

    seen: list[sqlite3.Connection] = []
    with pytest.raises(LookupError):
        open_database(tmp_path / "file.sqlite", {1: ""}, synchronous="OFF", prepare=refuse)
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        seen[0].execute("SELECT 1")


def test_a_nested_transaction_fails_alone_and_is_stored_with_the_outer_one(tmp_path):
    def insert(*numbers):
        with transaction(database):
            database.executemany("INSERT INTO numbers VALUES (?)", zip(numbers))

    database = open_database(tmp_path / "file", {1: ""}, synchronous="OFF")
    database.execute("CREATE TABLE numbers (n PRIMARY KEY)")
    with transaction(database):
        insert(1)
        with pytest.raises(sqlite3.IntegrityError):
            insert(2, 1)
        assert database.in_transaction
    assert database.execute("SELECT * FROM numbers").fetchall() == [(1,)]
    database.close()
