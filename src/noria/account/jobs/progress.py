"""Report a job's progress without its retries. A job counts as waiting if all its calls wait.

The released JSON counts every attempt, and calls such a job ``running``. Only text and pages use this module.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from noria.account.jobs.store import display_state, explain_job, view_of
from noria.market.requester.journal import WAITING, StoredJob
from noria.market.requester.progress import all_units_wait, without_retries
from noria.market.requester.status import JobView, explain


def progress_values(job: StoredJob) -> dict[str, Any]:
    """Return what replaces the same keys of `job_values` in a text, and the number of retries."""
    if (saved := view_of(job)) is None:
        return {"retried": 0}
    view = without_retries(saved)
    state = WAITING if _is_waiting(job, view) else display_state(job)
    return {"state": state, "units": view.units, "done": view.done, "retried": saved.retried}


def progress_summary(job: StoredJob) -> str:
    """Return the summary of `explain_job`, with the state and the numbers of `progress_values`."""
    if (saved := view_of(job)) is None:
        return explain_job(job, None).summary
    view = without_retries(saved)
    if _is_waiting(job, view):
        return explain(msgspec.structs.replace(view, state=WAITING)).summary
    if display_state(job) == "left":
        return explain(msgspec.structs.replace(view, state="no longer running")).summary
    return explain_job(replace(job, view=msgspec.json.encode(view)), None).summary


def wait_sentences(job: StoredJob) -> list[str]:
    """Return what `explain_job` says about the calls that wait."""
    return [each.message for each in explain_job(job, None).reasons if each.name in ("waiting", "limit")]


def _is_waiting(job: StoredJob, view: JobView) -> bool:
    return display_state(job) == "running" and all_units_wait(view)
