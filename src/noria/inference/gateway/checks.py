"""Checks of answers: which ones get a check, who runs it, and who is banned if it fails.

Another miner can only confirm an answer, and only if it was drawn at random for that. In every other case
this machine runs the check, and only that result bans a miner. Whatever a miner does, it can therefore cause
a local run, but it can never avoid one or move a check to an accomplice.

A machine that has never finished a check, for example for lack of memory, relies on confirmations alone.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from noria.inference.engine.errors import InvalidOutput
from noria.inference.engine.units import CheckUnit
from noria.inference.gateway.settings import CheckerKind, CheckMode, GatewaySettings
from noria.inference.gateway.standing_job import StandingJob, can_run
from noria.inference.streaming.unit_stream import StreamOrder
from noria.market.requester.errors import JobError
from noria.market.requester.verification.local_execution import LocalExecution
from noria.primitives.types import Address
from noria.work.units.receipts import Status

FIRST_CHECKS: Final = 10
"""In the mode ``sample``, every answer of a miner is checked until this many have passed."""
SAMPLE_SHARE: Final = 0.05
"""The share of its later answers that is checked."""
REPEATED_SHARE: Final = 0.1
"""The share of confirmations that this machine repeats, because two miners may have one owner."""
DRAWS_MAX: Final = 16
"""If only one of three other miners can check, so many further draws miss it in 0.2 % of cases."""


@dataclass(frozen=True, slots=True)
class Contribution:
    """A miner that has written part of an answer, and the check unit for the answer up to its last token.

    By continuing the answer, the miner has also vouched for all earlier tokens.
    """

    miner: Address
    check: CheckUnit


@dataclass(slots=True)
class Inquiry:
    """The check of one answer: each checker's output, and the price in wei of the check units.

    It may begin with opinions: the verdicts of miners that were to continue the answer and disputed it
    instead.
    """

    contributions: Sequence[Contribution]
    opinions: dict[Address, bytes] = field(default_factory=dict)
    cost: int = 0

    @property
    def is_disputed(self) -> bool:
        """Whether a miner has failed to confirm the answer although it has replied."""
        check = self.contributions[-1].check
        return not all(_confirms(check, opinion) for opinion in self.opinions.values())


class Checker:
    """The judge of answers, which decides each miner's answers in the order in which they ended.

    Without that order, a liar could deliver any number of answers while an accomplice delays one check.
    """

    def __init__(
        self,
        job: StandingJob,
        local: LocalExecution,
        settings: GatewaySettings,
        notify: Callable[[str], None],
    ) -> None:
        self._job = job
        self._local = local
        self._settings = settings
        self._notify = notify
        self._chance = secrets.SystemRandom()
        self._passed: Counter[Address] = Counter()
        self._has_run_locally = False
        # Each check waits for the one before it, so the end of the latest is the end of all.
        self._latest: dict[Address, asyncio.Event] = {}

    def is_due(self, miner: Address) -> bool:
        """Decide whether to check a miner's answer. Call this only after the miner has delivered it.

        A miner that could learn of the decision earlier would lie only in the answers that are not checked.
        """
        return (
            self._settings.check is not CheckMode.SAMPLE
            or self._passed[miner] < FIRST_CHECKS
            or self._chance.random() < SAMPLE_SHARE
        )

    async def may_skip(self, miner: Address) -> bool:
        """Return whether an answer may go unchecked. If it may, the miner's earlier checks have passed."""
        if self.is_due(miner):
            return False
        if (previous := self._latest.get(miner)) is not None:
            await previous.wait()
        return self._is_trusted(miner)

    async def judge(self, inquiry: Inquiry) -> bool | None:
        """Return whether the answer is valid, and ban whoever was wrong. None means that nobody can tell."""
        miner = inquiry.contributions[-1].miner
        previous = self._latest.get(miner)
        self._latest[miner] = ended = asyncio.Event()
        try:
            if self._settings.checker is CheckerKind.MINER and not inquiry.opinions:
                await self._ask_miner(inquiry)
            if previous is not None:
                await previous.wait()
            is_valid = self._accepts_confirmation(inquiry) or await self._judge_locally(inquiry)
            # Once a local run has worked, a later failure may be the liar's doing, and must pass nothing.
            if is_valid is None and not self._has_run_locally:
                is_valid = await self._judge_by_miner(inquiry)
            if is_valid:
                self._passed[miner] += 1
            elif is_valid is None:
                # The answer may have been a lie, so the miner starts again like a new one.
                del self._passed[miner]
            return is_valid
        finally:
            ended.set()

    def _is_trusted(self, miner: Address) -> bool:
        """Return whether an answer of the miner has passed its check, and no check has failed since."""
        return self._passed[miner] > 0 and miner not in self._job.banned

    def _accepts_confirmation(self, inquiry: Inquiry) -> bool:
        """Decide whether the drawn miner's confirmation is enough, so that this machine need not check."""
        return (
            bool(inquiry.opinions)
            and not inquiry.is_disputed
            and all(self._is_trusted(each.miner) for each in inquiry.contributions)
            and self._chance.random() >= REPEATED_SHARE
        )

    async def _ask_miner(self, inquiry: Inquiry) -> None:
        """Add the opinion of one randomly drawn miner, unless it gives none.

        No second miner is asked, because an accomplice would get the checks of a slow or absent honest one.
        """
        last = inquiry.contributions[-1]
        check = last.check
        try:
            job, miner = await self._job.choose_hired(check.fuel_limit, {last.miner}, by_lot=True)
        except JobError:
            return
        if not can_run(job, check.input):
            return
        stream = job.start(miner, StreamOrder(check.input, check.fuel_limit))
        try:
            result = await stream.result()
            # Another miner wrote the input, so only a local run shows whether a failure is the checker's.
            inquiry.opinions[miner] = result.output if result.status == Status.OK else b""
        except JobError as error:
            self._job.report_loss(error)
        finally:
            inquiry.cost += stream.cost

    async def _judge_by_miner(self, inquiry: Inquiry) -> bool | None:
        """Return True if the first drawn miner that replies confirms the answer, and otherwise None."""
        if self._settings.checker is CheckerKind.LOCAL:
            return None
        for _ in range(DRAWS_MAX):
            if not inquiry.opinions:
                await self._ask_miner(inquiry)
        return True if inquiry.opinions and not inquiry.is_disputed else None

    async def _judge_locally(self, inquiry: Inquiry) -> bool | None:
        """Run the check on this machine, and ban each miner that contradicts it."""
        *earlier, last = inquiry.contributions
        if (truth := await self._run_locally(last.check)) is None:
            return None
        for miner, opinion in inquiry.opinions.items():
            if opinion != truth:
                self._job.ban(miner, "its check of an answer is wrong, according to a check on this machine")
        if _confirms(last.check, truth):
            return True
        self._job.ban(last.miner, "its answer is not the model's, according to a check on this machine")
        # The wrong token may be an earlier miner's, so check the answer up to each earlier contribution too.
        if earlier:
            await self._judge_locally(Inquiry(earlier))
        return False

    async def _run_locally(self, check: CheckUnit) -> bytes | None:
        try:
            outcome = await self._local.run(check.input, check.fuel_limit)
            check.agrees(outcome.status, outcome.output)
        except Exception as error:
            self._notify(f"this machine cannot run a check, so it bans no liar; see `noria doctor`: {error}")
            return None
        self._has_run_locally = True
        return outcome.output


def _confirms(check: CheckUnit, output: bytes) -> bool:
    try:
        return check.agrees(Status.OK, output)
    except InvalidOutput:
        return False
