"""The calls that paid requests cause, within the owner's limits, and their results."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from noria.oracle.gateway.function import CALL_SECONDS, FunctionFailed, GatewayFunction
from noria.oracle.hub.state import Request
from noria.oracle.request_names import REQUEST_HEADER, RequestName
from noria.oracle.terms import TRY_DELAYS_SECONDS
from noria.primitives.concurrency.background import BackgroundTasks, loop_time

CALLS_AT_ONCE: Final = 8
AGE_SECONDS_MAX: Final = 55
"""A later call would probably miss the panel's last try, and so go unpaid."""
KEEP_SECONDS: Final = 180
"""How long a call's result stays available.

The panel's last try begins 60 seconds after the request's block, and its members give up 50 seconds later,
although each single fetch lasts at most five. The rest allows for clocks that differ.
"""
HOUR_SECONDS: Final = 3_600

_Key: TypeAlias = tuple[frozenset[tuple[str, str]], RequestName | int]
"""A request's arguments with its name, or with its time for the fetches that give no name."""


@dataclass(slots=True)
class PaidCall:
    """One call of the owner's function, which all requests of one block with equal arguments share.

    `result` stays None if the call fails or is never made. `is_wanted` says that a fetch has waited for the
    call, and `is_fetched` that one has got the result.
    """

    request: Request
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    result: bytes | None = None
    is_wanted: bool = False
    is_fetched: bool = False


class PaidResults:
    """Calls the function for requests, and finds the call that a fetch refers to.

    Attributes
    ----------
    calls, failures
        How often the function was called since the start, and how often that gave no result.
    unfetched
        How many results were dropped although nobody had fetched them.
    hung
        The running calls that have outlasted `CALL_SECONDS`. They keep their turns, because their threads may
        still use the API.
    stuck
        Set once all turns belong to such calls. No further call could start, so the gateway's server
        (`noria.operate.servers.oracle_gateway`) then ends with `GatewayStuck`.
    """

    def __init__(self, function: GatewayFunction, calls_per_hour: int, report: Callable[[str], None]) -> None:
        self._function = function
        self._calls_per_hour = calls_per_hour
        self._report = report
        self._kept: dict[_Key, PaidCall] = {}
        self._starts: deque[float] = deque()
        self._turns = asyncio.Semaphore(CALLS_AT_ONCE)
        self._tasks = BackgroundTasks("oracle gateway")
        self.calls = 0
        self.failures = 0
        self.unfetched = 0
        self.hung = 0
        self.stuck = asyncio.Event()

    def add(self, request: Request, texts: Mapping[str, str], age_seconds: float) -> None:
        """Call the function for an open request with valid arguments, unless an equal one was first."""
        arguments = frozenset(texts.items())
        call = self._kept.get((arguments, request.time))
        # Only on a development chain can two blocks have one time.
        if call is None or call.request.block != request.block:
            call = PaidCall(request)
            self._keep((arguments, request.time), call)
            self._tasks.spawn(self._fill(call, texts, loop_time() + AGE_SECONDS_MAX - age_seconds))
        self._keep((arguments, RequestName(request.question, request.time)), call)

    def find(self, texts: Mapping[str, str], time: int, name: RequestName | None = None) -> PaidCall | None:
        """Return the call of a request that has these arguments and a try at this time.

        Without a `name`, it is the newest such request, even if that has no result. An older request's result
        may be public, and somebody who knows it must not get it for a later request.
        """
        arguments = frozenset(texts.items())
        if name is not None:
            return self._kept.get((arguments, name)) if time - name.time in TRY_DELAYS_SECONDS else None
        found = (self._kept.get((arguments, time - delay)) for delay in TRY_DELAYS_SECONDS)
        return next((call for call in found if call is not None), None)

    def calls_left(self) -> int:
        """Return how many calls the limit allows now."""
        while self._starts and self._starts[0] <= loop_time() - HOUR_SECONDS:
            self._starts.popleft()
        return self._calls_per_hour - len(self._starts)

    def clear(self) -> None:
        """Forget all results. The hourly limit stays."""
        self._kept.clear()

    async def stop(self) -> None:
        """Abandon the calls."""
        self.clear()
        await self._tasks.stop()

    async def _fill(self, call: PaidCall, texts: Mapping[str, str], deadline: float) -> None:
        name = f"request {call.request.id}"
        try:
            async with self._turns:
                if loop_time() > deadline:
                    self._report(f"{name}: no call, because it is more than {AGE_SECONDS_MAX} s old")
                elif self.calls_left() <= 0:
                    self._report(f"{name}: no call, because the hour's {self._calls_per_hour:,} are used up")
                else:
                    call.result = await self._call(name, texts)
        finally:
            call.ended.set()

    async def _call(self, name: str, texts: Mapping[str, str]) -> bytes | None:
        start = loop_time()
        self._starts.append(start)
        self.calls += 1
        running = self._tasks.spawn(self._outcome(texts))
        # The extra second lets a coroutine end after its cancellation.
        await asyncio.wait([running], timeout=CALL_SECONDS + 1)
        if not running.done():
            await self._outlast(name, running)
        outcome = running.result()
        if isinstance(outcome, FunctionFailed):
            self.failures += 1
            self._report(f"{name}: no result: {outcome}")
            return None
        self._report(f"{name}: a result of {len(outcome):,} bytes after {loop_time() - start:.2f} s")
        return outcome

    async def _outcome(self, texts: Mapping[str, str]) -> bytes | FunctionFailed:
        try:
            return await self._function.call(texts)
        except FunctionFailed as error:
            return error

    async def _outlast(self, name: str, running: asyncio.Task[bytes | FunctionFailed]) -> None:
        self._report(f"{name}: the function has not returned in {CALL_SECONDS:g} s: give it a time limit")
        self.hung += 1
        if self.hung == CALLS_AT_ONCE:
            self.stuck.set()
        await asyncio.wait([running])
        self.hung -= 1

    def _keep(self, key: _Key, call: PaidCall) -> None:
        self._kept[key] = call
        asyncio.get_running_loop().call_later(KEEP_SECONDS, self._forget, key, call)

    def _forget(self, key: _Key, call: PaidCall) -> None:
        if self._kept.get(key) is not call:
            return
        del self._kept[key]
        # A call has a key for each of its requests, but only one with a time, so it is counted once.
        if isinstance(key[1], int) and call.result is not None and not call.is_fetched:
            self._note_unfetched(call)

    def _note_unfetched(self, call: PaidCall) -> None:
        self.unfetched += 1
        number = call.request.id
        if call.is_wanted:
            problem = (
                "fetches came only before its result: make the function faster, check that the proxy "
                f"keeps the header {REQUEST_HEADER}"
            )
        else:
            problem = "nobody fetched its result: check that the proxy leads here and the node keeps up"
        self._report(f"request {number}: {problem}, and see `noria oracle explain {number}`")
