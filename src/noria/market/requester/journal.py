"""Persistent storage for a requester's jobs, session keys, receipts, evidence and banned miners.

The journal is one SQLite file in the user's data folder, readable only by its owner. A session key can spend
only its job's budget. Each of the user's processes writes its own jobs and can list all jobs.
"""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, fields, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from noria.market.requester.journal_rows import StoredBan, StoredReceipt, first_series
from noria.market.requester.journal_schema import CALL_TABLES, MIGRATIONS
from noria.market.requester.lifecycle import owner
from noria.market.requester.verification import evidence as stored
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.primitives.disk.databases import create_private, open_database, run_script, transaction
from noria.primitives.disk.storage_faults import NewerData, database_files, remedy
from noria.primitives.errors import Error
from noria.primitives.system import identity
from noria.primitives.system.processes import start_of
from noria.primitives.types import Address, Hash32
from noria.work.units.logs import marked
from noria.work.units.receipts import Receipt

JOURNAL_VARIABLE: Final = "NORIA_JOBS"
"""Environment variable that overrides the journal's path."""
NAME: Final = "jobs.sqlite"
LOG_BYTES_MAX: Final = 16 << 10
"""Bytes stored of each call's log, and of its traceback. A longer one loses its middle."""
BUSY_SECONDS: Final = 10.0
"""How long a write waits for another process's lock."""
BAN_SECONDS: Final = 7 * 24 * 3600
"""How long a miner stays banned after an invalid claim."""
LIVE_STATES: Final = ("opening", "assigning", "running", "closing")
DELETED: Final = "deleted"
"""The state of a job whose local network was deleted."""
DETACHED: Final = "detached"
"""The state of a job that must outlive its process. No guard or job recovery closes it, in any release."""
WAITING: Final = "waiting"
"""The state of a job that stays unopened while its calls fit only sleeping machines. It holds no money, so
its row counts only while its process lives. Once the job opens, it gets another row."""
BRANCH_STRIDE: Final = 1 << 16
"""After a reorganisation, several assignments of a job can have one index. The column ``k`` of a receipt
therefore holds a *series*: the index, plus this number for each earlier assignment with that index."""


class JournalError(Error):
    """The file cannot be read or written; the message says why."""


def journal_failure(path: Path, verb: str, error: Exception) -> JournalError:
    """Describe a failure of the journal, with its remedy and what that costs."""
    advice = (
        f"move or delete {database_files(path)}. That loses the receipts, logs and evidence of earlier jobs, "
        "but neither the wallet nor their budgets: `noria job list` finds the jobs on the chain"
    )
    return JournalError(f"the journal {path} cannot be {verb}: {error}; {remedy(error, advice)}")


def connect(path: Path) -> sqlite3.Connection:
    """Open a journal's file, and create or migrate it if necessary. Raise `JournalError`."""
    try:
        # Create the file first, so that other users can never read it.
        create_private(path)
        add = partial(run_script, script=CALL_TABLES)
        return open_database(path, MIGRATIONS, synchronous="NORMAL", busy_seconds=BUSY_SECONDS, prepare=add)
    except NewerData as error:
        raise JournalError(str(error)) from error
    except (OSError, sqlite3.Error) as error:
        raise journal_failure(path, "opened", error) from error


@contextmanager
def opened(path: Path) -> Iterator[sqlite3.Connection]:
    """Yield a connection of its own to a journal's file. Any failure becomes a `JournalError`."""
    try:
        with closing(connect(path)) as database:
            yield database
    except (OSError, sqlite3.Error) as error:
        raise journal_failure(path, "used", error) from error


@dataclass(frozen=True, slots=True)
class StoredJob:
    """A job's row in the journal.

    Attributes
    ----------
    id
        Row id.
    chain
        Genesis root of the job's chain.
    number
        The job's number on chain; None before it is open.
    requester
        The paying account.
    session_key
        32 secret bytes, omitted from the representation.
    title
        Display name.
    node
        URL of the node that the job used.
    state
        See `noria.market.requester.status.JobView`.
    budget
        Wei as decimal text.
    created, updated
        Unix time in seconds.
    pid
        Id of the process that runs the job.
    is_alive
        Whether that process still exists. A process on another machine or in another container cannot be
        looked up: it counts as alive if it updated the job within `owner.RECENT_SECONDS`.
    wants_close
        Whether another process has asked to close the job.
    view
        The latest `JobView` as JSON, if any.
    opening_nonce, opening_block
        The account's next nonce and the head's number just before the opening transaction was sent; None if
        sending was never attempted.
    lingers_until
        The Unix time at which the guard closes the job; None if its program did not let it linger.
    unverified
        For a job that the journal lacks: the keys of its JSON form whose values are only estimates.
    """

    id: int
    chain: Hash32
    number: int | None
    requester: Address
    session_key: bytes
    title: str
    node: str
    state: str
    budget: str
    created: float
    updated: float
    pid: int
    is_alive: bool
    wants_close: bool
    view: bytes | None
    opening_nonce: int | None = None
    opening_block: int | None = None
    lingers_until: float | None = None
    unverified: tuple[str, ...] = ()

    @property
    def is_lingering(self) -> bool:
        """Whether the job waits for another program. Its process is then its guard."""
        return self.lingers_until is not None and self.state == "running" and self.is_alive

    @property
    def is_attended(self) -> bool:
        """Whether the job's program is still at work on it."""
        return self.is_alive and not self.is_lingering and self.state not in ("closed", "failed")

    def __repr__(self) -> str:
        """Omit the session key, because representations end up in logs."""
        return f"StoredJob(id={self.id}, number={self.number}, state={self.state!r}, title={self.title!r})"


def journal_path() -> Path:
    """Return the user's journal file, which need not exist: ``NORIA_JOBS`` or one in the data folder."""
    named = os.environ.get(JOURNAL_VARIABLE)
    if named:
        return Path(named).expanduser().absolute()
    from platformdirs import user_data_path

    return user_data_path("noria", appauthor=False) / NAME


class JobJournal:
    """The journal file. Thread-safe. A completed write survives a crash, but not necessarily a power cut.

    Parameters
    ----------
    path
        Location of the file; defaults to `journal_path`.

    Raises
    ------
    JournalError
        If the file cannot be opened.
    """

    def __init__(self, path: Path | None = None) -> None:
        self.path = path or journal_path()
        self._lock = threading.Lock()
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise journal_failure(self.path, "opened", error) from error
        self._database = connect(self.path)

    def close(self) -> None:
        """Close the file."""
        with self._lock:
            self._database.close()

    # ------------------------------------------------------------ jobs

    def create(
        self,
        chain: Hash32,
        requester: Address,
        session_key: bytes,
        *,
        title: str,
        node: str,
        budget: int,
        wait: bytes | None = None,
    ) -> int:
        """Record a job that is about to be opened, or `WAITING` with the view `wait`. Return its row id."""
        state = "opening" if wait is None else WAITING
        now = time.time()
        pid = os.getpid()
        process = (pid, start_of(pid), identity.this_machine())
        cursor = self._do(
            "insert into jobs (chain, requester, session_key, title, node, state, budget, created, updated,"
            " pid, process_start, machine, view) values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (chain, requester, session_key, title, node, state, str(budget), now, now, *process, wait),
        )
        assert cursor.lastrowid is not None
        return cursor.lastrowid

    def note_opening(self, job: int, *, nonce: int, block: int) -> None:
        """Record that the opening transaction will follow `block`, with `nonce` or a later one."""
        self._do("update jobs set opening_nonce = ?, opening_block = ? where id = ?", (nonce, block, job))

    def update(self, job: int, *, number: int | None, state: str, view: bytes) -> bool:
        """Store a job's status; return whether another process has asked to close it."""
        self._do(
            "update jobs set number = ?, state = ?, view = ?, updated = ? where id = ?",
            (number, state, view, time.time(), job),
        )
        return bool(self._rows("select 1 from jobs where id = ? and wants_close", (job,)))

    def release(self, job: int) -> bool:
        """Mark a job as having no process, so that job recovery can close it and no program can `claim` it.

        Return False if the row is no longer live. Another program may then have adopted the job.
        """
        self._do("update jobs set process_start = 0, snapshot = null where id = ?", (job,))
        return any(
            state in LIVE_STATES for (state,) in self._rows("select state from jobs where id = ?", (job,))
        )

    def take_over(self, job: int) -> None:
        """Make this process the one that runs a job."""
        pid = os.getpid()
        self._do(
            "update jobs set pid = ?, process_start = ?, machine = ?, updated = ? where id = ?",
            (pid, start_of(pid), identity.this_machine(), time.time(), job),
        )

    def detach(self, job: int) -> None:
        """Give a job the state `DETACHED`. This write survives a power cut."""
        self._do("pragma synchronous = FULL")
        try:
            self.set_state(job, DETACHED)
        finally:
            self._do("pragma synchronous = NORMAL")

    def set_state(self, job: int, state: str, number: int | None = None) -> None:
        """Store only a job's state and, if known, its number."""
        self._do(
            "update jobs set state = ?, number = coalesce(?, number), updated = ? where id = ?",
            (state, number, time.time(), job),
        )

    def mark_deleted(self, chain: Hash32) -> None:
        """Record that a chain is gone, with all its jobs."""
        self._do("update jobs set state = ? where chain = ?", (DELETED, chain))

    def ask_close(self, job: int) -> None:
        """Ask the process that runs a job to close it."""
        self._do("update jobs set wants_close = 1 where id = ?", (job,))

    def jobs(self, *, chain: Hash32 | None = None, limit: int = 1000, before: int = 2**62) -> list[StoredJob]:
        """Return this user's jobs in the rows below `before`, the latest first."""
        where, values = ("id < ?", (before,)) if chain is None else ("id < ? and chain = ?", (before, chain))
        dead = ", ".join(str(job.id) for job in self.waits() if not job.is_alive)
        query = f"{_SELECT} where {where} and id not in ({dead}) order by id desc limit ?"
        return [_job(row) for row in self._rows(query, (*values, limit))]

    def find(self, number: int, chain: Hash32 | None = None) -> StoredJob | None:
        """Return the latest job with this number, or None."""
        rows = self._rows(f"{_SELECT} where number = ? order by id desc", (number,)) if number < 2**63 else []
        return next((job for job in map(_job, rows) if chain is None or job.chain == chain), None)

    def with_key(self, session_key: bytes) -> list[StoredJob]:
        """Return the rows of one job, the oldest first. A job that has lingered has one for each program."""
        return [
            _job(row) for row in self._rows(f"{_SELECT} where session_key = ? order by id", (session_key,))
        ]

    def unnumbered(self, chain: Hash32) -> list[StoredJob]:
        """Return the jobs whose opening was sent, but whose number is not recorded."""
        where = "where chain = ? and number is null and state = 'opening'"
        return [_job(row) for row in self._rows(f"{_SELECT} {where}", (chain,))]

    def leftovers(self, chain: Hash32) -> list[StoredJob]:
        """Return orphaned jobs and closing jobs, least recently updated first.

        The process of a closing job may still be alive.
        """
        states = ", ".join("?" * len(LIVE_STATES))
        where = f"where chain = ? and state in ({states}) order by updated, id"
        rows = self._rows(f"{_SELECT} {where}", (chain, *LIVE_STATES))
        return [job for job in map(_job, rows) if job.state == "closing" or not job.is_alive]

    # ------------------------------------------------------------ waiting

    def waits(self) -> list[StoredJob]:
        """Return the jobs that are `WAITING`, the oldest first, also those whose process has died."""
        return [_job(row) for row in self._rows(f"{_SELECT} where {_WAITS} order by id", ())]

    def update_wait(self, session_key: bytes, state: str, view: bytes) -> bool:
        """Act like `update` for a `WAITING` job. Its key names it, because a removed row's id is reused."""
        own = f"{_WAITS} and session_key = ?"
        wants_close = bool(self._rows(f"select 1 from jobs where {own} and wants_close", (session_key,)))
        values = (state, view, time.time(), session_key)
        self._do(f"update jobs set state = ?, view = ?, updated = ? where {own}", values)
        return wants_close

    def remove_wait(self, session_key: bytes) -> bool:
        """Remove a `WAITING` job, unless another process has asked to close it. Return whether it did."""
        statement = f"delete from jobs where {_WAITS} and session_key = ? and not wants_close"
        return self._do(statement, (session_key,)).rowcount > 0

    def remove_dead_waits(self) -> None:
        """Remove the `WAITING` jobs whose process has died."""
        for key in (job.session_key for job in self.waits() if not job.is_alive):
            self._do(f"delete from jobs where {_WAITS} and session_key = ?", (key,))

    # ------------------------------------------------------------ lingering

    def linger(self, job: int, guard: int, until: float, snapshot: bytes) -> bool:
        """Give a job to the process `guard`; return False if that is dead, or the job is to be closed."""
        if not (start := start_of(guard)):
            return False
        cursor = self._do(
            "update jobs set pid = ?, process_start = ?, lingers_until = ?, snapshot = ?"
            " where id = ? and state = 'running' and process_start and not wants_close",
            (guard, start, until, snapshot, job),
        )
        return cursor.rowcount == 1

    def lingered(self, requester: Address) -> list[StoredJob]:
        """Return an account's jobs that linger, or have lingered and await a refund, the latest first."""
        where = "where state in ('running', 'closing') and lingers_until and requester = ? order by id desc"
        return [_job(row) for row in self._rows(f"{_SELECT} {where}", (requester,))]

    def snapshot(self, job: int) -> bytes:
        """Return the snapshot of a lingering job; empty once it is claimed or released."""
        return self._rows("select snapshot from jobs where id = ?", (job,))[0][0] or b""

    def claim(self, job: int, *, title: str, node: str, last_view: bytes, first_view: bytes) -> int | None:
        """End a lingering job's row, and return a new one of this process; None if it is too late.

        The row must come from this boot, because a power cut can undo an earlier claim.
        """
        now = time.time()
        pid = os.getpid()
        kept = "chain, number, requester, session_key, budget, opening_nonce, opening_block, machine"
        with self._lock, self._guard(), transaction(self._database) as database:
            ended = database.execute(
                "update jobs set state = 'closed', process_start = 0, snapshot = null, view = ?"
                " where id = ? and state = 'running' and process_start and not wants_close"
                " and lingers_until > ? and machine = ?",
                (last_view, job, now, identity.this_machine()),
            )
            if not ended.rowcount:
                return None
            return database.execute(
                f"insert into jobs ({kept}, state, title, node, created, updated, pid, process_start, view)"
                f" select {kept}, 'running', ?, ?, ?, ?, ?, ?, ? from jobs where id = ?",
                (title, node, now, now, pid, start_of(pid), first_view, job),
            ).lastrowid

    # ------------------------------------------------------------ receipts

    def add_receipts(
        self,
        job: int,
        receipts: Iterable[tuple[SignedReceipt, bytes]],
        series_of: Callable[[Receipt], int] = first_series,
    ) -> None:
        """Store receipts, each with its unit's log."""
        rows = [
            (
                job,
                series_of(signed.receipt),
                signed.receipt.index,
                signed.receipt.unit_id,
                signed.receipt.encode(),
                signed.signature,
                signed.nonce,
                signed.seal,
                str(signed.price),
                signed.milliseconds,
                log,
            )
            for signed, log in receipts
        ]
        with self._lock, self._guard(), transaction(self._database) as database:
            database.executemany(
                "insert or replace into receipts values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows
            )

    def receipts(self, job: int) -> list[StoredReceipt]:
        """Return a job's receipts, ordered by assignment and index."""
        rows = self._rows(
            "select k, position, unit, receipt, signature, nonce, seal, price, milliseconds, log"
            " from receipts where job = ? order by k, position",
            (job,),
        )
        found = (StoredReceipt(series % BRANCH_STRIDE, *rest) for series, *rest in rows)
        return [replace(each, log=marked(each.log, LOG_BYTES_MAX)) for each in found]

    def series(self, job: int) -> dict[int, bytes]:
        """Return one encoded receipt of each series of a job."""
        return dict(self._rows("select k, receipt from receipts where job = ? group by k", (job,)))

    def add_evidence(self, job: int, evidence: stored.Evidence) -> None:
        """Store evidence, and keep only the most useful of its assignment."""
        with self._lock, self._guard(), transaction(self._database) as database:
            database.execute(stored.INSERT_EVIDENCE, stored.evidence_row(job, evidence))
            database.execute(stored.TRIM_EVIDENCE, (job, evidence.receipt.k))

    def evidence(self, job: int) -> list[stored.Evidence]:
        """Return a job's evidence. Units that the court can decide cheaply come first."""
        return [stored.evidence_of(row) for row in self._rows(stored.SELECT_EVIDENCE, (job,))]

    # ------------------------------------------------------------ top-ups

    def add_top_up(self, chain: Hash32, requester: Address, number: int, amount: int) -> int | None:
        """Record a top-up of the job with this number before it is signed, and return its row."""
        values = (chain, requester, number, str(amount))
        return self._do("insert into top_ups values (null, ?, ?, ?, ?, null)", values).lastrowid

    def count_top_up(self, top_up: int, session_key: Address) -> None:
        """Record that the job with this session key has added a top-up to its budget."""
        self._do("update top_ups set counted_by = ? where id = ?", (session_key, top_up))

    def stray_wei(self, chain: Hash32, requester: Address, number: int, session_key: Address) -> int:
        """Return the sum of the top-ups that name a number, without those that this key's job has counted."""
        query = (
            "select amount from top_ups where (chain, requester, number) = (?, ?, ?) and counted_by is not ?"
        )
        return sum(int(amount) for (amount,) in self._rows(query, (chain, requester, number, session_key)))

    # ------------------------------------------------------------ miners

    def ban(self, chain: Hash32, miner: Address, reason: str) -> None:
        """Ban a miner for `BAN_SECONDS`."""
        self._do("insert or replace into bans values (?, ?, ?, ?)", (chain, miner, reason, time.time()))

    def bans(self, chain: Hash32, age_seconds: float | None = None) -> dict[Address, StoredBan]:
        """Return the bans in force, or all up to an age."""
        rows = self._rows(
            "select miner, reason, at from bans where chain = ? and at > ?",
            (chain, time.time() - (age_seconds or BAN_SECONDS)),
        )
        return {Address(miner): StoredBan(Address(miner), reason, at) for miner, reason, at in rows}

    # ------------------------------------------------------------ internals

    def _do(self, statement: str, values: tuple[Any, ...] = ()) -> sqlite3.Cursor:
        with self._lock, self._guard():
            return self._database.execute(statement, values)

    def _rows(self, query: str, values: tuple[Any, ...]) -> list[Any]:
        with self._lock, self._guard():
            return self._database.execute(query, values).fetchall()

    @contextmanager
    def _guard(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            raise journal_failure(self.path, "used", error) from error


_COLUMNS: Final = [each.name for each in fields(StoredJob) if each.name not in ("is_alive", "unverified")]
_SELECT: Final = f"select {', '.join(_COLUMNS)}, process_start, machine from jobs"
_WAITS: Final = f"number is null and state = '{WAITING}'"


def _job(row: tuple[Any, ...]) -> StoredJob:
    *columns, process_start, machine = row
    values = dict(zip(_COLUMNS, columns, strict=True))
    values["wants_close"] = bool(values["wants_close"])
    is_alive = owner.is_alive(values["pid"], process_start, machine=machine, noted=values["updated"])
    return StoredJob(**values, is_alive=is_alive)
