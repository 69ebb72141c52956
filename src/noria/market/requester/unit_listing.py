"""Pages of a job's receipts and results, with its summary, its exceptions and the files of its outputs."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from noria.market.requester.job_summary import FAILURES_MAX, JobSummary
from noria.market.requester.journal import LOG_BYTES_MAX, JobJournal, JournalError, connect, journal_failure
from noria.market.requester.journal_rows import first_series
from noria.market.requester.journal_schema import FAILED
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.disk.databases import transaction
from noria.work.errors import MalformedResult
from noria.work.guest.container import OUTPUT_MAGIC, parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.reports import split_prints, split_report
from noria.work.units.logs import marked
from noria.work.units.receipts import Receipt, ReceiptError, decode_receipt

WHOLE_JOB: Final = b""
"""In place of a unit id, names the file or folder with all results."""
GROUP_RANKS: Final = 1 << 40
"""The results of the summary's failure `n` have ranks above `n` times this. All other results follow."""
_OTHER_RANKS: Final = (FAILURES_MAX + 1) * GROUP_RANKS
_COLUMNS: Final = (
    "k, receipt, price, milliseconds, length(log), length(traceback),"
    " (select path from outputs where job = receipts.job and unit = receipts.unit)"
)
_JOINED: Final = "left join exceptions using (job, k, position)"
_FIRST: Final = (
    f"select label, coalesce(traceback, x'') from results {_JOINED}"
    f" where job = ?1 and rank between ?2 and ?2 + {GROUP_RANKS - 1} order by rank limit 1"
)
_GROUPS: Final = (
    f"receipts indexed by failed_receipts {_JOINED} where {FAILED}",
    f"exceptions cross join receipts using (job, k, position) where not ({FAILED})",
    f"receipts {_JOINED} where not ({FAILED}) and traceback is null",
)
"""The listing's order: units with a bad status, functions that raised, and the rest."""
_RAISED: Final = OUTPUT_MAGIC + b"X"
_EXCEPTION_BYTES_MAX: Final = 256 << 10
_ONE: Final = f"receipts {_JOINED} where job = ? and k = ? and position = ?"


class UnitKey(NamedTuple):
    """A receipt's place in the listing, which has the failed units first. `k` is its series."""

    group: int
    k: int
    position: int


START: Final = UnitKey(0, -1, -1)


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


@dataclass(frozen=True, slots=True)
class ListedUnit:
    """A receipt with its price in wei, and the file of its output if one is known."""

    series: int
    receipt: Receipt
    price: str
    milliseconds: int
    log_bytes: int
    has_raised: bool
    output: Path | None

    @property
    def key(self) -> UnitKey:
        """Its place in the listing."""
        return UnitKey(
            0 if self.receipt.status else 1 if self.has_raised else 2, self.series, self.receipt.index
        )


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

    def page(self, after: UnitKey, count: int, *, only_failed: bool = False) -> list[ListedUnit]:
        """Return up to `count` receipts that follow a key."""
        rest = "and job = ? and (k, position) > (?, ?) order by k, position limit ?"
        found: list[ListedUnit] = []
        for group in _GROUPS[after.group : -1 if only_failed else None]:
            found += self._units(f"{group} {rest}", after.k, after.position, count - len(found))
            after = START
        return found

    def result_page(self, after: int, count: int) -> list[tuple[NotedResult, ListedUnit]]:
        """Return up to `count` results above a rank, each with its first receipt."""
        rows = self._rows(
            f"select {', '.join(NotedResult._fields)}, {_COLUMNS} from results cross join receipts"
            f" using (job, k, position) {_JOINED} where job = ? and rank > ? order by rank limit ?",
            *(self._job, after, count),
        )
        width = len(NotedResult._fields)
        return [(NotedResult(*row[:width]), self._unit(*row[width:])) for row in rows]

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

    def find(self, key: UnitKey) -> ListedUnit | None:
        """Return one receipt, if it exists."""
        return next(iter(self._units(_ONE, key.k, key.position)), None)

    def log(self, key: UnitKey) -> bytes | None:
        """Return the stored part of a unit's log and traceback, or None if there is no such receipt."""
        rows = self._rows(f"select log, traceback from {_ONE}", self._job, key.k, key.position)
        return b"\n".join(filter(None, (marked(rows[0][0], LOG_BYTES_MAX), rows[0][1]))) if rows else None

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

    def _units(self, condition: str, *values: int) -> list[ListedUnit]:
        rows = self._rows(f"select {_COLUMNS} from {condition}", self._job, *values)
        return [self._unit(*row) for row in rows]

    def _unit(
        self,
        series: int,
        receipt: bytes,
        price: str,
        milliseconds: int,
        size: int,
        trace: int | None,
        path: bytes | None,
    ) -> ListedUnit:
        output = Path(os.fsdecode(path)) if path else None
        try:
            return ListedUnit(
                series,
                decode_receipt(receipt),
                price,
                milliseconds,
                size + (trace or 0),
                trace is not None,
                output,
            )
        except ReceiptError as error:
            raise JournalError(f"a receipt in the journal {self._path} is damaged: {error}") from error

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
