"""Finds an account's jobs on the chain, so that its key alone suffices to see and end them.

The contract has no index by requester, and old logs are pruned, so the search reads the jobs themselves. A
file in the user's state folder remembers how far it came. That file is only a cache.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
from platformdirs import user_state_path

from noria.bindings.access import ChainAccess, ChainAccessError, Head, HistoryAccess
from noria.bindings.finality import is_canonical
from noria.bindings.market.job_on_chain import JobOnChain, read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job, read_job_count, read_rules
from noria.market.requester.inside import current_grant
from noria.primitives.disk.files import write_atomically
from noria.primitives.types import Address

SEARCH_SECONDS: Final = 5.0
"""Time for reading unknown jobs. The next search continues where this one stops."""
READS: Final = 8
"""Jobs that are read at once."""
FILE_BYTES_MAX: Final = 32 << 20


class _JobSearchCache(msgspec.Struct):
    """How far the search for an account's jobs has come, as the cache file stores it.

    The jobs `low` to `high` have been read. `own` maps each of the account's to the block that saw it end, or
    to None. `heads` are the chain's heads before and after the last search, and `final` is the last final
    block before it. The blocks in `own` above `final` count only while the chain contains these heads.
    """

    low: int
    high: int
    own: dict[int, int | None] = {}
    final: int = 0
    heads: tuple[Head, ...] = ()


@dataclass(frozen=True, slots=True)
class AccountJobs:
    """An account's jobs, newest first, and how many jobs of the chain the search has not read yet."""

    jobs: list[JobOnChain]
    unread: int

    @property
    def locked(self) -> int:
        """The wei that the jobs hold and have not spent."""
        return sum(found.locked for found in self.jobs)


async def find_jobs(
    access: HistoryAccess, account: Address, *, ended: int, since_block: int = 0
) -> AccountJobs:
    """Return an account's unfinished jobs, and the ended ones among its newest `ended` jobs.

    The account must have opened no job before `since_block`. In a submitted script, the grant tells that.

    Raises
    ------
    ChainAccessError
        If the chain is unavailable or has no market.
    """
    if not await access.nonce(account):
        return AccountJobs([], 0)
    if (grant := current_grant()) is not None and grant.account == account:
        since_block = grant.since_block
    final = await access.finalised_number()
    before = await access.head()
    count = await read_job_count(access)
    path = user_state_path("noria", appauthor=False) / "jobs" / f"{access.genesis_root.hex()}-{account.hex()}"
    searched = _load(path, count)
    await _forget_reorganised(access, searched)
    unread = await _search(access, account, searched, count, final, since_block)
    newest = sorted(searched.own, reverse=True)
    # A reorganisation can take an ending back until its block is final.
    wanted = [
        number
        for place, number in enumerate(newest)
        if place < ended or (seen := searched.own[number]) is None or seen > final
    ]
    rules = await read_rules(access)
    jobs = []
    shown = set(newest[:ended])
    for start in range(0, len(wanted), READS):
        numbers = wanted[start : start + READS]
        read = await asyncio.gather(*(read_job_on_chain(access, number, rules) for number in numbers))
        for number, found in zip(numbers, read, strict=True):
            if found is None or found.job.requester != account:
                continue
            has_ended = found.job.state is JobState.ENDED
            searched.own[number] = (searched.own[number] or found.block) if has_ended else None
            if not has_ended or number in shown:
                jobs.append(found)
    searched.final = final
    searched.heads = before, await access.head()
    _save(path, searched)
    return AccountJobs(jobs, unread)


async def _forget_reorganised(access: HistoryAccess, searched: _JobSearchCache) -> None:
    """Forget the endings that were seen on another branch. Their numbers can become final without them."""
    recent = [number for number, seen in searched.own.items() if seen is not None and seen > searched.final]
    # A light client's nodes may lack these blocks for good, and a forgotten ending is only read again.
    with suppress(ChainAccessError):
        if not recent or all([await is_canonical(access, head) for head in searched.heads]):
            return
    searched.own.update(dict.fromkeys(recent))


async def _search(
    access: ChainAccess, account: Address, searched: _JobSearchCache, count: int, final: int, since_block: int
) -> int:
    """Read the newer jobs and then the older ones. Return how many stay unread."""
    end = time.monotonic() + SEARCH_SECONDS
    settled = count
    while searched.high < count or searched.low > 1:
        if searched.high < count:
            numbers = range(searched.high + 1, min(searched.high + READS, count) + 1)
        else:
            numbers = range(max(1, searched.low - READS), searched.low)
        read = await asyncio.gather(*(read_job(access, number) for number in numbers))
        for number, job in zip(numbers, read, strict=True):
            if job is None or job.opened_block > final:
                settled = min(settled, number - 1)
            if job is not None and job.requester == account:
                searched.own.setdefault(number, None)
        # Jobs are numbered in the order of their openings, so the search may skip all below one that is too
        # old. That one must be final, or a reorganisation could give a skipped number to the account's job.
        is_early = read[0] is not None and read[0].opened_block < min(since_block, final + 1)
        if numbers[0] < searched.low:
            searched.low = 1 if is_early else numbers[0]
        searched.high = max(searched.high, numbers[-1])
        if time.monotonic() > end:
            break
    unread = count - (searched.high - searched.low + 1)
    # A reorganisation can give the numbers of recent jobs to other ones.
    searched.high = min(searched.high, settled)
    searched.low = min(searched.low, searched.high + 1)
    return unread


def _load(path: Path, count: int) -> _JobSearchCache:
    with suppress(OSError, ValueError, msgspec.MsgspecError), path.open("rb") as file:
        found = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_JobSearchCache)
        if 1 <= found.low <= found.high + 1 <= count + 1 and all(0 < number <= count for number in found.own):
            return found
    return _JobSearchCache(count + 1, count)


def _save(path: Path, searched: _JobSearchCache) -> None:
    with suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, msgspec.json.encode(searched), sync="nothing", shared=True)
