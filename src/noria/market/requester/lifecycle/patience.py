"""Repeat a step whose outcome is unknown, such as a payment from a sponsor whose machine is off.

A group's machines sleep, and its chain can stand still or lose a branch. A job therefore funds its wallet,
opens, opens again and tops up through this one loop, and its calls wait meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Final, Protocol, TypeVar

from noria.bindings.access import ChainAccessError, Head
from noria.market.requester.errors import FundingUnknown, JobError, NotFunded
from noria.market.requester.inside import current_grant
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.primitives.concurrency.background import loop_time, race
from noria.primitives.voice import Once

RETRY_SECONDS: Final = 5.0
"""The first pause after a failure."""
RETRY_SECONDS_MAX: Final = 300.0
"""The pause doubles up to this, because each unconfirmed payment counts against the allowance."""
DRIVER_RETRY_SECONDS_MAX: Final = 20.0
"""A submitted script asks no sponsor, and should soon notice the refund of its other step."""
WAIT_SECONDS: Final = 7 * 86_400.0
"""How long calls wait for a sponsor that does not answer. Its machine may be off for a week's holiday."""
AWAITS_MONEY: Final = "calls that lack money wait, and the job keeps asking for it"

T = TypeVar("T")


class HeadSource(Protocol):
    """The part of a chain's interface that tells of new blocks."""

    async def head(self) -> Head:
        """Return the head."""
        ...

    async def wait_head(self, after: int, timeout_seconds: float, /) -> Head:
        """Wait for a block above number `after`, or for the timeout, and return the head."""
        ...


def is_refusal(error: Exception) -> bool:
    """Return whether an error says that the wallet will not get the money."""
    return isinstance(error, NotFunded) and not isinstance(error, FundingUnknown)


def unless_refused(error: Exception) -> float:
    """Tolerate every error but a refusal. See `Patience.repeat`."""
    return 0.0 if is_refusal(error) else inf


class Patience:
    """Repeats one step of a job until it succeeds, is refused, or has failed for too long.

    Parameters
    ----------
    chain
        Tells when a new block has come.
    patience_seconds
        The job's `patience`, from which `wait_seconds` follows.
    warn, message
        `warn` gets `message` and the error once, when more than `quiet_failures` attempts in a row have
        failed.
    gives_up
        Whether the attempts end with the patience. Otherwise only `is_waiting` does.

    Attributes
    ----------
    problem
        The message and the latest error; empty after a success or a refusal.
    """

    def __init__(
        self,
        chain: HeadSource,
        patience_seconds: float,
        warn: Callable[[str], None],
        message: str = AWAITS_MONEY,
        *,
        quiet_failures: int = 1,
        gives_up: bool = True,
    ) -> None:
        self.problem = ""
        self._chain = chain
        self._seconds = wait_seconds(patience_seconds)
        self._warn = warn
        self._message = message
        self._quiet_failures = quiet_failures
        self._gives_up = gives_up
        self._once = Once()
        self._failures = 0
        self._failing_since: dict[type[Exception], float] = {}
        self._pause_seconds = 0.0
        self._woken = asyncio.Event()

    @property
    def is_waiting(self) -> bool:
        """Whether the step has failed, and may still succeed in time."""
        return bool(self._failing_since) and loop_time() < self._deadline

    @property
    def _deadline(self) -> float:
        return min(self._failing_since.values()) + self._seconds

    def wake(self) -> None:
        """Cut a pause short, because the cause of the failure may be gone."""
        self._pause_seconds = 0.0
        self._woken.set()

    async def repeat(
        self, attempt: Callable[[], Awaitable[T]], tolerance: Callable[[Exception], float] = unless_refused
    ) -> T:
        """Return the result of the first attempt that succeeds, or raise the last one's error.

        `tolerance` returns for how many seconds a `JobError` or a `ChainAccessError` of this type may recur.
        """
        is_last = False
        while True:
            self._woken.clear()
            try:
                result = await attempt()
            except (JobError, ChainAccessError) as error:
                if not (seconds := tolerance(error)):
                    self._forget_failures()
                    raise
                since = self._failing_since.setdefault(type(error), loop_time())
                end = min(since + seconds, self._deadline if self._gives_up else inf)
                self._note_failure(error)
                if is_last or loop_time() >= end:
                    raise
            else:
                self._forget_failures()
                return result
            try:
                async with asyncio.timeout_at(None if end == inf else end):
                    await race(self._pause(), self._woken.wait())
            except TimeoutError:
                is_last = True

    def _note_failure(self, error: Exception) -> None:
        self.problem = f"{self._message}: {error}"
        self._failures += 1
        if self._failures > self._quiet_failures and self._once.claim():
            self._warn(self.problem)

    def _forget_failures(self) -> None:
        self.problem = ""
        self._failures = 0
        self._failing_since.clear()
        self._pause_seconds = 0.0

    async def _pause(self) -> None:
        """Wait for the pause and a block. Without blocks, payments would queue behind an unconfirmed one."""
        seconds = self._pause_seconds = next_pause(self._pause_seconds)
        head = None
        with suppress(ChainAccessError):
            head = await self._chain.head()
        await asyncio.sleep(seconds)
        while head is not None:
            with suppress(ChainAccessError):
                if await self._chain.wait_head(head.number, seconds) != head:
                    return
            await asyncio.sleep(RETRY_SECONDS)


def wait_seconds(patience: float) -> float:
    """Return how long calls wait for a silent sponsor: `WAIT_SECONDS`, unless the user has set `patience`."""
    return WAIT_SECONDS if patience == PATIENCE_SECONDS else patience


def next_pause(seconds: float) -> float:
    """Return the pause that follows one of `seconds`, which is 0 before the first."""
    most = RETRY_SECONDS_MAX if current_grant() is None else DRIVER_RETRY_SECONDS_MAX
    return min(max(RETRY_SECONDS, 2 * seconds), most)
