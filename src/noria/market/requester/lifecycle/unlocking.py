"""Share a wallet among programs: take turns, and close lingering jobs if a payment needs their money.

A refused transaction is never signed again, because a node could include both versions. So the money must be
free before the signature. While a job lingers, an account's payments therefore take turns, and each waits for
the blocks of the earlier ones before it reads the balance.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from typing import Final

from noria.bindings.access import AccountAccess, ChainAccessError
from noria.bindings.market.job_on_chain import refund_seconds
from noria.bindings.sending import TransactionSender, confirmation_wait_seconds
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal, JournalError, StoredJob, journal_path
from noria.market.requester.lifecycle.ending import end_stored_job
from noria.market.requester.status import rough_duration
from noria.primitives.disk.file_lock import release_lock, try_lock
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address
from noria.primitives.voice import LOGGER

CLOSE_BLOCKS_MAX: Final = 64
"""Local networks and groups refund within this many blocks. Elsewhere, a payment cannot wait for a refund."""
PENDING_SECONDS: Final = 30.0
"""Time for an account's pending transactions to reach a block."""
REFUND_SECONDS: Final = 60.0
"""Time for closing jobs and receiving their refunds."""
BLOCK_SECONDS: Final = 5.0
TURN_SECONDS: Final = 120.0
"""Dozens of openings fit in this time. A program that has waited for so long goes on without its turn."""
TURN_POLL_SECONDS: Final = 0.05


def lingered_jobs(account: Address) -> list[StoredJob]:
    """Return `JobJournal.lingered`; nothing if the user's journal is missing or damaged."""
    with suppress(JournalError, OSError):
        if journal_path().exists():
            with closing(JobJournal()) as journal:
                return journal.lingered(account)
    return []


@asynccontextmanager
async def unlocking(
    access: AccountAccess, parameters: Mapping[str, int], key: PrivateKey, needed: float
) -> AsyncIterator[None]:
    """Implement `UnlockingAccess` for a chain with these `parameters`.

    A failure is only logged: the payment that follows reports what it lacks.
    """
    if not locking_jobs(access, key.address):
        yield
        return
    limit_seconds = PENDING_SECONDS + REFUND_SECONDS + 3 * confirmation_wait_seconds(access)
    async with _turn(key.address.hex(), limit_seconds):
        try:
            async with asyncio.timeout(limit_seconds):
                await _free(access, parameters, key, needed)
        except (ChainAccessError, JournalError, TimeoutError) as error:
            reason = str(error) or "no refund came in time"
            LOGGER.warning("a lingering job still locks its budget: %s", reason)
        yield


@asynccontextmanager
async def wallet_turn(
    access: AccountAccess, account: Address, gives_up: Callable[[], bool] = bool
) -> AsyncIterator[None]:
    """Keep the wallet's other programs on this machine from counting on the money that this one locks.

    Stay inside from reading the balance until the payment's block. The wait ends early if `gives_up`.
    """
    async with _turn(f"{account.hex()}.{access.genesis_root[:8].hex()}", TURN_SECONDS, gives_up):
        # The last holder may have died before its block, or have seen that block before this process.
        if not gives_up() and (sent := await access.nonce(account)) > await access.mined_nonce(account):
            await let_payments_pass(access, account, sent)
        yield


async def let_payments_pass(access: AccountAccess, account: Address, below_nonce: float = math.inf) -> None:
    """Wait a limited time while an account has pending transactions with nonces below `below_nonce`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(PENDING_SECONDS + confirmation_wait_seconds(access)):
            while True:
                block = (await access.head()).number
                sent = min(await access.nonce(account), below_nonce)
                if sent <= await access.mined_nonce(account):
                    return
                await access.wait_head(block, BLOCK_SECONDS)


def locking_jobs(access: AccountAccess, account: Address) -> list[StoredJob]:
    """Return the account's `lingered_jobs` on this chain."""
    return [each for each in lingered_jobs(account) if each.chain == access.genesis_root]


@asynccontextmanager
async def _turn(name: str, limit_seconds: float, gives_up: Callable[[], bool] = bool) -> AsyncIterator[None]:
    """Exclude the others with this name in all processes. The wait for a stuck one has a limit."""
    journal = journal_path()
    path = journal.with_name(f"{journal.name}.{name}.lock")
    with ExitStack() as stack:
        with suppress(OSError):
            file = stack.enter_context(path.open("a"))
            try:
                async with asyncio.timeout(limit_seconds):
                    while not (try_lock(file) or gives_up()):
                        await asyncio.sleep(TURN_POLL_SECONDS)
            except TimeoutError:
                # The holder is suspended, or is the forked child of a dead program. Later programs lock a new
                # file, so that they need not wait as well.
                path.unlink()
            stack.callback(release_lock, file)
        yield


async def _free(access: AccountAccess, parameters: Mapping[str, int], key: PrivateKey, needed: float) -> None:
    # Transactions without an amount take no turn, so a busy node may always have one pending.
    next_nonce = await access.nonce(key.address)
    await let_payments_pass(access, key.address, next_nonce)
    if await access.balance(key.address) >= needed:
        return
    chain = JobContract(access, TransactionSender(access, key))
    with closing(JobJournal()) as journal:
        jobs = locking_jobs(access, key.address)
        left = [replace(each, is_alive=False) for each in jobs if journal.release(each.id)]
        while left:
            block = (await access.head()).number
            for stored in list(left):
                state, _, number = await end_stored_job(access, chain, stored)
                journal.set_state(stored.id, state, number)
                if state != "closing" or number is None:
                    left.remove(stored)
            if left and parameters.get("close_blocks", 0) > CLOSE_BLOCKS_MAX:
                when = rough_duration(refund_seconds(parameters))
                number = left[0].number
                LOGGER.warning("the lingering job %s is closed, and refunds within about %s", number, when)
                return
            if left:
                await access.wait_head(block, BLOCK_SECONDS)
