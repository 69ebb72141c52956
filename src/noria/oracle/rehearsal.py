"""Observes a source twice under the reporters' rules, for trials and for a development chain's stand-in.

One observation cannot show a value that differs between fetches, on which a panel would not agree. More than
two would test this machine's share of a site's rate limit, while each reporter has a share of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import Page, Priority
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.gateway.rehearsal import RehearsedGateways
from noria.oracle.observation import within_spread
from noria.oracle.observer import Reading, observe, observe_computation
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.oracle.request_names import RequestName
from noria.oracle.sources.checks import first_difference
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.oracle.sources.staleness import PANEL_FRESHNESS
from noria.oracle.sources.values import show_leaf
from noria.oracle.terms import DEFAULT_SPREAD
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
                return RehearsedRound(await observe_computation(source, args, self._sandbox))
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
