"""A member's own observations: it reads the source, keeps the record and signs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final, TypeAlias

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.oracle.fetching.page import Priority
from noria.oracle.hub.state import FeedState, Request
from noria.oracle.hub.views import read_asked, read_source
from noria.oracle.observation import Observation
from noria.oracle.observer import Reading
from noria.oracle.observer_sandbox import CannotObserve, Declined
from noria.oracle.panel.guard import SigningGuard, UnsafeToSign
from noria.oracle.panel.messages import RoundKey, Statement
from noria.oracle.panel.problems import Problems
from noria.oracle.panel.records import RecordStore
from noria.oracle.panel.schedule import RoundPlan
from noria.oracle.panel.storage import ReporterStorageError
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import InvalidSource, SourceDocument, parse_published
from noria.oracle.sources.staleness import has_only_stale_pages
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32

Observe: TypeAlias = Callable[
    [SourceDocument, bytes, int, Priority, int, RequestName | None], Awaitable[Reading]
]
"""Reads a source for arguments, a time and any request. The priority and then the rank order the work."""

FRESH_SECONDS: Final = 20
"""A member that cannot start to fetch this soon after a round's time skips the round."""
SOURCES_MAX: Final = 256
REASONS_MAX: Final = 8_192


class _RoundSkipped(Exception):
    """The member signs nothing in this round. Peers may read the message."""


class Witness:
    """Makes this member's statement for each round.

    Attributes
    ----------
    guard, records
        The member's signatures and records.
    signed
        The number of observations since the start.
    """

    def __init__(
        self,
        access: ChainAccess,
        observe: Observe,
        guard: SigningGuard,
        records: RecordStore,
        clock: Callable[[], float],
        problems: Problems,
    ) -> None:
        self._access = access
        self._observe = observe
        self._clock = clock
        self._problems = problems
        self.guard = guard
        self.records = records
        self.signed = 0
        # A flood of requests takes one of the node's threads, and delays a feed by one access to the disk.
        self._request_turn = asyncio.Lock()
        self._sources: dict[Hash32, SourceDocument] = {}
        self._reasons: dict[RoundKey, str] = {}

    async def statement(self, plan: RoundPlan, key: PrivateKey) -> Statement | None:
        """Return the member's only statement for a round, or None if it has nothing to sign."""
        try:
            return await asyncio.to_thread(self.guard.find, plan.key) or await self._sign(plan, key)
        except (_RoundSkipped, InvalidSource, Declined) as error:
            self._reasons[plan.key] = str(error)
        except (CannotObserve, ChainAccessError, ReporterStorageError, UnsafeToSign) as error:
            self._problems.add("observe", f"a round was missed: {error}")
            # Peers can read the reason, and this error may describe the local machine or its network.
            self._reasons[plan.key] = "it had a problem on its own machine"
        if len(self._reasons) > REASONS_MAX:
            del self._reasons[next(iter(self._reasons))]
        return None

    def reason(self, key: RoundKey) -> str:
        """Return why the member has no statement for a round."""
        return self._reasons.get(key, "it has no observation of this round")

    async def can_read(self, feed: FeedState) -> bool:
        """Return whether a feed's source gives a value on this machine now. Sign nothing."""
        try:
            return (await self._read(feed, int(self._clock()))).error is None
        except (_RoundSkipped, InvalidSource, CannotObserve):
            return False

    def keep_record(self, key: RoundKey) -> None:
        """Keep the member's record of a posted round for a day. Uses the disk."""
        if (statement := self.guard.find(key)) is not None:
            self.records.keep(statement.signed.record)

    async def _sign(self, plan: RoundPlan, key: PrivateKey) -> Statement:
        # The guard refuses times from before its start. Just after a start, that is expected, and no problem
        # to report.
        is_just_started = 0 <= self.guard.started_seconds - plan.time <= FRESH_SECONDS + 1
        if is_just_started or self._clock() > plan.time + FRESH_SECONDS:
            raise _RoundSkipped("it was too late for this round")
        reading = await self._read(plan.subject, plan.time)
        stale = ", ".join(f"page {index + 1} is stale" for index in reading.stale)
        if stale:
            subject = plan.subject
            name = (
                f"feed 0x{subject.address.hex()}"
                if isinstance(subject, FeedState)
                else f"request {subject.id}"
            )
            self._problems.add("stale", f"{name}: {stale}, and a stale page does not count")
        # The hub accepts an error only in a request's last try, because an earlier failure may pass.
        if reading.error is not None and not plan.is_last_try:
            if isinstance(plan.subject, FeedState):
                self._problems.add("feed", f"feed 0x{plan.subject.address.hex()}: {reading.detail}")
            raise _RoundSkipped(reading.error.decode() + (f" ({stale})" if stale else ""))

        def store_and_sign() -> Statement:
            self.records.add(reading.record, of_request=plan.is_request)
            observation = Observation(*plan.key, reading.value, reading.record_id)
            return self.guard.sign(key, observation, reading.error or reading.text or b"")

        async with self._request_turn if plan.is_request else nullcontext():
            statement = await asyncio.to_thread(store_and_sign)
        self.signed += 1
        return statement

    async def _read(self, subject: FeedState | Request, time: int) -> Reading:
        if isinstance(subject, FeedState):
            source = await self._source(subject.definition.source)
            reading = await self._observe(
                source, subject.definition.args, time, Priority.FEED, -subject.money, None
            )
            if reading.error is None and has_only_stale_pages(source, reading.pages, time):
                problem = "all pages are stale, but they count, because the source states no limit"
                self._problems.add("frozen", f"feed 0x{subject.address.hex()}: {problem}")
            return reading
        async with self._request_turn:
            asked = await read_asked(self._access, subject)
            if asked is None:
                raise _RoundSkipped("the request has left its block")
            source = await self._source(asked.source)
        name = RequestName(subject.question, subject.time)
        if source.computation is not None:
            # All tries share one run, which may outlast the first.
            time = subject.time
        # Fetching holds no turn, because a stranger's silent pages would keep it from all others.
        return await self._observe(source, asked.args, time, Priority.REQUEST, 0, name)

    async def _source(self, name: Hash32) -> SourceDocument:
        source = self._sources.pop(name, None)
        if source is None:
            published = await read_source(self._access, name)
            if published is None:
                raise _RoundSkipped("the source is not published")
            source = parse_published(published.terms, published.document)
        self._sources[name] = source
        if len(self._sources) > SOURCES_MAX:
            del self._sources[next(iter(self._sources))]
        return source
