"""Hire the machines of a group that wake or join while a native job's calls wait.

An opening names at most 16 miners. The contract adds further ones only by a draw among all miners, so the job
draws until it has each that has made an offer. A drawn miner without an offer may be a stranger's. It gets no
message and no money.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import ASSIGNMENTS_MAX
from noria.market.messages import NativeOffer
from noria.market.requester.errors import JobError
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.matchmaking.search import lacks
from noria.native.matchmaking.sleepers import Sleepers
from noria.native.matchmaking.software import SoftwareSurvey
from noria.primitives.types import Address
from noria.primitives.voice import LOGGER

ROUND_SECONDS: Final = 10.0
"""The pause between two rounds, each of which dials the absent machines."""
ASK_SECONDS: Final = 120.0


@dataclass(frozen=True, slots=True)
class LateHiring:
    """How a job finds further miners.

    Attributes
    ----------
    ask
        Returns the offers of the miners that the job may use, except those that it is given.
    sleepers
        The members that `ask` has not reached.
    most
        How many miners the job may use.
    on_hired
        Called whenever the job can use another machine.
    """

    ask: Callable[[Container[Address]], Awaitable[Mapping[Address, NativeOffer]]]
    sleepers: Sleepers
    most: int = ASSIGNMENTS_MAX
    on_hired: Callable[[], None] = lambda: None


class Recruiter:
    """Keeps a job's `machines` up to date, and draws their miners."""

    def __init__(
        self,
        lifecycle: JobLifecycle[NativeAssignment],
        machines: dict[Address, NativeOffer],
        hiring: LateHiring,
        survey: SoftwareSurvey,
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._machines = machines
        self.hiring = hiring
        self._survey = survey
        self._asked_at = lifecycle.clock()
        self._is_busy = False

    def tick(self, waiting: list[NativeUnit]) -> None:
        """Start a round if one is due. `waiting` are some of the units that have not begun."""
        if waiting and self._assignments and self.is_due and not self._is_busy:
            self._is_busy = True
            self._lifecycle.tasks.spawn(self._round(waiting))

    @property
    def is_due(self) -> bool:
        """Whether the answers of the latest round are out of date."""
        return self._lifecycle.clock() - self._asked_at >= ROUND_SECONDS

    def may_hire(self, unit: NativeUnit) -> bool:
        """Return whether a machine that fits a unit has made an offer, and is still to be drawn."""
        return self._count_missing([unit]) > 0

    def has_seat_for(self, miner: Address) -> bool:
        """Return whether the job could use a member without an offer, once that makes one."""
        hired = {each.claimant.miner: each for each in self._assignments}
        if (drawn := hired.get(miner)) is not None and (drawn.has_offer.is_set() or drawn.channel.is_over):
            return False
        may_draw = drawn is not None or len(hired) < ASSIGNMENTS_MAX
        return may_draw and len(self._machines.keys() & hired.keys()) < self.hiring.most

    def shortfalls(self, unit: NativeUnit) -> dict[Address, str]:
        """Return what each machine that has made an offer, but is not hired, lacks for a unit."""
        found = {miner: self._lack(miner, machine, unit) for miner, machine in self._unhired().items()}
        return {miner: lack for miner, lack in found.items() if lack}

    def _unhired(self) -> dict[Address, NativeOffer]:
        hired = {each.claimant.miner for each in self._assignments}
        return {miner: machine for miner, machine in self._machines.items() if miner not in hired}

    def _lack(self, miner: Address, machine: NativeOffer, unit: NativeUnit) -> str:
        return lacks(miner, machine, unit.call, unit.work, self._survey.of(miner))

    def _is_useful(self, miner: Address, machine: NativeOffer, units: list[NativeUnit]) -> bool:
        return any(not self._lack(miner, machine, each) for each in units)

    def _count_missing(self, units: list[NativeUnit]) -> int:
        """Return how many machines fit one of the units, and can still be drawn."""
        useful = sum(self._is_useful(miner, machine, units) for miner, machine in self._unhired().items())
        return min(useful, ASSIGNMENTS_MAX - len({each.claimant.miner for each in self._assignments}))

    async def _round(self, waiting: list[NativeUnit]) -> None:
        try:
            with suppress(ChainAccessError, JobError, TimeoutError):
                async with asyncio.timeout(ASK_SECONDS):
                    await self._ask(waiting)
            await asyncio.gather(*(self._draw() for _ in range(self._count_missing(waiting))))
        finally:
            self._asked_at = self._lifecycle.clock()
            self._is_busy = False

    async def _ask(self, waiting: list[NativeUnit]) -> None:
        """Take new offers. A miner that has restarted may have other cores or Pythons, so it is asked too."""
        hired = {each.claimant.miner: each for each in self._assignments}
        offers = await self.hiring.ask({miner for miner, each in hired.items() if not each.needs_offer})
        await self._survey.learn(lambda: (each.call for each in waiting), offers)
        for miner in self._machines.keys() - hired.keys() - set(self._lifecycle.config.plan.named):
            del self._machines[miner]  # Without a new offer, drawing for it would waste fees.
        # If the user has limited the number of miners, the seats go to those that a waiting call can use.
        for miner in sorted(offers, key=lambda each: not self._is_useful(each, offers[each], waiting)):
            if miner in self._machines or len(self._machines) < self.hiring.most:
                self._machines[miner] = offers[miner]
        for each in self._assignments:
            if (miner := each.claimant.miner) in offers and miner in self._machines:
                each.take_offer(offers[miner])
        if offers:
            self.hiring.on_hired()

    async def _draw(self) -> None:
        try:
            await self._lifecycle.draw_miner()
        except ChainAccessError as error:
            # The draw may have missed by chance, or the miner counts only from the next epoch.
            LOGGER.info("could not draw another miner for job %s: %s", self._lifecycle.number, error)
