"""Sends ``register``, ``update`` and ``unbond``, which the registry refuses late in an epoch (protocol 5.1).

The revert reason tells when to wait, so this works with and without the fork ``wages``, and on a development
chain whose clock differs from this machine's.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError, TransactionResult
from noria.bindings.court.views import read_court_rules
from noria.bindings.miner_list import find_lapsed_miner
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.primitives.keys import PrivateKey

LAST_QUARTER: Final = "MinerRegistry: not in the last quarter of an epoch"
ONCE_AN_EPOCH: Final = "MinerRegistry: one change per epoch"
"""The registry's revert reasons for a change that the next epoch accepts."""
FULL: Final = "MinerRegistry: as many miners as there may be"
"""The registry's revert reason if it has no free place."""
WHY_CLOSED: Final = "the miner registry accepts no change in the last quarter of an epoch"
REVERTS_MAX: Final = 3
"""Most transactions to repeat because they reached their block too late."""
FREED_MAX: Final = 3
"""Most places to free for one registration. Another account may take each of them first."""
POLL_SECONDS: Final = 1.0
"""Longest wait for a block. A development chain reaches the next epoch without one."""
BLOCK_SECONDS: Final = 120.0
"""Longest wait for the next epoch's first block."""


class RegistryClosed(ChainAccessError):
    """The chain did not reach the next epoch in time."""

    is_final = True


async def send_change(
    access: ChainAccess,
    key: PrivateKey,
    data: bytes,
    *,
    value: int = 0,
    epoch_seconds: int,
    say: Callable[[str], None],
    before_signing: Callable[[int], Awaitable[None]] | None = None,
) -> TransactionResult:
    """Send a call to the miner registry. In the last quarter of an epoch, wait for the next epoch.

    If the registry is full, first free the place of a miner whose bond has lapsed.

    Parameters
    ----------
    value
        Wei to send with the call.
    epoch_seconds
        The length of the chain's epochs.
    say
        Receives one line for the user if the call must wait.
    before_signing
        See `TransactionSender`.

    Raises
    ------
    RegistryClosed
        If the wait exceeds a quarter of an epoch and `BLOCK_SECONDS`.
    ChainAccessError
        As `TransactionSender.send_call`.
    """
    loop = asyncio.get_running_loop()
    sender = TransactionSender(access, key, before_signing=before_signing)
    quarter_seconds = -(-epoch_seconds // 4)
    deadline: float | None = None
    reverts = freed = 0
    while True:
        try:
            return await sender.send_call(MINER_REGISTRY, data, value)
        except TransactionReverted:
            # It may have slipped into the last quarter. The next estimate shows any other reason.
            reverts = reverts + 1
            deadline = None
            if reverts > REVERTS_MAX:
                raise
        except CallReverted as error:
            if error.reason == FULL and freed < FREED_MAX and await _free_place(access, sender):
                freed += 1
                continue
            if error.reason != LAST_QUARTER:
                raise
            if deadline is None:
                deadline = loop.time() + quarter_seconds + BLOCK_SECONDS
                say(f"{WHY_CLOSED}: waiting up to about {quarter_seconds:,} s for the next epoch")
            elif loop.time() > deadline:
                raise RegistryClosed(
                    f"{WHY_CLOSED}, and the node has no block of the next epoch: check that it is in sync and"
                    " that the chain makes blocks"
                ) from error
            await access.wait_head((await access.head()).number, POLL_SECONDS)


async def _free_place(access: ChainAccess, sender: TransactionSender) -> bool:
    """Pay out a miner whose bond has lapsed, and return whether there was one."""
    # On a chain without a court, only an empty bond can lapse.
    rules = await read_court_rules(access)
    miner = await find_lapsed_miner(access, 1 if rules is None else rules.bond_min)
    if miner is not None:
        await sender.send_call(MINER_REGISTRY, MinerRegistry.encode("withdraw", miner))
    return miner is not None
