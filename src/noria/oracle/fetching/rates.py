"""Protects websites from a reporter: a limit on the rate, and a pause after status 429."""

from __future__ import annotations

import asyncio
import re
from collections import Counter, deque
from collections.abc import Hashable, Sequence
from typing import Final

from noria.oracle.fetching.page import FetchError, Priority

WINDOW_SECONDS: Final = 1.0
PAUSE_SECONDS: Final = 30
"""The pause if a server names none, and the longest for a whole name. A request's last try comes later."""
PAUSE_SECONDS_MAX: Final = 3600
REMEMBERED_MAX: Final = 4096


class RateLimit:
    """Allows `rate` turns for each key in any second. The caller bounds the number of waiters."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._used: Counter[Hashable] = Counter()
        self._turns: deque[tuple[float, Sequence[Hashable]]] = deque()
        self._waiting: dict[asyncio.Future[None], tuple[tuple[int, int], Sequence[Hashable]]] = {}

    async def wait(self, keys: Sequence[Hashable], place: tuple[int, int], timeout_seconds: float) -> None:
        """Wait for the turn that `take` has refused, or raise `FetchError`. A lower `place` goes first."""
        granted = asyncio.get_running_loop().create_future()
        self._waiting[granted] = (place, keys)
        try:
            async with asyncio.timeout(timeout_seconds):
                await granted
        except TimeoutError:
            raise FetchError(
                "rate", f"a site gets only {self._rate} requests a second: try again later"
            ) from None
        finally:
            del self._waiting[granted]

    def take(self, keys: Sequence[Hashable]) -> bool:
        """Use a turn if all keys have one now."""
        if any(self._used[key] >= self._rate for key in keys):
            return False
        loop = asyncio.get_running_loop()
        if not self._turns:
            loop.call_later(WINDOW_SECONDS, self._release)
        self._turns.append((loop.time() + WINDOW_SECONDS, keys))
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
        for granted, (_, keys) in sorted(self._waiting.items(), key=lambda item: item[1][0]):
            if not granted.done() and self.take(keys):
                granted.set_result(None)


class Pauses:
    """Remembers the pages that have answered with status 429.

    Anybody can provoke that status, for example with an exhausted API key. So it pauses no other page of a
    feed, and other requests for the name only briefly. A request's 429 never pauses a feed.
    """

    def __init__(self) -> None:
        self._until: list[dict[str | int, float]] = [{} for _ in Priority]

    def check(self, host: str, request: bytes, priority: Priority, now: float) -> None:
        """Raise `FetchError` if the request must wait."""
        until = self._until[priority]
        if until and (left := max(until.get(host, now), until.get(_page(request), now)) - now) > 0:
            raise FetchError(
                "busy", f"the site reports too many requests (429): try again in {max(left, 1):.0f} s"
            )

    def pause(self, host: str, request: bytes, priority: Priority, now: float, seconds: int) -> None:
        """Record status 429 with its ``Retry-After``, or 0."""
        seconds = min(seconds or PAUSE_SECONDS, PAUSE_SECONDS_MAX)
        self._extend(Priority.REQUEST, host, now + min(seconds, PAUSE_SECONDS))
        for each in {priority, Priority.REQUEST}:
            self._extend(each, _page(request), now + seconds)

    def _extend(self, priority: Priority, key: str | int, end: float) -> None:
        until = self._until[priority]
        until[key] = max(until.pop(key, end), end)
        if len(until) > REMEMBERED_MAX:
            del until[next(iter(until))]


def _page(request: bytes) -> int:
    """Identify a request without the Unix times that ``{time}`` puts in it, which change with each round."""
    return hash(re.sub(rb"[0-9]{10}", b"\0", request))
