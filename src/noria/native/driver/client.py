"""Prepares a driver's jail, so that the script's executors find a wallet with money and no stale jobs."""

from __future__ import annotations

import asyncio
import os
import shutil
from contextlib import closing, suppress
from functools import partial
from typing import Final

from noria.account.jobs.search import find_jobs
from noria.account.machines.known import NAMES_VARIABLE, import_names
from noria.account.providers.network_access import open_requester_access
from noria.account.wallet import PASSWORD_VARIABLE, WALLET_VARIABLE, import_wallet, wallet_folder
from noria.bindings.access import AccountAccess, ChainAccessError, InsufficientFunds
from noria.bindings.sending import HEAD_SECONDS, TransactionSender
from noria.jail.driver.terms import KEY_VARIABLE
from noria.market.requester.inside import current_grant, while_granted
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import DETACHED, LIVE_STATES, JobJournal
from noria.market.requester.lifecycle.ending import end_job
from noria.primitives.errors import Error
from noria.primitives.keys import InvalidKey, PrivateKey
from noria.primitives.times import format_duration
from noria.primitives.types import Address
from noria.primitives.voice import tell

PURSE_SECONDS: Final = 3_600.0
"""The purse follows the order within seconds. This also lets a lost branch of the chain be replayed."""


class DriverNotReady(Error):
    """A driver's script cannot start; the message gives the remedy."""


def enter() -> None:
    """Make the driver's key the wallet, wait for its purse, and close the jobs of earlier starts.

    An error ends the driver for good. So an unreadable chain, as after a power cut, is awaited while the
    grant lasts.

    Raises
    ------
    DriverNotReady, WalletError, JournalError
        If the key or the purse is missing, or the home folder is unusable.
    """
    grant = current_grant()
    key = None
    with suppress(ValueError, InvalidKey):
        key = PrivateKey(bytes.fromhex(os.environ.get(KEY_VARIABLE, "")))
    if grant is None or key is None or key.address != grant.account:
        raise DriverNotReady("it lacks its grant or that grant's key: start it with `noria job submit`")
    # These would name files on the owner's machine.
    for name in WALLET_VARIABLE, PASSWORD_VARIABLE:
        os.environ.pop(name, None)
    # A power cut may have left half a wallet.
    shutil.rmtree(wallet_folder(), ignore_errors=True)
    import_wallet(key)
    with closing(JobJournal()) as journal:
        # Each jail looks like another machine, whose jobs would count as alive for a quarter of an hour.
        for row in journal.jobs():
            if row.state in LIVE_STATES:
                journal.release(row.id)
        try:
            asyncio.run(while_granted(partial(_prepare, key, journal), tell))
        except ChainAccessError as error:
            raise DriverNotReady(f"the group's chain has been unavailable: {error}") from error


async def _prepare(key: PrivateKey, journal: JobJournal) -> None:
    async with await open_requester_access(None, tell) as access:
        import_names(access.genesis_root, os.environ.pop(NAMES_VARIABLE, ""))
        await await_purse(access, key.address)
        await close_old_jobs(access, key, journal)


async def await_purse(access: AccountAccess, account: Address, seconds: float = PURSE_SECONDS) -> None:
    """Return once an account has money or has had some, or raise `DriverNotReady` after `seconds`."""
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    head = await access.head()
    while not (await access.balance(account) or await access.nonce(account)):
        if now() >= deadline:
            raise DriverNotReady(
                f"its purse has not arrived within {format_duration(seconds)}: collect it, which takes back "
                "any money, and submit it again"
            )
        head = await access.wait_head(head.number, min(HEAD_SECONDS, deadline - now()))


async def close_old_jobs(access: AccountAccess, key: PrivateKey, journal: JobJournal) -> None:
    """Close the account's jobs, except detached ones, which the script will adopt.

    The chain lists them, because a power cut can lose the journal's rows. Their refunds are not awaited: a
    job that lacks money waits for them itself.
    """
    if not await access.nonce(key.address):
        return
    while (found := await find_jobs(access, key.address, ended=0)).unread:
        pass
    chain = JobContract(access, TransactionSender(access, key))
    for each in found.jobs:
        row = journal.find(each.job.number, access.genesis_root)
        if row is None or row.state != DETACHED:
            # Without gas, the job ends at its deadline. The script may need only its saved results.
            with suppress(InsufficientFunds):
                await end_job(access, chain, each.job)
