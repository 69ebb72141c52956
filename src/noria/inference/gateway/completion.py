"""One request's way through the miners: its text, the replacement of lost miners, and its check."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final

from noria.inference.engine.answer import Answer
from noria.inference.engine.errors import Disagreement, InvalidOutput
from noria.inference.engine.formats import RECORD, VERDICT
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.gateway.checks import Checker, Contribution, Inquiry
from noria.inference.gateway.errors import ApiError, NotGuided
from noria.inference.gateway.settings import CheckMode
from noria.inference.gateway.standing_job import StandingJob, can_run
from noria.inference.streaming.unit_stream import StreamOrder, UnitStream
from noria.inference.structured.errors import InvalidAnswer
from noria.inference.structured.form import AnswerForm
from noria.inference.structured.reader import Delta
from noria.market.requester.errors import JobClosed, JobError, MinerLost, NoMiners, UnitCancelled
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.types import Address

ATTEMPTS_MAX: Final = 16
LOSSES_MAX: Final = 2
"""A miner that has dropped an answer this often does not get it again. Each attempt pays for the prompt."""


class Completion:
    """The production of one answer. `run` does it, and `emit` gets its parts and then None or an error.

    Attributes
    ----------
    cost
        The price in wei of all attempts and checks.
    signed
        The input and result of the last unit, if the miner has signed a receipt for it.
    rejected
        The same for each answer that has failed its check.
    receipt_file
        Where `signed` is saved.
    """

    def __init__(
        self,
        answer: Answer,
        form: AnswerForm | None,
        job: StandingJob,
        checker: Checker,
        mode: CheckMode,
        emit: Callable[[Delta | ApiError | None], None],
        *,
        is_streamed: bool,
    ) -> None:
        self._form = form
        self._emit = emit
        self._begin(answer)
        self.cost = 0
        self.is_checked = self.is_cancelled = False
        self.signed: tuple[bytes, VerifiedResult] | None = None
        self.rejected: list[tuple[bytes, VerifiedResult]] = []
        self.receipt_file: str | None = None
        self._job = job
        self._checker = checker
        self._mode = mode
        self._is_live = is_streamed and mode is not CheckMode.BEFORE
        self._has_emitted = False
        self._stream: UnitStream | None = None
        self._losses: Counter[Address] = Counter()

    def _begin(self, answer: Answer) -> None:
        self.answer = answer
        self.contributions: list[Contribution] = []
        self._reader = self._form.reader() if self._form else None
        self._read_characters = 0
        self._rest = Delta()

    @property
    def is_paid(self) -> bool:
        """Whether a miner has charged for the answer, or is still working on it."""
        return self.cost > 0 or self._stream is not None

    def cancel(self) -> None:
        """Stop the miner. The tokens so far are still paid, and checked like any answer."""
        self.is_cancelled = True
        if self._stream is not None:
            self._stream.cancel()

    def end(self, error: ApiError | None) -> None:
        """Give the reader the withheld text and the end, or else the error."""
        if error is None and self._rest != Delta():
            self._emit(self._rest)
        self._emit(error)

    async def run(self, prefer: Address | None) -> None:
        """Finish the answer unless it is cancelled, or raise `ApiError`, `InvalidAnswer` or `JobError`."""
        try:
            await self._finish(prefer)
        except (JobError, NotGuided):
            # A miner must not escape all checks by never finishing an answer.
            if self.contributions:
                await self._check({})
            raise

    async def _finish(self, prefer: Address | None) -> None:
        for _ in range(ATTEMPTS_MAX):
            if not self.is_cancelled:
                # Once a miner has dropped this answer, the preferred miner no longer has priority.
                await self._attempt(None if self._losses else prefer)
            if not (self.is_cancelled or self.answer.finish_reason):
                continue
            try:
                if not self.is_cancelled:
                    self._rest = await asyncio.to_thread(self._read_rest) if self._reader else self._read()
            except InvalidAnswer:
                # Only a check tells the model's failure from a miner that ignores the grammar.
                if await self._check({}):
                    raise
                continue
            if not await self._needs_check() or await self._check({}):
                return
        raise NoMiners(f"{ATTEMPTS_MAX} attempts did not finish the answer: try again later")

    def _read(self) -> Delta:
        text = self.answer.text[self._read_characters :]
        self._read_characters = len(self.answer.text)
        return self._reader.feed(text) if self._reader else Delta(text)

    def _read_rest(self) -> Delta:
        assert self._reader is not None
        unread = self._read()
        last = self._reader.finish(self.answer.tokens[-1] not in self.answer.request.ends)
        return Delta(unread.content + last.content, unread.reasoning + last.reasoning, last.calls)

    async def _attempt(self, prefer: Address | None) -> None:
        """Let one miner write as much as it will."""
        answer = self.answer
        known = len(self.answer.tokens)
        unit = AnswerUnit(answer)
        verdict = bytearray()
        unreliable = {miner for miner, losses in self._losses.items() if losses >= LOSSES_MAX}
        # The budget need only cover the first token. The vouchers then rise with the output.
        job, miner = await self._job.choose(
            unit.fuel_bound_at(VERDICT.size + RECORD.size), unreliable, prefer
        )
        if self.is_cancelled:
            return
        if not can_run(job, unit.input):
            raise NotGuided

        def take(data: bytes) -> None:
            verdict.extend(data[: VERDICT.size - len(verdict)])
            if unit.feed(data) and self._is_live and (part := self._read()) != Delta():
                self._has_emitted = True
                self._emit(part)

        order = StreamOrder(unit.input, unit.fuel_limit, unit.fuel_bound_at, RECORD.size, on_output=take)
        self._stream = stream = job.start(miner, order)
        self.signed = None
        self.is_checked = False
        try:
            result = await stream.result()
            if not self.is_cancelled:
                unit.finish(result.status, result.output, result.fuel)
            self.signed = unit.input, result
        except InvalidOutput as error:
            self._job.ban(miner, str(error))
        except MinerLost as error:
            self._losses[miner] += 1
            self._job.report_loss(error)
        except (JobClosed, UnitCancelled):
            pass
        except Disagreement:
            await self._check({miner: bytes(verdict)})
        finally:
            self.cost += stream.cost
            self._stream = None
        if len(answer.tokens) > known:
            self.contributions.append(Contribution(miner, CheckUnit(answer)))

    async def _needs_check(self) -> bool:
        if not self.contributions:
            return False
        # Without a receipt, the user could never prove a wrong answer. A miner that hands its answer over to
        # an accomplice signs none, and would escape its first checks.
        if self.signed is None or len(self.contributions) > 1:
            return True
        return not await self._checker.may_skip(self.contributions[-1].miner)

    async def _check(self, objections: Mapping[Address, bytes]) -> bool:
        """Return whether the tokens so far may stay. If not, start again, unless the reader has seen them."""
        inquiry = Inquiry(self.contributions, dict(objections))
        is_valid = await self._checker.judge(inquiry)
        self.cost += inquiry.cost
        self.is_checked = bool(is_valid)
        # Nobody could check the answer. It may still pass if checks are only samples and no miner disputes
        # it.
        if is_valid is None and (inquiry.is_disputed or self._mode is not CheckMode.SAMPLE):
            raise ApiError(
                503,
                "check_unavailable",
                "no check on the gateway's machine could confirm the answer: discard it, and see the log",
            )
        if is_valid is not False:
            return True
        if self.signed is not None:
            self.rejected.append(self.signed)
            self.signed = None
        if self._has_emitted:
            raise ApiError(
                502,
                "invalid_answer",
                "the text so far is not the model's, and its miner is now banned: discard it and ask again",
            )
        self._begin(Answer(self.answer.model, self.answer.request))
        return False
