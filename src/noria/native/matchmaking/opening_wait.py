"""Keep a group's job from opening while its calls fit only machines that sleep, so that it locks no money."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeAlias
from weakref import WeakKeyDictionary

from noria.bindings.access import ChainAccessError
from noria.market.requester.errors import JobClosed, NoMachine
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.units import WorkUnit
from noria.native.job.recruiting import ROUND_SECONDS
from noria.native.matchmaking.opening_record import CANCELLED, OpeningRecord
from noria.native.matchmaking.search import MinerOffer, call_of, no_machine, shortfalls
from noria.native.matchmaking.sleepers import Sleepers, name_sleepers
from noria.native.matchmaking.software import SoftwareSurvey
from noria.primitives.concurrency.background import loop_time
from noria.primitives.formatting import count_of
from noria.primitives.times import format_time
from noria.primitives.types import Address

Answers: TypeAlias = tuple[dict[Address, MinerOffer], dict[Address, str]]
"""The miners' offers, and why the others make none."""
_Spans: TypeAlias = dict[tuple[Address, ...], list[tuple[float, float]]]
"""For each set of awaited machines, when each call began to wait and when it gives up, in Unix seconds."""

SENTENCES_MAX: Final = 8


def require_units(units: Sequence[WorkUnit]) -> None:
    """Raise `JobClosed` if no unit is left to open a job for."""
    if not units:
        raise JobClosed("all calls were cancelled before the job opened")


class OpeningWait:
    """Waits until one of an executor's first units fits machines that are awake.

    Attributes
    ----------
    has_new_unit
        Set it after adding a unit, which may fit at once, and after removing one.
    problem
        Whom the calls wait for; empty if they do not.
    """

    def __init__(self, sleepers: Sleepers, survey: SoftwareSurvey) -> None:
        self._sleepers = sleepers
        self._survey = survey
        self.has_new_unit = asyncio.Event()
        self.problem = ""
        self._began_at = WeakKeyDictionary[WorkUnit, float]()
        """In Unix seconds, because the loop's time may stand still while this machine sleeps."""
        self._is_cancelled = False

    def require_wanted(self) -> None:
        """Raise `JobClosed` if another process has cancelled the job. That also holds for later calls."""
        if self._is_cancelled:
            raise JobClosed(CANCELLED)

    async def until_one_fits(
        self,
        plan: JobPlan,
        units: list[WorkUnit],
        answers: Answers,
        ask: Callable[[], Awaitable[Answers]],
        record: OpeningRecord,
    ) -> Answers:
        """Return the first `answers` with which one of the `units` can run. `ask` gets newer ones.

        A unit that no sleeper is worth waiting for fails meanwhile, and leaves the list. The `record` shows
        the others to other processes.

        Raises
        ------
        NoMachine, JobClosed
            If no unit is left, the job's deadline has passed, or another process has cancelled the job.
        """
        asked_at = loop_time()
        try:
            while spans := await self._waits(plan, units, answers):
                record.write(len(units), _describe(spans))
                if record.is_cancelled:
                    break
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
            record.end()
            self._is_cancelled = record.is_cancelled
        self.require_wanted()
        return answers

    async def _waits(self, plan: JobPlan, units: list[WorkUnit], answers: Answers) -> _Spans:
        """Return the units' waits; none if the job can open."""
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
                return {}
        spans: _Spans = {}
        now = time.time()
        to_unix_seconds = now - loop_time()
        errors = {}
        for unit, lacks in lacking.items():
            call = call_of(unit)
            machines, reasons = self._sleepers.judge(call, unit, self._sleepers.first_seen(unit))
            reasons = problems | lacks | reasons
            missing = plan.replicas - (len(offers) - len(lacks))
            if miners := self._sleepers.wait_for(call, machines, missing, reasons):
                end = self._sleepers.end_of_wait(machines, miners) + to_unix_seconds
                span = self._began_at.setdefault(unit, now), min(end, plan.deadline or end)
                spans.setdefault(miners, []).append(span)
            else:
                errors[unit] = no_machine(reasons, plan.replicas)
        _fail(units, errors)
        awaited = dict.fromkeys(miner for miners in spans for miner in miners)
        self.problem = f"the calls wait for {name_sleepers(list(awaited))}"
        return spans


def _describe(spans: _Spans) -> str:
    """Say how many calls wait for which machines, since when, and until when at most."""
    groups = list(spans.items())
    sentences = []
    for miners, times in groups[:SENTENCES_MAX]:
        calls = f"{count_of(len(times), 'call')} {'waits' if len(times) == 1 else 'wait'}"
        since = format_time(min(began for began, _ in times))
        until = format_time(max(end for _, end in times))
        sentences.append(f"{calls} for {name_sleepers(miners)}, since {since} and at most until {until}.")
    if others := sum(len(times) for _, times in groups[SENTENCES_MAX:]):
        sentences.append(f"Other sleeping machines hold back {count_of(others, 'more call')}.")
    return " ".join([*sentences, "No machine that is awake fits, so the job is not open and locks no money."])


def _fail(units: list[WorkUnit], errors: Mapping[WorkUnit, NoMachine]) -> None:
    """End some units, each with its own error. Raise the first error if no unit is left."""
    units[:] = [unit for unit in units if unit not in errors]
    for unit, error in errors.items():
        unit.on_start()
        unit.on_error(error)
    if not units:
        raise next(iter(errors.values()))
