"""Closes a job that another process runs, or that none runs any more, and cancels single calls."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final

from noria.account.jobs.chain import Connect, look_up_on_chain, read_on_chain, settle
from noria.account.jobs.recovery import OrphanedJob, close_orphaned_jobs
from noria.account.jobs.store import FINAL_STATES, NETWORK_IS_GONE, node_of, view_of, wallet_of
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import RequesterAccess
from noria.account.wallet import Wallet
from noria.bindings.sending import TransactionSender
from noria.market.requester.call_table import UNFINISHED, read_calls, split_selector
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import DELETED, DETACHED, JobJournal, StoredJob, opened
from noria.market.requester.lifecycle.ending import ACTIVE_STATES, end_job
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line

END_SECONDS: Final = 120.0
"""Longest time that `noria job cancel` waits for a job to end."""
CALL_END_SECONDS: Final = 30.0
CHOICES_MAX: Final = 8
POLL_SECONDS: Final = 0.25
POLL_BLOCK_SECONDS: Final = 5.0
REFUND_WAIT_BLOCKS: Final = 64
"""`noria job cancel` waits for the refund only if it is due within this many blocks."""


async def cancel_job(node: str | None, journal: JobJournal, stored: StoredJob, connect: Connect) -> str:
    """End a job in any state, and return a sentence about the outcome.

    Raises
    ------
    OperationError
        If the job's process does not close it in time, or the job belongs to another wallet or chain.
    """
    if stored.state == DELETED:
        return f"job {stored.number} {NETWORK_IS_GONE}"
    if stored.state in FINAL_STATES:
        return f"job {stored.number} is already {stored.state}"
    if stored.is_lingering:
        journal.release(stored.id)
        # A program may have been faster, and has a row of its own.
        return await cancel_job(node, journal, journal.with_key(stored.session_key)[-1], connect)
    if stored.is_alive:
        journal.ask_close(stored.id)
        stored = await await_end(journal, stored)
        if stored.state in FINAL_STATES or await _is_closed_on_chain(node, stored, connect):
            return "the job has ended" if stored.number is None else f"job {stored.number} is {stored.state}"
    return await close_orphaned(node, journal, stored, connect)


async def cancel_call(
    journal: JobJournal, stored: StoredJob, selector: str, ask: Callable[[str], Awaitable[None]] | None = None
) -> str:
    """End one call of a running job, and return a sentence about it. See `read_calls` for the `selector`.

    The job's process finds the request in the journal. For a submitted script, `ask` sends it to the host
    instead, and updates the rows.

    Raises
    ------
    OperationError, BadArgument
        If not exactly one such call is unfinished, or it has not been cancelled.
    """
    if ask is None and (view := view_of(stored)) is not None and view.detached:
        raise OperationError(f"a detached job ends only as a whole: `noria job cancel {stored.number}`")
    number = split_selector(selector)[0]
    found = read_calls(journal, stored, selector=selector).rows
    if not (rows := [row for row in found if row.state in UNFINISHED]):
        state = f"{found[0].name} is already {found[0].state}" if found else f"no call {number} is listed"
        raise OperationError(f"{state}: `noria job show {stored.number} --all` lists the calls")
    if len(rows) > 1:
        keys = " or ".join(f"{number}@{row.id} for {one_line(row.text):.60}" for row in rows[:CHOICES_MAX])
        raise BadArgument(f"{len(rows):,} unfinished calls have the number {number}: write {keys}")
    key = f"{number}@{rows[0].id}"
    if ask is None:
        with opened(journal.path) as database:
            database.execute("insert or ignore into cancellations values (?)", (key,))
    end = time.monotonic() + CALL_END_SECONDS
    while rows and rows[0].state in UNFINISHED and time.monotonic() < end:
        await asyncio.sleep(POLL_SECONDS)
        if ask is not None:
            await ask(key)
        rows = read_calls(journal, stored, selector=key).rows
    if not rows or rows[0].state != "cancelled":
        state = f"is {rows[0].state}" if rows else "has moved"
        raise OperationError(f"the call is not cancelled, but {state}: see `noria job show {stored.number}`")
    return f"{rows[0].name} of job {stored.number} is cancelled"


async def _is_closed_on_chain(node: str | None, stored: StoredJob, connect: Connect) -> bool:
    """Ask the chain, because a process that could not close its job also leaves the row ``closing``."""
    found, _ = await look_up_on_chain(node, stored, connect)
    return found is not None and found.job.state not in ACTIVE_STATES


async def await_end(journal: JobJournal, stored: StoredJob) -> StoredJob:
    """Wait until the process that runs the job has closed it or given up, and return the job's row."""
    end = time.monotonic() + END_SECONDS
    while time.monotonic() < end:
        now = next(iter(journal.jobs(limit=1, before=stored.id + 1)), None)
        if now is None or now.id != stored.id:
            raise OperationError("the job has stopped waiting: see `noria job list` for what runs now")
        if now.state in FINAL_STATES or (now.state == "closing" and not now.is_alive):
            return now
        if not now.is_alive:
            raise OperationError("the job's process exited before closing the job: run this command again")
        await asyncio.sleep(POLL_SECONDS)
    raise OperationError(
        f"process {stored.pid} did not close the job within {END_SECONDS:g} s: stop that process, then run "
        "this command again"
    )


async def close_orphaned(node: str | None, journal: JobJournal, stored: StoredJob, connect: Connect) -> str:
    """Close an orphaned job, and wait for the refund if it is due soon."""
    try:
        return await _close(node, journal, stored, connect)
    except NoNode as error:
        if node or not node_of(stored):
            raise
        raise OperationError(
            f"the job ran on chain 0x{stored.chain.hex()[:8]}…, whose node {stored.node} does not answer: "
            "restart that network, or name another of its nodes with --node. If the network was deleted, "
            "nothing is left to recover"
        ) from error


async def _close(node: str | None, journal: JobJournal, stored: StoredJob, connect: Connect) -> str:
    wallet = wallet_of(stored)
    async with connect(node or node_of(stored)) as access:
        if access.genesis_root != stored.chain:
            raise OperationError(
                f"{access.url} follows a different chain: use --node to select a node on the job's chain"
            )
        if stored.state == DETACHED:
            journal.set_state(stored.id, "running")
        deadline = time.monotonic() + END_SECONDS
        while True:
            recovered = await _recover(access, wallet, journal, stored)
            if recovered is None:
                return f"job {stored.number} has ended"
            name = "the job" if recovered.number is None else f"job {recovered.number}"
            found = await read_on_chain(access, replace(stored, number=recovered.number))
            last = 0 if found is None else found.job.closing_block + found.close_blocks
            if recovered.state != "closing":
                settle(journal, replace(stored, number=recovered.number), found)
                return f"{name}: {recovered.message}"
            if found is None or last - found.block > REFUND_WAIT_BLOCKS or time.monotonic() > deadline:
                return f"{name}: {recovered.message}; if no miner sends the refund, repeat this command then"
            block = found.block
            last = max(last, block)  # A closing that has failed is repeated only after another block.
            while block <= last and time.monotonic() < deadline:
                block = (await access.wait_head(block, POLL_BLOCK_SECONDS)).number


async def _recover(
    access: RequesterAccess, wallet: Wallet, journal: JobJournal, stored: StoredJob
) -> OrphanedJob | None:
    """Take the next steps of ending a job, which the journal need not have."""
    if stored.id:
        done = await close_orphaned_jobs(access, wallet, journal, first=stored.id)
        return next((each for each in done if each.id == stored.id), None)
    if (found := await read_on_chain(access, stored)) is None:
        return None
    chain = JobContract(access, TransactionSender(access, wallet.key))
    state, message, number = await end_job(access, chain, found.job)
    return OrphanedJob(stored.id, number, state, message)
