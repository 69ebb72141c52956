"""Hold a native job's calls until they end, and deliver their results and errors."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

from noria.jail.protocol.calls import split_input
from noria.market.requester.errors import JobClosed
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.machine_names import machine_name
from noria.market.requester.units import UnitCounts, WorkUnit
from noria.native.assignment.ahead import CallTimes
from noria.native.assignment.attempts import Attempt, NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.job.failures import JobFailures
from noria.native.job.limit import RunLimit
from noria.native.job.replicas import disagreement, do_agree
from noria.native.matchmaking.software import needs_of
from noria.native.reports import agreed_log
from noria.primitives.types import Wei

LOOKAHEAD_UNITS: Final = 64
"""How many waiting units are searched for one that fits a miner with room."""
UNITS_PER_NEED: Final = 4
"""How many further units are searched for each set of needs that the first ones do not share."""
REPEATED_BYTES_MAX: Final = 1 << 20
"""Beyond this much at one miner, results are acknowledged while they wait for their replicas. Otherwise they
could fill the answers of two miners, each of which hides what the other waits for."""


def _needs(unit: NativeUnit) -> Hashable:
    """Return what decides which machines get a unit."""
    call = unit.call
    size = call.cores, call.memory_bytes, call.gpus, call.gpu_memory_bytes
    return size, call.python, bool(call.project), tuple(needs_of(call)), unit.work.wish, unit.failures


def likeness(unit: NativeUnit) -> Hashable:
    """Return a key that units share only if the same machines suit them.

    Finding those looks at every miner, so a pass over a sweep does it for one unit of each key.
    """
    if unit.problems or unit.work.failed_on:
        return unit
    folder = unit.work.folder
    return _needs(unit), unit.call.connect, 0 if folder is None else folder.folder.size


class NativeUnitTable:
    """The units of a native job that have not ended. Miners have those with the `kept` ids from earlier jobs.

    Attributes
    ----------
    waiting
        The units that no miner has got yet, the oldest first.
    urgent
        The units that go before them: those that continue a call, have lost a miner, or are kept.
    changed
        Tells the job that a unit may find a place now.
    """

    def __init__(
        self, lifecycle: JobLifecycle[NativeAssignment], kept: set[bytes], failures: JobFailures
    ) -> None:
        self._lifecycle = lifecycle
        self._kept = kept
        self._failures = failures
        self._loop = asyncio.get_running_loop()
        self.open: dict[WorkUnit, NativeUnit] = {}
        self.waiting: dict[NativeUnit, None] = {}
        self.urgent: dict[NativeUnit, None] = {}
        self._by_needs: dict[Hashable, dict[NativeUnit, None]] = {}
        """The `waiting` units, by what they need of a machine."""
        self.counts = UnitCounts()
        self.times = CallTimes()
        self.limit = RunLimit(
            lifecycle.config.max_running, lifecycle.config.replicas, lifecycle.roster.current
        )
        self.changed = asyncio.Event()

    @property
    def unplaced(self) -> int:
        """The number of units that lack a miner."""
        return len(self.waiting) + len(self.urgent)

    @property
    def held_back(self) -> int:
        """The number of units that wait because of ``max_running``."""
        return self.unplaced if self.limit.is_reached else 0

    def first_in_line(self) -> list[NativeUnit]:
        """Return the units that may be placed next, in their order."""
        if self.limit.is_reached:
            # A unit that has lost only some of its replicas may still find room.
            return [unit for unit in self.urgent if unit.attempts and self.limit.admits(unit)]
        line = [*self.urgent, *islice(self.waiting, LOOKAHEAD_UNITS)]
        if len(self._by_needs) > 1 and len(self.waiting) > LOOKAHEAD_UNITS:
            # A long row of calls for one machine must not hide the calls that others could run.
            seen = set(line)
            hidden = (units for units in self._by_needs.values() if next(iter(units)) not in seen)
            for units in islice(hidden, LOOKAHEAD_UNITS // UNITS_PER_NEED):
                line += islice(units, UNITS_PER_NEED)
        return line

    def dequeue(self, unit: NativeUnit) -> None:
        """Record that a unit needs no further miner."""
        if unit in self.waiting:
            del self.waiting[unit]
            needs = _needs(unit)
            del self._by_needs[needs][unit]
            if not self._by_needs[needs]:
                del self._by_needs[needs]
        self.urgent.pop(unit, None)
        self.changed.set()

    def add(self, work: WorkUnit) -> None:
        """Schedule a unit whose first part is its header."""
        work.match_kept(self._kept)
        unit = self.open[work] = NativeUnit(work, split_input(work.parts[0].data)[0])
        unit.failures = self._failures.of(work.kind, unit.call)
        unit.added_at = self._lifecycle.clock()
        self.counts.units += 1
        self._lifecycle.writer.note_retry(work.retry_of)
        if work.is_next or work.unit_id in self._kept:
            self.urgent[unit] = None
        else:
            self.waiting[unit] = None
            self._by_needs.setdefault(_needs(unit), {})[unit] = None
        if self._lifecycle.ended.is_set():
            self.fail(unit, JobClosed(self._lifecycle.end_reason))
        self.changed.set()

    def stop(self, work: WorkUnit) -> None:
        """Cancel a unit, even if it is running."""
        if (unit := self.open.get(work)) is not None:
            self.fail(unit, CancelledError())

    def fail_all(self, error: Exception) -> None:
        """End all units with an error."""
        for unit in list(self.open.values()):
            self.fail(unit, error)

    def fail(self, unit: NativeUnit, error: Exception) -> None:
        """End a unit with an error, and cancel its orders."""
        if unit.is_over:
            return
        is_stopped = isinstance(error, CancelledError) or not self.begin(unit)
        self._remove(unit)
        if is_stopped:
            self.counts.stopped += 1
        else:
            self.counts.failed += 1
        for attempt in list(unit.attempts):
            attempt.assignment.cancel(attempt)
        unit.work.on_error(CancelledError() if is_stopped else error)

    def begin(self, unit: NativeUnit) -> bool:
        """Mark a unit's future as running. Return False if the user has cancelled it before."""
        if unit.is_announced:
            return True
        unit.is_announced = True
        return unit.work.on_start()

    def wait_again(self, unit: NativeUnit) -> None:
        """Take `begin` back if all of a unit's orders wait, as they do when others have overtaken them."""
        if unit.is_announced and unit.work.calls == 1 and all(each.is_ahead for each in unit.attempts):
            unit.is_announced = not unit.work.on_wait()

    def _remove(self, unit: NativeUnit) -> None:
        unit.is_over = True
        del self.open[unit.work]
        self.dequeue(unit)

    def on_change(self, unit: NativeUnit | None) -> None:
        """Deliver a unit that has all its results, or queue one that has lost a miner."""
        self.changed.set()
        if unit is None:
            return
        replicas = 0 if unit.is_over else self._lifecycle.config.replicas
        for attempt in sorted(unit.attempts, key=lambda each: each.result is None)[replicas:]:
            attempt.assignment.cancel(attempt)
        if len(unit.attempts) < replicas and not unit.work.may_repeat():
            self.fail(unit, CancelledError())
        elif len(unit.attempts) < replicas:
            self.urgent[unit] = None
        elif replicas and all(each.is_complete for each in unit.attempts):
            self._deliver(unit)
        elif replicas > 1:
            for attempt in unit.attempts:
                if attempt.is_complete and attempt.assignment.inbox.repeated_bytes > REPEATED_BYTES_MAX:
                    attempt.assignment.inbox.acknowledge(attempt)

    def _deliver(self, unit: NativeUnit) -> None:
        if not self.begin(unit):
            self.fail(unit, CancelledError())
            return
        self._remove(unit)
        attempts = list(unit.attempts)
        results = [each.result for each in attempts if each.result is not None]
        self.times.note(unit, max(each.fuel for each in results))
        if unit.failures is not None:
            unit.failures.note(unit, results)
        if do_agree(results, has_project=bool(unit.call.project)):
            result = replace(
                results[0],
                log=agreed_log([each.log for each in results]),
                replicas=tuple(each.replicas[0] for each in results),
                cost=Wei(sum(each.cost for each in results)),
                release=partial(self._release, attempts),
            )
            self._lifecycle.writer.keep(result)
            self.counts.done += 1
            unit.work.on_result(result)
            return
        for attempt, result in zip(attempts, results, strict=True):
            self._lifecycle.writer.keep(replace(result, is_counted=False))
            attempt.assignment.inbox.acknowledge(attempt)
        self.counts.failed += 1
        miners = " and ".join(machine_name(each.assignment.claimant.miner) for each in attempts)
        kept = (
            replace(result, release=each.delete_spool) for each, result in zip(attempts, results, strict=True)
        )
        unit.work.on_error(disagreement(miners, tuple(kept)))

    def _release(self, attempts: list[Attempt]) -> None:
        """Any thread may call this, also after the loop has closed."""
        for attempt in attempts:
            attempt.delete_spool()
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._acknowledge, attempt)
        # The user may keep the result, and each attempt holds the call's input.
        attempts.clear()

    def _acknowledge(self, attempt: Attempt) -> None:
        attempt.assignment.inbox.acknowledge(attempt)
        # Without the cycle, the input goes at once. The garbage collector takes no account of its size.
        if attempt in attempt.unit.attempts:
            attempt.unit.attempts.remove(attempt)
