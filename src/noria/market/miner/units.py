"""The miner's state for a single unit, from order to acknowledged result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Final

import msgspec

from noria.market.messages import LEAN_INLINE_BYTES_MAX, LOG_BYTES_MAX, BlobPart, BytesPart, Result
from noria.market.miner.storage.journal_records import AssignmentRecord, ReceiptRecord
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32
from noria.work.files.source import FolderSource
from noria.work.pool.unit_future import UnitFuture
from noria.work.units.ids import BlobId, UnitId
from noria.work.units.receipts import Receipt, Status, WeightRules

if TYPE_CHECKING:
    from noria.market.miner.assignment import Assignment
    from noria.market.miner.native import NativeOrder
    from noria.market.miner.storage.folders import HeldFolder
    from noria.market.miner.streams import OutputStream

NO_NONCE: Final = Hash32(bytes(32))
NONCE_TAG: Final = b"noria/nonce/1"

REPEATED_OUTPUT_BYTES_MAX: Final = 1 << 10
"""Largest output that a repeated result includes. A request for it would take about as much traffic."""


class UnitStage(Enum):
    """The processing stage of an unreleased unit."""

    QUEUED = "queued"
    RUNNING = "running"
    UNREVEALED = "unrevealed"
    """The result commitment is available, and the requester has not asked for the reveal."""
    HELD = "held"
    """The result waits for a higher payment voucher or cap."""
    STREAMING = "streaming"
    """A streamed unit has ended, and the voucher does not cover all its output yet."""
    RELEASING = "releasing"
    """The journal is writing the receipt."""


@dataclass(frozen=True, slots=True)
class FinishedUnit:
    """The outcome of a unit. `output` is None if it is large and therefore in the blob store."""

    unit: UnitId
    input: BlobId
    input_bytes: int
    status: Status
    fuel: int
    output_id: BlobId
    output: bytes | None
    output_bytes: int
    log: bytes
    milliseconds: int
    enclave_signature: bytes | None = None


@dataclass(slots=True, eq=False)
class OrderedUnit:
    """An accepted unit whose result is not yet released."""

    assignment: Assignment
    number: int
    fuel_limit: int
    parts: tuple[BytesPart | BlobPart, ...]
    digest: bytes
    inline_bytes: int
    commit_first: bool
    reveal_requested: bool = False
    begun_seconds: float = 0.0
    state: UnitStage = UnitStage.QUEUED
    future: UnitFuture[FinishedUnit] | None = None
    finished: FinishedUnit | None = None
    nonce: Hash32 = NO_NONCE
    commitment: Hash32 | None = None
    stream: OutputStream | None = None
    files: FolderSource | None = None
    folder: HeldFolder | None = None
    """What keeps the `files` on the disk; None if they came with the order."""
    runtime: bytes | None = None
    repeat: Callable[[FinishedUnit], None] | None = None
    """Passes the result to the self-check or to the check of agents, if one of them wants it."""
    has_input: bool = True
    """False once `parts` is dropped. The unit then has no weight, even if its job's rules change."""
    native: NativeOrder | None = None
    position: int | None = None
    """See `noria.market.messages.Unit`."""
    starts: int = 0
    """How often the call of a stored order has begun before its present run."""
    interruptions: int = 0
    """How many of these runs have been interrupted since the miner's latest start."""
    start_written: asyncio.Future[None] | None = None
    """Completes when the journal has counted the present start of a stored order."""
    ordered_seconds: float = field(default_factory=time.monotonic)

    @property
    def is_queued(self) -> bool:
        """Whether the unit has neither begun nor been cancelled."""
        return self.state is UnitStage.QUEUED and self.assignment.units.get(self.number) is self

    @property
    def is_installing(self) -> bool:
        """Whether the unit is a call that is set aside until its packages are ready."""
        return self in self.assignment.installing

    @property
    def cores(self) -> int:
        """The cores that the unit needs."""
        return 1 if self.native is None else self.native.cores

    @property
    def priced_cores(self) -> int:
        """The cores that the unit counts as for fair turns. A GPU counts as the cores that cost as much."""
        return 1 if self.native is None else self.native.priced_cores

    @property
    def memory_bytes(self) -> int:
        """The size of the input and the files that came with the order."""
        return self.inline_bytes + (sum(map(len, self.files.in_memory.values())) if self.files else 0)

    @property
    def input_bytes(self) -> int:
        """The length of the input, until the unit has finished."""
        return self.inline_bytes + sum(part.size for part in self.parts if isinstance(part, BlobPart))

    @property
    def fuel(self) -> int:
        """The fuel that the finished unit costs: none if another receipt has charged for its native run."""
        assert self.finished is not None
        return 0 if self.native is not None and self.native.is_paid else self.finished.fuel

    @property
    def spent_seconds(self) -> float:
        """Approximate worker time used; 0 if the unit has not started."""
        if self.finished is not None:
            return self.finished.milliseconds / 1000 + 0.001
        if self.native is not None:
            has_begun = self.state is UnitStage.RUNNING and not (self.native.is_waiting or self.is_installing)
        else:
            has_begun = self.future is not None and (self.future.running() or self.future.done())
        return time.monotonic() - self.begun_seconds if has_begun else 0.0


@dataclass(frozen=True, slots=True)
class ReceiptSigner:
    """The keys and rules with which a miner creates receipts and result commitments.

    Attributes
    ----------
    secret
        Private seed for nonces. It gives a unit the same nonce after a restart.
    rules
        Returns the weight rules for a job that was opened in the block with the given number.
    """

    genesis_root: Hash32
    key: PrivateKey
    secret: bytes
    rules: Callable[[int], WeightRules]

    def nonce(self, job: int, k: int, number: int, unit: UnitId) -> Hash32:
        """Return the nonce of a unit's result commitment."""
        return blake3(
            NONCE_TAG + self.secret + b"".join(n.to_bytes(32, "big") for n in (job, k, number)) + unit
        )


def sign_receipt(
    signer: ReceiptSigner, record: AssignmentRecord, unit: OrderedUnit, weight: int
) -> ReceiptRecord:
    """Sign an assignment's next receipt for a finished unit, and add it to the totals in `record`."""
    finished = unit.finished
    fuel = unit.fuel
    assert finished is not None
    record.spent.add(unit.number)
    receipt = Receipt(
        genesis_root=signer.genesis_root,
        job=record.job,
        k=record.k,
        miner=signer.key.address,
        index=record.next_index,
        unit_id=finished.unit,
        output_id=finished.output_id,
        status=finished.status,
        fuel=fuel,
        weight=weight,
    )
    signature = signer.key.sign(receipt.leaf().hash)
    record.next_index += 1
    record.earned += fuel * (record.price + record.royalty)
    record.fuel += fuel
    record.weight += weight
    return ReceiptRecord(
        index=receipt.index,
        number=unit.number,
        digest=unit.digest,
        unit=finished.unit,
        input=finished.input,
        parts=msgspec.msgpack.encode(unit.parts) if weight else b"",
        fuel_limit=unit.fuel_limit,
        status=int(finished.status),
        fuel=fuel,
        weight=weight,
        output_id=finished.output_id,
        nonce=unit.nonce,
        output=finished.output,
        output_bytes=finished.output_bytes,
        log=finished.log[:LOG_BYTES_MAX],
        milliseconds=finished.milliseconds,
        signature=signature,
        enclave_signature=finished.enclave_signature,
    )


@dataclass(slots=True)
class UnacknowledgedResult:
    """A released result that the requester has not acknowledged, and its unit's digest and id.

    `proof` keeps the output's `possession_proof`, and `was_sent` says whether a lean answer has held it.
    """

    result: Result
    digest: bytes
    unit: bytes
    proof: bytes = b""
    was_sent: bool = False

    def lean(self) -> Result:
        """Return the result for a lean answer. A repeat omits the output, which is probably on its way."""
        most = REPEATED_OUTPUT_BYTES_MAX if self.was_sent else LEAN_INLINE_BYTES_MAX
        if self.result.output_bytes <= most:
            return self.result
        return msgspec.structs.replace(self.result, output=None)


def answer_bytes(result: Result) -> int:
    """Return the approximate size of a result in a response."""
    return len(result.output or b"") + len(result.log) + 320


def unacknowledged_of(record: ReceiptRecord) -> UnacknowledgedResult:
    """Build the result message for a journal record."""
    result = Result(
        number=record.number,
        index=record.index,
        status=record.status,
        fuel=record.fuel,
        weight=record.weight,
        output_id=record.output_id,
        nonce=record.nonce,
        output=record.output,
        output_bytes=record.output_bytes,
        log=record.log,
        milliseconds=record.milliseconds,
        signature=record.signature,
        enclave=record.enclave_signature,
    )
    return UnacknowledgedResult(result, record.digest, record.unit)
