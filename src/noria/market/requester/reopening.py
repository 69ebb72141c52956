"""A job after a reorganisation: under another number, waiting for a block again, or lost with its money."""

from __future__ import annotations

from noria.market.requester.errors import JobNotOpened
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.types import Address, Wei


async def find_reopened(
    chain: JobContract, former: OpenedJob, session_key: Address, budget: Wei, *, is_synced: bool
) -> OpenedJob | None:
    """Find a job that is not where it was; return None if its transaction waits for a block again.

    Parameters
    ----------
    chain, former, session_key, budget
        The job's.
    is_synced
        Whether the node has seen as many blocks as ever.

    Raises
    ------
    JobNotOpened
        If the reorganisation took back the money that the job was opened with, too.
    """
    found = await chain.reopened(former, session_key)
    if found is not None or not is_synced:
        return found
    balance = await chain.balance()
    if balance >= budget:
        return None
    found = await chain.reopened(former, session_key)
    if found is None:
        raise JobNotOpened(
            f"a reorganisation took job {former.number} back, and money that the account had been sent: "
            f"{checksum_address(chain.requester)} has {format_amount(balance)}, the budget is "
            f"{format_amount(budget)}. Nothing is locked, nothing was paid: run it again"
        )
    return found
