"""Tell the user when to leave, and when not to. The lines go to standard error, also without a terminal."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from noria.market.requester.detached_view import (
    describe_calls_and_prepayment,
    describe_how_to_collect,
    leaving_lines,
)
from noria.market.requester.status import JobView

EXPLAIN_SECONDS: Final = 10.0
"""After this time, the user learns what keeps the client. The time doubles with each further reason."""


class LeaveAnnouncer:
    """Tells the user when a detached job allows leaving, and otherwise why not, from the job's snapshots."""

    def __init__(self, write: Callable[[str], None], clock: Callable[[], float] = time.time) -> None:
        self._write = write
        self._clock = clock
        self._announced: tuple[int | None, int] | None = None
        """The job and its number of units when the user was told to leave."""
        self._explained = ""
        self._pause_seconds = EXPLAIN_SECONDS
        self._quiet_since = clock()

    def update(self, view: JobView) -> None:
        """Say what has changed. Going offline is no reason to take back the permission to leave."""
        held = view.detached
        if held is None or view.job is None or not (held.calls or held.waiting):
            self._quiet_since = self._clock()
        elif held.can_leave:
            if self._announced != (view.job, view.units):
                self._write("\n".join(leaving_lines(view.job, held, self._clock())))
                if view.failed:
                    self._write(f"No miner could take {view.failed:,} further calls: their errors say why.")
            self._announced = view.job, view.units
        elif self._announced is not None:
            # Only new or unplaced calls take back the permission to leave.
            if held.waiting or self._announced != (view.job, view.units):
                self._announced = None
                self._explain(view.job, held.obstacle)
        elif held.obstacle != self._explained and self._clock() - self._quiet_since > self._pause_seconds:
            self._pause_seconds *= 2
            self._explain(view.job, held.obstacle)

    def has_announced(self, job: int | None) -> bool:
        """Return whether the latest words were that the user can leave this job, and how to collect it."""
        return self._announced is not None and self._announced[0] == job

    def _explain(self, job: int | None, obstacle: str) -> None:
        self._explained = obstacle
        self._quiet_since = self._clock()
        self._write(f"job {job}: do not leave yet: {obstacle}")


def parting_line(view: JobView, abandoned: int, *, has_expired: bool = False, is_told: bool = False) -> str:
    """Say what goes on without the client, and how many calls do not. Return nothing for a closed job.

    If the user `is_told` already how to collect the results, that is left out.
    """
    held = view.detached
    if held is None or not held.calls:
        return ""
    if has_expired or view.state != "parked":
        return f"job {view.job} is over: `noria job collect {held.folder}` fetches its results within a day."
    unplaced = abandoned + held.waiting
    rest = f" {unplaced:,} further calls wait for the {held.origin}." if unplaced else ""
    summary = describe_calls_and_prepayment(held)
    advice = "" if is_told else f" {describe_how_to_collect(view.job, held)}"
    return f"job {view.job} goes on: {summary}.{rest}{advice}"
