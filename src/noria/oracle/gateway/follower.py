"""Finds the open requests for a gateway's source, at the main chain's head."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from noria.account.providers.node_errors import WrongNetwork
from noria.bindings.access import ChainAccess, ChainAccessError, EventLog, Head
from noria.bindings.logs import scan
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.gateway.results import PaidResults
from noria.oracle.gateway.signature import GatewaySignature
from noria.oracle.hub.events import Asked, decode_event, topic_of
from noria.oracle.hub.state import Request
from noria.oracle.hub.views import read_request
from noria.oracle.sources.document import InvalidArguments, SourceDocument
from noria.oracle.terms import request_question
from noria.primitives.concurrency.background import race
from noria.primitives.text import one_line

POLL_SECONDS: Final = 1.0
"""The longest time in which a new head of the same height goes unnoticed, and the pause after an error."""
RECENT_BLOCKS: Final = 128
"""Blocks are at least a second apart, so a request in an older block is past its last try."""
HEAD_AGE_SECONDS_MAX: Final = 30
_SILENT: Final = "the node does not answer"
_OTHER_CHAIN: Final = "the node now follows another chain: restart the gateway to serve that one"


class RequestFollower:
    """Hands each new request to `results`, and knows up to which time it has seen them all.

    It searches the recent blocks anew at each head, so a reorganisation needs no special case. It searches
    events, because the hub's list of open requests would cost a query for each request of other sources.

    Parameters
    ----------
    count_rewinds
        Only for a development chain: returns how often that chain has gone back. Such a chain can repeat a
        block with its time and hash, and its time is unrelated to this machine's.
    clock
        Returns Unix seconds.
    """

    def __init__(
        self,
        access: ChainAccess,
        source: SourceDocument,
        signature: GatewaySignature,
        results: PaidResults,
        report: Callable[[str], None],
        count_rewinds: Callable[[], Awaitable[int]] | None = None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._access = access
        self._source = source
        self._signature = signature
        self._results = results
        self._report = report
        self._count_rewinds = count_rewinds
        self._clock = clock
        self._rewinds = 0
        self._handled: set[EventLog] = set()
        self._failure: str | None = None
        self._wanted = asyncio.Event()
        self._updated = asyncio.Event()
        self._reads_begun = 0
        self._newest_read = 0
        self.head: Head | None = None

    def problem(self) -> str | None:
        """Return why the gateway may miss requests. The text holds no address, which could contain a key."""
        if self._failure or self.head is None:
            return self._failure or _SILENT
        if self._count_rewinds is None and self._clock() - self.head.timestamp > HEAD_AGE_SECONDS_MAX:
            return (
                f"the node's head is more than {HEAD_AGE_SECONDS_MAX} s old, or this machine's clock is wrong"
            )
        return None

    def has_reached(self, seconds: int) -> bool:
        """Return whether all requests up to this time are known. A development chain must be read again."""
        return self._count_rewinds is None and self.head is not None and self.head.timestamp >= seconds

    async def reach(self, seconds: int) -> None:
        """Wait until all requests up to this time are known."""
        if self._count_rewinds is None:
            while not self.has_reached(seconds):
                await self._updated.wait()
            return
        # A read that has already begun may have missed the request, so wait for a later one.
        earlier = self._reads_begun
        self._wanted.set()
        while self._newest_read <= earlier:
            await self._updated.wait()

    async def run(self) -> NoReturn:
        """Follow the chain until cancelled. A node that is away is tried again without end."""
        while True:
            try:
                await self.read()
                if self._failure:
                    self._report("the node answers again")
                self._failure = None
                await race(self._next_head(), self._wanted.wait())
            except WrongNetwork:
                if self._failure != _OTHER_CHAIN:
                    self._report(f"no requests arrive, because {_OTHER_CHAIN}")
                self._failure = _OTHER_CHAIN
                await asyncio.sleep(POLL_SECONDS)
            except ChainAccessError as error:
                if self._failure != _SILENT:
                    self._report(f"no requests arrive until the node answers: {one_line(str(error))}")
                self._failure = _SILENT
                await asyncio.sleep(POLL_SECONDS)

    async def read(self) -> None:
        """Take the new requests at the node's head, or raise `ChainAccessError`."""
        self._wanted.clear()
        self._reads_begun += 1
        while True:
            head = await self._access.head()
            found = [] if head == self.head else await self._new_requests(head)
            # The count is read last, so that it also reveals a rewind during the search.
            if self._count_rewinds is None or self._rewinds == (rewinds := await self._count_rewinds()):
                break
            self._rewinds = rewinds
            self._results.clear()
            self._handled.clear()
            self.head = None
        for log, asked, request in found:
            self._handled.add(log)
            self._take(asked, request, head)
        self.head = head
        self._newest_read = self._reads_begun
        self._updated.set()
        self._updated = asyncio.Event()

    async def _next_head(self) -> bool:
        assert self.head is not None
        return await self._access.wait_head(self.head.number, POLL_SECONDS) != self.head

    async def _new_requests(self, head: Head) -> list[tuple[EventLog, Asked, Request]]:
        access = self._access
        topics = [[topic_of(Asked)], None, None, [self._source.name]]
        logs = await scan(access, ORACLE_HUB, topics, max(head.number - RECENT_BLOCKS, 0), head.number)
        self._handled.intersection_update(logs)
        found = await asyncio.gather(*(self._open(log) for log in logs if log not in self._handled))
        return [each for each in found if each is not None]

    async def _open(self, log: EventLog) -> tuple[EventLog, Asked, Request] | None:
        """Return an event with its request, if the hub holds the fee for exactly this question."""
        asked = decode_event(log)
        # The search asks only for `Asked`, so anything else is a faulty entry from the node. A request that
        # is no longer open was answered, has expired or was undone, and nobody would pay for its call.
        if not isinstance(asked, Asked) or (request := await read_request(self._access, asked.id)) is None:
            return None
        # The event and the request are read separately. After a reorganisation between the two reads, the id
        # may belong to another request, or to the same one in another block.
        name = self._source.name
        question = request_question(self._access.chain_id, asked.id, asked.requester, name, asked.args)
        return (
            (log, asked, request)
            if (request.question, request.block) == (question, log.block_number)
            else None
        )

    def _take(self, asked: Asked, request: Request, head: Head) -> None:
        try:
            texts = self._signature.check_request(self._source, asked.args, request.time)
        except InvalidArguments as error:
            self._report(f"request {request.id}: no call, because its arguments do not fit: {error}")
            return
        # To a node that lags, a request looks young although the panel has given it up.
        now = max(head.timestamp, self._clock()) if self._count_rewinds is None else head.timestamp
        self._results.add(request, texts, now - request.time)
