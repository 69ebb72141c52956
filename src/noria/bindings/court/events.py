"""The court's events that Noria reads. The class names are the ABI's event names, and amounts are in wei."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, get_args

from noria.bindings.access import EventLog
from noria.execution.contract import Court
from noria.primitives.types import Address, Wei
from noria.work.units.ids import BlobId, ProgramId, UnitId


@dataclass(frozen=True, slots=True)
class Asked:
    """A case was opened. Topics: case, unit, asker."""

    case: int
    unit_id: UnitId
    asker: Address
    program_id: ProgramId
    fuel_limit: int
    deposit: Wei
    input: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Revealed:
    """A juror answered. Topics: case, juror."""

    case: int
    juror: Address
    seats: int
    status: int
    output_id: BlobId
    fuel: int


@dataclass(frozen=True, slots=True)
class Convicted:
    """A miner lost `penalty`, of which `refund` and `reward` were paid out. Topics: miner, job, unit.

    `reward` is the requester's half of the fixed penalty plus the asker's costs.
    The last three fields are the result that the miner signed.
    """

    miner: Address
    job: int
    unit_id: UnitId
    k: int
    case: int
    refund: Wei
    reward: Wei
    penalty: Wei
    status: int
    output_id: BlobId
    fuel: int


CourtEvent = Asked | Revealed | Convicted

_RECORDS: Final[tuple[type[CourtEvent], ...]] = get_args(CourtEvent)

ASKED_TOPIC: Final = Court.topic("Asked")
REVEALED_TOPIC: Final = Court.topic("Revealed")
CONVICTED_TOPIC: Final = Court.topic("Convicted")


def decode_event(log: EventLog) -> CourtEvent | None:
    """Decode a log entry; return None if it is not a well-formed `CourtEvent`."""
    return Court.decode_event(log, _RECORDS)
