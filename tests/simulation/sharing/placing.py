"""Makes a job's passes over its waiting calls rarer and cheaper. They would take most of a month's time."""

import asyncio
from collections.abc import Iterator
from unittest.mock import patch

from noria.market.requester.budget import JobBudget
from noria.native.assignment.payment import NativePayment
from noria.native.assignment.room import NativeRoom
from noria.native.assignment.state import NativeAssignment
from noria.native.job.funding import NativeFunding
from noria.native.job.placement import NativePlacement

SUMS = {
    NativeAssignment: ("is_busy",),
    NativeRoom: ("left",),
    NativePayment: ("reserved", "slack"),
    NativeFunding: ("_spare",),
}
CHANGES = {NativeAssignment: ("start", "cancel", "recall"), JobBudget: ("begin_raise",)}
"""The methods by which a pass changes those sums."""
CHECK_INTERVAL = 97
"""Every so many remembered answers are computed again, which exposes a method that `CHANGES` lacks."""


class GatheringEvent(asyncio.Event):
    """Wakes its waiter late, so that one pass serves a whole exchange of messages."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self._seconds = seconds

    async def wait(self) -> None:
        await super().wait()
        await asyncio.sleep(self._seconds)


class PassMemory:
    """Remembers `SUMS` and the miners' objections within one pass, which asks for each hundreds of times."""

    def __init__(self) -> None:
        self._known: dict | None = None
        self._hits = 0

    def patches(self) -> Iterator:
        yield patch.object(NativePlacement, "_fill", self._with_memory(NativePlacement._fill))
        yield patch.object(NativeAssignment, "objection", self._by_needs(NativeAssignment.objection))
        for methods, wrap in ((SUMS, self._remembered), (CHANGES, self._without_memory)):
            for kind, names in methods.items():
                for name in names:
                    yield patch.object(kind, name, wrap(getattr(kind, name)))

    def _with_memory(self, fill):
        def call(job) -> None:
            self._known = {}
            fill(job)
            self._known = None

        return call

    def _without_memory(self, change):
        def call(*arguments, **options):
            fresh = None if self._known is None else {}
            self._known = None
            result = change(*arguments, **options)
            self._known = fresh
            return result

        return call

    def _by_needs(self, objection):
        def key_of(miner, unit) -> tuple:
            return miner, unit.call.cores, unit.call.memory_bytes, unit.call.command[0]

        return self._remembered(objection, key_of)

    def _remembered(self, query, key_of=None):
        if isinstance(query, property):
            return property(self._remembered(query.fget))

        def call(*arguments):
            if (known := self._known) is None:
                return query(*arguments)
            key = query, key_of(*arguments) if key_of else arguments
            if (answer := known.get(key)) is None:
                answer = known[key] = query(*arguments)
            self._hits += 1
            if self._hits % CHECK_INTERVAL == 0:
                assert answer == query(*arguments), f"the remembered {query.__name__} is out of date"
            return answer

        return call
