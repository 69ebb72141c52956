"""Find out why each call of a native job waits, for the job's snapshot."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from noria.jail.protocol.shapes import TRANSFER_SECONDS, shape_of, shapes_of, stay_seconds
from noria.market.messages import Shape
from noria.market.requester.assignment.channel import ChannelState
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.machine_names import machine_name
from noria.market.requester.waits import FOR_ROOM, UNKNOWN, WaitView
from noria.market.start_bounds import longest_wait, slots_for
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.job.candidates import candidates
from noria.native.job.funding import NativeFunding
from noria.native.job.units import NativeUnitTable, likeness

REFRESH_SECONDS: Final = 1.0
JUDGED_UNITS_MAX: Final = 256
"""Judging a unit looks at every miner, so the units behind this many only count as waiting in line."""


class WaitReasons:
    """Keeps `views` up to date. The user's thread reads them, so they are prepared on the job's loop."""

    def __init__(
        self, lifecycle: JobLifecycle[NativeAssignment], units: NativeUnitTable, funding: NativeFunding
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._units = units
        self._funding = funding
        self._last_start = LastStart(lifecycle, units)
        self._refreshed_at = -math.inf
        self.views: tuple[WaitView, ...] = ()

    def tick(self) -> None:
        """Look at the calls again, if that is due."""
        now = self._lifecycle.clock()
        if now - self._refreshed_at >= REFRESH_SECONDS:
            self._refreshed_at = now
            at_miners = [view for each in self._assignments for view in _at_miner(each)]
            in_script = list(self._in_script())
            # A call that waits for anything but room can hold up those behind it for any time.
            is_blocked = self._funding.lacks_money or any(each.reason not in FOR_ROOM for each in in_script)
            views = (*at_miners, *in_script)
            self.views = tuple(self._with_last_start(each, is_blocked=is_blocked) for each in views)

    def _with_last_start(self, view: WaitView, *, is_blocked: bool) -> WaitView:
        """Give the job's own bound to calls for which no miner has one."""
        if view.reason not in (("ahead",) if view.is_at_machine else FOR_ROOM):
            return view
        found = "blocked" if is_blocked else self._last_start.find()
        if isinstance(found, str):
            return replace(view, why_unknown=found)
        return replace(view, latest_start=found, may_be_overtaken=True)

    def _in_script(self) -> Iterator[WaitView]:
        """Yield the calls that have no miner, apart from those that `JobView.held_back` counts."""
        counts = Counter[tuple[str, tuple[str, ...]]]()
        verdicts: dict[Hashable, tuple[str, tuple[str, ...]]] = {}
        for unit in self._units.first_in_line()[:JUDGED_UNITS_MAX]:
            key = unit if unit.attempts else likeness(unit), unit.sleepers, not counts
            if key not in verdicts:
                verdicts[key] = self._judge(unit, is_first=not counts)
            counts[verdicts[key]] += 1
        left = self._units.unplaced - self._units.held_back
        for (reason, machines), count in counts.items():
            if left > 0:
                yield WaitView(reason, min(count, left), machines)
            left -= count
        if left > 0:
            yield WaitView("line", left)

    def _judge(self, unit: NativeUnit, *, is_first: bool) -> tuple[str, tuple[str, ...]]:
        """Return the first obstacle on a unit's way to a miner, and the machines that it concerns."""
        if unit.sleepers:
            return "asleep", tuple(map(machine_name, unit.sleepers))
        fitting, _ = candidates(unit, self._assignments)
        if not fitting:
            return "hiring", ()
        ready = [each for each in fitting if each.channel.is_ready]
        if not ready:
            connecting = [each for each in fitting if _contact(each) == "connecting"]
            return ("connecting", _names(connecting)) if connecting else ("asleep", _names(fitting))
        opened = [each for each in ready if each.is_open]
        if not opened:
            return "closed", _names(ready)
        roomy = [each for each in opened if each.room.fits(unit.call)]
        if not roomy:
            return _shortage(unit, opened), _names(opened)
        if self._funding.lacks_money:
            return "money", ()
        # Placing keeps room only for an older call. The oldest may just not have been looked at yet.
        return (UNKNOWN, ()) if is_first else ("reserved", _names(roomy))


def _contact(miner: NativeAssignment) -> str:
    """Return why a miner is not ready. It may only be asleep once an attempt to reach it has failed."""
    early = (ChannelState.FINDING, ChannelState.GREETING, ChannelState.ATTESTING)
    return "connecting" if miner.channel.state in early else "asleep"


def _shortage(unit: NativeUnit, miners: list[NativeAssignment]) -> str:
    """Return what the job's own calls leave too little of, at the miner that comes closest."""
    if not any(each.room.has_gpus(unit.call) for each in miners):
        return "gpus"
    rooms = [each.room.left() for each in miners]
    lacks_memory = (cores >= unit.call.cores and memory < unit.call.memory_bytes for cores, memory in rooms)
    return "memory" if any(lacks_memory) else "cores"


def _at_miner(miner: NativeAssignment) -> Iterator[WaitView]:
    """Yield the calls that are on their way to a miner, or in its queue."""
    names = _names([miner])
    pending = miner.pending
    if unsent := sum(not each.is_accepted for each in pending):
        yield WaitView("sending" if miner.channel.is_ready else _contact(miner), unsent, names)
    if not miner.channel.is_ready:
        return  # Nothing says whether its other calls wait or run.
    unexplained = miner.report.queued
    for reason, count, seconds, may_be_overtaken in miner.forecast.waits():
        latest_start = None if seconds is None else round(time.time() + seconds)
        why_unknown = "endless" if seconds is None and reason in FOR_ROOM else ""
        yield WaitView(reason, count, names, latest_start, True, may_be_overtaken, why_unknown)
        unexplained -= count
    # Short calls leave the queue before the miner says why they wait, but the job knows that itself.
    ahead = min(unexplained, sum(each.is_ahead and each.is_accepted for each in pending))
    if ahead > 0:
        yield WaitView("ahead", ahead, names, is_at_machine=True)
    if unexplained > ahead:
        yield WaitView(UNKNOWN, unexplained - ahead, names, is_at_machine=True)


def _names(miners: Iterable[NativeAssignment]) -> tuple[str, ...]:
    return tuple(machine_name(each.claimant.miner) for each in miners)


# Bound the time by which all calls of a native job have started, also those that the script still has.
#
# The job gives each call to any machine that has room and suits it, and moves a waiting call to a machine
# that can start it. So while any call waits, each machine that suits all the calls has its slots busy, and
# the argument of `noria.market.start_bounds` holds for the sum of those slots. If no machine suits all, at
# least one call runs. The work that can fill the slots is the job's own, and what the miners report of other
# jobs.
#
# The time is only shown. It decides neither where a call goes nor what it costs.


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
