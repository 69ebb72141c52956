"""A single transaction: its gas limit, its fees and its signature."""

from __future__ import annotations

import re
from typing import Final

from noria.bindings.access import TransactionRefused
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

DYNAMIC_FEE_TYPE: Final = b"\x02"
GAS_MARGIN_PERCENT: Final = 25
GAS_MARGIN: Final = 20_000
"""Margins on a gas estimate: at inclusion, a call may touch one more storage word or miner."""
GAS_CAP: Final = 2**24
"""The margins never raise a gas limit above the maximum of EIP-7825."""
BUMP_PERCENT: Final = 13
"""Fee increase of a replacement transaction. Mempools require 10 %."""
QUEUED_COST: Final = re.compile(r"insufficient funds.*queued cost ([0-9]{1,78})")
NEEDED_TIP: Final = re.compile(r"(?:it needs a tip of|this chain needs) (\d{1,30}) ")


def with_margin(estimate: int, data: bytes) -> int:
    """Return the gas limit for a transaction: its estimate plus the safety margins."""
    gas = estimate + estimate * GAS_MARGIN_PERCENT // 100 + (GAS_MARGIN if data else 0)
    return min(gas, GAS_CAP) if estimate <= GAS_CAP else gas


def sign_transaction(
    key: PrivateKey,
    *,
    chain_id: int,
    nonce: int,
    tip: int,
    fee: int,
    gas: int,
    to: Address,
    value: int,
    data: bytes,
) -> bytes:
    """Return a signed EIP-1559 transaction. `tip` and the maximum `fee` are in wei per gas."""
    numbers = map(rlp.integer_to_bytes, (chain_id, nonce, tip, fee, gas))
    fields: list[rlp.RlpItem] = [*numbers, to, rlp.integer_to_bytes(value), data, []]
    signature = key.sign(keccak256(DYNAMIC_FEE_TYPE + rlp.encode(fields)))
    r, s = (rlp.integer_to_bytes(int.from_bytes(part, "big")) for part in (signature[:32], signature[32:64]))
    return DYNAMIC_FEE_TYPE + rlp.encode([*fields, rlp.integer_to_bytes(signature[64]), r, s])


def bumped(amount: int) -> int:
    """Return a fee that is high enough to replace this one."""
    return amount + amount * BUMP_PERCENT // 100 + 1


def queued_cost(refusal: TransactionRefused) -> int:
    """Return the wei that the account's waiting transactions tie up, if that is the reason for a refusal."""
    found = QUEUED_COST.search(str(refusal))
    return 0 if found is None else int(found[1])


def needed_tip(refusal: TransactionRefused) -> int | None:
    """Return a tip that satisfies the operator of a child, or None if the refusal names none.

    Only the text carries the number, because a follower passes on nothing else. A margin covers a moving
    price, and the bytes that a higher tip adds.
    """
    found = NEEDED_TIP.search(str(refusal))
    return None if found is None else bumped(int(found[1]))
