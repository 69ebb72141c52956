"""A private, directed job whose owner chooses the miner of each unit."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Container
from contextlib import suppress
from typing import Final

from noria.inference.streaming.assignment import StreamingAssignment
from noria.inference.streaming.session import StreamingSession
from noria.inference.streaming.unit_stream import StreamOrder, UnitStream
from noria.market.requester.assignment.connection import Connection
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.directed.job import DirectedJob, Exchange
from noria.market.requester.errors import BudgetSpent, JobClosed, NoMiners, first_of
from noria.market.requester.fuel_estimation import FORMER_FUEL_MAX
from noria.market.requester.job_config import JobTerms
from noria.market.requester.verification.claim_checks import Claimant
from noria.primitives.amounts import exact_amount
from noria.primitives.types import Address, Wei

CHOOSE_SECONDS: Final = 10.0


class StreamingJob(DirectedJob[StreamingAssignment]):
    """Runs units on the miners that `config.plan` names. Use it from one event loop.

    The job checks receipts and fuel claims, but compares no results: its owner does, and calls `ban`.
    Call `close` even if `open` fails. The parameters are those of `JobRunner`.
    Set the attributes before `open`.
    """

    is_guided: bool = False
    """Whether the job runs its model's guided program."""
    fuel_max: int = FORMER_FUEL_MAX
    """The highest fuel limit that all its miners accept."""
    model_bytes: int = 0
    """The size of the files that a miner may have to load before a unit's first output."""

    @property
    def remaining(self) -> int:
        """The wei that no voucher covers, and that the requester is therefore certain to get back."""
        allowed = {miner: each.budget.allowed for miner, each in self._assignments.items()}
        for (miner, _, _), each in self._superseded.items():
            allowed[miner] = max(allowed[miner], each.budget.allowed)
        return max(0, self._total - sum(allowed.values()))

    # ------------------------------------------------------------ units

    async def choose(
        self,
        fuel: int,
        *,
        exclude: Container[Address] = (),
        wait_seconds: float = CHOOSE_SECONDS,
        prefer: Address | None = None,
    ) -> Address:
        """Return a random one of the least busy miners that the job can pay for `fuel`.

        It returns `prefer` instead if this job leaves that miner a free worker, and it has not failed lately.

        Raises
        ------
        BudgetSpent
            If the budget covers that fuel at no miner.
        NoMiners
            If no miner is left, or none of them connects within `wait_seconds`.
        JobClosed
            If the job is over.
        """
        deadline = self._clock() + wait_seconds
        while True:
            self._changed.clear()
            candidates = self._candidates(fuel, exclude)
            secrets.SystemRandom().shuffle(candidates)
            if usable := [each for each in candidates if each.is_usable]:
                preferred = [each for each in usable if each.claimant.miner == prefer and each.is_free]
                return min(preferred or usable, key=lambda each: each.rank).claimant.miner
            if self._clock() >= deadline:
                reason = (
                    first_of({each.reason for each in candidates} - {""}) or self._problem or "all are busy"
                )
                raise NoMiners(f"no miner of job {self.number} is available ({reason}): try again later")
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await self._changed.wait()

    def _candidates(self, fuel: int, exclude: Container[Address]) -> list[StreamingAssignment]:
        if self._ended.is_set():
            raise JobClosed(self._end_reason)
        if not self._assignments:
            return []  # The node has not shown the job yet.
        hired = [self._assignments[miner] for miner in self.miners]
        payable = [
            each
            for each in hired
            if each.owed + fuel * each.budget.price <= each.budget.cap + each.budget.raising + self._free
        ]
        if hired and not payable:
            price = exact_amount(Wei(fuel * min(each.budget.price for each in hired)))
            raise BudgetSpent(
                f"{exact_amount(self.spent)} of {exact_amount(self._total)} is spent, "
                f"and no miner's share of the rest covers {price}: start again with a larger budget"
            )
        if found := [each for each in payable if each.claimant.miner not in exclude]:
            return found
        problem = f" ({self._problem})" if self._problem else ""
        raise NoMiners(f"job {self.number} has no further miner that it can use{problem}: try again later")

    def start(self, miner: Address, order: StreamOrder) -> UnitStream:
        """Send a unit to one of the job's miners."""
        assignment = self._assignments[miner]
        unit = assignment.start(order, self.model_bytes)
        self._fund(assignment)
        return unit

    def ban(self, miner: Address, reason: str) -> None:
        """Stop using and paying one of the job's miners, also in the user's later jobs."""
        self._assignments[miner].ban(reason)

    def _hire(
        self, claimant: Claimant, terms: JobTerms, budget: AssignmentBudget, connection: Connection
    ) -> tuple[StreamingAssignment, Exchange]:
        assignment = StreamingAssignment(claimant, terms, budget, self._writer, self._changed.set)
        return assignment, StreamingSession(assignment, connection).exchange

    def _on_tick(self) -> None:
        for assignment in self._assignments.values():
            self._fund(assignment)
            assignment.watch()

    def _fund(self, assignment: StreamingAssignment) -> None:
        """Raise a working miner's cap before it runs out, because that takes a block."""
        budget = assignment.budget
        step = self._config.plan.share // 2
        is_working = any(not unit.is_cancelled for unit in assignment.units.values())
        if not is_working or budget.raising or not self._free or self._clock() < self._raise_at:
            return
        if (missing := assignment.due() + step - budget.cap) > 0:
            budget.raising = min(self._free, max(missing, step))
            self._tasks.spawn(self._raise_cap(assignment))
