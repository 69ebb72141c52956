"""Apply `noria.market.start_bounds` to the calls that one machine has now."""

from __future__ import annotations

import math
import time
from collections.abc import Collection

from noria.market.messages import OtherWork, Shape
from noria.market.miner.assignment import Assignment
from noria.market.miner.native import NativeHost
from noria.market.start_bounds import HANDOVER_SECONDS, longest_wait, slots_for


class KnownWork:
    """A snapshot of a machine's running and queued calls, as one job sees them.

    `cores_max` is the most that one account may have. Slots within it also keep a quota from blocking a call.
    """

    def __init__(
        self, host: NativeHost, assignments: Collection[Assignment], job: Assignment, cores_max: int
    ) -> None:
        now = time.monotonic()
        stays = host.stays()
        whole = host.whole
        machine = Shape(min(whole.cores, cores_max), whole.memory_bytes, whole.gpus)
        waiting = (unit for each in assignments for unit in (*each.installing, *each.queue))
        queued = [(unit.assignment, unit.native) for unit in waiting if unit.native]
        own = {unit.native.key for unit in job.units.values() if unit.native}
        self._running = [max(0.0, each.ends_at - now) for each in stays.values()]
        self._own_queued = sorted(call.stay_seconds for each, call in queued if each is job)
        self._other_queued = [call.stay_seconds for each, call in queued if each is not job]
        self._other_running = [max(0.0, each.ends_at - now) for key, each in stays.items() if key not in own]
        shapes = {call.shape for _, call in queued}
        self._queue_slots = min((slots_for(each, machine) for each in shapes), default=max(1, machine.cores))
        shapes = {each.shape for each in stays.values()}
        self._slots = min([self._queue_slots, *(slots_for(each, machine) for each in shapes)])
        # Fuel limits a sandbox unit, not time. Nothing says when an orphan or an overdue call leaves.
        has_sandbox_units = any(not each.is_native and (each.running or each.queued) for each in assignments)
        has_overdue = any(each.ends_at <= time.monotonic() and not each.is_certain for each in stays.values())
        self._is_bounded = not (has_sandbox_units or has_overdue)
        # Cores can idle while a job's calls wait for its own installation.
        self._awaits_packages = not all(call.is_installed for each, call in queued if each is job)

    def last_start_seconds(self) -> float | None:
        """Return the most seconds until the job's last queued call starts; None if there is no bound."""
        if not self._is_bounded or self._awaits_packages:
            return None
        # A call does not wait for itself, and leaving out the shortest is right for each of them.
        queued = [*self._own_queued[1:], *self._other_queued]
        beside_running = longest_wait([*self._running, *queued], self._slots)
        # If few calls fit together, it is closer to let all the running ones end first.
        emptied = max(self._running, default=0.0) + HANDOVER_SECONDS
        return min(beside_running, emptied + longest_wait(queued, self._queue_slots))

    def of_others(self) -> OtherWork:
        """Return what the job needs to bound the wait of the calls that its script still has."""
        stays = [*self._other_running, *self._other_queued]
        seconds = math.ceil(sum(stays)) + HANDOVER_SECONDS * len(stays)
        return OtherWork(seconds if self._is_bounded else None, self._slots)
