"""Close orphaned jobs, whose processes have exited, and refund their remaining budgets."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.account.jobs.search import find_jobs
from noria.account.providers.network_access import RequesterAccess
from noria.account.wallet import Wallet
from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.market.values import Job
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import DETACHED, JobJournal, JournalError, StoredJob
from noria.market.requester.lifecycle.ending import ACTIVE_STATES, end_job, end_stored_job
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

JOBS_MAX: Final = 16
"""Maximum number of jobs per pass. The least recently updated go first, so that none starves."""


@dataclass(frozen=True, slots=True)
class OrphanedJob:
    """The outcome of closing one job whose process has exited.

    Attributes
    ----------
    id, number
        Its row id in the journal and its number on chain. The number is None if it was never opened.
    state
        ``closing`` until the refund is possible, then ``closed``; unchanged while a block may still include
        its opening.
    message
        The action taken, or the reason why none was possible.
    """

    id: int
    number: int | None
    state: str
    message: str


async def close_orphaned_jobs(
    access: RequesterAccess,
    wallet: Wallet,
    journal: JobJournal | None = None,
    search_chain: bool = False,
    *,
    first: int | None = None,
) -> list[OrphanedJob]:
    """Close orphaned jobs and claim the refunds that are due.

    Parameters
    ----------
    access
        Connection to a node. Jobs on other chains are ignored.
    wallet
        The requester's account. Jobs of other accounts are ignored.
    journal
        Lists the jobs; defaults to the user's journal.
    search_chain
        Whether to run `refund_unknown_jobs` afterwards. Its jobs have no row, and so no outcome.
    first
        Row id of a job to handle first, if it is orphaned.

    Returns
    -------
    list of OrphanedJob
        At most `JOBS_MAX` outcomes. A failure to close a job is an outcome, not an exception.

    Raises
    ------
    JournalError
        If the journal cannot be read.
    """
    own = journal is None
    journal = journal or JobJournal()
    try:
        chain = JobContract(access, TransactionSender(access, wallet.key))
        found = [job for job in journal.leftovers(access.genesis_root) if job.requester == wallet.address]
        found.sort(key=lambda job: job.id != first)
        done = []
        for stored in found[:JOBS_MAX]:
            try:
                # The update below must not look like a heartbeat, and a lingering job may be adopted by now.
                if not stored.is_alive and not journal.release(stored.id):
                    continue
                state, message, number = await end_stored_job(access, chain, stored)
            except (ChainAccessError, JournalError) as error:
                state = stored.state
                message = f"it could not be ended: {error}"
                number = stored.number
            # Update the row even after a failure, so that other jobs go first next time.
            with suppress(JournalError):
                journal.set_state(stored.id, state, number)
            done.append(OrphanedJob(stored.id, number, state, message))
        if search_chain:
            # The next pass tries again.
            with suppress(ChainAccessError):
                await refund_unknown_jobs(access, wallet, journal)
        return done
    finally:
        if own:
            journal.close()


async def refund_unknown_jobs(access: RequesterAccess, wallet: Wallet, journal: JobJournal) -> None:
    """End the wallet's unknown and detached jobs, if any account could: they are over or past a deadline.

    Any other such job may be running on another machine, and only its user can tell. Also end the jobs that
    a reorganisation has reopened.

    Raises
    ------
    ChainAccessError, JournalError
        If the chain or the journal is unavailable.
    """
    chain = JobContract(access, TransactionSender(access, wallet.key))
    # The contract lets the requester close at any time, so the node's word alone must not end a deadline.
    now = min((await access.head()).timestamp, time.time())
    unfinished = (await find_jobs(access, wallet.address, ended=0)).jobs
    over = [
        found.job
        for found in unfinished
        if (0 < found.job.deadline <= now or (found.refund_block or found.block + 1) <= found.block)
        and ((row := journal.find(found.job.number, access.genesis_root)) is None or row.state == DETACHED)
    ]
    for job in over[:JOBS_MAX]:
        if 0 < job.deadline <= now:
            await end_job(access, chain, job)
        else:
            # The contract refuses a refund that is not due, or that a miner has sent already.
            with suppress(CallReverted, TransactionReverted):
                await chain.refund(job.number, job.session_key)
    for stored, job in _reopened(journal, access.genesis_root, [found.job for found in unfinished]):
        # If this process ends first, the next pass finds the row.
        journal.set_state(stored.id, "closing", job.number)
        await end_job(access, chain, job)


def _reopened(journal: JobJournal, chain: Hash32, jobs: list[Job]) -> list[tuple[StoredJob, Job]]:
    """Return the open jobs whose rows are closed, because a reorganisation has reverted their ending."""
    doubtful = {}
    for job in jobs:
        row = journal.find(job.number, chain)
        is_known = row is not None and row.state != "closed" and _key_of(row) == job.session_key
        if job.state in ACTIVE_STATES and not is_known:
            doubtful[job.session_key] = job
    if not doubtful:
        return []
    # Only a job's latest row counts, because an adoption closes the earlier one.
    latest = {_key_of(row): row for row in reversed(journal.jobs(chain=chain))}
    return [(row, doubtful[key]) for key, row in latest.items() if key in doubtful and row.state == "closed"]


def _key_of(stored: StoredJob) -> Address:
    return PrivateKey(stored.session_key).address
