"""A reporter's readings of sources with pages, in an order that keeps one source from stopping the others."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import Priority
from noria.oracle.observer import Reading, observe
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.staleness import PANEL_FRESHNESS
from noria.primitives.concurrency.priority_semaphore import PrioritySemaphore
from noria.work.units.ids import ProgramId


class PageReader:
    """Fetches all pages at once, and evaluates one reading at a time. `programs` are the node's."""

    def __init__(self, fetcher: Fetcher, programs: Mapping[ProgramId, Path]) -> None:
        self._fetcher = fetcher
        # Fuel alone would let a function that waits for memory keep its sandbox for half a minute.
        self._sandboxes = {each: FunctionSandbox(programs=programs, is_timed=True) for each in Priority}
        # The functions of feeds never queue behind those of requests, nor behind those of poorer feeds.
        self._function_turns = {each: PrioritySemaphore(1) for each in Priority}
        # Paths run on the event loop. Taking turns lets the node's other work in between those of a flood.
        self._path_turns = {each: PrioritySemaphore(1) for each in Priority}

    async def observe(
        self,
        source: SourceDocument,
        args: bytes,
        time: int,
        priority: Priority,
        rank: int,
        request: RequestName | None = None,
    ) -> Reading:
        """Read a source, or raise `CannotObserve`. Within a priority, a lower `rank` goes first."""
        fetch = partial(self._fetcher.fetch, priority=priority, rank=rank)
        turns = self._path_turns if source.function is None else self._function_turns
        turn = turns[priority].hold(rank)
        sandbox = self._sandboxes[priority]
        return await observe(
            source, args, time, fetch, sandbox, turn, request=request, freshness=PANEL_FRESHNESS
        )

    async def close(self) -> None:
        """Stop the workers."""
        for sandbox in self._sandboxes.values():
            await asyncio.to_thread(sandbox.close)
