"""Detect stalled jobs and straggling replicas."""

from __future__ import annotations

import statistics
from collections import deque
from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Final

from noria.primitives.voice import Once

if TYPE_CHECKING:
    from noria.market.requester.status import Explanation

PATIENCE_SECONDS: Final = 300.0
NOTICE_SECONDS: Final = 20.0
"""Time without progress after which the user gets one notice with the reason."""
STRAGGLER_FACTOR: Final = 3.0
STRAGGLER_SECONDS: Final = 1.0
"""A replica is a straggler if it takes longer than both this and `STRAGGLER_FACTOR` times the median."""
STUCK_FACTOR: Final = 10.0
STUCK_SECONDS: Final = 30.0
"""The `STUCK` limits apply instead while other units wait or data moves, and before the first measurement."""
FUEL_PER_SECOND_MIN: Final = 5 * 10**8
"""The slowest pace that explains a long run: that of a juror, which is a twentieth of the usual one."""
DURATION_SAMPLES: Final = 128
"""Number of recent replicas from which the median is taken."""
LATEST_SAMPLES: Final = 7
"""The median of so few follows calls that have become longer, but not the replicas of one long unit."""


class StallTimer:
    """Measures the time since a job last made progress.

    Parameters
    ----------
    seconds
        Time without progress after which the job has stalled.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(self, seconds: float, clock: Callable[[], float]) -> None:
        self.seconds = seconds
        self._clock = clock
        self._since = clock()
        self._seen: Hashable = None
        self._once = Once()

    @property
    def waited(self) -> float:
        """Seconds since the last observed progress."""
        return self._clock() - self._since

    @property
    def is_over(self) -> bool:
        """Whether the timeout has expired."""
        return self.waited > self.seconds

    def observe(self, signs: Hashable, *, is_moving: bool) -> None:
        """Restart the timer if the job made progress.

        Parameters
        ----------
        signs
            Any value that changes when the job makes progress.
        is_moving
            Whether slow work is in progress, or the job has nothing to wait for.
        """
        if is_moving or signs != self._seen:
            self._seen = signs
            self._since = self._clock()

    def reset(self) -> None:
        """Restart the timer."""
        self._since = self._clock()

    def should_notify(self) -> bool:
        """Return True once, when the wait reaches `NOTICE_SECONDS`."""
        return self.waited >= NOTICE_SECONDS and self._once.claim()


def first_line(explanation: Explanation) -> str:
    """Return a job's summary and its main cause of delay in one line."""
    reasons = explanation.reasons[:1]
    return " ".join([explanation.summary, *(reason.message for reason in reasons)])


def stalled_message(explanation: Explanation, seconds: float, *, is_at_work: bool = False) -> str:
    """Return the message of a `JobStalled` error."""
    work = "although miners report work on the job" if is_at_work else "and no miner is working on the job"
    return (
        f"nothing has happened for {seconds:.0f} seconds, {work}. "
        f"{explanation}\nResubmit the calls when miners are back, hire others (a higher max_price, more "
        "miners), or wait longer (patience=…)."
    )


class StragglerDetector:
    """Derives the straggler timeout from the durations of recent replicas."""

    def __init__(self) -> None:
        self._durations: deque[float] = deque(maxlen=DURATION_SAMPLES)
        self.is_line_busy = False

    def record(self, seconds: float) -> None:
        """Record the time from a replica's order to its result commitment or result."""
        self._durations.append(seconds)

    @property
    def usual_seconds(self) -> float:
        """The median time of a replica; 0 before the first."""
        return statistics.median(self._durations) if self._durations else 0.0

    def timeout(self, *, others_wait: bool) -> float:
        """Return the seconds to wait for a replica before also ordering the unit from another miner."""
        usual = self.usual_seconds
        stuck = max(STUCK_SECONDS, STUCK_FACTOR * usual)
        if others_wait or self.is_line_busy or not self._durations:
            return stuck
        latest = statistics.median(list(self._durations)[-LATEST_SAMPLES:])
        # One slow miner can supply all of the latest times, so they never extend the wait beyond `stuck`.
        return min(stuck, max(STRAGGLER_SECONDS, STRAGGLER_FACTOR * max(usual, latest)))
