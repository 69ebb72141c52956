"""Hire the machines of a group that wake or join while a native job's calls wait.

An opening names at most 16 miners. The contract adds further ones only by a draw among all miners, so the job
draws until it has each that has made an offer. A drawn miner without an offer may be a stranger's. It gets no
message and no money.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import ASSIGNMENTS_MAX
from noria.market.messages import NativeOffer
from noria.market.requester.errors import JobError
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.native.client.assignment.attempts import NativeUnit
from noria.native.client.assignment.state import NativeAssignment
from noria.native.client.search import lacks
from noria.primitives.types import Address

ROUND_SECONDS: Final = 10.0
"""The pause between two rounds, each of which dials the absent machines."""
ASK_SECONDS: Final = 120.0

LOGGER: Final = logging.getLogger("noria.jobs")


@dataclass(frozen=True, slots=True)
class LateHiring:
    """How a job finds further miners.

    Attributes
    ----------
    ask
        Returns the offers of the miners that the job may use, except those that it is given.
    most
        How many miners the job may use.
    on_hired
        Called whenever the job can use another machine.
    """

    ask: Callable[[Container[Address]], Awaitable[Mapping[Address, NativeOffer]]]
    most: int = ASSIGNMENTS_MAX
    on_hired: Callable[[], None] = lambda: None


class Recruiter:
    """Keeps a job's `machines` up to date, and draws their miners."""

    def __init__(
        self,
        lifecycle: JobLifecycle[NativeAssignment],
        machines: dict[Address, NativeOffer],
        hiring: LateHiring,
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._machines = machines
        self._hiring = hiring
        self._asked_at = lifecycle.clock()
        self._is_busy = False

    def tick(self, waiting: list[NativeUnit]) -> None:
        """Start a round if one is due. `waiting` are some of the units that have not begun."""
        if waiting and self._assignments and self._is_due and not self._is_busy:
            self._is_busy = True
            self._lifecycle.tasks.spawn(self._round(waiting))

    def may_find(self, unit: NativeUnit) -> bool:
        """Return whether a miner may soon be hired for a unit that fits none of the present ones."""
        return self._is_due or self._count_missing([unit]) > 0

    @property
    def _is_due(self) -> bool:
        return self._lifecycle.clock() - self._asked_at >= ROUND_SECONDS

    def _count_missing(self, units: list[NativeUnit]) -> int:
        """Return how many machines fit one of the units, and can still be drawn."""
        hired = {each.claimant.miner for each in self._assignments}
        missing = [(miner, machine) for miner, machine in self._machines.items() if miner not in hired]
        useful = sum(
            any(not lacks(miner, machine, each.call, each.work) for each in units)
            for miner, machine in missing
        )
        return min(useful, ASSIGNMENTS_MAX - len(hired))

    async def _round(self, waiting: list[NativeUnit]) -> None:
        try:
            with suppress(ChainAccessError, JobError, TimeoutError):
                async with asyncio.timeout(ASK_SECONDS):
                    await self._ask()
            await asyncio.gather(*(self._draw() for _ in range(self._count_missing(waiting))))
        finally:
            self._asked_at = self._lifecycle.clock()
            self._is_busy = False

    async def _ask(self) -> None:
        """Take new offers. A miner that has restarted may have other cores or Pythons, so it is asked too."""
        hired = {each.claimant.miner: each for each in self._assignments}
        offers = await self._hiring.ask({miner for miner, each in hired.items() if not each.needs_offer})
        for miner in self._machines.keys() - hired.keys() - set(self._lifecycle.config.plan.named):
            del self._machines[miner]  # Without a new offer, drawing for it would waste fees.
        for miner, machine in offers.items():
            if miner in self._machines or len(self._machines) < self._hiring.most:
                self._machines[miner] = machine
        for each in self._assignments:
            if (miner := each.claimant.miner) in offers and miner in self._machines:
                each.take_offer(offers[miner])
        if offers:
            self._hiring.on_hired()

    async def _draw(self) -> None:
        try:
            await self._lifecycle.draw_miner()
        except ChainAccessError as error:
            # The draw may have missed by chance, or the miner counts only from the next epoch.
            LOGGER.info("could not draw another miner for job %s: %s", self._lifecycle.number, error)
