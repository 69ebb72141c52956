"""Output folders of native commands, for tests that run no call."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec

from noria.batch.job.batch_job import BatchJob
from noria.batch.native.command import NativeCommand
from noria.batch.native.lines import Line
from noria.batch.native.record import NAME
from noria.batch.native.store import LineStore
from noria.client.resume.folder import NAME as RESUME


@contextmanager
def opened(*template: str, folder: str | Path = "out", **options: object) -> Iterator[LineStore]:
    command = NativeCommand(template, [Line()], output_dir=Path(folder), **{"mirror": False} | options)
    with LineStore(BatchJob(None, {}), command) as store:
        store.open_alone()
        yield store


def add_ending(folder: str | Path = "out", **fields: object) -> None:
    """Give the folder's only line an ending, which the next command imports."""
    (lines := Path(folder, NAME, "lines")).mkdir()
    ending = {"attempt": 0, "cost_wei": "1", "log": ""} | fields
    (lines / Line().key).write_bytes(msgspec.msgpack.encode(ending))


def query(statement: str) -> list[tuple[object, ...]]:
    with closing(sqlite3.connect(Path("out", NAME, RESUME, "results"))) as database, database:
        return database.execute(statement).fetchall()


def forget_a_result() -> None:
    """Leave the folder as if a kill had come between a line's files and its result."""
    query("delete from calls where rowid = (select min(rowid) from calls)")
