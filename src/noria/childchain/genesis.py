"""The chain id and the genesis of a child."""

from __future__ import annotations

import json
from typing import Final

from noria._core import Transaction, child_specification
from noria.execution.contract import ChildPortal, Contract, Gateway
from noria.execution.dev.contracts import well_known_contracts
from noria.execution.system_contracts import (
    BURNED,
    DATA_MARKET,
    GATEWAY,
    HOSTING,
    KEEPERS,
    MEMBERS,
    PORTAL,
    PORTAL_TOKEN,
    artifact,
)
from noria.primitives.hexes import format_data
from noria.primitives.types import Address, Hash32

FIRST_GENESIS: Final = Hash32(
    bytes.fromhex("5d372608d186755c980194f3cffb37c1dcf131fdc79041b9943fd17abb1b2209")
)
"""The hash of block 0 of a child from ``create()``."""
GUARDED_GENESIS: Final = Hash32(
    bytes.fromhex("9e267d608e791557e7652add2a7b348406ac724cbd748404a1a09a48c4cd4229")
)
"""The same for ``create(rate)``. Its state also has ``WrongChain`` at each of `MAIN_CONTRACTS`."""
PORTAL_GENESIS: Final = Hash32(
    bytes.fromhex("e025f87a10b65239b303b9e5e91b98e5040607aff671debf9f56d612760e5db9")
)
"""The same for ``create(rate, true)``. It adds `Portal`, its tokens' code, the ``CREATE2`` deployer,
Multicall3, and ``WrongChain`` at the address of ``Members``."""
KEPT_GENESIS: Final = Hash32(
    bytes.fromhex("82ae994b24ff8ceea8fffdca169068912cf4a00c2906793c10061c32e0d2ac6a")
)
"""The same for ``create_kept``. It adds ``WrongChain`` for ``DataMarket``, ``Hosting`` and ``Keepers``.
Releases that know no keepers refuse this genesis, and so cannot take a kept child for an ordinary one."""
MAIN_CONTRACTS: Final = frozenset(Address(BURNED[:-1] + bytes([n])) for n in range(1, 15)) - {GATEWAY}
"""The addresses of the main chain's contracts. This set is part of a genesis, and must never change."""

_WITH_PORTAL: Final = (PORTAL_GENESIS, KEPT_GENESIS)
_IDS_PER_PARENT: Final = 2**24
_PARENT_IDS: Final = 2**28 - 2
"""Larger ids of parents wrap around, because wallets refuse chain ids near 2^52."""
_LIKELY_NUMBERS: Final = range(1_000)
"""Such a target means a child even if it equals the main chain's id, as 1 does on a fork of Ethereum."""


def child_chain_id(parent_chain_id: int, child: int) -> int:
    """Return the chain id of the child with this number, or raise `ValueError` if it can have none."""
    if not 0 < child < _IDS_PER_PARENT:
        raise ValueError(f"{child} is not a child's number: use 1 to {_IDS_PER_PARENT - 1}")
    return ((parent_chain_id - 1) % _PARENT_IDS + 1) * _IDS_PER_PARENT + child


def child_engine_json(chain_id: int, genesis: Hash32 = FIRST_GENESIS) -> bytes:
    """Return the specification with which `noria._core.Engine` is the child with this chain id.

    Raises `ValueError` if this version does not know the `genesis`.
    """
    first = child_specification(chain_id, artifact("Gateway").code)
    if genesis == FIRST_GENESIS:
        return first
    if genesis not in (GUARDED_GENESIS, *_WITH_PORTAL):
        raise ValueError(f"the child starts at the unknown genesis 0x{genesis.hex()}: update Noria")
    specification = json.loads(first)
    guard = artifact("WrongChain").code
    codes = dict.fromkeys(sorted(MAIN_CONTRACTS), guard)
    if genesis in _WITH_PORTAL:
        codes |= {PORTAL: artifact("ChildPortal").code, PORTAL_TOKEN: artifact("PortalToken").code}
        codes |= {MEMBERS: guard, **well_known_contracts()}
    if genesis == KEPT_GENESIS:
        codes |= dict.fromkeys((DATA_MARKET, HOSTING, KEEPERS), guard)
    for address, code in codes.items():
        specification["alloc"][format_data(address)] = {"nonce": "0x1", "code": format_data(code)}
    return json.dumps(specification).encode()


def wrong_chain_problem(to: bytes | None, value: int, genesis: bytes = FIRST_GENESIS) -> str | None:
    """Return why a child's transaction would lose its money. An older genesis cannot make it revert."""
    if value and to == PORTAL and genesis not in _WITH_PORTAL:
        return (
            "this child has no Portal, and nobody can spend money at its address: use a child that was "
            "started with the fork applications"
        )
    if not value or (to not in MAIN_CONTRACTS and to not in (MEMBERS, DATA_MARKET, HOSTING, KEEPERS)):
        return None
    return (
        f"{format_data(to)} is a contract of the main chain, and nobody can spend money there on a child: "
        "send the transaction on the main chain"
    )


def wrong_target_problem(transaction: Transaction) -> str | None:
    """Return why a child's direct call of ``send`` would go astray. The frozen contracts accept chain ids."""
    if transaction.to == GATEWAY:
        target = gateway_target(transaction)
        # The hub pays an unknown target on the main chain, so that chain's id has the intended effect.
        is_wrong = target >= _IDS_PER_PARENT and not _is_parent_id(target, transaction)
    elif transaction.to == PORTAL:
        target = _send_target(ChildPortal, transaction)
        is_wrong = target not in _LIKELY_NUMBERS and _is_parent_id(target, transaction)
    else:
        return None
    if not is_wrong:
        return None
    return (
        f"the target {target} is a chain id: use 0 for the main chain, or a child's number, which "
        "`noria child list` shows"
    )


def gateway_target(transaction: Transaction) -> int:
    """Return the target of a direct call of `Gateway`'s ``send``, or 0 for any other transaction."""
    return _send_target(Gateway, transaction) if transaction.to == GATEWAY else 0


def _send_target(contract: Contract, transaction: Transaction) -> int:
    """Return the first argument of a call of ``send``, or 0 for another call."""
    data = bytes.fromhex(json.loads(transaction.to_json())["input"].removeprefix("0x"))
    arguments = contract.decode_call("send", data)
    return 0 if arguments is None else int(arguments[0])


def _is_parent_id(target: int, transaction: Transaction) -> bool:
    return child_chain_id(target, 1) // _IDS_PER_PARENT == (transaction.chain_id or 0) // _IDS_PER_PARENT
