"""How ``noria dev --oracle``, which simulates the panel on a development chain, reaches gateways."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import FetchError, Page
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.fetching.target import parse_url
from noria.oracle.gateway.waiting_room import WAIT_SECONDS
from noria.oracle.observer import Fetch
from noria.oracle.sources.document import SourceDocument
from noria.oracle.terms import TRY_DELAYS_SECONDS
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Hash32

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
