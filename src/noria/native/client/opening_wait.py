"""Keep a group's job from opening while its calls fit only machines that sleep, so that it locks no money."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import TypeAlias

from noria.bindings.access import ChainAccessError
from noria.market.requester.errors import JobClosed, NoMachine
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.units import WorkUnit
from noria.native.client.job.recruiting import ROUND_SECONDS
from noria.native.client.search import MinerOffer, call_of, no_machine, shortfalls
from noria.native.client.sleepers import Sleepers, name_sleepers
from noria.native.client.software import SoftwareSurvey
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Address

Answers: TypeAlias = tuple[dict[Address, MinerOffer], dict[Address, str]]
"""The miners' offers, and why the others make none."""


def require_units(units: Sequence[WorkUnit]) -> None:
    """Raise `JobClosed` if no unit is left to open a job for."""
    if not units:
        raise JobClosed("all calls were cancelled before the job opened")


class OpeningWait:
    """Waits until one of an executor's first units fits machines that are awake.

    Attributes
    ----------
    has_new_unit
        Set it after adding a unit, which may fit at once.
    problem
        Whom the calls wait for; empty if they do not.
    """

    def __init__(self, sleepers: Sleepers, survey: SoftwareSurvey) -> None:
        self._sleepers = sleepers
        self._survey = survey
        self.has_new_unit = asyncio.Event()
        self.problem = ""

    async def until_one_fits(
        self, plan: JobPlan, units: list[WorkUnit], answers: Answers, ask: Callable[[], Awaitable[Answers]]
    ) -> Answers:
        """Return the first `answers` with which one of the `units` can run. `ask` gets newer ones.

        A unit that no sleeper is worth waiting for fails meanwhile, and leaves the list.

        Raises
        ------
        NoMachine, JobClosed
            If no unit is left, or the job's deadline has passed.
        """
        asked_at = loop_time()
        try:
            while not await self._can_open(plan, units, answers):
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(asked_at + ROUND_SECONDS):
                        await self.has_new_unit.wait()
                if not self.has_new_unit.is_set():
                    # This machine may be offline for a while, which must not end a wait of days.
                    with suppress(ChainAccessError):
                        answers = await ask()
                    asked_at = loop_time()
        finally:
            self.problem = ""
        return answers

    async def _can_open(self, plan: JobPlan, units: list[WorkUnit], answers: Answers) -> bool:
        offers, problems = answers
        if self.problem:
            await self._survey.learn(lambda: map(call_of, units), offers)
        self.has_new_unit.clear()
        require_units(units)
        if self.problem and 0 < plan.deadline <= time.time():
            raise JobClosed(f"the job's deadline has passed while {self.problem}")
        lacking = {}
        for unit in units:
            lacking[unit] = {miner: lack for miner, lack in shortfalls(offers, unit).items() if lack}
            if len(offers) - len(lacking[unit]) >= plan.replicas:
                return True
        awaited: dict[Address, None] = {}
        errors = {}
        for unit, lacks in lacking.items():
            call = call_of(unit)
            machines, reasons = self._sleepers.judge(call, unit, self._sleepers.first_seen(unit))
            reasons = problems | lacks | reasons
            missing = plan.replicas - (len(offers) - len(lacks))
            if miners := self._sleepers.wait_for(call, machines, missing, reasons):
                awaited.update(dict.fromkeys(miners))
            else:
                errors[unit] = no_machine(reasons, plan.replicas)
        _fail(units, errors)
        self.problem = f"the calls wait for {name_sleepers(list(awaited))}"
        return False


def _fail(units: list[WorkUnit], errors: Mapping[WorkUnit, NoMachine]) -> None:
    """End some units, each with its own error. Raise the first error if no unit is left."""
    units[:] = [unit for unit in units if unit not in errors]
    for unit, error in errors.items():
        unit.on_start()
        unit.on_error(error)
    if not units:
        raise next(iter(errors.values()))
