"""Poll one miner, check the results in its answers, and tell it which of them it may forget."""

from __future__ import annotations

import asyncio
import secrets
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.jail.protocol.outputs import split_result, spooled
from noria.jail.restarts import CLIENT_WAIT_SECONDS
from noria.market.messages import Collect, Collected, Result
from noria.market.requester.assignment.channel import APPROVAL_WAIT_MILLISECONDS, IDLE_WAIT_MILLISECONDS
from noria.market.requester.assignment.receipt_ledger import ProofFinder
from noria.market.requester.verification.claim_checks import InvalidClaim, check_result
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.native.assignment.ahead import HEAVY_BYTES
from noria.native.assignment.attempts import Attempt, OrderStage, OrderWithdrawal
from noria.native.assignment.holders import HOLDERS
from noria.native.assignment.replies import ProjectReplies
from noria.native.assignment.room import MinerReport
from noria.native.result import NativeResult, masked_log, masked_output
from noria.primitives.disk.temporary import process_folder
from noria.work.errors import MalformedResult
from noria.work.units.ids import blob_id

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment

HEARTBEAT_MILLISECONDS: Final = 1_000
"""Length of a poll. Only an answer shows whether calls have started, and that this machine is online."""
GATHER_SECONDS: Final = (0.01, 0.25)
"""A short call's result waits half a round trip for the others, within these bounds. A result that just
misses an answer would wait a whole one for the next poll."""


class NativeInbox:
    """The polls of one miner, and its results until they are acknowledged. A `ResultPoller` drives it.

    Attributes
    ----------
    has_files
        Tells the session to download chunks.
    is_brisk
        Whether the miner's latest result was a short call's, and no call has been recalled since.
    latency_seconds
        The round trip to the miner, which the session measures.
    disk_problem
        Why this machine cannot store returned files at present.
    replies
        Takes the questions in the answers. Each session sets its own.
    """

    def __init__(self, assignment: NativeAssignment, spool_folder: Path | None) -> None:
        self._assignment = assignment
        self._attempts = assignment.attempts
        self.channel = assignment.channel
        self._spool_folder = spool_folder
        self.has_files = asyncio.Event()
        self.is_brisk = False
        self.latency_seconds = 0.0
        self.disk_problem = ""
        self.replies = ProjectReplies(assignment)
        self._answered_at = time.time()
        self._wants_flush = False
        self._is_job_idle = False
        self._unsaved: dict[int, int] = {}
        """The bytes that each unacknowledged result takes in an answer, by number."""
        self._fetching: set[int] = set()
        """The numbers of the results whose outputs are being downloaded."""

    @property
    def is_answering(self) -> bool:
        """Whether the miner has answered the latest polls."""
        silent_seconds = self.channel.clock() - self.channel.answered_at
        return self.channel.is_ready and silent_seconds < 3 * HEARTBEAT_MILLISECONDS / 1000

    @property
    def has_unsaved(self) -> bool:
        """Whether the miner must still keep a result that has arrived."""
        return bool(self._unsaved)

    @property
    def repeated_bytes(self) -> int:
        """The size of the results that the miner sends again until they are acknowledged."""
        return sum(self._unsaved.values())

    @property
    def is_downloading(self) -> bool:
        """Whether files of a paid result have not arrived."""
        return any(each.missing for each in self._attempts.values())

    @property
    def in_transit(self) -> set[int]:
        """The numbers of the paid results whose outputs or files are being downloaded."""
        return self._fetching | {number for number, each in self._attempts.items() if each.missing}

    def acknowledge(self, attempt: Attempt) -> None:
        """Let the miner forget a result."""
        if attempt.number in self._unsaved:
            del self._unsaved[attempt.number]
            self.channel.to_acknowledge.add(attempt.number)
            # A small result takes little of the miner's room, so the next poll is soon enough.
            result = attempt.result
            is_small = result is not None and len(result.output) <= HEAVY_BYTES and not attempt.has_files
            if self._wants_flush or not (self.is_brisk and is_small):
                self.channel.has_news.set()

    def flush(self) -> None:
        """Ask for a batch. The job has ended its units."""
        self._wants_flush = True
        self.channel.has_news.set()

    def set_idle(self, is_idle: bool) -> None:
        """Note whether the job has no units. It then needs no heartbeat."""
        if self._is_job_idle and not is_idle:
            self.channel.has_news.set()
        self._is_job_idle = is_idle

    # ------------------------------------------------------------ polls

    def poll_delay(self) -> float:
        """Return 0, because an idle core costs more than a message."""
        return 0.0

    def next_poll(self) -> Collect:
        """Return a poll with all pending confirmations, cancellations and approvals."""
        miner = self._assignment
        withdrawn = [each for each in self._attempts.values() if each.withdrawal]
        recalled = [each.number for each in withdrawn if each.is_recalled and each.result is None]
        gather_seconds = min(max(GATHER_SECONDS[0], self.latency_seconds / 2), GATHER_SECONDS[1])
        gathers = self.is_brisk and miner.takes_recalls
        poll = self.channel.poll(
            Collect,
            self._poll_milliseconds(),
            cancel=[each.number for each in withdrawn if each.is_cancelled and each.is_accepted],
            allow=miner.payment.next_voucher(),
            flush=self._wants_flush and not self._attempts,
            seen=self.in_transit.union(self._unsaved if self.is_brisk else ()),
            recall=recalled if miner.takes_recalls else [],
            gather_milliseconds=int(1000 * gather_seconds) if gathers else 0,
            wanted=miner.wanted,
            forecast=miner.forecast.question,
            next_question=self.replies.next_id,
        )
        miner.payment.on_poll(poll)
        return poll

    def _poll_milliseconds(self) -> int:
        # Only an answer confirms acknowledgements. But after each answer, results wait for the next poll.
        if self.channel.to_acknowledge and (self._wants_flush or not self.is_brisk):
            return APPROVAL_WAIT_MILLISECONDS
        is_quiet = self._is_job_idle and not (self._attempts or self._unsaved or self._wants_flush)
        return IDLE_WAIT_MILLISECONDS if is_quiet else HEARTBEAT_MILLISECONDS

    def on_collected(self, poll: Collect, answer: Collected) -> list[Result]:
        """Apply the answer to a poll, and return the results whose output must be downloaded."""
        if self.channel.is_over:
            return []
        miner = self._assignment
        miner.report = MinerReport.of(answer)
        miner.forecast.on_answer(poll)
        self._note_absence()
        self.replies.take(answer.questions)
        downloads = [result for result in answer.results if self._on_result(result)]
        self.channel.on_answer(poll, answer)
        self.channel.consider_offers(answer)
        for failure in answer.failures:
            if (attempt := self._find(failure.number)) is not None:
                miner.on_failure(attempt, failure.reason, failure.message)
            self.channel.to_acknowledge.add(failure.number)
            self.channel.has_news.set()
        miner.room.follow_report()
        miner.payment.on_answer(poll, answer)
        miner.on_change(None)
        return downloads

    def _note_absence(self) -> None:
        # The monotonic clock stands still while a laptop sleeps. A short silence proves nothing, because a
        # miner could then cancel a call for ever.
        now = time.time()
        if now - self._answered_at > CLIENT_WAIT_SECONDS / 2:
            for attempt in self._attempts.values():
                attempt.was_left = attempt.is_sent and attempt.unit.work.project is not None
        self._answered_at = now

    def on_resize(self) -> None:
        """Order for a large miner's present number of workers."""
        self._assignment.on_change(None)

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner."""
        self.channel.ban(reason)

    def _find(self, number: int) -> Attempt | None:
        if number > self._assignment.started:
            raise InvalidClaim(f"it reported unit {number}, which was never ordered")
        return self._attempts.get(number)

    # ------------------------------------------------------------ results

    def _on_result(self, result: Result) -> bool:
        """Take a result, and return whether its output must be downloaded."""
        attempt = self._find(result.number)
        if result.number in self._unsaved or result.number in self._fetching:
            return False
        if attempt is None:
            self.channel.on_repeated(result)
            return False
        self.channel.check_length(result.number, result.output_bytes)
        attempt.reach(OrderStage.RELEASED)
        attempt.is_ahead = False
        self.is_brisk = attempt.unit.is_short and self._assignment.takes_recalls
        if result.output is None:
            self._fetching.add(result.number)
            return True
        self.on_output(result, result.output)
        return False

    def known_output(self, result: Result) -> bytes | None:
        """Return the output that is being downloaded, if another replica has already brought it."""
        attempt = self._attempts.get(result.number)
        for other in attempt.unit.attempts if attempt else ():
            if other.result is not None and other.result.replicas[0].receipt.output_id == result.output_id:
                output = other.result.output
                is_masked = other.unit.work.secrets and blob_id(output) != result.output_id
                return None if is_masked else output
        return None

    def end_download(self, result: Result) -> None:
        """Record that a download has ended. After a failure, the next answer continues it."""
        self._fetching.discard(result.number)

    def on_output_lost(self, result: Result) -> None:
        """Count the receipt of a result that the miner cannot read, and give the call to another."""
        if (attempt := self._attempts.get(result.number)) is None or self.channel.is_over:
            return
        receipt = self._check(attempt, result, None).receipt
        self.channel.receive(receipt)
        self.channel.verify(receipt)
        self._assignment.on_result_lost(attempt, receipt)
        self._attempts.pop(result.number, None)
        self.channel.to_acknowledge.add(result.number)

    def _check(self, attempt: Attempt, result: Result, output: bytes | None) -> SignedReceipt:
        work = attempt.unit.work
        return check_result(
            result,
            output,
            self.channel.claimant,
            self.channel.terms.rules,
            unit=work.unit_id,
            fuel_limit=work.fuel_limit,
            input_bytes=work.input_bytes,
            seal=None,
            price=self.channel.budget.price,
            find_proof=ProofFinder(self.channel.receipts, result.index),
        )

    def on_output(self, result: Result, output: bytes) -> None:
        """Check a result against its order, count its price, and note the chunks of its files."""
        if (attempt := self._attempts.get(result.number)) is None or self.channel.is_over:
            return
        unit = attempt.unit
        work = attempt.unit.work
        signed = self._check(attempt, result, output)
        try:
            folder = split_result(signed.receipt.status, output)[1]
        except MalformedResult as error:
            raise InvalidClaim(f"the output of unit {result.number} is invalid: {error}") from None
        self.channel.receive(signed.receipt)
        self.channel.verify(signed.receipt)
        self._unsaved[result.number] = len(result.output or b"") + len(result.log)
        HOLDERS.note(self._assignment.claimant.miner, folder)
        attempt.spool = (self._spool_folder or process_folder()) / secrets.token_hex(16)
        attempt.missing = dict(folder.chunks)
        attempt.result = NativeResult(
            unit_id=work.unit_id,
            program=work.program,
            input_id=work.input_id,
            fuel_limit=work.fuel_limit,
            status=signed.receipt.status,
            output=masked_output(signed.receipt.status, output, work.secrets),
            fuel=result.fuel,
            log=masked_log(result.log, work.secrets),
            replicas=(signed,),
            own_run=False,
            cost=signed.price,
            seconds=self.channel.clock() - (unit.began_at or 0.0),
            label=work.label,
            folder=work.folder_id,
            files=spooled(folder, attempt.spool),
        )
        self._assignment.outbox.recount()
        if attempt.is_cancelled:
            # An earlier voucher has released it. The job uses it if it can, so that it pays no other.
            for other in [each for each in unit.attempts if each.assignment is self._assignment]:
                self._assignment.cancel(other)
            attempt.withdrawal = OrderWithdrawal.NONE
            unit.attempts.append(attempt)
        self.on_progress(attempt)

    def on_progress(self, attempt: Attempt) -> None:
        """Tell the job that a result, or the last of its chunks, has arrived."""
        if attempt.missing:
            self.has_files.set()
        else:
            self._attempts.pop(attempt.number, None)
        self._assignment.on_change(attempt.unit)
