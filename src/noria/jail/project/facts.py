"""A job's facts on one machine, and the requests through which its calls get more. All runs on one loop."""

from __future__ import annotations

import asyncio
import errno
import stat
import time
from bisect import bisect
from collections import Counter, deque
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final, TypeVar
from weakref import WeakSet

import msgspec

from noria.jail.project.channel import ChunkKey, KnownFact, joined, split
from noria.jail.protocol.project import (
    ITEMS_MAX,
    AskChanges,
    FoundFacts,
    InvalidProjectMessage,
    ListFolder,
    LookUp,
    PathFact,
    ProjectLink,
    ProjectRequest,
    decode_project_answer,
    encode_project_message,
)

FACTS_BYTES_MAX: Final = 128 << 20
"""The memory for the facts of all jobs, and also for one listing."""
FACT_BYTES: Final = 300
LISTINGS_MAX: Final = 4
"""A call's unfinished listings take the node's memory, so only this many are fetched at once."""
LOG_PAGES_MAX: Final = 16
"""After so many answers with changes, it is cheaper to forget all facts."""
MISSES_BEFORE_LISTING: Final = 8
MISSES_BEFORE_GUESSING: Final = 4
LARGE_FOLDERS_MAX: Final = 64
SMALL_BYTES_MAX: Final = 256 << 10
_Answer = TypeVar("_Answer")


class ProjectRefusal(Exception):
    """The client does not give something. The argument is the ``errno`` that the call gets."""


class ClientRequests:
    """One call's requests to its client, and the time for which the call has waited for them."""

    def __init__(self, link: ProjectLink, loop: asyncio.AbstractEventLoop) -> None:
        self.position = link.position
        self.listing_turns = asyncio.Semaphore(LISTINGS_MAX)
        self._link = link
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closed: asyncio.Future[None] = loop.create_future()
        self._waiters = 0
        self._clock: tuple[float, float | None] = 0.0, None
        """The seconds of past waits, and the start of the present one. Other threads read both at once."""

    @property
    def waited_seconds(self) -> float:
        """The time in which at least one of the call's requests has waited."""
        past, since = self._clock
        return past if since is None else past + time.monotonic() - since

    @property
    def silent_seconds(self) -> float:
        """For how long the call has now waited without any answer."""
        since = self._clock[1]
        return 0 if since is None else time.monotonic() - since

    @property
    def is_closed(self) -> bool:
        """Whether the call may no longer ask."""
        return self._closed.done()

    def start(self, work: Coroutine[Any, Any, _Answer]) -> asyncio.Task[_Answer]:
        """Run work in the background, until the call ends."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        if self.is_closed:
            task.cancel()
        return task

    async def wait(self, task: asyncio.Task[Any]) -> None:
        """Stop the call's clock until a task has ended in any way. It may be another call's."""
        self._count(1)
        try:
            await asyncio.wait([task, self._closed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._count(-1)
        if self.is_closed:
            raise asyncio.CancelledError

    async def result(self, work: Coroutine[Any, Any, _Answer]) -> _Answer:
        """Run work for which the call waits."""
        await self.wait(task := self.start(work))
        return task.result()

    async def ask(self, request: ProjectRequest, kind: type[_Answer]) -> _Answer:
        """Return the client's answer."""
        data = await asyncio.wrap_future(self._link.ask(encode_project_message(request)))
        if not isinstance(answer := decode_project_answer(data), kind):
            raise InvalidProjectMessage("the client has answered another request")
        return answer

    def reset_clock(self) -> None:
        """Forget the waits before the call's start."""
        self._clock = 0.0, None

    def close(self) -> None:
        """Cancel all present and later requests."""
        self._closed.cancel()
        for task in self._tasks:
            task.cancel()

    def _count(self, step: int) -> None:
        self._waiters += step
        self._clock = self.waited_seconds, time.monotonic() if self._waiters else None


class RunnerReads:
    """The versions of the files that a runner has read, and may still hold as imports or in caches.

    Those of the client are `unchecked` at first, and then `watched` in its log.
    """

    def __init__(self) -> None:
        self.versions: dict[bytes, bytes] = {}
        self.unchecked: set[bytes] = set()
        self.watched: set[bytes] = set()
        self.is_outdated = False

    def notice(self, path: bytes, fact: KnownFact | None) -> None:
        """Learn what a name is now."""
        is_clients = path in self.watched or path in self.unchecked
        if is_clients and (fact is None or fact.version != self.versions[path]):
            self.is_outdated = True


class JobFacts:
    """The facts and listings of one job's project. None is older than `position` in the client's log."""

    def __init__(self) -> None:
        self.position: int | None = None
        self.size_bytes = 0
        self.readers = WeakSet[RunnerReads]()
        self.listings: dict[bytes, dict[bytes, KnownFact]] = {}
        self._facts: dict[bytes, KnownFact | None] = {}
        self._misses = Counter[bytes]()
        self._small_misses = Counter[bytes]()
        self._unguessed: dict[bytes, list[bytes]] = {}
        self._too_large: deque[bytes] = deque(maxlen=LARGE_FOLDERS_MAX)
        """Folders whose listing no guess could fetch. Unlike a fact, this outlasts `clear`."""
        self._learning: asyncio.Task[None] | None = None

    def clear(self) -> None:
        """Forget all facts."""
        for reads in self.readers:
            reads.unchecked |= reads.watched
            reads.watched = set()
        self.listings, self._facts, self._unguessed = {}, {}, {}
        self._misses.clear()
        self._small_misses.clear()
        self.size_bytes = 0

    async def fact(self, path: bytes, client: ClientRequests) -> KnownFact | None:
        """Return what a name is. After several questions about one folder, ask for all of it."""
        await self.catch_up(client)
        folder, name = split(path)
        if path not in self._facts and folder not in self.listings:
            self.size_bytes += 0 if folder in self._misses else _size_of(folder, None)
            self._misses[folder] += 1
            if self._misses[folder] == MISSES_BEFORE_LISTING and folder not in self._too_large:
                with suppress(ProjectRefusal):
                    await client.result(self.fetch_listing(folder, client, is_guess=True))
        if folder in self.listings:
            return self.listings[folder].get(name)
        return self._facts[path] if path in self._facts else await self.fresh_fact(path, client)

    async def fresh_fact(self, path: bytes, client: ClientRequests) -> KnownFact | None:
        """Ask what a name is now."""
        return (await self._fresh_facts([path], client))[path]

    async def check(self, reads: RunnerReads, client: ClientRequests) -> None:
        """Find out whether a runner's files have changed before a call's order left, and go on watching."""
        self.readers.add(reads)
        await self.catch_up(client)
        paths, reads.unchecked = reads.unchecked, set()
        reads.watched |= paths
        unknown = []
        for path in paths:
            folder, name = split(path)
            if folder in self.listings or path in self._facts:
                reads.notice(
                    path, self.listings[folder].get(name) if folder in self.listings else self._facts[path]
                )
            else:
                unknown.append(path)
        # The client examines each served path before each order, so a new runner is cheaper than many.
        if len(unknown) > ITEMS_MAX:
            reads.is_outdated = True
        elif unknown:
            for path, fact in (await self._fresh_facts(unknown, client)).items():
                reads.notice(path, fact)

    async def listing(self, path: bytes, client: ClientRequests) -> dict[bytes, KnownFact]:
        """Return a folder's entries, or raise `ProjectRefusal`."""
        await self.catch_up(client)
        if path in self.listings:
            return self.listings[path]
        return await client.result(self.fetch_listing(path, client))

    async def fetch_listing(
        self, path: bytes, client: ClientRequests, *, is_guess: bool = False
    ) -> dict[bytes, KnownFact]:
        """Ask for a folder's entries. A guess gives up unless they fit into one answer."""
        async with client.listing_turns:
            return await self._fetch_listing(path, client, is_guess)

    async def _fetch_listing(
        self, path: bytes, client: ClientRequests, is_guess: bool
    ) -> dict[bytes, KnownFact]:
        entries: dict[bytes, KnownFact] = {}
        size, after, first = 0, b"", None
        while True:
            found = await client.ask(ListFolder(path, after), FoundFacts)
            first, asked_after = first or found, after
            if found.error:
                raise ProjectRefusal(errno.ENOENT if found.error == errno.ENOENT else errno.EACCES)
            for child, fact in found.facts:
                name = split(child)[1]
                if child != joined(path, name) or name in (b"", b".", b"..") or b"\0" in name or name[255:]:
                    raise InvalidProjectMessage("the client has listed an impossible name")
                size += _size_of(name, known := _known(fact))
                after = max(after, name)
                entries.update({name: known} if known else {})
            if not found.has_more:
                break
            if is_guess or size > FACTS_BYTES_MAX or after == asked_after:
                self._too_large.append(path)
                raise ProjectRefusal(errno.EOVERFLOW)
        if self._is_recent(first):
            self.listings[path] = entries
            self.size_bytes += size + _size_of(path, None)
        return entries

    def neighbours(self, path: bytes, bytes_max: int, is_walking: bool) -> dict[ChunkKey, int]:
        """Return the small files after a missed one in its listed folder, with their sizes, each only once.

        There are none at the folder's first misses, unless the call `is_walking` through many files.
        """
        folder, name = split(path)
        self._small_misses[folder] += 1
        entries = self.listings.get(folder)
        if not entries or not (is_walking or self._small_misses[folder] > MISSES_BEFORE_GUESSING):
            return {}
        if folder not in self._unguessed:
            self._unguessed[folder] = sorted(entries)
        names = self._unguessed[folder]
        start = end = max(0, min(bisect(names, name), len(names) - ITEMS_MAX + 1))
        found = {}
        for other in names[start : start + ITEMS_MAX - 1]:
            fact = entries.get(other)
            if fact and stat.S_ISREG(fact.mode) and 0 < fact.size <= SMALL_BYTES_MAX and not fact.is_withheld:
                if (bytes_max := bytes_max - fact.size) < 0:
                    break
                found[joined(folder, other), fact.version, 0] = fact.size
            end += 1
        del names[start:end]
        return found

    async def catch_up(self, client: ClientRequests) -> None:
        """Learn all that has changed before a call's order left."""
        if self.position is None:
            self.position = client.position
        while self.position < client.position:
            if self._learning is None or self._learning.done():
                self._learning = mine = client.start(self._learn_log(self.position, client))
                await client.wait(mine)
                mine.result()
            else:
                await client.wait(self._learning)

    async def _fresh_facts(self, paths: list[bytes], client: ClientRequests) -> dict[bytes, KnownFact | None]:
        found = await client.result(client.ask(LookUp(paths), FoundFacts))
        facts = {path: _known(fact) for path, fact in found.facts}
        if facts.keys() != set(paths):
            raise InvalidProjectMessage("the client has answered about other paths")
        for path, fact in facts.items() if self._is_recent(found) else ():
            self._learn(path, fact)
        return facts

    async def _learn_log(self, position: int, client: ClientRequests) -> None:
        for _ in range(LOG_PAGES_MAX):
            found = await client.ask(AskChanges(position), FoundFacts)
            if found.error:
                break
            for path, fact in found.facts:
                self._learn(path, _known(fact))
            self.position = position = max(position, found.position)
            if position >= client.position:
                return
        self.clear()
        self.position = client.position

    def _is_recent(self, found: FoundFacts) -> bool:
        """Return whether an answer may be kept. One that the log has overtaken would never be corrected."""
        return self.position is not None and found.position >= self.position

    def _learn(self, path: bytes, fact: KnownFact | None) -> None:
        folder, name = split(path)
        self._facts[path] = fact
        for reads in self.readers:
            reads.notice(path, fact)
        self.size_bytes += _size_of(path, fact)
        if folder in self.listings and fact:
            self.listings[folder][name] = fact
        elif folder in self.listings:
            self.listings[folder].pop(name, None)
        if not fact or fact.is_withheld or not stat.S_ISDIR(fact.mode):
            self.listings.pop(path, None)


def _known(fact: PathFact | None) -> KnownFact | None:
    """Return a client's fact. Anything but a file, a folder or a link is absent."""
    if fact is None or stat.S_IFMT(fact.mode) not in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
        return None
    return KnownFact(fact.mode & ~0o6000, *msgspec.structs.astuple(fact)[1:])


def _size_of(path: bytes, fact: KnownFact | None) -> int:
    return FACT_BYTES + len(path) + (len(fact.target) if fact else 0)
