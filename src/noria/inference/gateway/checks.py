"""Checks of answers: which ones get a check, who runs it, and who is banned if it fails."""

from __future__ import annotations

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
SAMPLE_SHARE: Final = 0.05
REPEATED_SHARE: Final = 0.1
"""The share of confirmations that this machine repeats, because two miners may have one owner."""


@dataclass(frozen=True, slots=True)
class Contribution:
    """A miner, and a check of the answer up to its last token. It has vouched for all earlier tokens."""

    miner: Address
    check: CheckUnit


@dataclass(slots=True)
class Inquiry:
    """The check of one answer: each checker's output, and the price in wei of the check units."""

    contributions: Sequence[Contribution]
    opinions: dict[Address, bytes] = field(default_factory=dict)
    cost: int = 0


class Checker:
    """Judges answers. One miner's word never bans another."""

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

    def is_due(self, miner: Address) -> bool:
        """Decide whether to check a miner's answer. Call this only after the miner has delivered it."""
        return (
            self._settings.check is not CheckMode.SAMPLE
            or miner in self._job.banned
            or self._passed[miner] < FIRST_CHECKS
            or self._chance.random() < SAMPLE_SHARE
        )

    async def judge(self, inquiry: Inquiry) -> bool | None:
        """Return whether the answer is valid, and ban whoever was wrong. None means that nobody can tell."""
        *earlier, last = inquiry.contributions
        if (decision := await self._decide(inquiry)) is None:
            return None
        truth, witness = decision
        for miner, opinion in inquiry.opinions.items():
            if opinion != truth:
                self._job.ban(miner, f"its check of an answer is wrong, according to {witness}")
        if _confirms(last.check, truth):
            self._passed[last.miner] += 1
            return True
        self._job.ban(last.miner, f"its answer is not the model's, according to {witness}")
        if earlier:
            before = Inquiry(earlier)
            await self.judge(before)
            inquiry.cost += before.cost
        return False

    async def _decide(self, inquiry: Inquiry) -> tuple[bytes, str] | None:
        """Return the check's correct output and its source."""
        last = inquiry.contributions[-1]
        opinions = inquiry.opinions.values()
        may_ask = self._settings.checker is CheckerKind.MINER
        if may_ask and not opinions:
            await self._ask_miner(inquiry)
        is_confirmed = any(_confirms(last.check, opinion) for opinion in opinions)
        if not is_confirmed or not self._passed[last.miner] or self._chance.random() < REPEATED_SHARE:
            if (output := await self._run_locally(last.check)) is not None:
                return output, "a check on this machine"
            if may_ask and not is_confirmed:
                await self._ask_miner(inquiry)
        for opinion, votes in Counter(opinions).items():
            # The answer itself is one vote for a confirmation.
            if votes + _confirms(last.check, opinion) >= 2:
                return opinion, "two other miners"
        return None

    async def _ask_miner(self, inquiry: Inquiry) -> None:
        """Add the opinion of a miner that is not involved yet, if there is one."""
        check = inquiry.contributions[-1].check
        involved = {*inquiry.opinions, *(each.miner for each in inquiry.contributions)}
        try:
            job, miner = await self._job.choose_hired(check.fuel_limit, involved, wait_seconds=0)
        except JobError:
            return
        if not can_run(job, check.input, check.fuel_limit):
            return
        stream = job.start(miner, StreamOrder(check.input, check.fuel_limit))
        try:
            result = await stream.result()
            check.agrees(result.status, result.output)
            inquiry.opinions[miner] = result.output
        except InvalidOutput as error:
            self._job.ban(miner, str(error))
        except JobError as error:
            self._job.report_loss(error)
        finally:
            inquiry.cost += stream.cost

    async def _run_locally(self, check: CheckUnit) -> bytes | None:
        try:
            outcome = await self._local.run(check.input, check.fuel_limit)
            check.agrees(outcome.status, outcome.output)
        except Exception as error:
            self._notify(f"this machine cannot run a check, see `noria doctor`: {error}")
            return None
        return outcome.output


def _confirms(check: CheckUnit, output: bytes) -> bool:
    try:
        return check.agrees(Status.OK, output)
    except InvalidOutput:
        return False
