"""A driver's money: how much it gets, how that reaches its account, and how the rest returns.

Every step can be repeated after a crash. The wallet pays into the account at most twice, the purse and a loan
for gas. Each payment has one nonce, which the record holds before anything is sent, so neither can happen a
second time. The host has the account's key too, so nothing here relies on what the account has or does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal, TypeAlias

from noria.account.jobs.search import AccountJobs, find_jobs
from noria.account.wallet import TRANSFER_GAS
from noria.bindings.access import AccountAccess, ChainAccess, InsufficientFunds, TransactionRefused
from noria.bindings.market.job_on_chain import read_same_job
from noria.bindings.market.job_search import search_job
from noria.bindings.market.values import Job, JobState
from noria.bindings.market.views import read_eligible_price, read_floor_price
from noria.bindings.members import read_members
from noria.bindings.sending import (
    CLOSING_GAS_WEI,
    HEAD_SECONDS,
    SEND_SECONDS,
    TransactionOverdue,
    TransactionSender,
    confirmation_wait_seconds,
)
from noria.bindings.transactions import sign_transaction
from noria.jail.driver.terms import OUTER_GRACE_SECONDS, ScriptRecord, driver_name
from noria.jail.protocol.calls import DEFAULT_SECONDS, FUEL_PER_CORE_SECOND
from noria.market.requester.job_contract import PRICE_FACTOR, JobContract
from noria.market.requester.lifecycle.ending import end_job
from noria.native.driver.account import driver_key, make_grant
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address

SPARE_FACTOR: Final = 2
"""A purse covers this many times its work, because a cap cannot move from an idle miner to a busy one."""
OWN_ALLOWANCE: Final = 25 * 10**6 * NOR
"""A member that pays for itself counts as having a usual invitation. Otherwise a host could claim enough
cores to get that member's whole fund as its purse."""
SEARCH_SECONDS: Final = 60.0
"""Time for reading the chain's jobs. The next search continues where this one stops."""
ENDINGS_MAX: Final = 16
"""Most jobs that one round ends. Each takes a block, and a dishonest host can open any number."""
RECOVERED_MAX: Final = 2_000
"""How many of a wallet's ended jobs are examined for a forgotten purse."""

Save: TypeAlias = Callable[[ScriptRecord], None]
"""Writes a record durably, or raises an error."""


class PurseError(Error):
    """A purse cannot be filled or settled; the message gives the remedy."""


class _NonceTaken(Exception):
    """A payment would get another nonce than its own."""


@dataclass(frozen=True, slots=True)
class Settled:
    """The outcome of one call of `settle`.

    Attributes
    ----------
    locked
        The wei that are still in the driver's account, in its jobs or in the outer job.
    is_final
        Whether nothing is left, in blocks that cannot be undone. Until then, `settle` must be repeated.
    was_filled
        Whether the purse has ever arrived in the driver's account.
    """

    locked: int
    is_final: bool
    was_filled: bool = True


async def default_purse(
    access: ChainAccess, wallet: PrivateKey, cores: int, seconds: int, allowance: int | None = 0
) -> int:
    """Return the wei that keep `cores` busy for `seconds`, but at most half of what the wallet can get.

    `allowance` is what the invitation can still pay, or None without a limit. An allowance never refills, and
    the host can take the purse, so one script must not get it all.
    """
    floor = await read_floor_price(access)
    asks = [await read_eligible_price(access, miner) for miner in await read_members(access) or ()]
    # By default, no job hires a dearer miner.
    price = max([floor, *(ask for ask in asks if ask is not None and ask <= PRICE_FACTOR * floor)])
    # A call reserves money for its own time limit, however soon the script must end.
    wanted = SPARE_FACTOR * cores * max(seconds, DEFAULT_SECONDS) * FUEL_PER_CORE_SECOND * price
    obtainable = OWN_ALLOWANCE if allowance is None else allowance
    return min(wanted, (await access.balance(wallet.address) + obtainable) // 2)


async def fill_purse(access: AccountAccess, wallet: PrivateKey, record: ScriptRecord, save: Save) -> None:
    """Move the budget from the wallet to the driver's account, at most once, and wait for its block.

    Raises
    ------
    PurseError
        If the purse has not arrived, and another transaction of the wallet has its nonce.
    ChainAccessError
        If the wallet lacks the money, or the chain is unavailable. The call can be repeated.
    """
    account = _key_of(access, wallet, record).address
    if await _pay_once(access, wallet, record, save, "purse_nonce", record.budget):
        return
    deadline = _deadline(max(SEND_SECONDS, confirmation_wait_seconds(access)))
    assert record.purse_nonce is not None
    while await access.mined_nonce(wallet.address) <= record.purse_nonce:
        if not await _next_block(access, deadline):
            raise TransactionOverdue("the transfer of the purse is in no block yet: try again later")
    if not await _was_used(access, account):
        raise PurseError(
            "another transaction of the wallet has replaced the transfer of the purse, so the money is still "
            "in the wallet: cancel the job, and submit the script again"
        )


async def settle(
    access: AccountAccess, wallet: PrivateKey, record: ScriptRecord, save: Save, *, wait_seconds: float = 0
) -> Settled:
    """End a driver's jobs, and move what is left to the wallet. It needs neither the host nor membership.

    This also ends a driver that still runs. It waits up to `wait_seconds` for the refunds of closed jobs, but
    not for finality. It saves the record with `returned`, and once all is final with `is_settled`.

    Raises
    ------
    PurseError, ChainAccessError
        If the record belongs to another wallet or network, or the chain is unavailable.
    """
    settlement = _Settlement(access, wallet, _key_of(access, wallet, record), record, save)
    deadline = _deadline(wait_seconds)
    while await settlement.advance() and await _next_block(access, deadline):
        pass
    settled = await settlement.outcome()
    mined = await access.mined_nonce(Address(record.grant.account))
    record.returned = sum(wei for nonce, wei in record.sweeps.items() if nonce < mined)
    record.is_settled = settled.is_final
    if settled.is_final and not settled.was_filled:
        record.purse_nonce = None  # Another transaction has it.
    save(record)
    return settled


async def lost_records(
    access: AccountAccess, wallet: PrivateKey, known: Container[str]
) -> list[ScriptRecord]:
    """Rebuild from the chain the records of the wallet's drivers that hold money and are not `known`.

    Such a driver may still run. Its record has no project and no budget.
    """
    genesis = access.genesis_root
    records = []
    for found in (await _all_jobs(access, wallet.address, ended=RECOVERED_MAX)).jobs:
        job = found.job
        if driver_name(job.session_key) in known or not (job.deadline and found.assignments):
            continue
        account = driver_key(wallet, genesis, job.session_key).address
        if await access.balance(account) or (await _all_jobs(access, account, job.opened_block)).jobs:
            host = found.assignments[0].miner
            until = max(0, job.deadline - OUTER_GRACE_SECONDS)
            grant = make_grant(wallet, genesis, host, job.session_key, job.opened_block, until)
            records.append(
                ScriptRecord(
                    genesis=genesis,
                    host=host,
                    session=job.session_key,
                    grant=grant,
                    job=job.number,
                    project="",
                    budget=0,
                )
            )
    return records


@dataclass(slots=True)
class _Settlement:
    """The steps that bring one purse home. The chain and the record hold all their state."""

    access: AccountAccess
    wallet: PrivateKey
    key: PrivateKey
    record: ScriptRecord
    save: Save

    async def advance(self) -> bool:
        """Send what is due, and return whether a later block will allow more."""
        # The outer job comes first. Its closing ends the grant, and so the calls that the purse pays.
        is_waiting = await self._end_outer_job()
        found = await self._drivers_jobs()
        jobs = sorted(found.jobs, key=lambda each: (each.job.state is JobState.CLOSING, -each.locked))
        try:
            states = [await _end(self.access, self.key, each.job) for each in jobs[:ENDINGS_MAX]]
        except InsufficientFunds:
            is_lent = found.locked > CLOSING_GAS_WEI and await self._lend()
            return await self.advance() if is_lent else is_waiting
        await self._use_up_nonce()
        # The account needs its gas until the last refund.
        if found.unread or len(jobs) > ENDINGS_MAX or "closing" in states:
            return True
        return not await self._sweep() or is_waiting

    async def outcome(self) -> Settled:
        """Read what is left. The final nonces are read first, so that all later readings include them."""
        access = self.access
        account = self.key.address
        final_block = await access.finalised_number()
        wallets_final = await access.final_nonce(self.wallet.address)
        accounts_final = await access.final_nonce(account)
        found = await self._drivers_jobs()
        balance = await access.balance(account)
        locked = found.locked + (balance if balance > TRANSFER_GAS * await self._fee() else 0)
        if (outer := await self._outer_job()) is None:
            # Its opening may be among the wallet's waiting transactions.
            is_closed = wallets_final >= await access.nonce(self.wallet.address)
        else:
            is_closed = outer.state is JobState.ENDED and outer.closing_block <= final_block
            locked += (await read_same_job(access, outer)).locked
        # The sweep follows all refunds, so they are final if all transactions of the account are.
        is_quiet = accounts_final >= await access.nonce(account)
        is_paid = all(nonce < wallets_final for nonce in self._payment_nonces())
        is_empty = not (locked or found.jobs or found.unread)
        is_final = is_empty and is_closed and is_quiet and is_paid
        return Settled(locked, is_final, await _was_used(access, account))

    async def _outer_job(self) -> Job | None:
        record = self.record
        session = Address(record.session)
        block = record.grant.since_block
        return await search_job(self.access, self.wallet.address, session, number=record.job, block=block)

    async def _drivers_jobs(self) -> AccountJobs:
        """Find the account's jobs. The purse follows the outer job's opening on every branch, and so do they.

        The grant's block is no such bound, because a group can replay all of them on a shorter branch.
        """
        outer = await self._outer_job()
        return await _all_jobs(self.access, self.key.address, 0 if outer is None else outer.opened_block)

    async def _end_outer_job(self) -> bool:
        """Close or refund the outer job, and return whether it is not over yet."""
        if (job := await self._outer_job()) is None:
            return False
        try:
            return await _end(self.access, self.wallet, job) == "closing"
        except InsufficientFunds:
            return True  # The sweep brings the gas.

    async def _lend(self) -> bool:
        """Lend the account the gas for closing its jobs. Only once, because the host can take it."""
        with suppress(InsufficientFunds):
            return await _pay_once(
                self.access, self.wallet, self.record, self.save, "loan_nonce", CLOSING_GAS_WEI
            )
        return False

    def _payment_nonces(self) -> list[int]:
        return [each for each in (self.record.purse_nonce, self.record.loan_nonce) if each is not None]

    async def _use_up_nonce(self) -> None:
        """Rule out a payment that a crash has interrupted. A node may hold it, and include it much later."""
        if (nonce := await self.access.nonce(self.wallet.address)) in self._payment_nonces():
            with suppress(InsufficientFunds):
                await _transfer(self.access, self.wallet, self.wallet.address, 0, lambda own: own == nonce)

    async def _fee(self) -> int:
        """Return a price of gas that leaves room for a rise of the base fee."""
        return 2 * (await self.access.head()).base_fee + await self.access.tip()

    async def _sweep(self) -> bool:
        """Move the whole balance to the wallet, and return False if that must be tried again."""
        access = self.access
        account = self.key.address
        # With this nonce, a repeated sweep replaces one that waits, and never queues behind it.
        nonce = await access.mined_nonce(account)
        fee = await self._fee()
        value = await access.balance(account) - TRANSFER_GAS * fee
        if value <= 0:
            return True
        # A tip as high as the limit makes the fee exact, so that nothing stays behind.
        raw = sign_transaction(
            self.key,
            chain_id=access.chain_id,
            nonce=nonce,
            tip=fee,
            fee=fee,
            gas=TRANSFER_GAS,
            to=self.wallet.address,
            value=value,
            data=b"",
        )
        earlier = self.record.sweeps
        # Sweeps with later nonces belong to a lost branch.
        self._save_sweeps({each: wei for each, wei in earlier.items() if each < nonce} | {nonce: value})
        try:
            transaction = await access.send(raw)
        except TransactionRefused:
            # Another transaction of the account is under way, perhaps an earlier sweep.
            self._save_sweeps(earlier)
            return False
        deadline = _deadline(max(SEND_SECONDS, confirmation_wait_seconds(access)))
        while await access.mined_nonce(account) <= nonce and await _next_block(access, deadline):
            pass
        # The nonce is read first, so that a missing result then means another transaction.
        is_spent = await access.mined_nonce(account) > nonce
        if (result := await access.result(transaction)) is not None and result.ok:
            return True
        if is_spent:
            self._save_sweeps(earlier)
        return False

    def _save_sweeps(self, sweeps: dict[int, int]) -> None:
        self.record.sweeps = sweeps
        self.save(self.record)


def _key_of(access: ChainAccess, wallet: PrivateKey, record: ScriptRecord) -> PrivateKey:
    """Return the driver's key. With another wallet or chain, its account would seem empty and settled."""
    if record.genesis != access.genesis_root:
        raise PurseError(f"the script {record.name} belongs to another network: use that network again")
    if record.grant.owner != wallet.address:
        owner = checksum_address(Address(record.grant.owner))
        raise PurseError(f"the script {record.name} was submitted by {owner}: use that wallet")
    return driver_key(wallet, record.genesis, record.session)


async def _pay_once(
    access: AccountAccess,
    wallet: PrivateKey,
    record: ScriptRecord,
    save: Save,
    field: Literal["purse_nonce", "loan_nonce"],
    wei: int,
) -> bool:
    """Pay the driver under the nonce in a field of the record. Return False if that nonce is not free."""

    def is_own(nonce: int) -> bool:
        if getattr(record, field) is None:
            setattr(record, field, nonce)
        # Also on a repetition, because the last attempt to save may have failed.
        save(record)
        return bool(getattr(record, field) == nonce)

    return await _transfer(access, wallet, Address(record.grant.account), wei, is_own)


async def _transfer(
    access: AccountAccess, wallet: PrivateKey, to: Address, wei: int, is_own: Callable[[int], bool]
) -> bool:
    """Send a transfer and await its block. Return False, and send nothing, if its nonce fails the test."""

    async def check(nonce: int) -> None:
        if not is_own(nonce):
            raise _NonceTaken

    try:
        await TransactionSender(access, wallet, before_signing=check).send_call(
            to, b"", wei, gas=TRANSFER_GAS
        )
    except _NonceTaken:
        return False
    return True


async def _end(access: AccountAccess, key: PrivateKey, job: Job) -> str:
    """Close or refund a job, and return ``closing`` or ``closed``."""
    state, _, _ = await end_job(access, JobContract(access, TransactionSender(access, key)), job)
    return state


async def _all_jobs(
    access: AccountAccess, account: Address, since_block: int = 0, *, ended: int = 0
) -> AccountJobs:
    deadline = _deadline(SEARCH_SECONDS)
    search = partial(find_jobs, access, account, ended=ended, since_block=since_block)
    while (found := await search()).unread and _deadline(0) < deadline:
        pass
    return found


async def _was_used(access: ChainAccess, account: Address) -> bool:
    return bool(await access.balance(account) or await access.nonce(account))


def _deadline(seconds: float) -> float:
    return asyncio.get_running_loop().time() + seconds


async def _next_block(access: ChainAccess, deadline: float) -> bool:
    """Wait briefly for a block, or return False if the deadline has passed."""
    if (left := deadline - _deadline(0)) <= 0:
        return False
    await access.wait_head((await access.head()).number, min(left, HEAD_SECONDS))
    return True
