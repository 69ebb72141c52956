"""Close lingering jobs early: a payment needs their money, or their network is about to stop."""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import refund_seconds
from noria.bindings.sending import TransactionSender, confirmation_wait_seconds
from noria.client.job.recovery import end_stored_job
from noria.client.linger.option import CLOSE_BLOCKS_MAX
from noria.client.providers.local_network import NoNode
from noria.client.providers.network_access import RequesterAccess, open_requester_access
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal, JournalError, StoredJob, journal_path
from noria.market.requester.status import rough_duration
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

WAIT_SECONDS: Final = 60.0
"""Time for closing jobs and receiving their refunds."""
BLOCK_SECONDS: Final = 5.0

LOGGER: Final = logging.getLogger("noria.jobs")


def lingered_jobs(account: Address) -> list[StoredJob]:
    """Return `JobJournal.lingered`; nothing if the user's journal is missing or damaged."""
    if journal_path().exists():
        with suppress(JournalError), closing(JobJournal()) as journal:
            return journal.lingered(account)
    return []


async def free_locked(access: RequesterAccess, key: PrivateKey, needed: float = math.inf) -> None:
    """Close an account's lingering jobs if it has less than `needed` wei, and wait for their refunds.

    A failure is only logged: the payment that follows reports what it lacks.
    """
    jobs = [each for each in lingered_jobs(key.address) if each.chain == access.genesis_root]
    if not jobs:
        return
    chain = JobContract(access, TransactionSender(access, key))
    try:
        async with asyncio.timeout(WAIT_SECONDS + 2 * confirmation_wait_seconds(access)):
            if await chain.balance() < needed:
                with closing(JobJournal()) as journal:
                    await _close(access, chain, journal, jobs)
    except (ChainAccessError, JournalError, TimeoutError) as error:
        LOGGER.warning("a lingering job still locks its budget: %s", str(error) or "no refund came in time")


async def free_locked_at(node: str, key: PrivateKey, needed: float = math.inf) -> None:
    """Run `free_locked` on a connection of its own, if `node` answers as a Noria node."""
    if lingered_jobs(key.address):
        with suppress(NoNode, ChainAccessError):
            access = await open_requester_access(node, lambda _: None)
            try:
                await free_locked(access, key, needed)
            finally:
                await access.close()


async def _close(
    access: RequesterAccess, chain: JobContract, journal: JobJournal, jobs: list[StoredJob]
) -> None:
    left = [replace(each, is_alive=False) for each in jobs if journal.release(each.id)]
    while left:
        block = (await access.head()).number
        for stored in list(left):
            state, _, number = await end_stored_job(access, chain, stored)
            journal.set_state(stored.id, state, number)
            if state != "closing" or number is None:
                left.remove(stored)
        if left and access.facts.number("close_blocks") > CLOSE_BLOCKS_MAX:
            when = rough_duration(refund_seconds(access.facts.parameters))
            LOGGER.warning(
                "the lingering job %s is closed, and refunds within about %s", left[0].number, when
            )
            return
        if left:
            await access.wait_head(block, BLOCK_SECONDS)
