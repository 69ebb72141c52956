"""Reports of a miner's earnings and current activity."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from noria.market.miner.assignment import Assignment
from noria.market.miner.storage.journal_records import AssignmentRecord
from noria.primitives.types import Address, Wei


@dataclass(frozen=True, slots=True)
class AssignmentEarnings:
    """The earnings of one assignment.

    Attributes
    ----------
    state
        ``open``, ``closing``, ``ended``, or ``gone`` if a reorganisation removed it permanently.
    receipts, fuel, weight
        Number of released receipts, and their total fuel and weight.
    price
        Wei per fuel, without royalty.
    earned, committed, paid
        Price in wei of the released, committed and paid receipts, including royalty and protocol fee.
    credited
        Credit of the batches in fuel. It follows their price, so it can differ from `fuel` and `weight`.
    gas
        Wei spent on transactions.
    opened
        Time of admission in Unix seconds.
    """

    job: int
    k: int
    state: str
    receipts: int
    fuel: int
    weight: int
    price: int
    earned: Wei
    committed: Wei
    paid: Wei
    credited: int
    gas: Wei
    opened: int


@dataclass(frozen=True, slots=True)
class Totals:
    """Lifetime totals over all assignments, in the units of `AssignmentEarnings`."""

    jobs: int
    fuel: int
    earned: Wei
    paid: Wei
    credited: int
    gas: Wei


@dataclass(frozen=True, slots=True)
class Earnings:
    """A miner's earnings per assignment, newest first, and in total."""

    assignments: tuple[AssignmentEarnings, ...]
    totals: Totals


@dataclass(frozen=True, slots=True)
class MarketStatus:
    """A miner's current market activity.

    Attributes
    ----------
    ask_price
        Wei per fuel; None if the miner is not registered.
    workers, running, queued
        Number of workers, of units in the pool, and of units that wait for it.
    assigned
        Number of assignments recently drawn for this miner.
    problem
        The reason why the miner has stopped releasing results; normally empty.
    assignments
        The assignments that are currently active.
    """

    miner: Address
    ask_price: int | None
    workers: int
    running: int
    queued: int
    assigned: int
    problem: str
    assignments: tuple[Assignment, ...]


def report(
    records: Sequence[AssignmentRecord], active: Mapping[int, Assignment], totals: Mapping[str, int]
) -> Earnings:
    """Combine journal records with the newer figures of the active assignments."""
    paid = sum(assignment.paid - assignment.record.paid for assignment in active.values())
    credited = sum(assignment.credited - assignment.record.credited for assignment in active.values())
    return Earnings(
        tuple(_earnings_of(record, active.get(record.id)) for record in records),
        Totals(
            jobs=totals["jobs"],
            fuel=totals["fuel"],
            earned=Wei(totals["earned"]),
            paid=Wei(totals["paid"] + paid),
            credited=totals["credited"] + credited,
            gas=Wei(totals["gas"]),
        ),
    )


def _earnings_of(record: AssignmentRecord, assignment: Assignment | None) -> AssignmentEarnings:
    state = record.state
    if assignment is not None and assignment.closing and state == "open":
        state = "closing"
    paid = record.paid if assignment is None else assignment.paid
    return AssignmentEarnings(
        job=record.job,
        k=record.k,
        state=state,
        receipts=record.next_index,
        fuel=record.fuel,
        weight=record.weight,
        price=record.price,
        earned=Wei(record.earned),
        committed=Wei(paid if assignment is None else assignment.on_chain.committed),
        paid=Wei(paid),
        credited=record.credited if assignment is None else assignment.credited,
        gas=Wei(record.gas),
        opened=record.opened,
    )
