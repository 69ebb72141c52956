"""What is written down of one job while it runs: where it stands, its receipts, and who has lied."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from noria.market.requester.job_setting import JobSetting
from noria.market.requester.journal import LOG_BYTES_MAX, JobJournal, JournalError, StoredBan
from noria.market.requester.status import JobView
from noria.market.requester.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

NOTE_SECONDS: Final = 0.5
RETRY_SECONDS: Final = 30.0
"""Time between attempts while the journal cannot be written: each may wait for another process's lock."""
RECEIPTS_WAITING_MAX: Final = 10_000
"""Receipts that are kept in memory until they are written; beyond it the oldest are lost."""

LOGGER: Final = logging.getLogger("noria.jobs")


class JobRecord:
    """One job's part of the journal.

    A job is opened only after its session key is written down. From then on it goes on without the journal:
    what cannot be written is logged, kept and tried again.

    Parameters
    ----------
    journal
        Where it is noted; None for nowhere.
    setting, requester
        The job's.
    clock
        Seconds.
    warn
        Told once if the journal cannot be written while the job runs.
    """

    def __init__(
        self,
        journal: JobJournal | None,
        setting: JobSetting,
        requester: Address,
        clock: Callable[[], float],
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.is_asked_to_close = False
        """Whether another process has asked to end the job."""
        self._journal, self._setting, self._requester = journal, setting, requester
        self._clock, self._warn = clock, warn
        self._has_warned = False
        self._row: int | None = None
        self._receipts: deque[tuple[SignedReceipt, bytes]] = deque(maxlen=RECEIPTS_WAITING_MAX)
        self._next_note = 0.0

    def begin(self) -> None:
        """Note that the job is about to be opened."""
        setting = self._setting
        if self._journal is not None:
            self._row = self._journal.create(
                setting.domain.genesis_root,
                self._requester,
                setting.session_key.secret,
                title=setting.title,
                node=setting.node,
                budget=setting.plan.budget,
            )

    def opening(self, *, nonce: int, block: int) -> None:
        """Note that its opening is about to be sent, with this nonce or a later one, after this block."""
        if self._journal is not None and self._row is not None:
            self._journal.note_opening(self._row, nonce=nonce, block=block)

    def keep(self, settled: VerifiedResult) -> None:
        """Keep the receipts of a unit; they are written with the next note."""
        if self._journal is not None:
            log = settled.log[:LOG_BYTES_MAX]
            self._receipts.extend((signed, log) for signed in settled.replicas)

    def note(self, look: Callable[[], JobView], *, force: bool = False) -> None:
        """Write down where the job stands, if that was not just done."""
        if self._journal is None or self._row is None or (not force and self._clock() < self._next_note):
            return
        view = look()
        try:
            if self._receipts:
                self._journal.add_receipts(self._row, self._receipts)
                self._receipts.clear()
            wants_close = self._journal.update(
                self._row, number=view.job, state=view.state, view=msgspec.json.encode(view)
            )
        except JournalError as error:
            LOGGER.warning("job %s goes on, but its receipts are not written yet: %s", view.job, error)
            self._next_note = self._clock() + RETRY_SECONDS
            if not self._has_warned:
                self._has_warned = True
                self._warn(f"the job goes on, but its receipts are not written yet: {error}")
            return
        self._next_note = self._clock() + NOTE_SECONDS
        self.is_asked_to_close = self.is_asked_to_close or wants_close

    def leave(self, look: Callable[[], JobView]) -> None:
        """Write down where the job stands, and leave what is not over to others."""
        self.note(look, force=True)
        if self._journal is None or self._row is None:
            return
        try:
            self._journal.release(self._row)
        except JournalError as error:
            LOGGER.warning("job %s is left to others only when this process ends: %s", look().job, error)

    def ban(self, miner: Address, reason: str) -> None:
        """Note that a miner lied."""
        if self._journal is None:
            return
        try:
            self._journal.ban(self._setting.domain.genesis_root, miner, reason)
        except JournalError as error:
            LOGGER.warning("miner %s is banned in this job only: %s", checksum_address(miner), error)

    def bans(self) -> Mapping[Address, StoredBan]:
        """Return who is banned now."""
        if self._journal is None:
            return {}
        try:
            return self._journal.bans(self._setting.domain.genesis_root)
        except JournalError as error:
            LOGGER.warning("miners that lied in earlier jobs are not known: %s", error)
            return {}
