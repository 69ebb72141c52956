"""Tell a miner that a job is detached, before each exchange with it."""

from __future__ import annotations

from noria.market.messages import Detach, Detached
from noria.market.requester.assignment.connection import ANSWER_SECONDS
from noria.native.assignment.session import NativeSession


class DetachedSession(NativeSession):
    """A `NativeSession` that first tells its miner that the job is detached.

    The miner then ends the running calls if the job closes before its deadline. It would otherwise let them
    go on for a later job.
    """

    async def exchange(self) -> None:
        """Run until the assignment ends or a request fails."""
        request = Detach(self._claimant.job, self._claimant.index)
        await self._connection.ask(request, Detached, timeout_seconds=ANSWER_SECONDS)
        await super().exchange()
