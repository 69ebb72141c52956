"""The court's constants and records. Amounts are in wei."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Final, Self

from noria.primitives.types import Address, Hash32, Wei
from noria.work.units.ids import BlobId, ProgramId, UnitId
from noria.work.units.receipts import Receipt, Status

SEATS: Final = 127
MAJORITY: Final = 64
ASK_BYTES_MAX: Final = 120 << 10
"""``ASK_MAX``: longest input of a case."""
CONVICTIONS_MAX: Final = 4
"""Number of convictions after which a result expires."""
CLAIM_CASES_MAX: Final = 64
SEAT_GAS: Final = 300_000
"""Gas that the fee of each seat pays for."""
DRAW_GAS: Final = 10_000_000
"""Gas that the deposit pays for ``draw``, and a sufficient gas limit for it."""


class Stage(IntEnum):
    """The stage of a case."""

    ASKED = 1
    SEALING = 2
    REVEALING = 3
    OVER = 4
    """The case takes no more answers, and waits for ``settle``."""
    SETTLED = 5


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of a unit, according to a juror, a jury or a receipt."""

    status: Status
    output_id: BlobId
    fuel: int

    @classmethod
    def of(cls, receipt: Receipt) -> Self:
        """Return the result that a receipt claims."""
        return cls(receipt.status, receipt.output_id, receipt.fuel)


@dataclass(frozen=True, slots=True)
class CourtRules:
    """A chain's court parameters (protocol 9)."""

    wait_blocks: int
    phase_blocks: int
    fuel_limit_max: int
    fixed: Wei
    """The part of a penalty that does not depend on the job. The requester gets half."""
    cover: Wei
    """Highest refund for one assignment."""
    limit: Wei
    """Highest sum of a miner's penalties in one period."""
    bond_min: Wei
    period_seconds: int
    period_end: int
    """Start of the next period, in Unix seconds."""
    since: int
    """The first job whose receipts are evidence."""


@dataclass(frozen=True, slots=True)
class Case:
    """A case as of the head block."""

    number: int
    stage: Stage
    unit_id: UnitId
    program_id: ProgramId
    fuel_limit: int
    asker: Address
    asked_block: int
    seed_block: int
    """The first block that allows ``draw``. A new epoch moves it. 0 after the stage ``ASKED``."""
    drawn_block: int
    """0 before the draw, like the next two fields."""
    last_seal_block: int
    last_reveal_block: int
    deposit: Wei
    floor_price: int
    gas_price: int
    convictions: int
    is_void: bool
    """Whether a later hard fork has changed the results of units."""
    paid_fuel: int = 0
    """The least fuel that each seat is paid for; 0 in a case from before the fork ``wages``."""

    def seat_fee(self, fuel: int) -> Wei:
        """Return what each seat earns if the leading answer has this fuel."""
        return Wei(4 * max(fuel, self.paid_fuel) * self.floor_price + SEAT_GAS * self.gas_price)


@dataclass(frozen=True, slots=True)
class Juror:
    """An account's part in a case."""

    seats: int
    commitment: Hash32 | None
    has_revealed: bool
    fee: Wei
    """What ``claim`` would pay now: 0 while the case is open, and after the claim."""


@dataclass(frozen=True, slots=True)
class Conviction:
    """The record of a convicted assignment."""

    case: int
    refunded: Wei
    due: Wei
    """The refund that ``collect`` has yet to take."""
