"""Write a running job's status, receipts, top-ups and bans to the journal."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final

import msgspec

from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_summary import TEXT_MAX, JobSummary
from noria.market.requester.journal import (
    BRANCH_STRIDE,
    DETACHED,
    LOG_BYTES_MAX,
    JobJournal,
    JournalError,
)
from noria.market.requester.journal_rows import StoredBan
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import JobView
from noria.market.requester.unit_listing import NotedResult, UnitListing, noted, raised_in
from noria.market.requester.verification.evidence import Evidence
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.types import Address
from noria.primitives.voice import LOGGER, Once
from noria.work.units.logs import clip
from noria.work.units.receipts import Receipt, ReceiptError, decode_receipt

WRITE_SECONDS: Final = 0.5
RETRY_SECONDS: Final = 30.0
"""Delay after a failed write. It is long because each attempt may block on another process's lock."""
RECEIPTS_WAITING_MAX: Final = 10_000
"""Maximum number of unwritten receipts in memory; beyond it, the oldest are lost."""
EVIDENCE_WAITING_MAX: Final = 64


class JournalWriter:
    """Writes one job's entries in the journal.

    A job opens only after its session key is stored. Later write failures do not stop it: the writer logs
    them, keeps the data and retries.

    Parameters
    ----------
    journal
        The user's journal; None to store nothing.
    config, requester
        The job's configuration and paying account.
    clock
        Returns monotonic time in seconds.
    warn
        Called once if a write fails while the job runs.
    """

    def __init__(
        self,
        journal: JobJournal | None,
        config: JobConfig,
        requester: Address,
        clock: Callable[[], float],
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.is_asked_to_close = False
        """Whether another process has asked to close the job."""
        self.add_calls: Callable[[JobView], JobView] = lambda view: view
        """Completes a snapshot with the counts of calls, which only the executor knows."""
        self.restore: Callable[[str], str] = str
        """Gives the user's files their real names in a text of a native call, which has placeholders."""
        self._journal = journal
        self._config = config
        self._requester = requester
        self._clock = clock
        self._warn = warn
        self._once = Once()
        self.row: int | None = None
        self._receipts: deque[tuple[SignedReceipt, bytes]] = deque(maxlen=RECEIPTS_WAITING_MAX)
        self._exceptions: deque[tuple[Receipt, bytes]] = deque(maxlen=RECEIPTS_WAITING_MAX)
        self._results: deque[NotedResult] = deque(maxlen=RECEIPTS_WAITING_MAX)
        self._retried: deque[Receipt] = deque(maxlen=RECEIPTS_WAITING_MAX)
        self._summary = JobSummary()
        self._kept = 0
        self._series: dict[tuple[int, int, Address], int] = {}
        self._began_at = clock()
        self._evidence: list[Evidence] = []
        self._next_write = 0.0
        self._is_detached = False
        self._lacks_top_up = False

    def begin(self) -> None:
        """Store the job and its session key before the job is opened."""
        config = self._config
        if self._journal is not None:
            self.row = self._journal.create(
                config.domain.genesis_root,
                self._requester,
                config.session_key.secret,
                title=config.title,
                node=config.node,
                budget=config.plan.budget,
            )

    def take_over(self) -> None:
        """Continue the latest row with the job's session key, or begin one if the journal has none."""
        journal = self._journal
        if journal is None or not (rows := journal.with_key(self._config.session_key.secret)):
            self.begin()
            return
        self.row = rows[-1].id
        self._is_detached = rows[-1].state == DETACHED
        journal.take_over(self.row)
        for series, encoded in journal.series(self.row).items():
            with suppress(ReceiptError):
                receipt = decode_receipt(encoded)
                self._series[receipt.job, receipt.k, receipt.miner] = series
        with closing(UnitListing(journal, self.row)) as listing:
            self._summary = listing.summary() or self._summary
            self._kept = listing.last_number()
        self._began_at -= len(self._summary.done) * self._summary.step_seconds

    def detach(self) -> None:
        """Keep the row `DETACHED` until the job closes, or raise `JournalError`."""
        if self._journal is not None and self.row is not None:
            self._journal.detach(self.row)
        self._is_detached = True

    def _row_state(self, state: str) -> str:
        if self._is_detached and state not in ("closing", "closed", "failed"):
            return DETACHED
        return "running" if state == "parked" else state

    def opening(self, *, nonce: int, block: int) -> None:
        """Record that the opening transaction will follow `block`, with `nonce` or a later one."""
        if self._journal is not None and self.row is not None:
            self._journal.note_opening(self.row, nonce=nonce, block=block)

    def keep(self, result: VerifiedResult) -> None:
        """Buffer a unit's receipts until the next write."""
        if self._journal is None:
            return
        # A sealed log is of no use without the job's key, which is never stored. A label holds arguments.
        is_secret = self._config.custody is not None
        log = b"" if is_secret else _stored_log(result)
        label = "" if is_secret else _shortened(result.label)
        if label != result.label:
            result = replace(result, label=label)
        self._receipts.extend((signed, log) for signed in result.replicas)
        if (raised := raised_in(result)) is not None:
            # A miner could fill a long text with placeholders, so only the stored part gets real names.
            texts = (clip(text.encode(), LOG_BYTES_MAX).decode(errors="replace") for text in raised[1:])
            message, shown = (self.restore(text).encode(errors="replace").decode() for text in texts)
            raised = raised[0], message, shown
            traceback = clip(raised[2].encode(), LOG_BYTES_MAX)
            self._exceptions.extend((signed.receipt, traceback) for signed in result.replicas)
        failure = self._summary.add(result, self._clock() - self._began_at, raised)
        self._kept += 1
        self._results.append(noted(result, self._kept, failure, self._series_of))

    @property
    def retried(self) -> int:
        """The number of this job's attempts that were repeated, as of the latest write."""
        return self._summary.retried

    def note_retry(self, receipt: Receipt | None) -> None:
        """Take an attempt out of the failures with the next write, if this job has kept its receipt."""
        if self._journal is not None and receipt is not None:
            self._retried.append(receipt)

    def _write_retries(self, journal: JobJournal, row: int) -> None:
        own = [each for each in self._retried if (each.job, each.k, each.miner) in self._series]
        if own:
            with closing(UnitListing(journal, row)) as listing:
                self._summary = listing.note_retries(own, self._series_of, self._summary)
        self._retried.clear()

    def _series_of(self, receipt: Receipt) -> int:
        """Return the number under which the journal keeps the receipts of an assignment."""
        key = (receipt.job, receipt.k, receipt.miner)
        if key not in self._series:
            earlier = sum(index == receipt.k for _, index, _ in self._series)
            self._series[key] = receipt.k + earlier * BRANCH_STRIDE
        return self._series[key]

    def accuse(self, evidence: Evidence) -> None:
        """Store evidence at once, or with the next write that succeeds."""
        if len(self._evidence) < EVIDENCE_WAITING_MAX:
            self._evidence.append(replace(evidence, is_public=self._config.plan.public))
        if len(self._evidence) == 1:
            with suppress(JournalError):
                self._write_evidence()

    def _write_evidence(self) -> None:
        while self._evidence and self._journal is not None and self.row is not None:
            self._journal.add_evidence(self.row, self._evidence[0])
            del self._evidence[0]

    def write(self, get_view: Callable[[], JobView], *, force: bool = False) -> bool:
        """Write the buffered receipts and the job's status if due or forced; return whether it did."""
        if self._journal is None or self.row is None or (not force and self._clock() < self._next_write):
            return False
        view = self.add_calls(get_view())
        try:
            if self._results:
                with closing(UnitListing(self._journal, self.row)) as listing:
                    listing.note_exceptions(self._exceptions, self._series_of)
                    listing.note_results(self._results, self._summary)
                self._exceptions.clear()
                self._results.clear()
            self._write_retries(self._journal, self.row)
            view = msgspec.structs.replace(view, retried=self.retried)
            self._write_evidence()
            if self._receipts:
                self._journal.add_receipts(self.row, self._receipts, self._series_of)
                self._receipts.clear()
            wants_close = self._journal.update(
                self.row, number=view.job, state=self._row_state(view.state), view=msgspec.json.encode(view)
            )
        except JournalError as error:
            LOGGER.warning("job %s continues, but its receipts are not written yet: %s", view.job, error)
            self._next_write = self._clock() + RETRY_SECONDS
            if self._once.claim():
                self._warn(f"the job continues, but its receipts are not written yet: {error}")
            return False
        self._next_write = self._clock() + WRITE_SECONDS
        self.is_asked_to_close = self.is_asked_to_close or wants_close
        return True

    def hand_over(self, get_view: Callable[[], JobView], guard: int, until: float, snapshot: bytes) -> bool:
        """Complete the row and call `JobJournal.linger`. After a success, nothing more is written."""
        if self._journal is None or self.row is None or not self.write(get_view, force=True):
            return False
        with suppress(JournalError):
            if self._journal.linger(self.row, guard, until, snapshot):
                self._journal = None
        return self._journal is None

    def release(self, get_view: Callable[[], JobView]) -> None:
        """Write the final status and leave any remaining steps to job recovery."""
        self.write(get_view, force=True)
        if self._journal is None or self.row is None:
            return
        try:
            self._journal.release(self.row)
        except JournalError as error:
            LOGGER.warning("job %s cannot be recovered until this process ends: %s", get_view().job, error)

    def add_top_up(self, number: int, amount: int) -> int | None:
        """Record a top-up before it is signed. Return its row, or None if it is not stored."""
        if self._journal is None:
            return None
        try:
            return self._journal.add_top_up(self._config.domain.genesis_root, self._requester, number, amount)
        except JournalError as error:
            LOGGER.warning("job %s is topped up without a record: %s", number, error)
            self._lacks_top_up = True
            return None

    def count_top_up(self, top_up: int | None) -> None:
        """Record that a top-up is part of this job's budget. After a failure, it stays a stray one."""
        if self._journal is not None and top_up is not None:
            with suppress(JournalError):
                self._journal.count_top_up(top_up, self._config.session_key.address)

    def stray_wei(self, number: int) -> int | None:
        """Return what any process has signed for this number outside this job's budget; None if unknown."""
        if self._journal is None or self._lacks_top_up:
            return None
        chain = self._config.domain.genesis_root
        try:
            return self._journal.stray_wei(chain, self._requester, number, self._config.session_key.address)
        except JournalError as error:
            LOGGER.warning("cannot read the top-ups of job %s: %s", number, error)
            return None

    def ban(self, miner: Address, reason: str) -> None:
        """Store a miner's ban."""
        if self._journal is None:
            return
        try:
            self._journal.ban(self._config.domain.genesis_root, miner, reason)
        except JournalError as error:
            LOGGER.warning("miner %s is banned in this job only: %s", machine_name(miner), error)

    def bans(self) -> Mapping[Address, StoredBan]:
        """Return the bans in force."""
        if self._journal is None:
            return {}
        try:
            return self._journal.bans(self._config.domain.genesis_root)
        except JournalError as error:
            LOGGER.warning("cannot read the bans from earlier jobs: %s", error)
            return {}


def _stored_log(result: VerifiedResult) -> bytes:
    """Return the logs of a unit's calls, each clipped by itself and beginning on a new line."""
    logs = [clip(log, LOG_BYTES_MAX) for log in result.call_logs() if log]
    joined = b"".join([*(log.removesuffix(b"\n") + b"\n" for log in logs[:-1]), *logs[-1:]])
    # Readers take exactly this length for a log whose end an earlier release has dropped.
    return joined + b"\n" * (len(joined) == LOG_BYTES_MAX)


def _shortened(label: str) -> str:
    """Cut a label, and replace the lone surrogates that a file's name may hold."""
    return label[:TEXT_MAX].encode(errors="replace").decode() + ("…" if len(label) > TEXT_MAX else "")
