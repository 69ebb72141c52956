"""Estimate the fuel of calls from earlier calls of the same function.

A unit has up to three fuel limits: that of a certificate, that of the court, and what the budget can pay.
Once a call exceeds one, later calls of its function start with the next.
"""

from __future__ import annotations

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Hashable
from dataclasses import dataclass, replace
from typing import Any, Final

from noria.market.requester.units import Trial, WorkUnit
from noria.market.requester.verification.local_execution import LocalExecution, run_unit
from noria.primitives.voice import LOGGER
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

KINDS_MAX: Final = 4_096
"""Number of functions to remember; the least recently updated is evicted first."""
FUEL_PER_SECOND: Final = 10**10
"""Typical speed of one core, used to guess the fuel that a running unit has burned."""
PROBE_FUEL_MAX: Final = 3 * 10**10
"""Fuel limit of a local probe: about three seconds on one core."""
LOCAL_PROBE_SECONDS: Final = 4.0
"""How long units wait for a local probe."""
REMOTE_PROBE_SECONDS: Final = 3.0
"""How long units wait for miners to finish the first unit of their kind."""
LONG_FUEL_MIN: Final = 10**12
"""A long unit gets at least this fuel limit, however small the budget is."""


@dataclass(slots=True)
class _FunctionFuel:
    """Fuel statistics of one function.

    Attributes
    ----------
    least, most
        Lowest and highest fuel of one call.
    most_joined
        Highest fuel of a unit with several calls.
    beyond
        Largest fuel limit that was too low.
    """

    least: float = 0.0
    most: float = 0.0
    most_joined: int = 0
    beyond: int = 0


class FuelEstimates:
    """Observed fuel use by kind of call. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._kinds: OrderedDict[Hashable, _FunctionFuel] = OrderedDict()

    def _of(self, kind: Hashable) -> _FunctionFuel:
        found = self._kinds.setdefault(kind, _FunctionFuel())
        self._kinds.move_to_end(kind)
        if len(self._kinds) > KINDS_MAX:
            self._kinds.popitem(last=False)
        return found

    def learn(self, kind: Hashable, fuel: int, calls: int = 1) -> bool:
        """Record the fuel of a unit with `calls` calls; return whether it is a new maximum."""
        each = fuel / calls
        with self._lock:
            known = self._of(kind)
            known.least = min(known.least or each, each)
            if calls > 1:
                is_more = fuel > known.most_joined
                known.most_joined = max(known.most_joined, fuel)
            else:
                is_more = each > known.most
                known.most = max(known.most, each)
            return is_more

    def exceeded(self, kind: Hashable, limit: int) -> None:
        """Record that a unit ran out of fuel at `limit`."""
        with self._lock:
            known = self._of(kind)
            known.beyond = max(known.beyond, limit)

    def limit(self, unit: WorkUnit) -> int:
        """Return the fuel limit with which a unit should run now."""
        # A rerun must have the id that the earlier receipts name.
        if unit.long_limit is None or unit.former:
            return unit.base_limit
        with self._lock:
            known = self._kinds.get(unit.kind)
        for limit in (unit.base_limit, min(unit.court_limit, unit.long_limit)):
            # A miner may have billed a unit with a smaller offset for its whole limit, unchecked.
            if known is None or (known.beyond < limit and known.most <= limit + unit.offset):
                return limit
        return unit.long_limit

    def expected(self, unit: WorkUnit) -> int | None:
        """Return the fuel to reserve for a unit: the maximum of its kind, or None if unknown."""
        with self._lock:
            known = self._kinds.get(unit.kind)
            # A call has exceeded all finished ones, so these say nothing about the maximum.
            if known is None or max(known.most, known.most_joined) <= known.beyond:
                return None
            most = int(known.most)
            if unit.calls > 1:
                most = known.most_joined or min(most * unit.calls, unit.base_limit)
            return min(most or known.most_joined, unit.long_limit or unit.base_limit)

    def is_new(self, unit: WorkUnit) -> bool:
        """Return whether no unit of this kind has finished yet."""
        with self._lock:
            known = self._kinds.get(unit.kind)
            return known is None or not known.least

    def least(self, unit: WorkUnit) -> int:
        """Return the lowest fuel that the unit can be expected to burn."""
        with self._lock:
            known = self._kinds.get(unit.kind)
            return 1 if known is None else max(1, int(known.least) or known.beyond)

    def guess(self, unit: WorkUnit, seconds: float) -> int:
        """Guess the fuel to reserve for an unmeasured kind whose first unit has run for `seconds`."""
        with self._lock:
            known = self._kinds.get(unit.kind)
            beyond = 0 if known is None else known.beyond
        if not beyond:
            return unit.base_limit
        return min(max(2 * beyond, int(2 * seconds * FUEL_PER_SECOND)), self.limit(unit))


class FuelProbes:
    """Measures the first call of each kind before the scheduler orders many of them.

    The first call runs locally, free of charge, while the miners are drawn. If that is impossible or the call
    is long, the first unit sent to miners serves as the probe, and the others wait briefly.

    Parameters
    ----------
    estimates
        Receives the measurements.
    local_runs
        Runs units on this machine; None if that is impossible.
    trial_runs
        Runs the trials instead. Miners wait for a trial, so it must not queue behind a whole local run.
    spawn
        Starts a background task.
    found
        Called with the kind when a local probe ends.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(
        self,
        estimates: FuelEstimates,
        local_runs: LocalExecution | None,
        *,
        trial_runs: LocalExecution | None = None,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        found: Callable[[Hashable], None],
        clock: Callable[[], float],
    ) -> None:
        self.running_trials = 0
        self._estimates = estimates
        self._local_runs = local_runs
        self._trial_runs = trial_runs or local_runs
        self._spawn = spawn
        self._found = found
        self._clock = clock
        self._local_since: dict[Hashable, float] = {}
        self._remote: dict[Hashable, tuple[WorkUnit, float]] = {}
        self._seen: set[Hashable] = set()

    def added(self, unit: WorkUnit) -> None:
        """Probe a new unit locally if it is the first of its kind."""
        # If the user set a fuel limit, there is no limit to choose.
        if self._local_runs is None or unit.long_limit is None or unit.kind in self._seen:
            return
        self._seen.add(unit.kind)
        if self._estimates.expected(unit) is None:
            self._local_since[unit.kind] = self._clock()
            self._spawn(self._probe(unit, self._local_runs, unit.long_limit))

    async def _probe(self, unit: WorkUnit, local_runs: LocalExecution, most: int) -> None:
        limit = min(max(unit.base_limit, PROBE_FUEL_MAX), most)
        outcome = await _run_locally(local_runs, unit, limit)
        if outcome is not None and outcome.status is Status.OUT_OF_FUEL:
            self._estimates.exceeded(unit.kind, limit)
        elif outcome is not None:
            self._estimates.learn(unit.kind, outcome.fuel, unit.calls)
        self._local_since.pop(unit.kind, None)
        self._found(unit.kind)

    def start_trial(
        self, unit: WorkUnit, funded: int, *, may_compile: bool, most: int = PROBE_FUEL_MAX
    ) -> Trial | None:
        """Start a local run to see whether a unit needs more than `funded` fuel; None if impossible.

        The trial ends without a finding after `most` fuel, or if the program is not compiled yet and
        `may_compile` is not set.
        """
        if self._trial_runs is None or not funded:
            return None
        trial = Trial()
        self.running_trials += 1
        self._spawn(self._run_trial(unit, self._trial_runs, funded, most, trial, may_compile))
        return trial

    async def _run_trial(
        self,
        unit: WorkUnit,
        local_runs: LocalExecution,
        funded: int,
        most: int,
        trial: Trial,
        may_compile: bool,
    ) -> None:
        limit = min(funded, most)
        task = asyncio.current_task()
        assert task is not None
        trial.cancel = task.cancel
        try:
            outcome = await _run_locally(local_runs, unit, limit, may_compile=may_compile)
        finally:
            trial.is_over = True
            self.running_trials -= 1
        if outcome is not None and outcome.status is not Status.OUT_OF_FUEL:
            trial.fuel = outcome.fuel
        elif outcome is not None:
            trial.is_unaffordable = limit == funded
        self._found(unit.kind)

    def ordered(self, unit: WorkUnit) -> None:
        """Record that miners received a unit of an unmeasured kind."""
        self._remote.setdefault(unit.kind, (unit, self._clock()))

    def ended(self, unit: WorkUnit) -> None:
        """Stop waiting for a unit that has ended, successfully or not."""
        first = self._remote.get(unit.kind)
        if first is not None and first[0] is unit:
            del self._remote[unit.kind]

    def seconds(self, unit: WorkUnit) -> float:
        """Return how long miners have had the first unit of this kind."""
        first = self._remote.get(unit.kind)
        return 0.0 if first is None else self._clock() - first[1]

    def must_wait(self, unit: WorkUnit) -> bool:
        """Return whether a unit should wait for the probe of its kind."""
        if unit.kind is None or not self._estimates.is_new(unit):
            return False
        since = self._local_since.get(unit.kind)
        if since is not None and self._clock() - since < LOCAL_PROBE_SECONDS:
            return True
        return unit.kind in self._remote and self.seconds(unit) < REMOTE_PROBE_SECONDS


async def _run_locally(
    local_runs: LocalExecution, unit: WorkUnit, limit: int, *, may_compile: bool = False
) -> Outcome | None:
    try:
        if not (may_compile or await local_runs.is_ready()):
            return None
        outcome = await run_unit(local_runs, unit, limit)
    except Exception as error:
        # The miners will measure it instead.
        LOGGER.info("a call could not be tried on this machine: %s", error)
        return None
    if unit.closing is not None and outcome.fuel == limit:
        # The limit lies within the unit's step of fuel. Acting on the status would tell miners on which side.
        return replace(outcome, status=Status.OUT_OF_FUEL)
    return outcome
