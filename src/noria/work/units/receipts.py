"""Receipts: a miner's claim about one unit, and the stateless checks on it (protocol 3).

A receipt's leaf is ``K(encoding)``. The encoding has 192 bytes and fixed-width integers, so a contract can
hash it and slice out fields directly. ``docs/protocol/protocol.md`` gives the layout.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.sum_tree import SumNode
from noria.primitives.types import (
    ADDRESS_BYTES,
    FUEL_MAX,
    HASH_BYTES,
    UINT64_MAX,
    UINT256_MAX,
    Address,
    Hash32,
)
from noria.work.units.ids import BlobId, ProgramId, UnitId, unit_id

RECEIPT_TAG: Final = b"noria/receipt/1"
RECEIPT_BYTES: Final = 192
UINT32_MAX: Final = 2**32 - 1

RECEIPT_PREFIX: Final = struct.Struct(">15s32s32sI20s")
"""The prefix common to an assignment's receipts: tag ‖ genesis_root ‖ job ‖ k ‖ miner."""
RECEIPT_SUFFIX: Final = struct.Struct(">Q32s32sBQQ")
"""The remaining fields: index ‖ unit_id ‖ output_id ‖ status ‖ fuel ‖ weight."""


class Status(IntEnum):
    """How a unit ended (protocol 2). Every status is a valid result, identical on all machines."""

    OK = 0
    FAILED = 1
    """The program exited with an error or trapped."""
    OUT_OF_FUEL = 2
    MEMORY_LIMIT = 3
    """The module's initial memory or table exceeds the limit."""
    STACK_LIMIT = 4
    OUTPUT_LIMIT = 5


class ReceiptError(Error, ValueError):
    """Base class of errors for malformed receipts and invalid claims."""


class InvalidReceipt(ReceiptError):
    """A field is out of range, the status is unknown, or the encoding is malformed."""


class WrongWeight(ReceiptError):
    """The weight is neither the fuel nor 0."""


class WrongUnit(ReceiptError):
    """The program, input and fuel limit do not hash to the receipt's unit id."""


class FuelMismatch(ReceiptError):
    """The fuel exceeds the unit's limit, or differs from it although the unit ran out of fuel."""


class WeightNotAllowed(ReceiptError):
    """The receipt claims weight for a unit that is not eligible."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """A miner's claim about a unit's status, output and fuel.

    Parameters
    ----------
    genesis_root
        Identifies the chain on which the job was opened.
    job
        The job number, 256 bits.
    k
        The assignment index within the job, 32 bits.
    miner
        The address of the miner that ran the unit.
    index
        The receipt's sequence number within the assignment, 64 bits.
    unit_id
        The hash of the program, input and fuel limit.
    output_id
        The blob id of the output.
    status
        How the unit ended.
    fuel
        The fuel burned, 64 bits.
    weight
        The consensus weight claimed: `fuel` or 0.

    Raises
    ------
    InvalidReceipt
        If a field is out of range.
    WrongWeight
        If `weight` is neither `fuel` nor 0.
    """

    genesis_root: Hash32
    job: int
    k: int
    miner: Address
    index: int
    unit_id: UnitId
    output_id: BlobId
    status: Status
    fuel: int
    weight: int

    def __post_init__(self) -> None:
        # Check all fields at once for speed, and identify the invalid one only on failure.
        if not (
            len(self.genesis_root) == len(self.unit_id) == len(self.output_id) == HASH_BYTES
            and len(self.miner) == ADDRESS_BYTES
            and 0 <= self.job <= UINT256_MAX
            and 0 <= self.k <= UINT32_MAX
            and 0 <= self.index <= UINT64_MAX
            and 0 <= self.status <= Status.OUTPUT_LIMIT
            and 0 <= self.fuel <= UINT64_MAX
        ):
            raise InvalidReceipt(_describe_invalid_field(self))
        if self.weight != self.fuel and self.weight != 0:
            raise WrongWeight(f"a receipt of {self.fuel} fuel must have that weight or 0, not {self.weight}")

    def encode(self) -> bytes:
        """Return the receipt's `RECEIPT_BYTES` bytes, the preimage of its leaf."""
        return RECEIPT_PREFIX.pack(
            RECEIPT_TAG, self.genesis_root, self.job.to_bytes(32, "big"), self.k, self.miner
        ) + RECEIPT_SUFFIX.pack(self.index, self.unit_id, self.output_id, self.status, self.fuel, self.weight)

    def leaf(self) -> SumNode:
        """Return the receipt's leaf in the sum tree of its batch."""
        return SumNode(keccak256(self.encode()), self.fuel, self.weight)


def decode_receipt(data: bytes) -> Receipt:
    """Decode an untrusted receipt. The result encodes to exactly `data`.

    Raises
    ------
    InvalidReceipt
        If the length, tag or status is invalid.
    WrongWeight
        If the weight is neither the fuel nor 0.
    """
    if len(data) != RECEIPT_BYTES:
        raise InvalidReceipt(f"a receipt has {RECEIPT_BYTES} bytes, not {len(data)}")
    tag, genesis_root, job, k, miner = RECEIPT_PREFIX.unpack_from(data)
    if tag != RECEIPT_TAG:
        raise InvalidReceipt(f"a receipt begins with {RECEIPT_TAG!r}, not {tag!r}")
    index, unit, output, status, fuel, weight = RECEIPT_SUFFIX.unpack_from(data, RECEIPT_PREFIX.size)
    return Receipt(
        genesis_root=Hash32(genesis_root),
        job=int.from_bytes(job, "big"),
        k=k,
        miner=Address(miner),
        index=index,
        unit_id=UnitId(Hash32(unit)),
        output_id=BlobId(Hash32(output)),
        status=status_of(status),
        fuel=fuel,
        weight=weight,
    )


def status_of(value: int) -> Status:
    """Convert a number to a `Status`, or raise `InvalidReceipt` if it is unknown."""
    try:
        return Status(value)
    except ValueError:
        raise InvalidReceipt(f"a status is 0 to {Status.OUTPUT_LIMIT:d}, not {value}") from None


@dataclass(frozen=True, slots=True)
class WeightRules:
    """Bounds on the units that carry weight, from the chain's specification (protocol 9).

    Parameters
    ----------
    fuel_limit_max
        ``U_MAX`` in fuel.
    input_bytes_max
        ``INPUT_MAX`` in bytes.
    """

    fuel_limit_max: int
    input_bytes_max: int

    def carries_weight(self, *, fuel_limit: int, input_bytes: int, pinned: bool, public: bool) -> bool:
        """Return whether a unit's receipt may claim its fuel as weight.

        Parameters
        ----------
        fuel_limit
            The unit's fuel limit.
        input_bytes
            The size of its input, in bytes.
        pinned
            Whether the chain's specification pins its program.
        public
            Whether its job is public.
        """
        return (
            pinned
            and public
            and 0 <= fuel_limit <= self.fuel_limit_max
            and 0 <= input_bytes <= self.input_bytes_max
        )


def check_unit(receipt: Receipt, program: ProgramId, input_id: BlobId, fuel_limit: int) -> None:
    """Check a receipt against the claimed program, input and fuel limit of its unit.

    Raises
    ------
    WrongUnit
        If they do not hash to the receipt's unit id.
    FuelMismatch
        If `check_fuel` fails.
    """
    found = unit_id(program, input_id, fuel_limit)
    if found != receipt.unit_id:
        raise WrongUnit(
            f"the receipt is for unit {receipt.unit_id.hex()}, but program {program.hex()}, input "
            f"{input_id.hex()} and fuel limit {fuel_limit} are unit {found.hex()}"
        )
    check_fuel(receipt, fuel_limit)


def check_fuel(receipt: Receipt, fuel_limit: int, *, is_native: bool = False) -> None:
    """Check a receipt's fuel against its unit's limit, which is capped at `FUEL_MAX`.

    A native unit has no such cap, and has no fuel at all if an earlier receipt has charged for its run.

    Raises
    ------
    FuelMismatch
        If the fuel exceeds the limit, or differs from it although the unit ran out of fuel.
    """
    if is_native and not receipt.fuel:
        return
    most = fuel_limit if is_native else min(fuel_limit, FUEL_MAX)
    if receipt.fuel > most:
        raise FuelMismatch(f"the receipt has {receipt.fuel} fuel, above the unit's limit of {most}")
    if receipt.status == Status.OUT_OF_FUEL and receipt.fuel != most:
        raise FuelMismatch(f"a unit out of fuel has burned its limit of {most}, not {receipt.fuel}")


def check_weight(
    receipt: Receipt, rules: WeightRules, *, fuel_limit: int, input_bytes: int, pinned: bool, public: bool
) -> None:
    """Check that a receipt claims weight only if its unit is eligible.

    Call `check_unit` first. The keyword arguments are those of `WeightRules.carries_weight`.

    Raises
    ------
    WeightNotAllowed
        If the receipt has weight and the unit is not eligible.
    """
    if receipt.weight and not rules.carries_weight(
        fuel_limit=fuel_limit, input_bytes=input_bytes, pinned=pinned, public=public
    ):
        raise WeightNotAllowed(
            f"the receipt weighs {receipt.weight}, but its unit carries no weight: "
            f"fuel limit {fuel_limit} of at most {rules.fuel_limit_max}, "
            f"input {input_bytes} bytes of at most {rules.input_bytes_max}, "
            f"program {'' if pinned else 'not '}pinned, job {'' if public else 'not '}public"
        )


def _describe_invalid_field(receipt: Receipt) -> str:
    for name, size in (
        ("genesis_root", HASH_BYTES),
        ("miner", ADDRESS_BYTES),
        ("unit_id", HASH_BYTES),
        ("output_id", HASH_BYTES),
    ):
        if len(value := getattr(receipt, name)) != size:
            return f"a receipt's {name} has {size} bytes, not {len(value)}"
    limits = {"job": UINT256_MAX, "k": UINT32_MAX, "index": UINT64_MAX, "fuel": UINT64_MAX}
    for name, limit in limits.items():
        if not 0 <= (value := getattr(receipt, name)) <= limit:
            return f"a receipt's {name} is 0 to {limit}, not {value}"
    return f"a status is 0 to {Status.OUTPUT_LIMIT:d}, not {receipt.status}"
