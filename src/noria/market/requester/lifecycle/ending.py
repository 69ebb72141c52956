"""End a job that no process runs: find it on the chain, close it, and claim its refund."""

from __future__ import annotations

from typing import Final

from noria.bindings.access import AccountAccess, CallReverted, ChainAccessError, TrailingAccess
from noria.bindings.market.events import OPENED_TOPIC, Opened, address_topic, decode_event
from noria.bindings.market.values import ASSIGN_WITHIN_BLOCKS, Job, JobState
from noria.bindings.market.views import read_job, read_job_count, read_rules
from noria.bindings.sending import TransactionReverted
from noria.execution.system_contracts import JOB_MARKET
from noria.market.requester.errors import OPENING_MAY_COME
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import StoredJob
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

LOG_BLOCKS: Final = 50_000
"""Blocks per log query when searching for a job whose number was not recorded."""
REORGANISED_BLOCKS: Final = 64
"""How far a reorganisation may move a job's opening below the head at the time of sending."""
SCANNED_MAX: Final = 512
"""Most jobs that a light client reads in search of one."""
ACTIVE_STATES: Final = (JobState.OPEN, JobState.ASSIGNED)
ATTEMPTS: Final = 3
"""Attempts to close one job if reorganisations revert the transaction."""
CLOSE_REVERTED: Final = "a reorganisation reverted its closing: the next command will retry"


async def end_stored_job(
    access: AccountAccess, chain: JobContract, stored: StoredJob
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


async def end_job(access: AccountAccess, chain: JobContract, job: Job) -> tuple[str, str, int]:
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
            job = await _read_again(access, job)
            if job.state in ACTIVE_STATES:
                raise
        else:
            job = await _read_again(access, job)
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
            if (await _read_again(access, job)).state is not JobState.ENDED:
                raise
        job = await _read_again(access, job)
    if job.state is not JobState.ENDED:
        return "closing", CLOSE_REVERTED, number
    return "closed", "it is over, and the rest is paid back", number


async def _read_again(access: AccountAccess, job: Job) -> Job:
    """Return a job's present state, or raise `ChainAccessError` if its number now names another job."""
    found = await read_job(access, job.number) or job
    if found.session_key != job.session_key:
        raise ChainAccessError(f"a reorganisation has renumbered job {job.number}: run the command again")
    return found


async def _is_past(access: AccountAccess, stored: StoredJob) -> bool:
    """Return whether a missing job can never open: it was never sent, or a final block used its nonce."""
    nonce = stored.opening_nonce
    return nonce is None or await access.final_nonce(stored.requester) > nonce


async def _find(access: AccountAccess, stored: StoredJob) -> Job | None:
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


async def _scan(access: AccountAccess, key: Address, first_block: int) -> Job | None:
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
