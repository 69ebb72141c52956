"""Tell a user who takes ``max_workers`` for a limit that it is none on a network."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from noria.market.requester.lifecycle.warnings import WarningSink, WorkersExceeded
from noria.market.requester.status import JobView

LOOK_SECONDS: Final = 0.5
"""Miners report their calls about once a second, so this misses no report."""


async def note_exceeded_workers(max_workers: int, view: Callable[[], JobView], warn: WarningSink) -> None:
    """Wait until a job runs more than `max_workers` calls at once, and `warn` once."""
    while calls_running(snapshot := view()) <= max_workers:
        await asyncio.sleep(LOOK_SECONDS)
    detach = "" if snapshot.detached is None else ", and remove detach"
    warn(
        f"more calls run at once than max_workers={max_workers}. On a network, that option and a pool's "
        f"processes limit nothing: to limit the calls, set max_running={max_workers}{detach}",
        WorkersExceeded,
    )


def calls_running(view: JobView) -> int:
    """Return how many different calls a job's miners run at least, by their own reports."""
    runs = sum(each.running for each in view.assignments)
    # An audit, or the duplicate of a straggler, is a further run of the same call.
    ordered = view.units - view.done - view.failed - view.stopped - view.waiting
    return min(math.ceil(runs / view.replicas), ordered)
