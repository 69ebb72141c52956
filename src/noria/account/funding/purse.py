"""The money of a submitted script, as its own jobs see it. Nobody refills that purse, but refunds return."""

from __future__ import annotations

from typing import cast

from noria.account.jobs.search import find_jobs
from noria.account.wallet import GroupDeclines, SponsorUnreached
from noria.bindings.access import ChainAccess, HistoryAccess
from noria.bindings.market.values import JobState
from noria.primitives.types import Address


async def purse_refusal(access: ChainAccess, account: Address) -> GroupDeclines:
    """Return the answer to a script that asks for more money. A job waits after `SponsorUnreached`.

    A script's second step often begins before the refund of its first one, and must not fail for that.
    """
    found = await find_jobs(cast(HistoryAccess, access), account, ended=0)
    if found.unread or any(each.job.state is JobState.CLOSING and each.locked for each in found.jobs):
        return SponsorUnreached("the refund of the script's earlier job has not arrived yet")
    return GroupDeclines(
        "a submitted script has only its purse: submit it again with a larger `noria job submit --budget`"
    )
