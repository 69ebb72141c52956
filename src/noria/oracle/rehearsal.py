"""Observes a source twice under the reporters' rules, for trials and for a development chain's stand-in.

One observation cannot show a value that differs between fetches, on which a panel would not agree. More than
two would test this machine's share of a site's rate limit, while each reporter has a share of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Self

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import FetchError, Page, Priority
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.fetching.target import parse_url
from noria.oracle.gateway.waiting_room import WAIT_SECONDS
from noria.oracle.observation import within_spread
from noria.oracle.observer import Fetch, Reading, observe, observe_computation
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.oracle.request_names import RequestName
from noria.oracle.sources.checks import first_difference
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.oracle.sources.staleness import PANEL_FRESHNESS
from noria.oracle.sources.values import show_leaf
from noria.oracle.terms import DEFAULT_SPREAD, TRY_DELAYS_SECONDS
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Hash32
from noria.work.units.ids import ProgramId

TEXT_PAUSE_SECONDS: Final = 1.1
"""Long enough for a clock in a text to change. A number may move within the spread, so it needs no pause."""
PAGES_AT_ONCE: Final = 40
"""This many fetches wait 10 s for one site's turn. One that waits 20 s fails, and is not tried again."""


@dataclass(frozen=True, slots=True)
class RehearsedRound:
    """The result of a rehearsal: its first reading, and a warning if a panel would not agree on the value."""

    reading: Reading
    quorum_warning: SourceDoubt | None = None


class Rehearsal:
    """A panel of two on this machine, under the reporters' rules. Use ``async with``, or call `close`."""

    def __init__(self, settings: FetchSettings, programs: Mapping[ProgramId, Path] | None = None) -> None:
        self.gateways = RehearsedGateways(settings)
        # Each member has its own pauses, so a site's refusal of the second does not hold up the first.
        self._first = Fetcher(settings)
        self._second = Fetcher(settings)
        self._places = asyncio.Semaphore(PAGES_AT_ONCE)
        self._sandbox = FunctionSandbox(programs=programs, is_timed=True)
        self._turn = asyncio.Lock()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections, and stop the workers."""
        self._first.close()
        self._second.close()
        self.gateways.close()
        await asyncio.to_thread(self._sandbox.close)

    async def round(
        self,
        source: SourceDocument,
        args: bytes,
        time: int,
        spread: int = DEFAULT_SPREAD,
        *,
        request: RequestName | None = None,
    ) -> RehearsedRound:
        """Observe the round at `time`, in Unix seconds, or raise `CannotObserve`.

        `spread` is in basis points. A computation runs once, because it gives every member the same result.
        """
        if source.computation is not None:
            async with self._turn:
                return RehearsedRound(await observe_computation(source, args, self._sandbox, time))
        first = await self._observe(source, args, time, request, self._first)
        if first.error is not None:
            return RehearsedRound(first)
        # A gateway keeps one result for each request.
        if first.text is not None and not source.is_gateway:
            await asyncio.sleep(TEXT_PAUSE_SECONDS)
        try:
            second = await self._observe(source, args, time, request, self._second)
        except CannotObserve:
            return RehearsedRound(first)  # A rate limit on this machine says nothing about the value.
        return RehearsedRound(first, _quorum_warning(source, first, second, spread))

    async def _observe(
        self, source: SourceDocument, args: bytes, time: int, request: RequestName | None, member: Fetcher
    ) -> Reading:
        async def fetch(url: str, headers: Mapping[str, str], /, *, body: bytes = b"") -> Page:
            async with self._places:
                return await member.fetch(url, headers, body=body or None, priority=Priority.REQUEST)

        return await observe(
            source,
            args,
            time,
            self.gateways.fetch_for(source, fetch),
            self._sandbox,
            self._turn,
            request=request,
            # A trial has no request. It counts stale pages, so that its warnings can name them.
            freshness=PANEL_FRESHNESS if request else None,
        )


def _quorum_warning(
    source: SourceDocument, first: Reading, second: Reading, spread: int
) -> SourceDoubt | None:
    if within_spread([first.value, second.value], spread):
        return None
    if second.error is not None:
        return SourceDoubt(
            Concern.QUORUM, f"a second try gave no value, so a panel may get none: {second.detail}"
        )
    if first.text is not None and second.text is not None:
        return SourceDoubt(
            Concern.CHANGING,
            f"{_change(source, first.text, second.text)}, so reporters would not agree: leave out times and "
            "counters, or use `noria oracle gateway`",
        )
    return SourceDoubt(
        Concern.QUORUM,
        f"two tries gave {source.show(first.value)} and {source.show(second.value)}, so reporters would not "
        "agree: use a steadier value, or `noria oracle gateway`",
    )


def _change(source: SourceDocument, one: bytes, other: bytes) -> str:
    if (result := source.result_type) is not None:
        return f"the result changed between two tries ({result.show(one)}, then {result.show(other)})"
    offset = first_difference(one, other)
    before, after = (show_leaf(text[max(0, offset - 20) : offset + 20]) for text in (one, other))
    return f"the text changed between two tries, first at byte {offset} ({before}, then {after})"


# How ``noria dev --oracle``, which simulates the panel on a development chain, reaches gateways.


GATEWAYS_MAX: Final = 256
RETRY_SECONDS: Final = 0.5
"""The pause between two fetches while a gateway restarts."""
_OUTAGE_RULES: Final = ("connection", "truncated", "timeout")


@dataclass(frozen=True, slots=True)
class _AnnouncedPort:
    """A gateway's port, and the event loop's time at which the gateway last named it."""

    number: int
    time: float


class RehearsedGateways:
    """The local ports of gateways under test, through which a rehearsal needs no domain or proxy.

    A host that `settings` maps to an address keeps that address, which lets an owner rehearse the proxy too.
    """

    def __init__(self, settings: FetchSettings) -> None:
        self._mapped = settings.hosts
        self._ports: dict[Hash32, _AnnouncedPort] = {}
        # Only a trusted fetcher is exempt from the rules for URLs and addresses, which forbid 127.0.0.1.
        self._loopback = Fetcher(FetchSettings(trusted=True))

    def add(self, source: Hash32, port: int) -> None:
        """Note where a source's gateway listens on 127.0.0.1."""
        self._ports.pop(source, None)
        self._ports[source] = _AnnouncedPort(port, loop_time())
        if len(self._ports) > GATEWAYS_MAX:
            del self._ports[next(iter(self._ports))]

    def fetch_for(self, source: SourceDocument, usual: Fetch) -> Fetch:
        """Return the function that fetches a source's pages. For a gateway, it waits as long as a panel."""
        if not source.is_gateway:
            return usual

        async def fetch_once(url: str, headers: Mapping[str, str]) -> Page:
            target = parse_url(url)
            if target.host in self._mapped or (port := self._ports.get(source.name)) is None:
                return await usual(url, headers)
            page = await self._loopback.fetch(f"http://127.0.0.1:{port.number}{target.path}", headers)
            # The page must be treated as if a reporter had fetched it from the public URL.
            return replace(page, url=url, is_trusted=False)

        async def fetch(url: str, headers: Mapping[str, str], /, *, body: bytes = b"") -> Page:
            first_try = loop_time()
            while (start := loop_time()) < first_try + TRY_DELAYS_SECONDS[-1]:
                try:
                    page = await fetch_once(url, headers)
                except FetchError as error:
                    if error.rule not in _OUTAGE_RULES or not self._may_restart(source, first_try):
                        raise
                else:
                    # A gateway holds a fetch for its whole wait only while it may still get a result.
                    if page.status == 404 and loop_time() - start >= 0.9 * WAIT_SECONDS:
                        continue
                    if page.status < 500 or not self._may_restart(source, first_try):
                        return page
                await asyncio.sleep(RETRY_SECONDS)
            return await fetch_once(url, headers)

        return fetch

    def close(self) -> None:
        """Close the connections."""
        self._loopback.close()

    def _may_restart(self, source: SourceDocument, first_try: float) -> bool:
        """Return whether the gateway still ran at the first try. It announces its port for each fetch.

        The developer's transaction waits for its answer, so a gateway that was already down fails at once.
        """
        port = self._ports.get(source.name)
        return port is not None and port.time >= first_try
