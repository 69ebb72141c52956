"""Keep a job that checks its results within what the court can refund (protocol 6)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.market.access import ChainAccess, ChainAccessError
from noria.market.contracts import ASSIGNMENTS_MAX, read_miner_terms
from noria.market.court.values import CourtRules
from noria.market.court.views import read_available, read_court_rules
from noria.market.requester.job_contract import JobPlan
from noria.primitives.amounts import format_amount
from noria.primitives.types import Address, Wei

if TYPE_CHECKING:
    from noria.market.requester.assignment import AssignmentState

CHECK_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 1.0
COVER_REACHED: Final = "it has earned as much as the court can refund"


@dataclass(frozen=True, slots=True)
class Cover:
    """The limits of a chain's court."""

    access: ChainAccess
    rules: CourtRules

    def budget_warning(self, plan: JobPlan, budget: int) -> str:
        """Return why a job may run out of miners before it has spent `budget` wei; empty if it cannot."""
        cover, most = self.rules.cover, len(plan.named) or ASSIGNMENTS_MAX
        # A draw may find only as many miners as one unit needs.
        if budget <= cover * (len(plan.named) or plan.replicas):
            return ""
        rule = f"the court refunds at most {format_amount(cover)} per miner, so this job pays no miner more"
        amount = f"its budget of {format_amount(Wei(budget))}"
        if budget > cover * most:
            remedy = "name more miners, or split" if plan.named else "split"
            return (
                f"{rule}, and can spend only {format_amount(Wei(cover * most))} of {amount}: {remedy} the "
                "work into several jobs"
            )
        return (
            f"{rule}, and needs at least {-(-budget // cover)} miners to spend {amount}: if `noria price` "
            "lists fewer, split the work into several jobs"
        )

    async def objection(self, miner: Address) -> str:
        """Return why a miner has too little to lose; empty if it may get units."""
        terms = await read_miner_terms(self.access, miner)
        if terms is None or terms.bond < self.rules.bond_min:
            return f"its bond is below {format_amount(self.rules.bond_min)}"
        if await read_available(self.access, miner) < self.rules.fixed:
            return "it has reached the court's limit for penalties"
        return ""

    async def guard(self, assignment: AssignmentState, start: Callable[[], object]) -> None:
        """Call `start` if there is no objection to the miner, and retire it when one arises."""
        is_started = False
        while not assignment.is_over:
            with suppress(ChainAccessError):
                if objection := await self.objection(assignment.claimant.miner):
                    assignment.retire(objection)
                    return
                if not is_started:
                    is_started = True
                    start()
            await asyncio.sleep(CHECK_SECONDS if is_started else RETRY_SECONDS)


async def read_cover(access: ChainAccess) -> Cover | None:
    """Return the court's limits; None if the chain has no court."""
    rules = await read_court_rules(access)
    return None if rules is None else Cover(access, rules)
