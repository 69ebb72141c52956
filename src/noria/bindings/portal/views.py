"""Readers of `Portal` at a chain's head.

All raise `NoPortal` on a chain without it, and another `ChainAccessError` if the chain is unavailable or its
answer does not decode.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError
from noria.bindings.views import UndecodableReturnData, read_view
from noria.execution.contract import ChildPortal, Contract, Portal
from noria.primitives.types import Address, Hash32, Wei


class NoPortal(ChainAccessError):
    """The chain has no `Portal`."""

    is_final = True


class LetterState(IntEnum):
    """How far a letter is on one chain. The main chain does not track what ``send`` posts to a child."""

    UNKNOWN = 0
    WAITING = 1
    """It has arrived, and nobody has tried it."""
    FAILED = 2
    DONE = 3
    """It was delivered, or forwarded."""


@dataclass(frozen=True, slots=True)
class LetterStatus:
    """A letter's state, and the reward for its first ``deliver``."""

    state: LetterState
    reward: Wei


@dataclass(frozen=True, slots=True)
class OpenRequest:
    """A child's request that has neither got its answer nor expired."""

    requester: Address
    callback_gas: int
    time: int
    refund_to: Address
    budget: Wei


@dataclass(frozen=True, slots=True)
class Relay:
    """The number that a child's request has in `OracleHub`, and the account that paid for it."""

    hub_id: int
    courier: Address


async def read_status(access: ChainAccess, source: int, letter_hash: Hash32) -> LetterStatus:
    """Return the status of a letter that names the chain `source`."""
    state, reward = await _read(access, "status", source, letter_hash)
    if state > max(LetterState):
        raise UndecodableReturnData(f"the node sent the invalid state {state} of a letter: use another node")
    return LetterStatus(LetterState(state), reward)


async def read_owed(access: ChainAccess, who: Address) -> Wei:
    """Return the payments that an account has refused."""
    return Wei(await _read(access, "owed", who))


async def read_local_token(access: ChainAccess, main_token: Address) -> Address:
    """Return a main-chain token's address on this chain. A child has no code there until it gets some."""
    return Address(await _read(access, "localToken", main_token))


async def read_relay(main: ChainAccess, id: Hash32) -> Relay | None:
    """Return who relayed a child's request, or None if nobody has."""
    found = Relay(*await _read(main, "relayed", id))
    return found if found.hub_id else None


async def read_locked(main: ChainAccess, child: int, token: Address) -> int:
    """Return the amount of a token that the main chain holds for a child."""
    return int(await _read(main, "locked", child, token))


async def read_quote(main: ChainAccess, child: int, size: int, base_fee: int) -> Wei:
    """Return enough value for any letter with `size` bytes of message. Needs the fork ``repairs``."""
    return Wei(await _read(main, "quote", child, size, base_fee))


async def read_ask_quote(main: ChainAccess, source: Hash32, callback_gas: int, base_fee: int) -> Wei:
    """Return the exact price of ``ask`` on the main chain. Needs the fork ``repairs``."""
    return Wei(await _read(main, "quoteAsk", source, callback_gas, base_fee))


async def has_repairs(main: ChainAccess, child: int) -> bool:
    """Return whether the main chain has the fork ``repairs``. `child` must be one that has `Portal`."""
    try:
        await read_quote(main, child, 0, 0)
    except CallReverted:
        return False
    return True


async def read_request(child: ChainAccess, id: Hash32) -> OpenRequest | None:
    """Return a child's request, or None if it is not open."""
    found = OpenRequest(*await _read(child, "request", id, of=ChildPortal))
    return found if any(found.requester) or found.time else None


async def read_main_token(child: ChainAccess, token: Address) -> Address | None:
    """Return the main-chain token behind a child's token, or None if `Portal` did not create it."""
    found = await _read(child, "main_token", token, of=ChildPortal)
    return Address(found) if any(found) else None


async def _read(access: ChainAccess, view: str, *arguments: object, of: Contract = Portal) -> Any:
    return await read_view(access, of, view, *arguments, missing=_missing)


def _missing(chain_id: int) -> NoPortal:
    return NoPortal(
        f"chain {chain_id} has no Portal: use a main chain with the fork applications,"
        " or a child that was started after it"
    )
