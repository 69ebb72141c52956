"""A firm's signer. It stores nothing: each round reads the API anew, and the last report from the chain."""

from __future__ import annotations

import asyncio
import re
import time
from typing import Final, NoReturn

from noria.client.oracle.account import OracleAccount
from noria.client.oracle.clock import signing_time
from noria.client.oracle.errors import NoFreshValue, OracleError, UnknownFeed
from noria.client.wallet import WalletError
from noria.market.access import ChainAccessError
from noria.oracle.hub.events import Reported
from noria.oracle.hub.views import read_feed
from noria.oracle.observer import Fetch, observe
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.oracle.source import SourceDocument
from noria.oracle.source_checks import stale_pages
from noria.oracle.terms import FeedDefinition

RETRY_SECONDS: Final = 5
REMINDER_SECONDS: Final = 60
_URL_TAIL: Final = re.compile(r"(?<![:/])/(?![/0-9]\W|/)\S+|\?\S+")
"""An error can quote a URL whose path or query holds an API key, which must stay out of the log."""


class FeedSigner:
    """Reports a source's values for a feed that `account` signs. Only values and times leave the machine."""

    def __init__(
        self,
        account: OracleAccount,
        feed: FeedDefinition,
        source: SourceDocument,
        args: bytes,
        fetch: Fetch,
        sandbox: FunctionSandbox,
        *,
        accepts_old_pages: bool = False,
    ) -> None:
        self._accepts_old_pages = accepts_old_pages
        self._account, self._feed, self._source = account, feed, source
        self._args, self._fetch, self._sandbox = args, fetch, sandbox

    async def run(self) -> NoReturn:
        """Repeat `step` until cancelled, through any outage of the API or the node."""
        loop, report = asyncio.get_running_loop(), self._account.report
        warned: dict[type[Exception], float] = {}
        while True:
            started, pause = loop.time(), self._feed.terms.every
            try:
                posted = await self.step()
            except (OracleError, ChainAccessError, CannotObserve, WalletError) as error:
                pause = min(pause, RETRY_SECONDS)
                if started >= warned.get(type(error), started):
                    warned[type(error)] = started + REMINDER_SECONDS
                    report(f"warning: no report: {error}; trying again every {pause} s")
            else:
                if warned:
                    report("the source and the node work again")
                    warned.clear()
                if posted is not None:
                    report(f"round {posted.round}: {self._source.show(posted.value)}")
            await asyncio.sleep(started + pause - loop.time())

    async def step(self) -> Reported | None:
        """Read the source once, and post its value if a report is due."""
        access, terms = self._account.access, self._feed.terms
        if (state := await read_feed(access, self._feed.address)) is None:
            raise UnknownFeed("the node does not know the feed: it is behind, or its chain was reset")
        # The time comes first. However long the rest takes, the value is then no older than it claims.
        signed_time = await signing_time(access, self._account.report)
        value = await self._read()
        # A heartbeat that would pass before the next reading is due now.
        last, next_time = state.latest, signed_time + terms.every
        if last and not (signed_time > last.time and terms.is_due(next_time, value, last.time, last.value)):
            return None
        return await self._account.post(self._feed, signed_time, value)

    async def _read(self) -> int:
        now = int(time.time())
        reading = await observe(self._source, self._args, now, self._fetch, self._sandbox)
        if reading.number is None:
            raise NoFreshValue(_URL_TAIL.sub("…", reading.detail))
        stale = stale_pages(self._source, reading, now, self._feed.terms.max_age)
        if stale and not self._accepts_old_pages:
            raise NoFreshValue(stale[0])
        return reading.number
