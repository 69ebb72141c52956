"""Close orphaned jobs, whose processes have exited, and refund their remaining budgets."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.bindings.access import CallReverted, ChainAccessError, TrailingAccess
from noria.bindings.market.events import OPENED_TOPIC, Opened, address_topic, decode_event
from noria.bindings.market.values import ASSIGN_WITHIN_BLOCKS, Job, JobState
from noria.bindings.market.views import read_job, read_job_count, read_rules
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.client.providers.network_access import RequesterAccess
from noria.client.wallet import Wallet
from noria.client.wallet_jobs import find_jobs
from noria.execution.system_contracts import JOB_MARKET
from noria.market.requester.errors import OPENING_MAY_COME
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import DETACHED, JobJournal, JournalError, StoredJob
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

if TYPE_CHECKING:
    from noria.client.providers.light.access import LightAccess

LOG_BLOCKS: Final = 50_000
"""Blocks per log query when searching for a job whose number was not recorded."""
REORGANISED_BLOCKS: Final = 64
"""How far a reorganisation may move a job's opening below the head at the time of sending."""
SCANNED_MAX: Final = 512
"""Most jobs that a light client reads in search of one."""
JOBS_MAX: Final = 16
"""Maximum number of jobs per pass. The least recently updated go first, so that none starves."""
ACTIVE_STATES: Final = (JobState.OPEN, JobState.ASSIGNED)
ATTEMPTS: Final = 3
"""Attempts to close one job if reorganisations revert the transaction."""
CLOSE_REVERTED: Final = "a reorganisation reverted its closing: the next command will retry"


@dataclass(frozen=True, slots=True)
class OrphanedJob:
    """The outcome of recovering one job.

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


async def end_stored_job(
    access: RequesterAccess, chain: JobContract, stored: StoredJob
) -> tuple[str, str, int | None]:
    """Find a journal's job on chain and end it as `end_job` does, unless its process still runs it."""
    job = await _find(access, stored)
    if job is None and not stored.is_alive:
        if not await _is_past(access, stored):
            return stored.state, OPENING_MAY_COME, None
        # The opening itself may have used the nonce, in a block after the search.
        job = await _find(access, stored)
    if stored.is_alive and (job is None or job.state in ACTIVE_STATES):
        return stored.state, "its program is about to end it", stored.number
    if job is None:
        return "closed", "it was never opened: nothing is locked", None
    return await end_job(access, chain, job)


async def refund_unknown_jobs(access: RequesterAccess, wallet: Wallet, journal: JobJournal) -> None:
    """End the wallet's unknown and detached jobs, if any account could: they are over or past a deadline.

    Any other such job may be running on another machine, and only its user can tell.

    Raises
    ------
    ChainAccessError, JournalError
        If the chain or the journal is unavailable.
    """
    chain = JobContract(access, TransactionSender(access, wallet.key))
    # The contract lets the requester close at any time, so the node's word alone must not end a deadline.
    now = min((await access.head()).timestamp, time.time())
    over = [
        found.job
        for found in (await find_jobs(access, wallet.address, ended=0)).jobs
        if (0 < found.job.deadline <= now or (found.refund_block or found.block + 1) <= found.block)
        and ((row := journal.find(found.job.number, access.genesis_root)) is None or row.state == DETACHED)
    ]
    for job in over[:JOBS_MAX]:
        if 0 < job.deadline <= now:
            await end_job(access, chain, job)
        else:
            # The contract refuses a refund that is not due, or that a miner has sent already.
            with suppress(CallReverted, TransactionReverted):
                await chain.refund(job.number)


async def end_job(access: RequesterAccess, chain: JobContract, job: Job) -> tuple[str, str, int]:
    """Close a job, and refund it if that is due. Return its state, a message and its number."""
    number = job.number
    for _ in range(ATTEMPTS):
        # A reorganisation can revert the closing transaction.
        if job.state not in ACTIVE_STATES:
            break
        head = await access.head()
        is_late = job.state is JobState.OPEN and head.number > job.opened_block + ASSIGN_WITHIN_BLOCKS
        try:
            await (chain.refund if is_late else chain.close)(number)
        except (CallReverted, TransactionReverted):
            # A new block may have included the earlier transaction again.
            job = await read_job(access, number) or job
            if job.state in ACTIVE_STATES:
                raise
        else:
            job = await read_job(access, number) or job
    if job.state is JobState.CLOSING:
        rules = await read_rules(access)
        head = await access.head()
        if head.number <= job.closing_block + rules.close_blocks:
            last = job.closing_block + rules.close_blocks
            return "closing", f"it is ended; the rest is paid back after block {last}", number
        try:
            await chain.refund(number)
        except (CallReverted, TransactionReverted):
            # A miner may have been faster.
            if (await read_job(access, number) or job).state is not JobState.ENDED:
                raise
        job = await read_job(access, number) or job
    if job.state is not JobState.ENDED:
        return "closing", CLOSE_REVERTED, number
    return "closed", "it is over, and the rest is paid back", number


async def _is_past(access: RequesterAccess, stored: StoredJob) -> bool:
    """Return whether a missing job can never open: it was never sent, or a final block used its nonce."""
    nonce = stored.opening_nonce
    return nonce is None or await access.final_nonce(stored.requester) > nonce


async def _find(access: RequesterAccess, stored: StoredJob) -> Job | None:
    """Find a job on chain by its session key, since its stored number may now belong to another job."""
    key = PrivateKey(stored.session_key).address
    if stored.number is not None:
        job = await read_job(access, stored.number)
        if job is not None and job.session_key == key:
            return job
    last = (await access.head()).number
    sent = last - LOG_BLOCKS if stored.opening_block is None else stored.opening_block - REORGANISED_BLOCKS
    if isinstance(access, TrailingAccess):
        return await _scan(access, key, sent)
    topics = ([OPENED_TOPIC], None, [address_topic(stored.requester)])
    # Removed blocks must raise. `logs.pages` skips them, so the job would count as never opened.
    while last >= max(0, sent):
        first = max(0, sent, last - LOG_BLOCKS + 1)
        for log in reversed(await access.logs([JOB_MARKET], topics, first, last)):
            event = decode_event(log)
            if isinstance(event, Opened):
                job = await read_job(access, event.job)
                if job is not None and job.session_key == key:
                    return job
        last = first - 1
    return None


async def _scan(access: LightAccess, key: Address, first_block: int) -> Job | None:
    """Search the proven jobs since a block. A node that withheld an event would strand the job's budget."""
    count = await read_job_count(access)
    low = 1
    high = count + 1
    while low < high:
        middle = (low + high) // 2
        job = await read_job(access, middle)
        low, high = (middle + 1, high) if job and job.opened_block < first_block else (low, middle)
    numbers = range(low, count + 1)
    for number in numbers[:SCANNED_MAX]:
        if (job := await read_job(access, number)) is not None and job.session_key == key:
            return job
    if len(numbers) > SCANNED_MAX:
        raise ChainAccessError("too many later jobs for a light client to search: name a node with --node")
    return None
