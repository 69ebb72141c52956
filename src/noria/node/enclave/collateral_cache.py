"""A machine's collateral, refreshed daily. It outlasts restarts of the worker and outages of its source."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from noria.attestation.download import CollateralUnavailable
from noria.attestation.outdated import outdated_components
from noria.attestation.quotes import ACCEPTED_STATUSES, FRESH_SECONDS, Claims, InvalidQuote, verify_quote
from noria.node.enclave.backoff import Backoff
from noria.node.enclave.hosts import EnclaveHost
from noria.primitives.daemon_calls import call_in_daemon

REFRESH_SECONDS: Final = 86_400
RETRY_SECONDS: Final = (5.0, 1_800.0)


class CollateralCache:
    """Holds the latest collateral that verified a quote of `host`.

    Attributes
    ----------
    data
        The encoded collateral; empty before the first success.
    problem
        Why the last refresh failed, or why requesters refuse the machine or soon will; normally empty.
    """

    def __init__(self, host: EnclaveHost, clock: Callable[[], float]) -> None:
        self._host, self._clock = host, clock
        self._retry, self._due = Backoff(*RETRY_SECONDS), 0.0
        self.data, self.problem = b"", ""

    def verify(self, quote: bytes, collateral: bytes) -> Claims:
        """Verify a quote as a requester would now, or raise `InvalidQuote`."""
        now = int(self._clock())
        return verify_quote(quote, collateral, now, root=self._host.root, max_age_seconds=FRESH_SECONDS)

    def expire(self) -> None:
        """Bring the next refresh forward."""
        self._due = 0.0

    async def refresh(self, quote: bytes) -> bool:
        """Fetch the collateral if that is due, and return whether it was. A failure keeps the old data."""
        if self._clock() < max(self._due, self._retry.due):
            return False
        try:
            data = await self._fetch(quote, early=False)
            claims = self.verify(quote, data)
        except (CollateralUnavailable, InvalidQuote) as error:
            self.problem = f"no valid collateral was fetched, and the node will retry: {error}"
        else:
            now = self._clock()
            left = min(claims.expires, claims.issued + FRESH_SECONDS) - now
            self.data, self._due = data, now + min(REFRESH_SECONDS, left / 2)
            self.problem = await self._status_problem(quote, claims)
        self._retry.delay(self._clock())
        return True

    async def _status_problem(self, quote: bytes, claims: Claims) -> str:
        if claims.status not in ACCEPTED_STATUSES:
            return (
                f"most requesters refuse this machine's status {claims.status}: {_remedy(quote, self.data)}"
            )
        # Not every cache serves the announced requirements, and they are only advice.
        with suppress(CollateralUnavailable, InvalidQuote):
            early = await self._fetch(quote, early=True)
            if (status := self.verify(quote, early).status) not in ACCEPTED_STATUSES:
                return f"Intel's next update gives this machine the status {status}: {_remedy(quote, early)}"
        return ""

    async def _fetch(self, quote: bytes, *, early: bool) -> bytes:
        """Download in a daemon thread, so that a silent server cannot delay the node's exit."""
        future = call_in_daemon(lambda: self._host.collateral(quote, early=early), "noria-collateral")
        return await asyncio.wrap_future(future)


def _remedy(quote: bytes, collateral: bytes) -> str:
    return "; ".join(outdated_components(quote, collateral)) or "run `noria enclave check`"
