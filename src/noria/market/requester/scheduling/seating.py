"""Draw the miners of a unit by lot, so that no miner's speed or size wins a seat (protocol 5.3).

A *seat* is the right to supply one of the claims that must agree. Each unit has a secret order of miners, and
the first ones hold its seats. Only a holder's own failure or absence passes its seat on. All seats therefore
go to a cartel only if the order begins with its members.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, TypeAlias
from weakref import WeakKeyDictionary

from noria.market.requester.job_contract import DrawTicket
from noria.market.requester.scheduling.links import AssignmentLink
from noria.market.requester.scheduling.lot import SeatLot
from noria.market.requester.scheduling.placement import untried
from noria.market.requester.scheduling.ticket_order import order_of_holders
from noria.market.requester.scheduling.unit_table import UnitTable
from noria.market.requester.units import UnitState

Choice: TypeAlias = Literal["best", "lot"]
"""How a job chooses each unit's miners: those with the most room, or by lot."""

AWAY_SECONDS: Final = 12.0
"""A miner that takes no units for this long passes its seats on. A reconnection takes less."""
GREETING_SECONDS: Final = 60.0
"""Replaces `AWAY_SECONDS` until a holder of tickets has accepted the job.

The holder has answered the draw, but its node may get the job's block much later than a cartel's nodes.
"""
HOLDERS_MIN: Final = 4
UNITS_PER_HOLDER: Final = 8
"""The first units draw among `HOLDERS_MIN` miners, and so many units bring in one more.

A small job thus uploads to few miners, whose batches then cover their gas. Growth depends on nothing else, or
a cartel could stall until the job uses another of its members.
"""


@dataclass(slots=True)
class SeatOrder:
    """The secret order in which miners get a unit's seats.

    `tickets` holds places in the job's draw, and comes first. `spares` holds the indexes of other
    assignments.
    """

    tickets: list[int]
    spares: list[int] = field(default_factory=list)


class SeatAllocator:
    """The keeper of each unit's secret order of miners, which decides who holds its drawn seats.

    Parameters
    ----------
    table
        The job's units and assignments.
    choose
        Under ``"best"``, only audits and reruns have drawn seats.
    may_grow
        Whether early units leave out the later tickets.
    source
        The generator of the orders, which miners must not be able to predict.
    """

    def __init__(self, table: UnitTable, choose: Choice, *, may_grow: bool, source: random.Random) -> None:
        self.is_lot = choose == "lot"
        self._table = table
        self._may_grow = may_grow
        self._random = source
        self._tickets: dict[int, DrawTicket] = {}
        self._owners: dict[int, int] = {}
        self._orders: WeakKeyDictionary[SeatLot, SeatOrder] = WeakKeyDictionary()
        self._away_since: dict[int, float] = {}
        self._away: set[int] = set()
        self._expected: set[int] = set()

    def grant(self, index: int, tickets: Mapping[int, DrawTicket]) -> None:
        """Give an assignment its tickets, by their places in the job's draw. One without any is a spare."""
        if self.is_lot:
            # After a reorganisation, the miner's new assignment takes over its tickets.
            self._owners |= dict.fromkeys(tickets, index)
            self._tickets = dict(sorted({**self._tickets, **tickets}.items()))
            self._expected |= {index} & set(self._owners.values())

    def is_drawn(self, state: UnitState) -> bool:
        """Return whether the lot fills a unit's vacant seats."""
        return self.is_lot or state.is_audited or (state.unit is not None and state.unit.is_rerun)

    def watch(self, now: float) -> set[int]:
        """Return the assignments that have become away since the last call. Call this periodically."""
        connected = {index for index, each in self._table.assignments.items() if each.is_usable}
        self._expected -= connected
        if not connected:
            # This machine's line may be down, and the first miners to reconnect must not get all seats.
            self._away_since = {index: self._away_since[index] for index in self._away}
            return set()
        replicas = (replica for state in self._table.active for replica in state.live())
        at_work = {replica.index for replica in replicas if replica.claim is None}
        since = {
            index: self._away_since.get(index, now)
            for index, assignment in self._table.assignments.items()
            # Without a unit, a miner that offers no room could never be overtaken.
            if index not in connected or (index not in at_work and assignment.room() <= 0)
        }
        self._away_since = since
        before = self._away
        self._away = {index for index in since if now - since[index] >= self._grace_seconds(index)}
        return self._away - before

    def _grace_seconds(self, index: int) -> float:
        return GREETING_SECONDS if index in self._expected else AWAY_SECONDS

    def has_left(self, index: int) -> bool:
        """Return whether an assignment's seats pass on."""
        if index in self._table.bench.indexes or index in self._away:
            return True
        assignment = self._table.assignments[index]
        return not assignment.is_usable and assignment.is_over

    def has_others(self, state: UnitState) -> bool:
        """Return whether a miner that has not left has not tried this unit yet."""
        # Miners that are still connecting count, or the quickest one could fail units by refusing them.
        others = untried(state, list(self._table.assignments.values()))
        return not all(self.has_left(each.index) for each in others)

    def next_in_order(self, state: UnitState) -> Iterator[AssignmentLink]:
        """Yield the miners that may take a unit's vacant seats, in its order, even if they are busy."""
        if not self._table.assignments:
            return
        for index in self._indexes(state):
            if not self.has_left(index):
                yield from untried(state, [self._table.assignments[index]])

    def rivals(self, state: UnitState, index: int) -> list[AssignmentLink]:
        """Return a miner and those whose seat it may hold: all before it in a drawn order, or else all."""
        if not self.is_lot:
            return list(self._table.assignments.values())
        indexes = self._indexes(state)
        return [self._table.assignments[each] for each in indexes[: indexes.index(index) + 1]]

    def _indexes(self, state: UnitState) -> list[int]:
        if (order := self._orders.get(state.lot)) is None:
            order = self._orders[state.lot] = self._draw_order(state)
        holders = dict.fromkeys(self._owners[ticket] for ticket in order.tickets)
        if len(holders) + len(order.spares) < len(self._table.assignments):
            newcomers = sorted(self._table.assignments.keys() - holders.keys() - set(order.spares))
            self._random.shuffle(newcomers)
            order.spares += newcomers
        indexes = list(holders | dict.fromkeys(order.spares))
        if state.unit is not None and (former := state.unit.former):
            # A miner that has confirmed the doubted result would only repeat itself.
            indexes.sort(key=former.__contains__)
        return indexes

    def _draw_order(self, state: UnitState) -> SeatOrder:
        most = len(self._tickets)
        if self._may_grow:
            most = max(HOLDERS_MIN, self._table.replicas + 1) + max(0, state.age - 1) // UNITS_PER_HOLDER
        places = {ticket.miner: place for place, ticket in self._tickets.items()}
        # A secret seed for each order is as safe as a system call for each ticket, and much cheaper.
        dice = random.Random(self._random.getrandbits(256))
        holders = order_of_holders(list(self._tickets.values()), most, dice)
        return SeatOrder([places[miner] for miner in holders])
