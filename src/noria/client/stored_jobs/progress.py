"""A job's progress as people read it: a retry is no further unit, and a job whose calls all wait is waiting.

The released JSON counts every attempt, and calls such a job ``running``. Only text and pages use this module.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from noria.client.stored_jobs.store import display_state, explain_job, view_of
from noria.market.requester.journal import WAITING, StoredJob
from noria.market.requester.status import JobView, explain


def progress_values(job: StoredJob) -> dict[str, Any]:
    """Return what replaces the same keys of `job_values` in a text, and the number of retries."""
    if (saved := view_of(job)) is None:
        return {"retried": 0}
    view = _without_retries(saved)
    state = WAITING if _is_waiting(job, view) else display_state(job)
    return {"state": state, "units": view.units, "done": view.done, "retried": saved.retried}


def progress_summary(job: StoredJob) -> str:
    """Return the summary of `explain_job`, with the state and the numbers of `progress_values`."""
    if (saved := view_of(job)) is None:
        return explain_job(job, None).summary
    view = _without_retries(saved)
    if _is_waiting(job, view):
        return explain(msgspec.structs.replace(view, state=WAITING)).summary
    return explain_job(replace(job, view=msgspec.json.encode(view)), None).summary


def _without_retries(view: JobView) -> JobView:
    """Leave out the attempts that were repeated. Each has a result, so it has counted as done."""
    return msgspec.structs.replace(view, units=view.units - view.retried, done=view.done - view.retried)


def _is_waiting(job: StoredJob, view: JobView) -> bool:
    """Return whether every open unit is known to wait. One at a silent miner may be running."""
    left = view.units - view.done - view.failed - view.stopped
    if display_state(job) != "running" or left <= 0 or any(each.running for each in view.assignments):
        return False
    if view.is_native:
        return view.held_back + sum(each.count for each in view.waits) >= left
    busy = [each for each in view.assignments if each.ordered]
    are_queued = all(each.state == "ready" and each.queued >= each.ordered for each in busy)
    # A unit that is neither at a miner nor unsent is being checked on this machine.
    return are_queued and view.waiting + sum(each.ordered for each in busy) >= left
