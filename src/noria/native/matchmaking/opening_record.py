"""Show other processes the calls that wait before their job opens, through a row in the journal."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from noria.market.requester.job_config import JobConfig
from noria.market.requester.journal import WAITING, JobJournal, JournalError
from noria.market.requester.status import JobView
from noria.primitives.types import Address
from noria.primitives.voice import LOGGER

CANCELLED: Final = "the job was cancelled before it opened"


class OpeningRecord:
    """The row of a job that is `WAITING`. The first `write` creates it. A failure does not end the wait.

    Attributes
    ----------
    is_cancelled
        Whether another process has asked to close the job.
    """

    def __init__(
        self, journal: JobJournal | None, config: JobConfig, requester: Address, view: Callable[[], JobView]
    ) -> None:
        self._journal = journal
        self._config = config
        self._requester = requester
        self._view = view
        self._has_row = False
        self.is_cancelled = False

    def write(self, count: int, words: str) -> None:
        """Store how many calls wait, and why. The `words` are the snapshot's `problem`, for any release."""
        if (journal := self._journal) is None:
            return
        config = self._config
        key = config.session_key.secret
        view = self._encoded(WAITING, units=count, waiting=count, problem=words)
        try:
            if not self._has_row:
                journal.remove_dead_waits()
                chain = config.domain.genesis_root
                budget = config.plan.budget
                journal.create(
                    chain,
                    self._requester,
                    key,
                    title=config.title,
                    node=config.node,
                    budget=budget,
                    wait=view,
                )
                self._has_row = True
            self.is_cancelled = journal.update_wait(key, WAITING, view)
        except JournalError as error:
            LOGGER.warning("`noria job explain` cannot show the waiting calls: %s", error)

    def end(self) -> None:
        """Remove the row, or close it if the job is cancelled, because the other process awaits that."""
        if self._journal is None or not self._has_row:
            return
        key = self._config.session_key.secret
        try:
            if not self._journal.remove_wait(key):
                view = self._encoded("closed", problem=CANCELLED)
                self.is_cancelled = self._journal.update_wait(key, "closed", view)
        except JournalError as error:
            LOGGER.warning("`noria job list` shows an ended wait until this process exits: %s", error)

    def _encoded(self, state: str, **fields: object) -> bytes:
        return msgspec.json.encode(msgspec.structs.replace(self._view(), state=state, **fields))
