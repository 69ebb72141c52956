"""Report a snapshot without its retries. A job counts as waiting if all its calls wait."""

from __future__ import annotations

import msgspec

from noria.market.requester.journal import WAITING
from noria.market.requester.status import Explanation, JobView, explain


def explain_progress(view: JobView) -> Explanation:
    """Explain a live job with the state and the numbers that ``noria job explain`` prints."""
    shown = without_retries(view)
    if shown.state == "running" and all_units_wait(shown):
        shown = msgspec.structs.replace(shown, state=WAITING)
    return Explanation(explain(shown).summary, explain(view).reasons)


def without_retries(view: JobView) -> JobView:
    """Leave out the attempts that were repeated. Each has a result, so it has counted as done."""
    return msgspec.structs.replace(view, units=view.units - view.retried, done=view.done - view.retried)


def all_units_wait(view: JobView) -> bool:
    """Return whether every open unit is known to wait. One at a silent miner may be running."""
    left = view.units - view.done - view.failed - view.stopped
    if left <= 0 or any(each.running for each in view.assignments):
        return False
    if view.is_native:
        return view.held_back + sum(each.count for each in view.waits) >= left
    busy = [each for each in view.assignments if each.ordered]
    are_queued = all(each.state == "ready" and each.queued >= each.ordered for each in busy)
    # A unit that is neither at a miner nor unsent is being checked on this machine.
    return are_queued and view.waiting + sum(each.ordered for each in busy) >= left
