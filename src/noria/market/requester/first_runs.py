"""Finding out what a function's calls need before many of them are ordered.

The first call runs on this machine while the miners are drawn, which costs nothing. If that is not possible,
or the call is long, the first one that miners run tells it, and the others wait for a moment.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final

from noria.market.requester.local_execution import LocalExecution
from noria.market.requester.needs import Needs
from noria.market.requester.units import Trial, WorkUnit
from noria.work.receipts import Status
from noria.work.workers import Outcome

OWN_FUEL_MAX: Final = 3 * 10**10
"""Most fuel of a first call on this machine: some three seconds of one core."""
OWN_SECONDS: Final = 4.0
"""For how long units wait for it."""
FIRST_SECONDS: Final = 3.0
"""For how long units wait for the first of their kind at miners."""

LOGGER: Final = logging.getLogger("noria.jobs")


class FirstRuns:
    """Knows which kinds of calls are being found out.

    Parameters
    ----------
    needs
        Is told what calls need.
    own_runs
        What runs units on this machine; None where that cannot be.
    spawn
        Runs something beside.
    found
        Told a kind of which more is known.
    clock
        Seconds.
    """

    def __init__(
        self,
        needs: Needs,
        local_runs: LocalExecution | None,
        *,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        found: Callable[[Hashable], None],
        clock: Callable[[], float],
    ) -> None:
        self._needs, self._local_runs = needs, local_runs
        self._spawn, self._found, self._clock = spawn, found, clock
        self._here: dict[Hashable, float] = {}
        self._there: dict[Hashable, tuple[WorkUnit, float]] = {}
        self._seen: set[Hashable] = set()

    def added(self, unit: WorkUnit) -> None:
        """Take note of a new unit: the first of its kind is run here."""
        # With a limit of the user's own there is nothing to choose.
        if self._local_runs is None or unit.long_limit is None or unit.kind in self._seen:
            return
        self._seen.add(unit.kind)
        if self._needs.expected(unit) is None:
            self._here[unit.kind] = self._clock()
            self._spawn(self._run_here(unit, self._local_runs, unit.long_limit))

    async def _run_here(self, unit: WorkUnit, local_runs: LocalExecution, most: int) -> None:
        limit = min(max(unit.base_limit, OWN_FUEL_MAX), most)
        outcome = await _try_out(local_runs, unit, limit)
        if outcome is not None and outcome.status is Status.OUT_OF_FUEL:
            self._needs.exceeded(unit.kind, limit)
        elif outcome is not None:
            self._needs.learn(unit.kind, outcome.fuel, unit.calls)
        self._here.pop(unit.kind, None)
        self._found(unit.kind)

    def try_out(self, unit: WorkUnit, funded: int) -> Trial | None:
        """Find out here whether a unit needs more fuel than there is money for; None if that cannot be."""
        if self._local_runs is None or not funded:
            return None
        trial = Trial()
        self._spawn(self._try_here(unit, self._local_runs, funded, trial))
        return trial

    async def _try_here(self, unit: WorkUnit, local_runs: LocalExecution, funded: int, trial: Trial) -> None:
        limit = min(funded, OWN_FUEL_MAX)
        outcome = await _try_out(local_runs, unit, limit)
        if outcome is not None and outcome.status is not Status.OUT_OF_FUEL:
            trial.fuel = outcome.fuel
        elif outcome is not None:
            trial.is_too_dear = limit == funded
        trial.is_over = True
        self._found(unit.kind)

    def ordered(self, unit: WorkUnit) -> None:
        """Note that miners are given a unit of a kind that is not known yet."""
        self._there.setdefault(unit.kind, (unit, self._clock()))

    def ended(self, unit: WorkUnit) -> None:
        """Note that a unit has ended, whatever came of it: nobody waits for it any more."""
        first = self._there.get(unit.kind)
        if first is not None and first[0] is unit:
            del self._there[unit.kind]

    def seconds(self, unit: WorkUnit) -> float:
        """Return for how long the first one of a kind has been with miners."""
        first = self._there.get(unit.kind)
        return 0.0 if first is None else self._clock() - first[1]

    def must_wait(self, unit: WorkUnit) -> bool:
        """Tell whether a unit should wait until more is known of its kind."""
        if unit.kind is None or not self._needs.is_new(unit):
            return False
        since = self._here.get(unit.kind)
        if since is not None and self._clock() - since < OWN_SECONDS:
            return True
        return unit.kind in self._there and self.seconds(unit) < FIRST_SECONDS


async def _try_out(local_runs: LocalExecution, unit: WorkUnit, limit: int) -> Outcome | None:
    try:
        return await local_runs.run(unit.input, limit) if await local_runs.is_ready() else None
    except Exception as error:
        # Miners will tell.
        LOGGER.info("a call could not be tried on this machine: %s", error)
        return None
