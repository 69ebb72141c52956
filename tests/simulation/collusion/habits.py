"""The habits from which a seed composes a cartel's strategy. Each holds from its place in the story.

A habit looks only at an `Errand`, which has what the members have been sent and what they have done.
"""

import asyncio
import math
from dataclasses import KW_ONLY, dataclass, replace

from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.simulation.collusion.calls import true_outcome
from tests.simulation.collusion.machines import Processor
from tests.simulation.kernel.trace import say

FOR_EVER = 100_000
CONDITIONS = {
    "always": lambda errand: True,
    "alone": lambda errand: len(errand.secret.holders) == 1,
    "shared": lambda errand: len(errand.secret.holders) > 1,
    "first": lambda errand: errand.secret.holders[0] is errand.member,
    "later": lambda errand: errand.secret.holders[0] is not errand.member,
    "enough": lambda errand: len(errand.secret.holders) >= errand.replicas,
    "too few": lambda errand: len(errand.secret.holders) < errand.replicas,
}
"""When a habit applies, by how many members have been sent the unit, and in which order."""


@dataclass(frozen=True)
class Habit:
    """Applies to a `share` of the units, if the condition holds, at one member or at all."""

    _: KW_ONLY
    when: str = "always"
    member: int | None = None
    share: float = 1

    async def play(self, stage) -> None:
        stage.cartel.habits.append(self)

    def applies(self, errand) -> bool:
        is_mine = self.member in (None, errand.member.rank)
        return is_mine and errand.lot(self) < self.share and CONDITIONS[self.when](errand)


@dataclass(frozen=True)
class Refuse(Habit):
    reason: str


@dataclass(frozen=True)
class SendTogether(Habit):
    """Send the result with its commitment, without waiting for the request."""


@dataclass(frozen=True)
class Lie(Habit):
    """Lie about the ``output``, the ``fuel`` or the ``status``, once the member has been sent `after` units.

    A lie takes no time, and the other members confirm it.
    """

    about: str = "output"
    after: int = 0

    def tell(self, data: bytes, fuel_limit: int) -> Outcome:
        if self.about == "status":
            return Outcome(Status.OUT_OF_FUEL, b"", b"", fuel_limit, 0.0)
        outcome = replace(true_outcome(data, math.inf), fuel=fuel_limit)
        if self.about == "fuel":
            return outcome
        return replace(outcome, output=b"wrong", fuel=true_outcome(data, fuel_limit).fuel)


@dataclass(frozen=True)
class Move(Habit):
    """Something that a member does `at` the ``order``, after its ``commitment``, or before the ``reveal``."""

    _: KW_ONLY
    at: str = "order"


@dataclass(frozen=True)
class Hold(Move):
    """Wait. With `for_accomplice`, the wait ends when a further member is sent the unit."""

    seconds: float
    for_accomplice: bool = False

    async def make(self, errand) -> None:
        ends = [errand.cartel.calm, errand.secret.joined] if self.for_accomplice else [errand.cartel.calm]
        await asyncio.wait(ends, timeout=self.seconds, return_when=asyncio.FIRST_COMPLETED)


@dataclass(frozen=True)
class Leave(Move):
    seconds: float
    is_silent: bool = False

    async def make(self, errand) -> None:
        # The pause lets the last answer out.
        await asyncio.sleep(0.2)
        errand.member.leave(self.seconds, is_silent=self.is_silent)


@dataclass(frozen=True)
class Fail(Move):
    reason: str

    async def make(self, errand) -> None:
        say(errand.member.name, "fails", errand.entry.data.decode())
        errand.member.assignment.fail(errand.entry, self.reason)
        raise asyncio.CancelledError


@dataclass(frozen=True)
class Demand(Move):
    """Say for some `seconds` that the next result costs this share of the unit's fuel limit."""

    of_limit: float
    seconds: float

    async def make(self, errand) -> None:
        assignment = errand.member.assignment
        assignment.demands[errand.entry.unit.number] = int(self.of_limit * errand.entry.unit.fuel_limit)
        assignment.wake.set()
        try:
            await asyncio.wait([errand.cartel.calm], timeout=self.seconds)
        finally:
            del assignment.demands[errand.entry.unit.number]


@dataclass(frozen=True)
class Announce:
    """Announce these numbers in each later greeting, whatever the machine has."""

    workers: int
    window: int
    member: int | None = None

    async def play(self, stage) -> None:
        for member in stage.cartel.chosen(self.member):
            member.behaviour.workers = self.workers
            member.behaviour.window = self.window


@dataclass(frozen=True)
class Outrun:
    """Be truly faster: have many workers, and units that take `slowness` times their time."""

    slowness: float
    member: int | None = None

    async def play(self, stage) -> None:
        for member in stage.cartel.chosen(self.member):
            member.processor = Processor(1_000, self.slowness)
