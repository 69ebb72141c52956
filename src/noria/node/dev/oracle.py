"""``noria dev --oracle``: the node answers the oracle's requests in place of a panel."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
import structlog

from noria._core import NoriaError, Transaction, build_transaction
from noria.bindings.access import ChainAccessError
from noria.bindings.access_json import call_object
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal.events import Delivered, decode_event
from noria.childchain.hub.views import read_child, read_count
from noria.execution.dev.chain import DevChain
from noria.execution.errors import InvalidTimestamp
from noria.execution.system_contracts import ORACLE_HUB, PORTAL
from noria.node.errors import InvalidConfiguration
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.hub import views
from noria.oracle.hub.calls import publish_call
from noria.oracle.hub.state import Request
from noria.oracle.observation import quorum
from noria.oracle.observer_sandbox import CannotObserve
from noria.oracle.panel.refunds import covers_report
from noria.oracle.rehearsal import Rehearsal
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import InvalidSource, SourceDocument, parse_published
from noria.oracle.stand_in import SENDER, InvalidAnswer, Result, chosen_result, panel_edits
from noria.oracle.terms import SIGNERS_MAX, Kind
from noria.primitives.concurrency.subscriptions import SubscriptionClosed
from noria.primitives.hexes import format_data
from noria.primitives.types import Address, Hash32
from noria.work.units.ids import ProgramId

ROUNDS_MAX: Final = 32
"""Most rounds of answers in a row, because callbacks can ask again without end."""
ANSWERS_MAX: Final = 64
"""Most answers of one round."""
_FAILURES_MAX: Final = 3
_SILENCE: Final = chosen_result(Kind.TEXT, b"", b"expired")
"""What a callback gets where reporters would sign nothing."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class StandInConfig:
    """The settings of a `StandIn`.

    They are the rules for fetching pages, the sources to publish with the names that the user gave them, and
    the files of programs that are not installed.
    """

    fetching: FetchSettings = field(default_factory=FetchSettings)
    sources: Sequence[tuple[str, SourceDocument]] = ()
    programs: Mapping[ProgramId, Path] | None = None


class StandIn:
    """A development node's substitute for the oracle's panel of reporters.

    It answers the requests that are open at the head, so it follows reverts and restarts by itself.
    """

    def __init__(self, chain: DevChain, config: StandInConfig) -> None:
        self._chain = chain
        self._config = config
        self._access = _InlineAccess(chain)
        self._panel = Rehearsal(config.fetching, config.programs)
        self.gateways = self._panel.gateways
        self._lock = asyncio.Lock()
        self.chosen: dict[tuple[Hash32, bytes | None], Result] = {}
        self._results: dict[Request, tuple[Result, set[bytes]]] = {}
        """For each open request, its result and the transactions that have carried it."""
        self._paused_at: bytes | None = None
        self._feeds: set[Address] = set()
        self._underfunded: set[Request] = set()
        self._follower = asyncio.create_task(self._follow(), name="stand-in")

    async def stop(self) -> None:
        """Stop answering, and close the connections and workers."""
        self._follower.cancel()
        await asyncio.gather(self._follower, return_exceptions=True)
        await self._panel.close()

    async def prepare(self) -> None:
        """Give a new or replaced state its panel and the sources, or raise `InvalidConfiguration`."""
        chain = self._chain
        access = self._access
        async with self._lock:
            if not await views.has_oracle(access):
                raise InvalidConfiguration(
                    "this chain has no oracle: omit --oracle, or start one with a gas limit of at least 2^24"
                )
            if not any(await views.read_genesis_root(access)):
                await chain.mine()
            await chain.edit(await panel_edits(access))
            for name, source in self._config.sources:
                if await views.read_source(access, source.name) is None:
                    data = publish_call(source.terms, source.data)
                    await chain.include(await self._offer([(data, 300_000 + 300 * len(data))]))
                    if chain.mempool.by_sender(SENDER.address):
                        await chain.mine()
                if await views.read_source(access, source.name) is None:
                    raise InvalidConfiguration(f"this chain does not accept {name}: start a new chain")
        await self.answer()

    async def choose(self, source: Hash32, args: bytes | None, answer: bytes | None, error: bytes) -> None:
        """Fix a source's result for one input or for all, or release it. Raise `InvalidAnswer`."""
        published = await views.read_source(self._access, source)
        if published is None:
            raise InvalidAnswer("this source is not published: use --source or `noria oracle publish`")
        if answer is None and not error:
            self.chosen.pop((source, args), None)
        else:
            self.chosen[source, args] = chosen_result(published.terms.kind, answer or b"", error)
        async with self._lock:
            self._results.clear()

    async def answer(self) -> None:
        """Put the answers to the open requests into the mempool. With automine, mine them too."""
        chain = self._chain
        async with self._lock:
            if chain.head.hash == self._paused_at:
                return
            try:
                for done in range(ROUNDS_MAX + 1):
                    if done == ROUNDS_MAX and await views.read_open_requests(self._access):
                        self._paused_at = chain.head.hash
                        _log.warning("oracle_paused", reason="requests keep coming; a new block continues")
                        return
                    hashes = await self._round()
                    await chain.include(hashes)
                    if not any(map(chain.engine.transaction_location, hashes)):
                        return
            except (ChainAccessError, InvalidTimestamp, NoriaError) as error:
                _log.error("oracle_failed", error=str(error))

    async def mine_blocks(self, count: int, interval: int | None = None) -> None:
        """Like `DevChain.mine_blocks`, but each answer is in the block after its request."""
        chain = self._chain
        await self.answer()
        while count > 0:
            some = 1 if len(chain.mempool) > chain.mempool.gapped else count
            await chain.mine_blocks(some, interval)
            await self.answer()
            count -= some

    async def _follow(self) -> None:
        while True:
            async with self._chain.events.subscribe_heads() as heads:
                while heads.closed is None:
                    await self.answer()
                    # A result that is left may be waiting for the clock.
                    with suppress(SubscriptionClosed, TimeoutError):
                        async with asyncio.timeout(1 if self._results else None):
                            await heads.get()
                    heads.drain()
                if heads.closed != "slow-subscriber":
                    return

    async def _round(self) -> list[bytes]:
        chain = self._chain
        access = self._access
        for feed in await views.read_served_feeds(access):
            if feed.address not in self._feeds:
                self._feeds.add(feed.address)
                _log.warning(
                    "feed_not_served", feed=feed.address, reason="the stand-in answers only requests"
                )
        requests = await views.read_open_requests(access)
        for request in self._results.keys() - set(requests):
            await self._warn_of_failed_callback(self._results[request][1])
        self._results = {each: self._results[each] for each in requests if each in self._results}
        self._underfunded.intersection_update(requests)
        new = [each for each in requests if each not in self._results][:ANSWERS_MAX]
        for request, result in zip(new, await asyncio.gather(*map(self._result, new)), strict=True):
            self._results[request] = result, set()
        # The head may have changed while the sources ran.
        ready = [
            (request, *found)
            for request in await views.read_open_requests(access)
            if (found := self._results.get(request))
            and sum(chain.engine.transaction_location(each) is not None for each in found[1]) < _FAILURES_MAX
            and self._pays_for(request, found[0])
        ]
        now = await self._reach(max((result.time(request) for request, result, _ in ready), default=0))
        ready = [(request, result, sent) for request, result, sent in ready if result.time(request) <= now]
        del ready[ANSWERS_MAX:]
        if not ready or (panel := await views.read_panel(access)) is None:
            return await self._offer([])
        root = await views.read_genesis_root(access)
        hashes = await self._offer([result.call(request, panel.number, root) for request, result, _ in ready])
        for (_, _, sent), tx_hash in zip(ready, hashes, strict=True):
            sent.add(tx_hash)
        return hashes

    async def _warn_of_failed_callback(self, answers: Collection[bytes]) -> None:
        """Log a failed callback of `Portal`, because the answer's transaction succeeds all the same."""
        for tx_hash in answers:
            result = await self._access.result(Hash32(tx_hash))
            for log in result.logs if result else ():
                event = decode_event(log) if log.address == PORTAL else None
                if isinstance(event, Delivered) and not event.success:
                    _log.warning("callback_failed", see=f"noria oracle request {format_data(event.id)}")

    def _pays_for(self, request: Request, result: Result) -> bool:
        """Return whether a request refunds its answer's gas. Reporters post no answer at a loss."""
        if covers_report(request, quorum(SIGNERS_MAX), result.text, self._chain.next_base_fee):
            return True
        if request not in self._underfunded:
            self._underfunded.add(request)
            _log.warning("request_waits", request=request.id, reason="the base fee exceeds its gas reserve")
        return False

    async def _result(self, request: Request) -> Result:
        asked = await views.read_asked(self._access, request)
        published = None if asked is None else await views.read_source(self._access, asked.source)
        try:
            if asked is None or published is None:
                raise CannotObserve("the request's log is missing, as in a dump: ask again")
            if chosen := self.chosen.get((asked.source, asked.args)) or self.chosen.get((asked.source, None)):
                return chosen
            source = parse_published(published.terms, published.document)
            name = RequestName(request.question, request.time)
            seen = await self._panel.round(source, asked.args, request.time, request=name)
            if seen.quorum_warning is not None:
                if not self._has_mapped_host(source.urls(asked.args, request.time)):
                    raise CannotObserve(str(seen.quorum_warning))
                _log.warning("first_value_used", request=request.id, reason=str(seen.quorum_warning))
        except (CannotObserve, InvalidSource) as error:
            _log.warning("request_failed", request=request.id, error="expired", reason=str(error))
            return _SILENCE
        reading = seen.reading
        if reading.error is not None:
            _log.warning(
                "request_failed", request=request.id, error=reading.error.decode(), reason=reading.detail
            )
        text = reading.error or reading.text or b""
        return Result(reading.value, text, reading.error is not None, reading.record_id)

    def _has_mapped_host(self, urls: Collection[str]) -> bool:
        """Return whether a page comes from the user's mock, whose changes say nothing about the real site."""
        return any(urlsplit(url).hostname in self._config.fetching.hosts for url in urls)

    async def _reach(self, time: int) -> int:
        """Move the next block to at least this time if that does no harm, and return its time."""
        clock = self._chain.clock
        parent = self._chain.head.timestamp
        # After a jump, an operator must replace its blocks. Their requests would get new ids, and fail again.
        if clock.next_timestamp(parent) < time and not await self._has_operator():
            clock.continue_from(max(time, clock.now()))
        # The developer may have fixed the next block's time or the interval.
        if clock.next_timestamp(parent) < time <= clock.now():
            clock.set_next(time, parent=parent)
        return clock.next_timestamp(parent)

    async def _has_operator(self) -> bool:
        for number in range(await read_count(self._access), 0, -1):
            if (child := await read_child(self._access, number)) and child.operator is not None:
                return True
        return False

    async def _offer(self, calls: Sequence[tuple[bytes, int]]) -> list[bytes]:
        """Make these calls of the hub, with their gas limits, the sender's only waiting transactions."""
        chain = self._chain
        first = chain.engine.account(chain.head.hash, SENDER.address).nonce
        wanted = [self._signed(nonce, *call) for nonce, call in enumerate(calls, first)]
        hashes = [each.hash for each in wanted]
        chain.drop([each for each in chain.mempool.by_sender(SENDER.address) if each.hash not in hashes])
        if new := [each for each in wanted if chain.mempool.get(each.hash) is None]:
            for outcome in await chain.submit_decoded(new):
                if isinstance(outcome, Exception):
                    _log.warning("oracle_transaction_refused", reason=str(outcome))
        return hashes

    def _signed(self, nonce: int, data: bytes, gas: int) -> Transaction:
        fee = 2 * self._chain.next_base_fee
        numbers = {"chainId": self._access.chain_id, "nonce": nonce, "gas": gas, "maxFeePerGas": fee}
        request = call_object(SENDER.address, ORACLE_HUB, data, 0) | {"maxPriorityFeePerGas": "0x0"}
        request |= {name: hex(number) for name, number in numbers.items()}
        return build_transaction(msgspec.json.encode(request), private_key=SENDER.secret)


class _InlineAccess(ExecutionAccess):
    """A chain access that never suspends, so that the head cannot change between the reads for one answer."""

    async def _read(self, function: Any, *arguments: Any, **named: Any) -> Any:
        return function(*arguments, **named)
