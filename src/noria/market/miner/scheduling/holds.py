"""Keep cores for a few seconds for a job whose next native call is on its way.

Without this, a queued call of a day would take each core before a client with an earlier turn could ask for
it. A job gets such a *hold* when one of its calls ends, and when there is room for a call that it has waiting
elsewhere. A hold keeps back only later turns, and counts as worker time while it does.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass, field
from typing import Final

from noria.market.messages import Shape
from noria.market.miner.assignment import Assignment

HOLD_SECONDS: Final = 4.0
"""Enough for a few round trips, and for the block that raises a cap."""
PAUSE_SECONDS: Final = 60.0
"""An account that has not used an offered hold gets no other for this long, which bounds the waste."""


@dataclass(slots=True)
class _JobHolds:
    """A job's holds with the times of their ends, the oldest first."""

    holds: deque[tuple[Shape, float]] = field(default_factory=deque)
    paused_until: float = -math.inf


class Holds:
    """The holds of all assignments on one machine. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._jobs: dict[Assignment, _JobHolds] = {}

    def add(self, assignment: Assignment, shape: Shape, now: float) -> None:
        """Hold the room of a call that has ended."""
        self._jobs.setdefault(assignment, _JobHolds()).holds.append((shape, now + HOLD_SECONDS))

    def offer(self, assignment: Assignment, shape: Shape, now: float) -> bool:
        """Hold room for a call that waits elsewhere, and return whether that hold is new."""
        job = self._jobs.setdefault(assignment, _JobHolds())
        own = (each for other, each in self._jobs.items() if other.principal == assignment.principal)
        if self.of(assignment, now) or any(now < each.paused_until for each in own):
            return False
        job.paused_until = now + PAUSE_SECONDS
        self.add(assignment, shape, now)
        return True

    def use(self, assignment: Assignment) -> None:
        """Record that a call has started."""
        if (job := self._jobs.get(assignment)) is not None:
            job.paused_until = -math.inf
            if job.holds:
                job.holds.popleft()

    def of(self, assignment: Assignment, now: float) -> list[Shape]:
        """Return what an assignment holds."""
        if (job := self._jobs.get(assignment)) is None:
            return []
        while job.holds and job.holds[0][1] <= now:
            job.holds.popleft()
        return [shape for shape, _ in job.holds]

    def next_end(self, assignment: Assignment) -> float:
        """Return when the oldest hold of an assignment ends. It must have one."""
        return self._jobs[assignment].holds[0][1]

    def remove(self, assignment: Assignment) -> None:
        """Forget an assignment."""
        self._jobs.pop(assignment, None)
