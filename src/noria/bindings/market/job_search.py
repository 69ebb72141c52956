"""Finds a job by its requester and its session key.

Neither the number nor the key alone identifies a job. A reorganisation can give the number to another job,
and anybody can open a job with a session key that it has seen in a block or in the mempool.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from dataclasses import dataclass, field
from typing import Final

from noria.bindings.access import ChainAccessError, Head, HistoryAccess
from noria.bindings.finality import is_canonical
from noria.bindings.logs import logs_are_hints
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.events import OPENED_TOPIC, Opened, address_topic, decode_event
from noria.bindings.market.values import Job
from noria.bindings.market.views import read_job, read_job_count
from noria.execution.system_contracts import JOB_MARKET
from noria.primitives.types import Address

LOG_BLOCKS: Final = 50_000
"""Blocks per log query. A job whose block is unknown is sought in this many of the newest blocks."""
REORGANISED_BLOCKS: Final = 64
"""How far a reorganisation may move a job's opening below the block in which it was sent or seen."""
LOST_BLOCKS: Final = 1_500_000
"""The same in a group, whose lost branch can be long. It makes this many blocks in a month."""
HINTS_MAX: Final = 64
"""Most events that a light client follows. A node can invent any number of them."""
SCANNED_MAX: Final = 512
"""Most jobs that are read one by one, if the events may be incomplete."""
READ_AT_ONCE: Final = 8
"""How many jobs a search reads together. A light client needs a round trip for each."""
SEARCHES_MAX: Final = 3
"""Most attempts of a search that reorganisations keep disturbing."""


class IncompleteSearch(ChainAccessError):
    """The node answers, but a search could not rule out that the job exists."""


@dataclass(slots=True)
class RuledOut:
    """The other jobs that the searches for one job have read. They stay what they are while `head` stays.

    A missing job is sought after each block, and a wallet may have hundreds of earlier ones.
    """

    head: Head | None = None
    numbers: set[int] = field(default_factory=set)


async def search_job(
    access: HistoryAccess,
    requester: Address,
    session_key: Address,
    *,
    number: int | None,
    block: int | None,
    skipped: Container[int] = (),
    ruled_out: RuledOut | None = None,
) -> Job | None:
    """Return the job of this requester with this session key, or None if the chain does not have it.

    Parameters
    ----------
    number, block
        The job's last known number, and the block in which it was opened or sent; None if unknown.
    skipped
        Numbers of jobs that the search passes over.
    ruled_out
        The memory of earlier searches for this job, which this one extends.

    Raises
    ------
    ChainAccessError, IncompleteSearch
        If the node fails, or the search is incomplete. The job may then exist.
    """
    if number is not None and (job := await read_job(access, number)) and job.is_of(requester, session_key):
        return job
    memory = ruled_out or RuledOut()
    for _ in range(SEARCHES_MAX):
        head = await access.head()
        others = set(memory.numbers) if memory.head and await _is_kept(access, memory.head) else set()
        first = max(0, head.number - LOG_BLOCKS if block is None else block - REORGANISED_BLOCKS)
        hints, is_complete = await _opened_by(access, requester, first, head.number)
        if is_in_group(access):
            last = min(first - 1, head.number)
            earlier, _ = await _opened_by(access, requester, max(0, last - LOST_BLOCKS), last)
            # The replayed jobs keep their order, so the new number is near the old one.
            near = await read_job_count(access) if number is None else number
            hints += sorted(earlier, key=lambda hint: abs(hint - near))[:SCANNED_MAX]
        hints = [hint for hint in hints if hint not in skipped]
        hints.sort(key=lambda hint: abs(hint - (number or 0)))
        if logs_are_hints(access):
            del hints[SCANNED_MAX if is_in_group(access) else HINTS_MAX :]
        job = await _first_of(access, hints, requester, session_key, others, head)
        if job is None and not is_complete:
            numbers, is_whole = await _numbers_since(access, first, number or 0)
            numbers = [each for each in numbers if each not in skipped]
            job = await _first_of(access, numbers, requester, session_key, others, head)
            if job is None and not is_whole:
                raise IncompleteSearch(
                    "too many jobs to search without their events: name a node that has the job's block with "
                    "--node"
                )
        if job is not None:
            return job
        # A reorganisation during the search can move the job to a number that was read already.
        if await is_canonical(access, head):
            memory.head = head
            memory.numbers = others
            return None
    raise IncompleteSearch("the chain reorganised during each search for the job: try again")


async def _opened_by(
    access: HistoryAccess, requester: Address, first: int, last: int
) -> tuple[list[int], bool]:
    """Return the numbers of an account's jobs in some blocks, and whether none can be missing."""
    topics = ([OPENED_TOPIC], None, [address_topic(requester)])
    numbers: set[int] = set()
    is_complete = not logs_are_hints(access)
    has_skipped = False
    while first <= last:
        end = min(first + LOG_BLOCKS - 1, last)
        try:
            events = map(decode_event, await access.logs([JOB_MARKET], topics, first, end))
        except ChainAccessError as error:
            if error.oldest_block is None and is_complete:
                raise
            # A node may name its oldest block only once, or it could prolong the search without end.
            if error.oldest_block is None or has_skipped:
                break
            has_skipped = True
            is_complete = False
            first = error.oldest_block
        else:
            numbers.update(event.job for event in events if isinstance(event, Opened))
            first = end + 1
    return sorted(numbers), is_complete


async def _is_kept(access: HistoryAccess, head: Head) -> bool:
    """Return whether the chain is known to contain a block. A light client forgets old ones."""
    try:
        return await is_canonical(access, head)
    except ChainAccessError:
        return False


async def _numbers_since(access: HistoryAccess, first_block: int, near: int) -> tuple[list[int], bool]:
    """Return the jobs since a block, or those around the number `near`, and whether these are all."""
    count = await read_job_count(access)
    low = 1
    high = count + 1
    while low < high:
        middle = (low + high) // 2
        job = await read_job(access, middle)
        low, high = (middle + 1, high) if job and job.opened_block < first_block else (low, middle)
    start = max(low, min(near - SCANNED_MAX // 2, count + 1 - SCANNED_MAX))
    numbers = list(range(start, count + 1)[:SCANNED_MAX])
    return numbers, len(numbers) >= count + 1 - low


async def _first_of(
    access: HistoryAccess,
    numbers: list[int],
    requester: Address,
    session_key: Address,
    others: set[int],
    head: Head,
) -> Job | None:
    """Return the first job that matches. Skip `others`, and add to them those that opened up to `head`."""
    unread = [number for number in numbers if number not in others]
    for start in range(0, len(unread), READ_AT_ONCE):
        jobs = await asyncio.gather(
            *(read_job(access, each) for each in unread[start : start + READ_AT_ONCE])
        )
        for job in filter(None, jobs):
            if job.is_of(requester, session_key):
                return job
            if job.opened_block <= head.number:
                others.add(job.number)
    return None
