"""Bound the time by which all calls of a native job have started, also those that the script still has.

The job gives each call to any machine that has room and suits it, and moves a waiting call to a machine that
can start it. So while any call waits, each machine that suits all the calls has its slots busy, and the
argument of `noria.market.start_bounds` holds for the sum of those slots. If no machine suits all, at least
one call runs. The work that can fill the slots is the job's own, and what the miners report of other jobs.

The time is only shown. It decides neither where a call goes nor what it costs.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection
from typing import Final

from noria.jail.protocol.shapes import TRANSFER_SECONDS, shape_of, shapes_of, stay_seconds
from noria.market.messages import Shape
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.start_bounds import longest_wait, slots_for
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.job.candidates import candidates
from noria.native.job.units import NativeUnitTable, likeness

UNITS_PER_SECOND: Final = 500
"""Finding the time looks at every unit, so a larger job does it less often."""
KINDS_MAX: Final = 256
"""Each kind of unit is compared with every miner, so a job with more kinds gets no time."""


class LastStart:
    """The time by which a job's last call starts, unless new work comes first."""

    def __init__(self, lifecycle: JobLifecycle[NativeAssignment], units: NativeUnitTable) -> None:
        self._lifecycle = lifecycle
        self._units = units
        self._due_at = -math.inf
        self._counted_units = 0
        self._found: int | str = "uncounted"

    def find(self) -> int | str:
        """Return it in Unix seconds, or else a key of `noria.market.requester.waits.WHY_UNKNOWN`."""
        if (now := self._lifecycle.clock()) >= self._due_at:
            self._due_at = now + len(self._units.open) / UNITS_PER_SECOND
            self._counted_units = self._units.counts.units
            seconds = self._seconds()
            self._found = seconds if isinstance(seconds, str) else math.ceil(time.time() + seconds)
        return self._found if self._counted_units == self._units.counts.units else "uncounted"

    def _seconds(self) -> float | str:
        config = self._lifecycle.config
        units = self._units.open.values()
        kinds = {likeness(unit): unit for unit in units}.values()
        if config.replicas > 1:
            return "replicas"  # They leave slots idle while they wait for a further machine.
        if not 0 < len(kinds) <= KINDS_MAX:
            return "uncounted"
        miners = self._lifecycle.roster.current
        suited = [
            {*candidates(unit, miners)[0], *(one.assignment for one in unit.attempts)} for unit in kinds
        ]
        opened = [{each for each in fitting if each.is_open} for fitting in suited]
        if not all(opened):
            return "blocked"
        others = [each.forecast.other_work for each in set[NativeAssignment]().union(*opened)]
        if None in others:
            return "silent"
        seconds = [each.seconds for each in others if each is not None]
        if None in seconds:
            return "endless"
        slots = sum(_slots(each, kinds) for each in set.intersection(*opened))
        slots = max(1, min(slots, config.max_running or slots))
        begun = [_seconds_left(unit) for unit in units if _has_begun(unit)]
        waiting = sorted(stay_seconds(unit.call) for unit in units if not _has_begun(unit))
        # A call does not wait for itself, and leaving out the shortest is right for each of them.
        return longest_wait([*begun, *waiting[1:]], slots, sum(filter(None, seconds)))


def _slots(miner: NativeAssignment, kinds: Collection[NativeUnit]) -> int:
    offer = miner.machine
    # A miner that limits each member's cores announces fewer workers.
    machine = Shape(min(offer.cores, miner.channel.workers), offer.memory_bytes, shapes_of(offer)[0].gpus)
    slots = min(miner.room.units_max, *(slots_for(shape_of(unit.call), machine) for unit in kinds))
    work = miner.forecast.other_work
    return slots if work is None else min(slots, work.slots)


def _has_begun(unit: NativeUnit) -> bool:
    return any(each.is_accepted and not each.assignment.report.may_wait(each) for each in unit.attempts)


def _seconds_left(unit: NativeUnit) -> float:
    ran_seconds = min(each.ran_seconds for each in unit.attempts)
    return max(TRANSFER_SECONDS, stay_seconds(unit.call) - ran_seconds)
