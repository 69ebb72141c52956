"""A verified result and the signed receipts that support it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from noria.market.enclaves.evidence import EnclaveProof
from noria.primitives.types import Hash32, Signature, Wei
from noria.work.files.manifest import FolderId
from noria.work.units.batches import BatchCommitment, ReceiptProof
from noria.work.units.ids import BlobId, ProgramId, UnitId
from noria.work.units.receipts import Receipt, Status
from noria.work.workers import Outcome


@dataclass(frozen=True, slots=True)
class InclusionProof:
    """Proof that a receipt is in a batch that the requester approved."""

    commitment: BatchCommitment
    proof: ReceiptProof


@dataclass(frozen=True, slots=True)
class SignedReceipt:
    """A receipt with the miner's signature.

    Attributes
    ----------
    receipt
        The miner's claim about the unit.
    signature
        Signature of the miner's account over the receipt's leaf hash.
    nonce
        Nonce of the result commitment; zero if there was none.
    seal
        The result commitment, or None.
    milliseconds
        Running time as reported by the miner.
    price
        Price in wei, including the royalty.
    find_proof
        Returns the receipt's inclusion proof once its batch is approved.
    enclave
        The evidence that an enclave ran the unit; None in an ordinary job.
    """

    receipt: Receipt
    signature: Signature
    nonce: Hash32
    seal: Hash32 | None
    milliseconds: int
    price: Wei
    find_proof: Callable[[], InclusionProof | None] = field(repr=False, compare=False, default=lambda: None)
    enclave: EnclaveProof | None = None


@dataclass(frozen=True, slots=True)
class VerifiedResult:
    """The accepted result of a unit.

    Attributes
    ----------
    unit_id, program, input_id, fuel_limit
        Identify the unit.
    status, output, fuel, log
        The unit's outcome. In a confidential job, output and log are sealed.
    replicas
        Receipts that match the outcome. May be empty after a local run.
    own_run
        Whether a local run confirmed the outcome.
    cost
        Total price of the matching receipts in wei.
    seconds
        Time from the first order to the result.
    label
        The unit's label.
    is_counted
        False for an attempt that is repeated with more fuel, and for the rerun of a returned result.
    folder
        The id of the unit's folder, which the unit id covers too; None if it has none.
    """

    unit_id: UnitId
    program: ProgramId
    input_id: BlobId
    fuel_limit: int
    status: Status
    output: bytes
    fuel: int
    log: bytes
    replicas: tuple[SignedReceipt, ...]
    own_run: bool
    cost: Wei
    seconds: float
    label: str = field(default="", repr=False, compare=False)
    is_counted: bool = True
    folder: FolderId | None = None

    def call_logs(self) -> list[bytes]:
        """Return the printed part of the log: one for each joined call that the unit has run, or else one."""
        return [self.log]


@dataclass(frozen=True, slots=True)
class Rerun:
    """The second run of a unit whose result came under suspicion after it was returned.

    Attributes
    ----------
    result
        The new result, or the reason why there is none.
    is_confirmed
        Whether the new result equals the returned one.
    former
        The returned result; None if it is confirmed or was not kept.
    unit_id, label
        The unit of the returned result, and its name for the user.
    """

    result: VerifiedResult | Exception
    is_confirmed: bool
    former: Outcome | None
    unit_id: bytes = b""
    label: str = ""


@dataclass(frozen=True, slots=True)
class Reviser:
    """A unit's callbacks for the time after its result. Each `on_doubt` is followed by one `on_rerun`."""

    on_rerun: Callable[[Rerun], None] = lambda _: None
    on_doubt: Callable[[], None] = lambda: None
