"""Let later calls use the room that is idle until an earlier, larger call can start.

The time limits of the running calls give the time at which the large call will fit. Until then, there is a
*gap*. A later call may *pass* if it will have left by that time, or if it fits beside the large call. This is
EASY backfilling (Lifka, "The ANL/IBM SP scheduling system", 1995).

A time limit leaves out the installation of packages, the copying of files, and restarts. A call that passes
therefore *promises* to leave by a fixed time. If it has not, and a call that it has passed could start
without it, it is stopped at no cost, and is ordered again. So a false limit delays nobody. The call makes
no second promise, because it would probably break that too, and a client gives it up after a few stops.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Final

from noria.market.messages import Gap, Shape
from noria.market.miner.native import NativeHost, NativeOrder
from noria.market.miner.scheduling.timeline import Stay, Timeline
from noria.market.miner.units import OrderedUnit
from noria.market.room import NOTHING, common, fits, together, without

STOP_SECONDS: Final = 10
"""An announced start allows this long for the end of a call that has broken its promise."""
STOPPED_MAX: Final = 256
"""How many of these calls are remembered."""


@dataclass(frozen=True, slots=True)
class RoomClaim:
    """A waiting call that later ones must not delay, and the room that they must leave to it."""

    unit: OrderedUnit
    shape: Shape


@dataclass(frozen=True, slots=True)
class _Promise:
    ends_at: float
    passed: tuple[OrderedUnit, ...]


class GapKeeper:
    """Finds one machine's gap, and holds the calls in it to their promises.

    `on_change` is called when a promise is due.
    """

    def __init__(self, host: NativeHost, on_change: Callable[[], None]) -> None:
        self._host = host
        self._on_change = on_change
        self._promises: dict[Hashable, _Promise] = {}
        self._stopped = deque[Hashable](maxlen=STOPPED_MAX)
        self._timer: asyncio.TimerHandle | None = None

    @property
    def has_promises(self) -> bool:
        """Whether there is anything to `enforce`."""
        return bool(self._promises)

    def timeline(self, unit: OrderedUnit | None) -> Timeline:
        """Return the machine's future from now, in which the promises to this waiting unit hold."""
        stays = self._host.stays()
        for key, promise in self._promises.items():
            if (stay := stays.get(key)) is not None and unit in promise.passed:
                ends_at = min(promise.ends_at, stay.ends_at if stay.is_certain else math.inf)
                stays[key] = Stay(ends_at, stay.shape, True)
        return Timeline(time.monotonic(), self._host.free, stays.values())

    def gap(self, claims: Sequence[RoomClaim]) -> Gap | None:
        """Return the room that later calls may use without delaying any of these; None if there is none."""
        free = self._host.free
        # A call that the running calls leave room for only waits for the sandbox, or for a hold.
        if not (claims and free.cores and free.memory_bytes) or any(fits(one.shape, free) for one in claims):
            return None
        until = math.inf
        beside = free
        for claim in claims:
            timeline = self.timeline(claim.unit)
            timeline.wait_for(claim.shape)
            until = min(until, timeline.at)
            # If a call stays longer than was estimated, the waiting one may need the rest of the room too.
            spare = without(timeline.room, [claim.shape]) if timeline.is_certain else NOTHING
            if not claim.shape.cores:
                spare = Shape(free.cores, free.memory_bytes, spare.gpus)
            beside = common(beside, spare)
        return Gap(free, int(until), beside)

    def may_promise(self, call: NativeOrder) -> bool:
        """Return whether a call may use room that it might have to give up."""
        return call.may_be_evicted and call.key not in self._stopped

    def promise(self, call: NativeOrder, claims: Sequence[RoomClaim]) -> None:
        """Record that a call starts now in the room that earlier ones will need."""
        passed = tuple(each.unit for each in claims)
        self._promises[call.key] = _Promise(time.monotonic() + call.stay_seconds, passed)

    def enforce(self, claims: Sequence[RoomClaim]) -> None:
        """Stop the overdue calls that alone keep one of these from starting, and await the next promise."""
        if self._timer is not None:
            self._timer.cancel()
        stays = self._host.stays()
        self._promises = {
            key: promise
            for key, promise in self._promises.items()
            if key in stays and any(each.is_queued for each in promise.passed)
        }
        now = time.monotonic()
        free = self._host.free
        for claim in claims:
            promises = self._promises.items()
            overdue = [key for key, each in promises if each.ends_at <= now and claim.unit in each.passed]
            for key in _in_the_way(claim.shape, free, {key: stays[key].shape for key in overdue}):
                self._stopped.append(key)
                self._host.evict(key)
        if due := [each.ends_at for each in self._promises.values() if each.ends_at > now]:
            self._timer = asyncio.get_running_loop().call_later(min(due) - now, self._on_change)


def _in_the_way(shape: Shape, free: Shape, calls: dict[Hashable, Shape]) -> list[Hashable]:
    """Return those of the calls that must end so that another fits; none if that would not be enough."""
    if not fits(shape, together(free, *calls.values())):
        return []
    needed = dict(calls)
    for key in calls:
        if fits(shape, together(free, *(room for other, room in needed.items() if other != key))):
            del needed[key]
    return list(needed)
