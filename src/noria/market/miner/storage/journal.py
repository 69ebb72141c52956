"""A miner's durable state: payment vouchers, receipts, unacknowledged results, batches and earnings.

The journal is one SQLite file with group commit: a write returns once it is on disk. The miner writes data
before it sends or relies on it. Unreleased units are stored only for detached jobs. Any other requester is
there to order them again after a restart.

While the disk is full, writes wait in their order. The file then lags behind memory, but has no gaps.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import date
from pathlib import Path
from typing import Any, Final, TypeVar

import structlog

from noria.bindings.market.values import FUEL_MAX
from noria.market.miner.payment import days
from noria.market.miner.storage import order_records
from noria.market.miner.storage.journal_records import (
    ASSIGNMENT_COLUMNS,
    RECEIPT_COLUMNS,
    AssignmentRecord,
    BatchRecord,
    ReceiptRecord,
    Statement,
    assignment_of,
)
from noria.market.miner.storage.journal_schema import MIGRATIONS
from noria.primitives.disk.databases import open_database, transaction
from noria.primitives.disk.files import PRIVATE
from noria.primitives.disk.storage_faults import StorageFault, database_files, is_damaged, may_pass, remedy
from noria.primitives.types import Hash32

WAITING_MAX: Final = 100_000
"""Most queued statements. Keeps a slow disk from exhausting memory."""
ASSIGNMENTS_MAX: Final = 10_000
"""Most ended assignments that keep their own earnings record."""
RETRY_SECONDS: Final = 1.0
GATHER_SECONDS: Final = 0.02
"""The longest wait for further writes. Several short calls end in this time, but no full queue of them."""

_SUMS: Final = ("earned", "paid", "gas", "fuel", "credited", "jobs")

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class MinerJournalError(StorageFault):
    """The journal cannot be opened, read or written."""


class JournalForeign(MinerJournalError):
    """The file belongs to another miner or chain."""


class MinerJournal:
    """The journal of one miner on one chain. Create it with `open_journal` and use it from one loop."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._writer = ThreadPoolExecutor(1, "noria-journal")
        self._reader = ThreadPoolExecutor(1, "noria-journal-read")
        self._waiting: list[Statement] = []
        self._waiters: list[asyncio.Future[None]] = []
        self._flushing: asyncio.Task[None] | None = None
        self._broken: MinerJournalError | None = None
        self._stalled = ""
        self._closing = asyncio.Event()
        self._is_due = asyncio.Event()
        self._is_due.set()
        self._write_to: sqlite3.Connection | None = None
        self._read_from: sqlite3.Connection | None = None

    @property
    def problem(self) -> str:
        """Why writes wait or fail, with the remedy; normally empty."""
        return self._stalled if self._broken is None else str(self._broken)

    def _failure(self, verb: str, error: Exception) -> MinerJournalError:
        advice = (
            f"stop the node and delete only {database_files(self._path)}. The keys, the bond and all payments"
            " stay; the record of earnings and the claims to unpaid work are lost"
        )
        return MinerJournalError(f"{self._path} cannot be {verb}: {error}; {remedy(error, advice)}")

    # ------------------------------------------------------------ life cycle

    async def open(self, genesis_root: Hash32, miner: bytes) -> None:
        """Open the file, creating it if necessary.

        Raises
        ------
        JournalForeign
            If it belongs to another miner or chain.
        NewerData
            If a newer release has written it.
        MinerJournalError
            If SQLite cannot use it.
        """
        loop = asyncio.get_running_loop()
        try:
            await loop.run_in_executor(self._writer, self._open_to_write, bytes(genesis_root) + bytes(miner))
            await loop.run_in_executor(self._reader, self._open_to_read)
        except sqlite3.DatabaseError as error:
            await self.close()
            raise self._failure("used", error) from error
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """Flush queued writes, unless the disk still refuses them, and close the file."""
        self._closing.set()
        if self._flushing is not None:
            await asyncio.gather(self._flushing, return_exceptions=True)
        loop = asyncio.get_running_loop()
        for connection, executor in ((self._write_to, self._writer), (self._read_from, self._reader)):
            if connection is not None:
                await loop.run_in_executor(executor, connection.close)
            executor.shutdown(wait=False)
        self._write_to = self._read_from = None

    def _open_to_write(self, owner: bytes) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        connection = self._write_to = open_database(self._path, MIGRATIONS, synchronous="FULL")
        connection.execute("PRAGMA wal_autocheckpoint = 2000")
        connection.execute("PRAGMA secure_delete = ON")
        with transaction(connection):
            connection.execute("INSERT OR IGNORE INTO about VALUES ('owner', ?)", (owner,))
            (found,) = connection.execute("SELECT value FROM about WHERE name = 'owner'").fetchone()
            if found != owner:
                raise JournalForeign(
                    f"{self._path} is the journal of another miner or chain: use another folder"
                )
            days.start_counting(connection)
            _prune_assignments(connection)
        # Orders hold secrets. SQLite gives later logs the mode of the database.
        for suffix in ("", "-wal", "-shm"):
            with suppress(OSError):
                Path(f"{self._path}{suffix}").chmod(PRIVATE)

    def _open_to_read(self) -> None:
        self._read_from = open_database(self._path, MIGRATIONS, synchronous="FULL")
        self._read_from.execute("PRAGMA query_only = TRUE")

    # ------------------------------------------------------------ writing

    async def write(self, *statements: Statement) -> None:
        """Write statements atomically, after all earlier ones, and wait until they are on disk.

        A full disk delays the write until it has space again or the journal closes.

        Raises
        ------
        MinerJournalError
            If the write fails for good. The caller must not send or rely on the data.
        """
        self.expect_more(False)
        await asyncio.shield(self.write_soon(*statements))

    def expect_more(self, is_expected: bool) -> None:
        """Let the next transaction wait up to `GATHER_SECONDS` for further writes, or end that wait."""
        if is_expected:
            self._is_due.clear()
        else:
            self._is_due.set()

    def write_soon(self, *statements: Statement) -> asyncio.Future[None]:
        """Queue statements in call order. The future completes when they are on disk."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        future.add_done_callback(_retrieve_exception)
        if self._broken is None and len(self._waiting) > WAITING_MAX:
            self._broken = MinerJournalError(f"{self._path}: the disk cannot keep up; restart the node")
        if self._broken is not None:
            future.set_exception(self._broken)
            return future
        self._waiting.extend(statements)
        self._waiters.append(future)
        if self._flushing is None or self._flushing.done():
            self._flushing = asyncio.get_running_loop().create_task(self._flush())
        return future

    async def _flush(self) -> None:
        error: MinerJournalError | None = None
        while self._waiters:
            if not self._is_due.is_set():
                timer = asyncio.get_running_loop().call_later(GATHER_SECONDS, self._is_due.set)
                await self._is_due.wait()
                timer.cancel()
            statements = self._waiting
            self._waiting = []
            waiters = self._waiters
            self._waiters = []
            # After a lost write, the later ones would leave a gap in the receipts.
            error = error or await self._apply_patiently(statements)
            for waiter in waiters:
                if waiter.done():
                    continue
                if error is None:
                    waiter.set_result(None)
                else:
                    waiter.set_exception(error)

    async def _apply_patiently(self, statements: Sequence[Statement]) -> MinerJournalError | None:
        """Repeat a write for as long as its failure may pass. Return the failure that does not."""
        while True:
            try:
                await asyncio.get_running_loop().run_in_executor(self._writer, self._apply, statements)
            except (sqlite3.Error, OSError) as cause:
                error = self._failure("written", cause)
                if self._closing.is_set() or not may_pass(cause):
                    self._broken = MinerJournalError(f"{error}; the miner takes no work until a restart")
                    _log.error("market_journal_failed", reason=str(error))
                    return self._broken
                if not self._stalled:
                    _log.error("market_journal_waits", reason=str(error))
                self._stalled = f"{error}; the miner then continues by itself"
            else:
                if self._stalled:
                    _log.info("market_journal_continues")
                self._stalled = ""
                return None
            with suppress(TimeoutError):
                await asyncio.wait_for(self._closing.wait(), RETRY_SECONDS)

    def _apply(self, statements: Sequence[Statement]) -> None:
        connection = self._write_to
        if connection is None:
            raise sqlite3.OperationalError("the journal is closed")
        with transaction(connection):
            for text, values in statements:
                connection.execute(text, values)

    async def erase_deleted(self) -> bool:
        """Empty the write-ahead log, which has old copies of deleted rows; return whether that has worked.

        Raises `MinerJournalError` as `write` does.
        """
        await self.write()
        return await asyncio.get_running_loop().run_in_executor(self._writer, self._empty_log)

    def _empty_log(self) -> bool:
        with suppress(sqlite3.Error):
            if self._write_to is not None:
                is_blocked, *_ = self._write_to.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
                return not is_blocked
        return False

    # ------------------------------------------------------------ reading

    async def _read(self, function: Callable[[sqlite3.Connection], T]) -> T:
        connection = self._read_from
        if connection is None:
            raise MinerJournalError(f"{self._path} is closed")
        try:
            return await asyncio.get_running_loop().run_in_executor(self._reader, function, connection)
        except (sqlite3.Error, ValueError) as error:
            failure = self._failure("read", error)
            if is_damaged(error):
                self._broken = failure
            raise failure from error

    async def _select(self, make: Callable[..., T], query: str, *values: object) -> list[T]:
        """Return the rows of a query. `make` receives the columns of each."""
        return await self._read(lambda connection: [make(*row) for row in connection.execute(query, values)])

    async def assignment(self, job: int, k: int, agreement: bytes) -> AssignmentRecord | None:
        """Return the assignment with this job number, index and agreement hash, if any."""
        query = f"SELECT {ASSIGNMENT_COLUMNS} FROM place WHERE job = ? AND k = ? AND mark = ?"
        return next(iter(await self._select(assignment_of, query, job, k, agreement)), None)

    async def assignments(self, *, limit: int) -> list[AssignmentRecord]:
        """Return up to `limit` assignments, newest first."""
        query = f"SELECT {ASSIGNMENT_COLUMNS} FROM place ORDER BY id DESC LIMIT ?"
        return await self._select(assignment_of, query, limit)

    async def open_assignments(self, limit: int) -> list[AssignmentRecord]:
        """Return up to `limit` open assignments: highest unpaid amount first, then newest first."""
        query = (
            f"SELECT {ASSIGNMENT_COLUMNS} FROM place WHERE state = 'open'"
            " ORDER BY CAST(earned AS REAL) - CAST(paid AS REAL) DESC, id DESC LIMIT ?"
        )
        return await self._select(assignment_of, query, limit)

    async def receipts(self, assignment_id: int, first: int, count: int) -> list[ReceiptRecord]:
        """Return receipts by index, without outputs and logs."""
        columns = RECEIPT_COLUMNS.replace(" output,", " NULL,").replace(" log,", " x'',")
        query = f"SELECT {columns} FROM receipt WHERE place = ? AND idx >= ? ORDER BY idx LIMIT ?"
        return await self._select(ReceiptRecord, query, assignment_id, first, count)

    async def sums(self, assignment_id: int, first: int, count: int) -> tuple[int, int]:
        """Return the number and fuel of up to `count` receipts from `first`; zeros if `first` is missing.

        It takes only as many as the fuel of one batch allows.
        """
        query = (
            "SELECT COUNT(*), MAX(total), MIN(idx) FROM (SELECT idx, SUM(fuel) OVER (ORDER BY idx) AS total"
            " FROM receipt WHERE place = ? AND idx >= ? AND idx < ?) WHERE total <= ?"
        )
        values = (assignment_id, first, first + count, FUEL_MAX)
        found, fuel, least = await self._read(lambda connection: connection.execute(query, values).fetchone())
        return (found, fuel) if least == first else (0, 0)

    async def unacknowledged(self, assignment_id: int) -> list[ReceiptRecord]:
        """Return the unacknowledged receipts in order, with outputs and logs."""
        query = f"SELECT {RECEIPT_COLUMNS} FROM receipt WHERE place = ? AND taken = 0 ORDER BY idx"
        return await self._select(ReceiptRecord, query, assignment_id)

    async def batches(self, assignment_id: int) -> list[BatchRecord]:
        """Return the batches of an assignment in order."""
        query = (
            "SELECT root, first_index, count, fuel, weight, approval, fixed FROM batch WHERE place = ?"
            " ORDER BY first_index, count"
        )
        return await self._select(_batch_of, query, assignment_id)

    async def roots(self) -> frozenset[Hash32]:
        """Return the roots of all batches whose settlement is not final."""
        return frozenset(await self._select(Hash32, "SELECT root FROM batch"))

    async def kept_results(self) -> list[tuple[bytes, bytes, bytes]]:
        """Return the requester, the unit id and the encoded row of each kept native result."""
        return await self._select(lambda *row: row, "SELECT requester, unit, result FROM kept")

    async def detached_assignments(self) -> list[tuple[int, bytes]]:
        """Return the id and the requester of each detached assignment."""
        return await self._select(lambda *row: row, "SELECT place, requester FROM detached")

    async def stored_orders(
        self, assignment_id: int
    ) -> tuple[list[order_records.OrderRecord], dict[bytes, bytes]]:
        """Return an assignment's orders and manifests; see `order_records.read`."""
        return await self._read(lambda connection: order_records.read(connection, assignment_id))

    async def grants(self) -> list[bytes]:
        """Return the encoded row of each driver's grant."""
        return await self._select(bytes, "SELECT terms FROM grants")

    async def totals(self) -> dict[str, int]:
        """Return lifetime totals: ``earned``, ``paid``, ``gas`` (wei), ``fuel``, ``credited``, ``jobs``."""
        return await self._read(_totals)

    async def by_day(self, count: int, fee_basis_points: int) -> tuple[dict[date, days.DaySums], int]:
        """Return the sums of the last `count` days and the unpaid amount; see `days.read`."""
        return await self._read(lambda connection: days.read(connection, count, fee_basis_points))

    async def hosting_income(self) -> int:
        """Return the wei that hosting has ever paid, after the protocol fee."""
        return await self._read(days.read_hosting)

    async def counted_height(self) -> int | None:
        """Return the height up to which the days include the miner's blocks, if they include any."""
        return await self._read(days.counted_height)


async def open_journal(path: Path, genesis_root: Hash32, miner: bytes) -> MinerJournal:
    """Open a miner's journal. See `MinerJournal.open` for errors."""
    journal = MinerJournal(path)
    await journal.open(genesis_root, miner)
    return journal


def _batch_of(*row: Any) -> BatchRecord:
    root, first, count, fuel, weight, approval, fixed = row
    return BatchRecord(root, first, count, fuel, weight, approval, bool(fixed))


def _totals(connection: sqlite3.Connection) -> dict[str, int]:
    found = dict.fromkeys(_SUMS, 0)
    for (value,) in connection.execute("SELECT value FROM about WHERE name = 'forgotten'"):
        found = dict(zip(_SUMS, map(int, value.split(b" ")), strict=True))
    for row in connection.execute("SELECT earned, paid, gas, fuel, credited, 1 FROM place"):
        found = {name: found[name] + int(more) for name, more in zip(_SUMS, row, strict=True)}
    return found


def _prune_assignments(connection: sqlite3.Connection) -> None:
    """Delete ended assignments beyond `ASSIGNMENTS_MAX`, but keep their earnings in the totals."""
    before = _totals(connection)
    connection.execute(
        "DELETE FROM place WHERE state <> 'open' AND id <= (SELECT COALESCE(MAX(id), 0) - ? FROM place)",
        (ASSIGNMENTS_MAX,),
    )
    gone = (before[name] - now for name, now in _totals(connection).items())
    old = connection.execute("SELECT value FROM about WHERE name = 'forgotten'").fetchone()
    known = map(int, old[0].split(b" ")) if old else [0] * len(_SUMS)
    sums = " ".join(str(one + other) for one, other in zip(known, gone, strict=True))
    connection.execute("INSERT OR REPLACE INTO about VALUES ('forgotten', ?)", (sums.encode(),))


def _retrieve_exception(future: asyncio.Future[None]) -> None:
    if not future.cancelled():
        future.exception()
