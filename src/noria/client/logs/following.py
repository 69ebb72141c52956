"""Read a job's lines while another process runs it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from noria.client.logs.store import LogEntry, read_entries
from noria.market.requester.journal import JobJournal

POLL_SECONDS: Final = 0.2


def follow_entries(journal: JobJournal, row: int) -> Iterator[LogEntry]:
    """Yield a job's stored entries, and new ones until its program has left it. A gap gets an entry too."""
    position = 0
    while True:
        # Check this before reading, so that the last pass sees everything that the program has written.
        is_last = not any(job.id == row and job.is_attended for job in journal.jobs(limit=1, before=row + 1))
        for entry in read_entries(journal.path, row, position):
            if entry.start > position:
                # Positions also count the entries' labels.
                note = f"[noria: up to {entry.start - position:,} bytes are missing here]"
                yield LogEntry(position, entry.start, b"", "noria", note)
            yield entry
            position = entry.stop
        if is_last:
            return
        time.sleep(POLL_SECONDS)


def last_lines(journal: JobJournal, row: int, count: int) -> list[tuple[str, str]]:
    """Return the label and the text of a job's latest lines."""
    lines: list[tuple[str, str]] = []
    for entry in reversed(read_entries(journal.path, row)):
        lines[:0] = [(entry.label, line) for line in entry.text.split("\n")]
        if len(lines) >= count:
            break
    return lines[-count:]
