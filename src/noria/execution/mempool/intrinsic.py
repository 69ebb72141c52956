"""Intrinsic gas: the gas that a transaction pays before any code runs.

The engine checks it again during execution. The mempool checks it so that the sender gets the error at once.
"""

from __future__ import annotations

from noria._core import InvalidEncoding, Transaction, rlp_decode
from noria.execution.mempool.rejections import RejectedTransaction

TRANSACTION_GAS = 21_000
CREATION_GAS = 32_000
INIT_CODE_WORD_GAS = 2
"""EIP-3860, per 32 bytes."""
INIT_CODE_MAX = 49_152
"""Maximum size of init code in bytes (EIP-3860)."""
TOKEN_GAS = 4
"""Per calldata token: a zero byte is one token, any other four (EIP-2028, EIP-7623)."""
TOKEN_FLOOR_GAS = 10
"""Minimum gas per calldata token (EIP-7623)."""
ACCESS_ADDRESS_GAS = 2_400
ACCESS_KEY_GAS = 1_900
AUTHORIZATION_GAS = 25_000

# Upper bounds on intrinsic gas by transaction type, assuming that every byte encodes the costliest item.
_CREATION_MARGIN = TRANSACTION_GAS + CREATION_GAS + INIT_CODE_WORD_GAS
_GAS_PER_BYTE_MAX = {0: 41, 1: 120, 2: 120, 4: 300}


def check_intrinsic_gas(
    transaction: Transaction, *, gas_limit: int, size: int, floor: bool, init_code_bytes: int = INIT_CODE_MAX
) -> None:
    """Check that the gas limit covers the intrinsic gas.

    Parameters
    ----------
    transaction
        A decoded transaction.
    gas_limit, size
        Its gas limit and its encoded size in bytes (the caller has read them already).
    floor
        Whether the calldata floor of EIP-7623 applies (Prague and later).
    init_code_bytes
        Maximum size of init code.

    Raises
    ------
    RejectedTransaction
        ``"intrinsic-gas"`` or ``"init-code-size"``.
    """
    kind = transaction.type
    creates = transaction.to is None
    if gas_limit >= _CREATION_MARGIN + _GAS_PER_BYTE_MAX.get(kind, 300) * size and not (
        creates and size > init_code_bytes
    ):
        return
    data, addresses, keys, authorizations = _variable_parts(transaction.raw, kind)
    if creates and len(data) > init_code_bytes:
        raise RejectedTransaction(
            "init-code-size", f"max initcode size exceeded: code size {len(data)}, limit {init_code_bytes}"
        )
    needed, at_least = _intrinsic_and_floor(data, addresses, keys, authorizations, creates=creates)
    if gas_limit < needed:
        raise RejectedTransaction(
            "intrinsic-gas", f"intrinsic gas too low: gas {gas_limit}, minimum needed {needed}"
        )
    if floor and gas_limit < at_least:
        raise RejectedTransaction(
            "intrinsic-gas",
            f"insufficient gas for floor data gas cost: gas {gas_limit}, minimum needed {at_least}",
        )


def least_gas_used(transaction: Transaction) -> int:
    """Return the least gas that a transaction pays for, whatever its code does (Prague and later)."""
    parts = _variable_parts(transaction.raw, transaction.type)
    intrinsic, floor = _intrinsic_and_floor(*parts, creates=transaction.to is None)
    # Refunds return at most a fifth (EIP-3529), and never undercut the floor.
    return max(intrinsic * 4 // 5, floor)


def _intrinsic_and_floor(
    data: bytes, addresses: int, keys: int, authorizations: int, *, creates: bool
) -> tuple[int, int]:
    tokens = 4 * len(data) - 3 * data.count(0)
    gas = TRANSACTION_GAS + TOKEN_GAS * tokens
    gas += ACCESS_ADDRESS_GAS * addresses + ACCESS_KEY_GAS * keys + AUTHORIZATION_GAS * authorizations
    if creates:
        gas += CREATION_GAS + INIT_CODE_WORD_GAS * ((len(data) + 31) // 32)
    return gas, TRANSACTION_GAS + TOKEN_FLOOR_GAS * tokens


def _variable_parts(raw: bytes, kind: int) -> tuple[bytes, int, int, int]:
    """Return the calldata and the numbers of access-list addresses, storage keys and authorisations."""
    try:
        fields = rlp_decode(raw if kind == 0 else raw[1:])
    except InvalidEncoding as error:
        raise RejectedTransaction("encoding", f"invalid transaction encoding: {error}") from error
    if kind == 0:
        return fields[5], 0, 0, 0
    # EIP-2930 fields: chain, nonce, price, gas, to, value, data, access list. EIP-1559 and EIP-7702 have two
    # prices, and EIP-7702 appends the authorisation list.
    at = 6 if kind == 1 else 7
    access = fields[at + 1]
    keys = sum(len(item[1]) for item in access)
    return fields[at], len(access), keys, len(fields[at + 2]) if kind == 4 else 0
