"""Long polling: hold a request open until there is an update to send."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress


class LongPoll:
    """The pending `Collect` request of one assignment. A newer request replaces an older one."""

    def __init__(self) -> None:
        self._has_update = True
        self._sent_seconds = 0.0
        self._latest = 0
        self._wakeup = asyncio.Event()

    def notify(self) -> None:
        """Signal an update and wake the pending request."""
        self._has_update = True
        self._wakeup.set()

    def reset(self) -> None:
        """End the pending request as replaced, and answer the next one immediately."""
        self._latest += 1
        self.notify()

    def mark_sent(self, *, has_more: bool) -> None:
        """Record a response. With `has_more`, the next request does not wait."""
        self._has_update = has_more
        self._sent_seconds = asyncio.get_running_loop().time()

    async def wait(
        self, wait_seconds: float, resend_seconds: float, needs_resend: Callable[[], bool]
    ) -> bool:
        """Wait up to `wait_seconds` for an update; return False if a newer request replaced this one.

        If `needs_resend` returns True, the wait ends at most `resend_seconds` after the last response.
        """
        loop = asyncio.get_running_loop()
        self._latest += 1
        request = self._latest
        self._wakeup.set()
        end = loop.time() + wait_seconds
        while request == self._latest and not self._has_update:
            due = min(end, self._sent_seconds + resend_seconds) if needs_resend() else end
            if loop.time() >= due:
                break
            await self._sleep_until(due)
        return request == self._latest

    async def gather(self, seconds: float, expects_more: Callable[[], bool]) -> bool:
        """After `wait`, wait up to `seconds` while `expects_more`; return False if a newer request came."""
        loop = asyncio.get_running_loop()
        request = self._latest
        end = loop.time() + seconds
        while request == self._latest and expects_more() and loop.time() < end:
            await self._sleep_until(end)
        return request == self._latest

    async def _sleep_until(self, due: float) -> None:
        self._wakeup = asyncio.Event() if self._wakeup.is_set() else self._wakeup
        with suppress(TimeoutError):
            async with asyncio.timeout_at(due):
                await self._wakeup.wait()
