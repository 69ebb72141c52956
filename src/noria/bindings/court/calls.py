"""Call data for `COURT`, and a juror's commitment."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.bindings.court.values import Answer
from noria.execution.contract import Court
from noria.execution.system_contracts import COURT as COURT
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32
from noria.work.units.receipts import Receipt

ANSWER_TAG: Final = b"noria/answer/1"


def answer_commitment(genesis_root: bytes, unit: bytes, juror: bytes, answer: Answer, nonce: bytes) -> Hash32:
    """Return the hash that hides a juror's answer. `nonce` is a secret of 32 bytes."""
    result = bytes([answer.status]) + answer.output_id + answer.fuel.to_bytes(8)
    return keccak256(ANSWER_TAG + genesis_root + unit + juror + result + nonce)


def ask_call(program: bytes, fuel_limit: int, unit_input: bytes) -> bytes:
    """Open a case, which publishes the input. Any value above the deposit returns at once."""
    return Court.encode("ask", program, fuel_limit, unit_input)


def draw_call(unit: bytes) -> bytes:
    """Draw the jury of a unit's case. The deposit pays the sender at once."""
    return Court.encode("draw", unit)


def seal_call(unit: bytes, commitment: bytes) -> bytes:
    """Submit the sender's `answer_commitment`."""
    return Court.encode("seal", unit, commitment)


def reveal_call(unit: bytes, answer: Answer, nonce: bytes) -> bytes:
    """Add the sender's seats to the answer that it has sealed."""
    return Court.encode("reveal", unit, answer.status, answer.output_id, answer.fuel, nonce)


def settle_call(unit: bytes) -> bytes:
    """End a case that is over, and return or burn the rest of its deposit."""
    return Court.encode("settle", unit)


def claim_call(cases: Sequence[int]) -> bytes:
    """Withdraw the sender's jury fees of up to `CLAIM_CASES_MAX` cases, and its failed transfers."""
    return Court.encode("claim", list(cases))


def convict_call(receipt: Receipt, signature: bytes) -> bytes:
    """Penalise the miner of a receipt that contradicts the jury, and pay the requester and the asker."""
    return Court.encode("convict", receipt.encode(), signature)


def collect_call(job: int, k: int) -> bytes:
    """Take the outstanding refund of a convicted assignment."""
    return Court.encode("collect", job, k)
