"""A machine's collateral, refreshed daily. It outlasts restarts of the worker and outages of its source."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from noria.attestation.download import CollateralUnavailable
from noria.attestation.outdated import outdated_components
from noria.attestation.patch_levels import Shortfall, find_shortfall
from noria.attestation.quotes import FRESH_SECONDS, Claims, InvalidQuote, verify_quote
from noria.enclave.hosts import EnclaveHost
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.daemon_calls import call_in_daemon

REFRESH_SECONDS: Final = 86_400
RETRY_SECONDS: Final = (5.0, 1_800.0)
OLD_COLLATERAL: Final = (
    "the source's collateral is over seven days old, so some requesters refuse it, as does a chain without"
    " the fork handover: refresh the PCCS, if you use one"
)


class CollateralCache:
    """A cache of the latest collateral that has verified a quote of `host`.

    It prefers Intel's early collateral. The standard one has the requirements of a year earlier, so it serves
    only if the source has no other, or if the machine meets only those requirements.

    Attributes
    ----------
    data
        The encoded collateral; empty before the first success.
    problem
        Why the last refresh failed, or why requesters refuse the machine or soon will; normally empty.
    """

    def __init__(self, host: EnclaveHost, clock: Callable[[], float]) -> None:
        self._host = host
        self._clock = clock
        self._retry = Backoff(*RETRY_SECONDS)
        self._due = 0.0
        self.data = b""
        self.problem = ""

    def verify(self, quote: bytes, collateral: bytes) -> Claims:
        """Verify a quote as a requester would now, or raise `InvalidQuote`."""
        now = int(self._clock())
        return verify_quote(quote, collateral, now, root=self._host.root)

    def expire(self) -> None:
        """Bring the next refresh forward."""
        self._due = 0.0

    async def refresh(self, quote: bytes) -> bool:
        """Fetch the collateral if that is due, and return whether it was. A failure keeps the old data."""
        if self._clock() < max(self._due, self._retry.due):
            return False
        try:
            data, self.problem = await self._choose(quote)
            claims = self.verify(quote, data)
            now = self._clock()
        except (CollateralUnavailable, InvalidQuote) as error:
            self.problem = f"no valid collateral was fetched, and the node will retry: {error}"
        else:
            left = min(claims.expires, claims.issued + FRESH_SECONDS) - now
            self.data = data
            if now > claims.issued + FRESH_SECONDS and not self.problem:
                self.problem = OLD_COLLATERAL
            # Refresh after half of the time for which everybody accepts it, which leaves time for retries.
            self._due = now + min(REFRESH_SECONDS, left / 2)
        self._retry.delay(self._clock())
        return True

    async def _choose(self, quote: bytes) -> tuple[bytes, str]:
        """Return the collateral to offer, and the problem that requesters have with it."""
        try:
            early = await self._fetch(quote, early=True)
            shortfall = find_shortfall(self.verify(quote, early))
        except (CollateralUnavailable, InvalidQuote) as error:
            standard = await self._fetch(quote, early=False)
            claims = self.verify(quote, standard)
            # A failed download must not replace valid collateral with that of an older evaluation.
            if isinstance(error, CollateralUnavailable) and self._held_evaluation(quote) > claims.evaluation:
                raise
            shortfall = find_shortfall(claims)
            missing = f"Intel's early collateral is unusable ({error})"
            if shortfall:
                return standard, f"{_refusal(shortfall, quote, standard)}. {missing}"
            return standard, missing if isinstance(error, InvalidQuote) else ""
        if shortfall is None:
            return early, ""
        # The machine fails Intel's newest requirements. If it meets the standard ones, some rules accept it.
        with suppress(CollateralUnavailable, InvalidQuote):
            standard = await self._fetch(quote, early=False)
            if not find_shortfall(claims := self.verify(quote, standard), min_evaluation=0):
                return standard, (
                    f"only rules with `min_evaluation = {claims.evaluation}` or less can hire this machine, "
                    f"because in Intel's next update {shortfall}: {_remedy(quote, early)}"
                )
        return early, _refusal(shortfall, quote, early)

    def _held_evaluation(self, quote: bytes) -> int:
        try:
            return self.verify(quote, self.data).evaluation
        except InvalidQuote:
            return 0

    async def _fetch(self, quote: bytes, *, early: bool) -> bytes:
        """Download in a daemon thread, so that a silent server cannot delay the node's exit."""
        future = call_in_daemon(lambda: self._host.collateral(quote, early=early), "noria-collateral")
        return await asyncio.wrap_future(future)


def _refusal(shortfall: Shortfall, quote: bytes, collateral: bytes) -> str:
    return f"most requesters refuse this enclave, because {shortfall}: {_remedy(quote, collateral)}"


def _remedy(quote: bytes, collateral: bytes) -> str:
    return "; ".join(outdated_components(quote, collateral)) or "run `noria enclave check`"
