"""Records where `noria job run` writes its results, so that `noria web` can show them."""

from __future__ import annotations

import os
from pathlib import Path

from noria.account.jobs.store import opened_journal
from noria.batch.reporting import BatchReporter
from noria.client.job.handle import JobHandle
from noria.market.requester.journal import JournalError
from noria.market.requester.unit_listing import WHOLE_JOB, UnitListing
from noria.primitives.text import one_line


class OutputNotes:
    """Notes in the job journal where a job's results are written. A failure never stops the job."""

    def __init__(self, job: JobHandle, results: Path | None, reporter: BatchReporter) -> None:
        self._reporter = reporter
        self._job = job
        self._results = results
        self._listing: UnitListing | None = None

    def note(self, unit: bytes, output: Path | None = None) -> None:
        """Record that a unit has a result, and its own file if it has one."""
        if self._results is None:
            return
        try:
            self._listing = self._listing or self._begin(self._results)
            if output is not None:
                self._listing.note_output(unit, output)
        except JournalError as error:
            self._results = None
            self._reporter.warn(one_line(f"`noria web` will not find the results: {error}"))

    def close(self) -> None:
        """Close the journal."""
        if self._listing is not None:
            self._listing.close()

    def _begin(self, results: Path) -> UnitListing:
        own = (self._job.id, os.getpid())
        with opened_journal() as journal:
            stored = next((job for job in journal.jobs() if (job.number, job.pid) == own), None)
            if stored is None:
                raise JournalError(f"the job is not in {journal.path}")
            self._listing = UnitListing(journal, stored.id)
        self._listing.note_output(WHOLE_JOB, results)
        return self._listing
