"""Completes the journal from the chain: what a job has cost, and the wallet's jobs that the journal lacks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from typing import Final, TypeAlias

from noria.account.jobs.charges import with_chain
from noria.account.jobs.search import AccountJobs, find_jobs
from noria.account.jobs.store import ELSEWHERE, NETWORK_IS_GONE, find_job, node_of, view_of
from noria.account.machines.known import recall_names
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import RequesterAccess, open_requester_access
from noria.account.wallet import wallet_address
from noria.bindings.access import ChainAccessError
from noria.bindings.logs import logs_are_hints
from noria.bindings.market.events import OPENED_TOPIC, Opened, decode_event, job_topic
from noria.bindings.market.job_on_chain import JobOnChain, block_seconds, read_job_on_chain, read_same_job
from noria.bindings.market.job_search import IncompleteSearch
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.execution.system_contracts import JOB_MARKET
from noria.market.requester.journal import DELETED, JobJournal, JournalError, StoredJob
from noria.market.requester.lifecycle.ending import find_stored_job
from noria.market.requester.machine_names import person_name
from noria.primitives.errors import BadArgument
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_time

Connect: TypeAlias = Callable[[str | None], AbstractAsyncContextManager[RequesterAccess]]
"""Opens a connection to a node, or to the default network for None. Each stored job names its own node."""

CHAIN_SECONDS: Final = 60.0
"""Time limit for completing the journal. A command then continues with what the journal has."""
RECENT_ROWS: Final = 100
"""Rows that are searched for a job whose number the journal does not have."""


async def read_on_chain(access: RequesterAccess, stored: StoredJob) -> JobOnChain | None:
    """Read a job's on-chain state. Return None if it was never opened on this chain."""
    if stored.number is None or access.genesis_root != stored.chain:
        return None
    if stored.session_key:
        job = await find_stored_job(access, stored)
        return None if job is None else await read_same_job(access, job)
    # The journal lacks this job, so the user knows it only by its number.
    found = await read_job_on_chain(access, stored.number)
    return found if found is not None and found.job.requester == stored.requester else None


async def look_up_on_chain(
    node: str | None, stored: StoredJob, connect: Connect
) -> tuple[JobOnChain | None, str]:
    """Return the job's on-chain state, or None and the reason why it is unavailable."""
    if stored.state == DELETED:
        return None, f"the job {NETWORK_IS_GONE}"
    try:
        async with connect(node or node_of(stored)) as access:
            found = await read_on_chain(access, stored)
    except (NoNode, ChainAccessError) as error:
        if node is not None:
            raise
        return None, f"on-chain state unavailable: {error}"
    if found is None:
        other = f"{stored.node} does not have this job: it follows a different chain"
        return None, "" if stored.number is None else other
    return found, ""


def settle(journal: JobJournal, stored: StoredJob, found: JobOnChain | None) -> StoredJob:
    """Return `with_chain`, and store it if the job has ended."""
    now = with_chain(stored, found)
    has_ended = found is not None and found.job.state is JobState.ENDED
    if has_ended and now is not stored and now.id and now.state == "closed" and now.view is not None:
        with suppress(JournalError):
            journal.update(now.id, number=now.number, state=now.state, view=now.view)
    return now


async def listed_jobs(
    journal: JobJournal, node: str | None, limit: int, warn: Callable[[str], None]
) -> tuple[list[StoredJob], bytes | None]:
    """Return the journal's and the chain's newest jobs of the user, and the chain's root if it answers.

    Older jobs that hold money follow.
    """
    jobs = journal.jobs(limit=limit)
    chain = None
    if (owner := wallet_address()) is None:
        return jobs, chain
    async with _optional_access(node, "only this machine's journal is shown", warn) as access:
        if access is not None:
            chain = access.genesis_root
            await _settle_all(journal, access, jobs, warn)
            found = await find_jobs(access, owner, ended=limit)
            warn_of_unread(found, warn)
            if access.facts.is_group:
                await _warn_of_undone(access, jobs, found, warn)
            shown = {stored.id for stored in jobs}
            for each in found.jobs:
                stored = _own_row(journal, access, each) or await _from_chain(access, each)
                if not stored.id or (stored.id not in shown and each.locked):
                    jobs.append(with_chain(stored, each))
    jobs.sort(key=lambda stored: (stored.created, stored.number or 0), reverse=True)
    return [stored for place, stored in enumerate(jobs) if place < limit or stored.state != "closed"], chain


async def _warn_of_undone(
    access: RequesterAccess, jobs: list[StoredJob], found: AccountJobs, warn: Callable[[str], None]
) -> None:
    """Name the rows whose charges a group's chain may lack. A settled row is otherwise never read again."""
    on_chain = {(each.job.number, each.job.session_key) for each in found.jobs}
    for stored in jobs:
        if stored.is_alive or stored.number is None or stored.chain != access.genesis_root:
            continue
        key = PrivateKey(stored.session_key).address
        if (stored.number, key) in on_chain:
            continue
        job = await read_job(access, stored.number)
        if job is None or not job.is_of(stored.requester, key):
            warn(
                f"job {stored.number} of {format_time(int(stored.created))} ran on a branch that this chain"
                " lacks: its results are valid, but its charges do not count here"
            )


async def _settle_all(
    journal: JobJournal, access: RequesterAccess, jobs: list[StoredJob], warn: Callable[[str], None]
) -> None:
    """Update the rows in place, so that the finished ones remain if the node stops answering."""
    # The scripts that have shared a job each have a row, but one reading serves them all.
    by_key: dict[bytes, JobOnChain | None] = {}
    for place, stored in enumerate(jobs):
        if stored.is_alive or ((view := view_of(stored)) and view.is_settled):
            continue
        if stored.session_key not in by_key:
            try:
                by_key[stored.session_key] = await read_on_chain(access, stored)
            except IncompleteSearch as error:
                by_key[stored.session_key] = None
                warn(f"only the journal's entry of job {stored.number} is shown: {error}")
        jobs[place] = settle(journal, stored, by_key[stored.session_key])


async def locate(
    journal: JobJournal, node: str | None, number: int | None, warn: Callable[[str], None]
) -> StoredJob:
    """Return the job with a number, or the latest one, from the journal or else from the chain.

    Raises
    ------
    BadArgument
        If neither has such a job of the wallet.
    """
    stored = next(iter(journal.jobs(limit=1)), None) if number is None else journal.find(number)
    # An earlier network may have had a job with the same number.
    is_certain = stored is not None and (number is None or stored.is_alive or not (node or node_of(stored)))
    if not is_certain and (owner := wallet_address()) is not None:
        async with _optional_access(node, "" if stored else "the chain was not searched", warn) as access:
            if access is not None:
                if number is None:
                    found = next(iter((await find_jobs(access, owner, ended=1)).jobs), None)
                else:
                    found = await read_job_on_chain(access, number) if number < 2**63 else None
                if found is not None and found.job.requester == owner:
                    return _own_row(journal, access, found) or await _from_chain(access, found)
                if found is not None and stored is None:
                    recall_names(access.genesis_root)
                    raise BadArgument(
                        f"you have no job {number}: it belongs to {person_name(found.job.requester)}. "
                        "In a group, `noria status` shows which of its calls run, and why others wait. "
                        f"To end its calls on a machine of yours, run `noria miner end-job {number}` there"
                    )
    return stored or find_job(journal, number)


def require_named(stored: StoredJob, number: int | None) -> None:
    """Refuse to close a job that may be running on another machine, unless the user has named it."""
    if stored.state == ELSEWHERE and number is None:
        raise BadArgument(
            f"job {stored.number} is not in this machine's journal, so another machine may be running it: to "
            f"close it anyway, run `noria job cancel {stored.number}`"
        )


def warn_of_unread(found: AccountJobs, warn: Callable[[str], None]) -> None:
    """Say that a search has not reached all jobs of the chain."""
    if found.unread:
        warn(f"{found.unread:,} jobs of the chain are not searched yet: repeat the command to continue")


def _own_row(journal: JobJournal, access: RequesterAccess, found: JobOnChain) -> StoredJob | None:
    """Find a job in the journal. Its row may have no number yet, or one from before a reorganisation."""

    def rows() -> Iterator[StoredJob]:
        yield from filter(None, [journal.find(found.job.number, access.genesis_root)])
        yield from journal.unnumbered(access.genesis_root)
        yield from journal.jobs(chain=access.genesis_root, limit=RECENT_ROWS)

    for stored in rows():
        if found.job.is_of(stored.requester, PrivateKey(stored.session_key).address):
            return replace(stored, number=found.job.number)
    return None


async def _from_chain(access: RequesterAccess, found: JobOnChain) -> StoredJob:
    """Describe a job that the journal lacks. Its row id is 0."""
    job = found.job
    budget = found.locked + found.committed
    created = time.time() - (found.block - job.opened_block) * block_seconds(access.facts.parameters)
    # The contract forgets the budget of an ended job. Without its events, only the charges are known.
    unverified = {"created", "budget_wei"} if job.state is JobState.ENDED else {"created"}
    if not logs_are_hints(access):
        with suppress(ChainAccessError):  # The node may have pruned the block.
            topics = ([OPENED_TOPIC], [job_topic(job.number)])
            for log in await access.logs([JOB_MARKET], topics, job.opened_block, job.opened_block):
                if isinstance(event := decode_event(log), Opened):
                    budget = max(budget, event.budget)
                    unverified.discard("budget_wei")
            if opening := await access.block(job.opened_block):
                created = opening.timestamp
                unverified.discard("created")
    stored = StoredJob(
        id=0,
        chain=access.genesis_root,
        number=job.number,
        requester=job.requester,
        session_key=b"",
        title="(not in this machine's journal)",
        node="",
        state=ELSEWHERE,
        budget=str(budget),
        created=created,
        updated=created,
        pid=0,
        is_alive=False,
        wants_close=False,
        view=None,
        unverified=tuple(sorted(unverified)),
    )
    return with_chain(stored, found)


@asynccontextmanager
async def _optional_access(
    node: str | None, consequence: str, warn: Callable[[str], None]
) -> AsyncIterator[RequesterAccess | None]:
    """Connect if possible. A failure, also a later one, becomes a warning if it has a `consequence`."""

    def report(error: Exception) -> None:
        if consequence:
            warn(f"{consequence}: {str(error) or 'no answer in time'}")

    try:
        access = await open_requester_access(node, lambda _: None)
    except (NoNode, ChainAccessError) as error:
        report(error)
        yield None
        return
    try:
        async with asyncio.timeout(CHAIN_SECONDS):
            yield access
    except (ChainAccessError, TimeoutError) as error:
        report(error)
    finally:
        await access.close()
