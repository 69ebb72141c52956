"""The money of a submitted script, as its own jobs see it. Nobody refills that purse, but refunds return."""

from __future__ import annotations

import os
from contextlib import closing, suppress
from typing import cast

import msgspec

from noria.account.jobs.search import find_jobs
from noria.account.wallet import GroupDeclines, SponsorUnreached
from noria.bindings.access import ChainAccess, HistoryAccess
from noria.bindings.market.values import JobState
from noria.market.requester.journal import LIVE_STATES, JobJournal, JournalError, StoredJob
from noria.market.requester.lifecycle.patience import AWAITS_MONEY
from noria.market.requester.status import JobView
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address


async def purse_refusal(access: ChainAccess, account: Address) -> GroupDeclines:
    """Return the answer to a script that asks for more money. A job waits after `SponsorUnreached`.

    A script's second step often begins before the refund of its first one, and must not fail for that. Nor
    must a step whose money is in the job of a parallel one.
    """
    # A step may end or begin during the search, so the journal is read before and after it.
    others = _keys_of_other_steps()
    found = await find_jobs(cast(HistoryAccess, access), account, ended=0)
    if found.unread or any(each.job.state is JobState.CLOSING and each.locked for each in found.jobs):
        return SponsorUnreached("the refund of the script's earlier job has not arrived yet")
    others |= _keys_of_other_steps()
    if any(each.locked and each.job.session_key in others for each in found.jobs):
        return SponsorUnreached("the script's other steps hold its purse until they end")
    return GroupDeclines(
        "a submitted script has only its purse: submit it again with a larger `noria job submit --budget`"
    )


def _keys_of_other_steps() -> set[Address]:
    """Return the session keys of the jobs that can end without this one, so that no two wait for each other.

    This process and its ancestors may keep their jobs open until this one has ended.
    """
    import psutil

    waiting = {os.getpid()}
    with suppress(psutil.Error):
        waiting.update(each.pid for each in psutil.Process().parents())
    with suppress(JournalError, msgspec.DecodeError), closing(JobJournal()) as journal:
        live = [row for row in journal.jobs() if row.state in LIVE_STATES and row.is_alive]
        others = [row for row in live if row.pid not in waiting and not _lacks_money(row)]
        return {PrivateKey(row.session_key).address for row in others}
    return set()


def _lacks_money(row: StoredJob) -> bool:
    """Return whether all calls of a job wait for money."""
    if row.view is None:
        return False
    view = msgspec.json.decode(row.view, type=JobView)
    unfinished = view.units - view.done - view.failed - view.stopped
    return AWAITS_MONEY in view.problem and view.waiting >= unfinished
