"""Pure checks of a miner's claims that need no second result."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from noria.bindings.typed_data import result_commitment
from noria.market.messages import BatchOffer, Result
from noria.market.requester.verification.verified_result import InclusionProof, SignedReceipt
from noria.primitives.errors import Error
from noria.primitives.keys import InvalidKey, recover_address
from noria.primitives.types import ZERO_HASH, Address, Hash32, Signature, Wei
from noria.work.units.batches import Batch, BatchError, build_batch
from noria.work.units.ids import BlobId, UnitId, blob_id
from noria.work.units.receipts import FuelMismatch, Receipt, ReceiptError, WeightRules, check_fuel, status_of


class InvalidClaim(Error):
    """A miner sent a provably invalid message; the error text gives the reason."""


@dataclass(frozen=True, slots=True)
class ClaimRules:
    """The rules that a job's receipts must follow.

    Attributes
    ----------
    weight
        Limits on units that carry weight.
    pinned, public
        Whether the chain pins the job's program, and whether the job is public.
    output_bytes_max
        Maximum length of an output.
    is_native
        Whether the units run in jails, for which `check_fuel` has other rules.
    """

    weight: WeightRules
    pinned: bool
    public: bool
    output_bytes_max: int
    is_native: bool = False


@dataclass(frozen=True, slots=True)
class Claimant:
    """The chain, job, assignment and miner that a receipt must name."""

    genesis_root: Hash32
    job: int
    index: int
    miner: Address


def check_result(
    result: Result,
    output: bytes | None,
    claimant: Claimant,
    rules: ClaimRules,
    *,
    unit: UnitId,
    fuel_limit: int,
    input_bytes: int,
    seal: Hash32 | None,
    price: int,
    find_proof: Callable[[], InclusionProof | None],
    has_folder: bool = False,
    has_runtime: bool = False,
) -> SignedReceipt:
    """Check a result against its order and return its signed receipt.

    Parameters
    ----------
    result
        The miner's message.
    output
        The unit's output, from the message or downloaded separately; None if the miner has lost it.
    claimant
        The assignment that the receipt must name.
    rules
        The job's rules for receipts.
    unit, fuel_limit, input_bytes
        Id, fuel limit and input length of the ordered unit.
    seal
        The miner's result commitment; None if the order required none.
    price
        Wei per fuel, including the royalty.
    find_proof
        Passed on to `SignedReceipt`.
    has_folder
        Whether the unit has a folder. No chain pins the program id of such a unit.
    has_runtime
        Whether the unit names its own runtime, and so has no weight either.

    Raises
    ------
    InvalidClaim
        If the output, receipt, signature or commitment is invalid.
    """
    if output is not None and (len(output) != result.output_bytes or blob_id(output) != result.output_id):
        raise InvalidClaim(f"the output of unit {result.number} does not match its receipt")
    try:
        receipt = Receipt(
            genesis_root=claimant.genesis_root,
            job=claimant.job,
            k=claimant.index,
            miner=claimant.miner,
            index=result.index,
            unit_id=unit,
            output_id=BlobId(Hash32(result.output_id)),
            status=status_of(result.status),
            fuel=result.fuel,
            weight=result.weight,
        )
    except ReceiptError as error:
        raise InvalidClaim(f"the receipt of unit {result.number} is invalid: {error}") from None
    try:
        check_fuel(receipt, fuel_limit, is_native=rules.is_native)
    except FuelMismatch as error:
        raise InvalidClaim(str(error)) from None
    is_pinned = rules.pinned and not has_folder and not has_runtime
    if receipt.weight and not rules.weight.carries_weight(
        fuel_limit=fuel_limit, input_bytes=input_bytes, pinned=is_pinned, public=rules.public
    ):
        raise InvalidClaim(f"the receipt of unit {result.number} claims weight that the unit does not carry")
    signature = Signature(result.signature)
    if not is_signed_by(receipt, signature, claimant.miner):
        raise InvalidClaim(f"the receipt of unit {result.number} is not signed by the miner")
    nonce = Hash32(result.nonce)
    if seal is None:
        if nonce != ZERO_HASH:
            raise InvalidClaim(f"the result of unit {result.number} has a nonce but no commitment")
    elif seal != receipt_commitment(receipt, nonce):
        raise InvalidClaim(f"the result of unit {result.number} does not match its commitment")
    return SignedReceipt(
        receipt=receipt,
        signature=signature,
        nonce=nonce,
        seal=seal,
        milliseconds=result.milliseconds,
        price=Wei(receipt.fuel * price),
        find_proof=find_proof,
    )


def is_signed_by(receipt: Receipt, signature: bytes, miner: Address) -> bool:
    """Return whether the miner signed the receipt."""
    try:
        return recover_address(receipt.leaf().hash, signature) == miner
    except (InvalidKey, ValueError):
        return False


def receipt_commitment(receipt: Receipt, nonce: Hash32) -> Hash32:
    """Return the result commitment for a receipt."""
    return result_commitment(
        receipt.genesis_root,
        receipt.job,
        receipt.unit_id,
        nonce,
        receipt.status,
        receipt.output_id,
        receipt.fuel,
        receipt.miner,
    )


def check_offer(offer: BatchOffer, receipts: Sequence[Receipt]) -> Batch:
    """Rebuild an offered batch from `receipts`, the verified receipts with the offer's indices.

    Raises
    ------
    InvalidClaim
        If the offer does not consist of exactly these receipts.
    """
    try:
        batch = build_batch(receipts)
    except (BatchError, ValueError) as error:
        raise InvalidClaim(f"the offered batch is invalid: {error}") from None
    made = batch.commitment
    offered = (offer.root, offer.first_index, offer.count, offer.fuel, offer.weight)
    if offered != (made.root, made.first_index, made.count, made.fuel, made.weight):
        raise InvalidClaim(
            f"the offered batch of receipts {offer.first_index} to {offer.first_index + offer.count - 1} "
            "has the wrong root or sums"
        )
    return batch
