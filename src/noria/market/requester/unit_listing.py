"""A job's results in the journal, with its summary, its exceptions and the files of its outputs."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from noria.market.messages import NATIVE_PROGRAM
from noria.market.requester.job_summary import FAILURES_MAX, JobSummary
from noria.market.requester.journal import JobJournal, JournalError, connect, journal_failure
from noria.market.requester.journal_rows import first_series
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.disk.databases import transaction
from noria.work.errors import MalformedResult
from noria.work.files.output import stdout_of
from noria.work.guest.container import OUTPUT_MAGIC, parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.reports import split_prints, split_report
from noria.work.units.receipts import Receipt, ReceiptError, decode_receipt

WHOLE_JOB: Final = b""
"""In place of a unit id, names the file or folder with all results."""
GROUP_RANKS: Final = 1 << 40
"""The results of the summary's failure `n` have ranks above `n` times this. All other results follow."""
_OTHER_RANKS: Final = (FAILURES_MAX + 1) * GROUP_RANKS
_JOINED: Final = "left join exceptions using (job, k, position)"
_FIRST: Final = (
    f"select label, coalesce(traceback, x'') from results {_JOINED}"
    f" where job = ?1 and rank between ?2 and ?2 + {GROUP_RANKS - 1} order by rank limit 1"
)
_RAISED: Final = OUTPUT_MAGIC + b"X"
_EXCEPTION_BYTES_MAX: Final = 256 << 10


class NotedResult(NamedTuple):
    """A unit's result, with its first receipt, its miners' joined addresses, and the wei for all replicas."""

    rank: int
    k: int | None
    position: int | None
    label: str
    miners: bytes
    cost: str
    is_counted: bool


def noted(
    result: VerifiedResult, number: int, failure: int | None, series_of: Callable[[Receipt], int]
) -> NotedResult:
    """Return the row for the `number`-th result of a job. `failure` is its index in the summary."""
    receipts = [signed.receipt for signed in result.replicas]
    k, position = (series_of(receipts[0]), receipts[0].index) if receipts else (None, None)
    rank = (_OTHER_RANKS if failure is None else failure * GROUP_RANKS) + number
    miners = b"".join(receipt.miner for receipt in receipts)
    return NotedResult(rank, k, position, result.label, miners, str(result.cost), result.is_counted)


def raised_in(result: VerifiedResult) -> tuple[str, str, str] | None:
    """Return the `exception_of` a result, whose output may have files around it."""
    is_framed = result.folder is not None or result.program == NATIVE_PROGRAM
    return exception_of(stdout_of(result.output) if is_framed else result.output)


def exception_of(output: bytes) -> tuple[str, str, str] | None:
    """Return the type, message and traceback of an output that is an exception. Its unit's status is ok."""
    try:
        output = split_prints(split_report(output)[1])[1]
    except MalformedResult:
        return None
    if not output.startswith(_RAISED):
        return None
    if len(output) > _EXCEPTION_BYTES_MAX:
        return "a large exception", "", "the exception is too large to show here: see the job's results"
    try:
        raised = parse_raised(output[len(_RAISED) :])
    except MalformedValue:
        return None
    texts = (raised.kind.rpartition(":")[2], raised.message, raised.traceback)
    kind, message, traceback = (text.encode(errors="replace").decode() for text in texts)
    return kind, message, traceback


class UnitListing:
    """The units of the job in row `job` of a journal. All methods may raise `JournalError`."""

    def __init__(self, journal: JobJournal, job: int) -> None:
        self._path = journal.path
        self._job = job
        self._database: sqlite3.Connection | None = None

    def close(self) -> None:
        """Close the file."""
        if self._database is not None:
            self._database.close()

    def summary(self) -> JobSummary | None:
        """Return the summary, or None if the job has no result or an earlier release recorded it."""
        rows = self._rows("select summary from summaries where job = ?", self._job)
        try:
            return msgspec.msgpack.decode(rows[0][0], type=JobSummary) if rows else None
        except msgspec.DecodeError as error:
            raise JournalError(f"a summary in the journal {self._path} is damaged: {error}") from error

    def last_number(self) -> int:
        """Return the number of the job's latest result, or 0."""
        return (
            self._rows("select max(rank % ?) from results where job = ?", GROUP_RANKS, self._job)[0][0] or 0
        )

    def output(self, unit: bytes) -> tuple[Path, bytes] | None:
        """Return the file with a unit's output and the output's id in its receipt, if both are known."""
        query = "select path, receipt from outputs cross join receipts using (job, unit)"
        if not (rows := self._rows(f"{query} where job = ? and unit = ? limit 1", self._job, unit)):
            return None
        try:
            return Path(os.fsdecode(rows[0][0])), decode_receipt(rows[0][1]).output_id
        except ReceiptError as error:
            raise JournalError(f"a receipt in the journal {self._path} is damaged: {error}") from error

    def results(self) -> Path | None:
        """Return the file or folder with the job's results, if it is known."""
        rows = self._rows("select path from outputs where job = ? and unit = ?", self._job, WHOLE_JOB)
        return Path(os.fsdecode(rows[0][0])) if rows else None

    def note_output(self, unit: bytes, path: Path) -> None:
        """Record where the output of a unit, or of the `WHOLE_JOB`, was written."""
        self._rows("insert or replace into outputs values (?, ?, ?)", self._job, unit, bytes(path.absolute()))

    def note_exceptions(
        self, raised: Iterable[tuple[Receipt, bytes]], series_of: Callable[[Receipt], int] = first_series
    ) -> None:
        """Record the traceback behind each of these receipts."""
        rows = [(self._job, series_of(receipt), receipt.index, traceback) for receipt, traceback in raised]
        with self._opened() as database, transaction(database):
            database.executemany("insert or replace into exceptions values (?, ?, ?, ?)", rows)

    def note_results(self, results: Iterable[NotedResult], summary: JobSummary) -> None:
        """Record results, and the summary that includes them."""
        rows = [(self._job, *each) for each in results]
        with self._opened() as database, transaction(database):
            database.executemany("insert or replace into results values (?, ?, ?, ?, ?, ?, ?, ?)", rows)
            self._save_summary(database, summary)

    def note_retries(
        self, receipts: Iterable[Receipt], series_of: Callable[[Receipt], int], summary: JobSummary
    ) -> JobSummary:
        """Move the results with these first receipts out of the failures, and return the new summary."""
        retried = {(series_of(receipt), receipt.index) for receipt in receipts}
        summary = deepcopy(summary)
        failed = "select rank, k, position from results where job = ? and rank < ?"
        move = "update results set rank = ?, is_counted = 0 where job = ? and rank = ?"
        with self._opened() as database, transaction(database):
            rows = database.execute(failed, (self._job, _OTHER_RANKS)).fetchall()
            ranks = [rank for rank, k, position in rows if (k, position) in retried]
            for rank in ranks:
                database.execute(move, (_OTHER_RANKS + rank % GROUP_RANKS, self._job, rank))
                summary.failures[rank // GROUP_RANKS].units -= 1
            summary.retried += len(ranks)
            for index in {rank // GROUP_RANKS for rank in ranks}:
                if first := database.execute(_FIRST, (self._job, index * GROUP_RANKS)).fetchone():
                    summary.failures[index].begin_with(*first)
            self._save_summary(database, summary)
        return summary

    def _save_summary(self, database: sqlite3.Connection, summary: JobSummary) -> None:
        encoded = msgspec.msgpack.encode(summary)
        database.execute("insert or replace into summaries values (?, ?)", (self._job, encoded))

    def _rows(self, statement: str, *values: object) -> list[Any]:
        with self._opened() as database:
            return database.execute(statement, values).fetchall()

    @contextmanager
    def _opened(self) -> Iterator[sqlite3.Connection]:
        try:
            if self._database is None:
                self._database = connect(self._path)
            yield self._database
        except sqlite3.Error as error:
            raise journal_failure(self._path, "used", error) from error
