"""The latest lines of recent jobs, in the journal, where ``noria job logs`` and ``noria web`` read them."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from noria.market.requester.journal import JournalError, opened
from noria.primitives.disk.databases import transaction
from noria.primitives.voice import LOGGER

JOB_BYTES_MAX: Final = 1 << 20
JOBS_MAX: Final = 16
"""Only the jobs that have printed most recently keep their lines."""
ENTRY_BYTES: Final = 80
"""About the size of an entry without its label and its text."""

_DELETE_OLD_JOBS: Final = """
delete from log_entries where job in (
    select job from log_entries group by job order by max(rowid) desc limit -1 offset ?
)
"""


class LogEntry(NamedTuple):
    """Consecutive lines of one call. It starts where the job's previous entry stops, unless some are lost."""

    start: int
    stop: int
    unit: bytes
    label: str
    text: str


def read_entries(journal: Path, job: int, after: int = 0) -> list[LogEntry]:
    """Return the entries of the job in a row that stop after a position, or raise `JournalError`."""
    query = "select start, stop, unit, label, text from log_entries where job = ? and stop > ? order by stop"
    with opened(journal) as database:
        return [LogEntry(*row) for row in database.execute(query, (job, after))]


class LogWriter:
    """Buffers a job's log entries, and writes them to the journal. Thread-safe.

    `place` returns the journal's path and the job's row, or None while the job has no row yet.
    """

    def __init__(self, place: Callable[[], tuple[Path, int] | None]) -> None:
        self._place = place
        self._lock = threading.RLock()
        self._writing = threading.Lock()
        self._entries: deque[LogEntry] = deque()
        self._size = 0
        self._written = 0

    def add(self, unit: bytes, label: str, text: str) -> None:
        """Queue lines for the next `flush`."""
        with self._lock:
            start = self._size
            self._size += ENTRY_BYTES + len(label.encode()) + len(text.encode())
            self._entries.append(LogEntry(start, self._size, unit, label, text))
            while self._entries[0].stop <= self._size - JOB_BYTES_MAX:
                self._entries.popleft()

    def flush(self) -> None:
        """Write the queued entries. If that fails, they leave a gap."""
        with self._writing:
            if not self._entries or (place := self._place()) is None:
                return
            with self._lock:
                entries = self._entries
                self._entries = deque()
            try:
                _append(*place, entries, self._written)
                self._written = entries[-1].stop
            except JournalError as error:
                LOGGER.info("lines of the log are not stored: %s", error)


def _append(journal: Path, job: int, entries: deque[LogEntry], written: int) -> None:
    """Add entries behind the job's last one, whose end the writer knows as `written`."""
    with opened(journal) as database, transaction(database):
        (last,) = database.execute("select max(stop) from log_entries where job = ?", (job,)).fetchone()
        # Another process may have run this job before. This writer counts from 0, so its positions are
        # shifted behind that process's entries.
        shift = 0 if last is None else last - written
        rows = [(job, start + shift, stop + shift, *rest) for start, stop, *rest in entries]
        database.executemany("insert into log_entries values (?, ?, ?, ?, ?, ?)", rows)
        oldest = entries[-1].stop + shift - JOB_BYTES_MAX
        database.execute("delete from log_entries where job = ? and stop <= ?", (job, oldest))
        if last is None:
            database.execute(_DELETE_OLD_JOBS, (JOBS_MAX,))
