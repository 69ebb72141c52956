"""Turn the signed receipts that contradict a unit's result into evidence."""

from __future__ import annotations

from dataclasses import dataclass, replace

from noria.market.requester.units import Part, ResultKey, UnitState, WorkUnit, receipt_key
from noria.market.requester.verification.evidence import INPUT_BYTES_MAX, LOCAL, MAJORITY, UNDECIDED, Evidence
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.work.units.ids import ProgramId


def receipts_of(state: UnitState, unit: WorkUnit) -> list[tuple[int, SignedReceipt]]:
    """Return all receipts of a unit with their assignment keys, even those of banned miners."""
    signed = [(replica.index, replica.signed) for replica in state.replicas if replica.signed is not None]
    return [*signed, *unit.former.items()]


@dataclass(frozen=True, slots=True)
class Finding:
    """A unit's result and its basis; see `Evidence`. `witness` is a receipt with this result."""

    program: ProgramId
    fuel_limit: int
    input_bytes: int
    parts: tuple[Part, ...] | None
    key: ResultKey
    basis: str
    milliseconds: int
    witness: SignedReceipt | None
    has_folder: bool

    def against(self, signed: SignedReceipt) -> list[Evidence]:
        """Return the evidence that a receipt yields; none if it has this result."""
        if receipt_key(signed) == self.key:
            return []
        evidence = Evidence(
            receipt=signed.receipt,
            signature=signed.signature,
            program=self.program,
            fuel_limit=self.fuel_limit,
            input_bytes=self.input_bytes,
            input=None if self.parts is None else WorkUnit.join(self.parts),
            expected=self.key,
            basis=self.basis,
            milliseconds=self.milliseconds,
            has_folder=self.has_folder,
        )
        if self.basis != UNDECIDED or self.witness is None:
            return [evidence]
        reverse = replace(
            evidence,
            receipt=self.witness.receipt,
            signature=self.witness.signature,
            expected=receipt_key(signed),
            milliseconds=signed.milliseconds,
        )
        return [evidence, reverse]


def finding_of(state: UnitState, unit: WorkUnit) -> Finding | None:
    """Return what is known about a unit that ends; None if it has neither result nor receipt."""
    receipts = [signed for _, signed in receipts_of(state, unit)]
    key = state.accepted or next(map(receipt_key, receipts), None)
    if key is None:
        return None
    right = [signed for signed in receipts if receipt_key(signed) == key]
    if state.accepted is not None and state.outcome is not None:
        basis = LOCAL
        milliseconds = round(1000 * state.outcome.seconds)
    else:
        basis = MAJORITY if state.accepted is not None and len(right) > 1 else UNDECIDED
        milliseconds = min(signed.milliseconds for signed in right)
    has_folder = unit.folder is not None
    parts = (
        unit.parts
        if unit.closing is None and not has_folder and unit.input_bytes <= INPUT_BYTES_MAX
        else None
    )
    witness = next(iter(right), None)
    return Finding(
        unit.named_program,
        unit.fuel_limit,
        unit.input_bytes,
        parts,
        key,
        basis,
        milliseconds,
        witness,
        has_folder,
    )
