"""Keep a job that checks its results within what the court can refund (protocol 6)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.court.values import ASK_BYTES_MAX, CourtRules
from noria.bindings.court.views import read_available, read_court_rules
from noria.bindings.market.views import read_miner_terms
from noria.primitives.amounts import format_amount
from noria.primitives.types import Address

if TYPE_CHECKING:
    from noria.market.requester.assignment.state import AssignmentState

CHECK_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 1.0
WITH_FILES: Final = "units with files"
"""No court judges these: jurors do not have the files."""
WITH_RUNTIME: Final = "units whose runtime is not the job's pinned one"
"""Jurors need not have such a runtime."""


@dataclass(frozen=True, slots=True)
class CourtLimits:
    """The units of a job that a jury can judge. `fuel_limit_max` is 0 if jurors cannot run its program."""

    fuel_limit_max: int

    def objection(self, fuel_limit: int, input_bytes: int) -> str:
        """Return the excluded kind of units to which a unit belongs; empty if a jury can judge it."""
        if not self.fuel_limit_max:
            return "programs that the chain does not pin"
        if input_bytes > ASK_BYTES_MAX:
            return f"inputs above {ASK_BYTES_MAX:,} bytes"
        return f"fuel limits above {self.fuel_limit_max:,}" if fuel_limit > self.fuel_limit_max else ""


@dataclass(frozen=True, slots=True)
class Cover:
    """The court's limits on refunds, and the check that a miner has enough bond to pay a penalty."""

    access: ChainAccess
    rules: CourtRules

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
