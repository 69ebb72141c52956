"""Protects websites from a reporter: a limit on the rate, and a pause after status 429."""

from __future__ import annotations

import asyncio
import math
from collections import Counter, deque
from collections.abc import Hashable, Sequence
from typing import Final

from noria.oracle.fetching.page import FetchError, Priority

PAUSE_SECONDS: Final = 30
"""The pause if a server names none."""
PAUSE_SECONDS_MAX: Final = 3600
REMEMBERED_MAX: Final = 4096


class RateLimit:
    """Allows `rate` turns for each key in any second. The caller bounds the number of waiters."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._used: Counter[Hashable] = Counter()
        self._turns: deque[tuple[float, Sequence[Hashable]]] = deque()
        self._waiting: list[dict[asyncio.Future[None], Sequence[Hashable]]] = [{} for _ in Priority]

    async def wait(self, keys: Sequence[Hashable], priority: Priority, timeout_seconds: float) -> None:
        """Wait for the turn that `take` has just refused, or raise `FetchError`."""
        granted = asyncio.get_running_loop().create_future()
        self._waiting[priority][granted] = keys
        try:
            async with asyncio.timeout(timeout_seconds):
                await granted
        except TimeoutError:
            raise FetchError(
                "rate", f"a site gets only {self._rate} requests a second: try again later"
            ) from None
        finally:
            del self._waiting[priority][granted]

    def take(self, keys: Sequence[Hashable]) -> bool:
        """Use a turn if all keys have one now."""
        if any(self._used[key] >= self._rate for key in keys):
            return False
        loop = asyncio.get_running_loop()
        if not self._turns:
            loop.call_later(1, self._release)
        self._turns.append((loop.time() + 1, keys))
        self._used.update(keys)
        return True

    def _release(self) -> None:
        """Pass the expired turns to waiters. Turns become free only here, so no newcomer can overtake."""
        loop = asyncio.get_running_loop()
        now = max(loop.time(), self._turns[0][0])
        while self._turns and self._turns[0][0] <= now:
            self._used.subtract(self._turns.popleft()[1])
        self._used = +self._used
        if self._turns:
            loop.call_at(self._turns[0][0], self._release)
        for queue in self._waiting:
            for granted, keys in queue.items():
                if not granted.done() and self.take(keys):
                    granted.set_result(None)


class Pauses:
    """Remembers the names that have answered with status 429.

    Anybody could provoke that status, for example with an exhausted API key, to silence other users' feeds.
    So a request's 429 pauses only requests, and a feed's page that worked last time goes on until it gets its
    own 429.
    """

    def __init__(self) -> None:
        self._until: list[dict[str, float]] = [{} for _ in Priority]
        self._working: dict[int, None] = {}

    def check(self, host: str, request: bytes, priority: Priority, now: float) -> None:
        """Raise `FetchError` if the request must wait."""
        left = self._until[priority].get(host, now) - now
        if left > 0 and not (priority == Priority.FEED and hash(request) in self._working):
            raise FetchError(
                "busy",
                f"the site reports too many requests (429): try again in {math.ceil(round(left, 3))} s",
            )

    def note_page(self, request: bytes, priority: Priority) -> None:
        """Record a response with another status."""
        if priority == Priority.FEED:
            self._working.pop(hash(request), None)
            self._working[hash(request)] = None
            if len(self._working) > REMEMBERED_MAX:
                del self._working[next(iter(self._working))]

    def pause(self, host: str, request: bytes, priority: Priority, now: float, seconds: int) -> None:
        """Record status 429 with its ``Retry-After``, or 0."""
        if priority == Priority.FEED:
            self._working.pop(hash(request), None)
        for until in self._until[priority:]:
            until[host] = max(until.pop(host, now), now + min(seconds or PAUSE_SECONDS, PAUSE_SECONDS_MAX))
            if len(until) > REMEMBERED_MAX:
                del until[next(iter(until))]
