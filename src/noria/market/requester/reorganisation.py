"""Recover a running job after a reorganisation has reverted its opening or its draw."""

from __future__ import annotations

import logging
from typing import Final

from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import JobNotOpened
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, OpenedJob
from noria.market.requester.scheduler import Scheduler
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount

KEYS_PER_GENERATION: Final = 1 << 16

LOGGER: Final = logging.getLogger("noria.jobs")


class ReorganisationRecovery:
    """Finds a reverted job on the new chain and discards the assignments of the old one.

    All arguments are shared with the `JobRunner`. The list of assignments changes in place.
    """

    def __init__(
        self,
        chain: JobContract,
        config: JobConfig,
        budget: JobBudget,
        scheduler: Scheduler,
        assignments: list[AssignmentState],
    ) -> None:
        self._chain = chain
        self._config = config
        self._budget = budget
        self._scheduler = scheduler
        self._assignments = assignments
        self._head = self._highest_head = 0
        self._generation = 0

    def on_head(self, number: int) -> None:
        """Record the number of the node's head."""
        self._head, self._highest_head = number, max(self._highest_head, number)

    def scheduler_key(self, k: int) -> int:
        """Return a key for assignment index `k` that no discarded assignment has used."""
        return self._generation * KEYS_PER_GENERATION + k

    async def recover_job(self, former: OpenedJob) -> OpenedJob | None:
        """Find the job again and discard its assignments; return None if its opening is still pending.

        Raises
        ------
        JobNotOpened
            If the reorganisation also reverted the payment that funded the job.
        """
        found = await self._find_job(former)
        if found is None:
            return None
        self._generation += 1
        for assignment in list(self._assignments):
            self._discard(assignment, "a reorganisation reverted the job")
        self._budget.assignments.clear()
        self._budget.raising.clear()
        LOGGER.warning("job %s is job %s after a reorganisation", former.number, found.number)
        return found

    def discard_redrawn(self, assignment: AssignmentState) -> None:
        """Discard an assignment whose index now belongs to another miner."""
        self._generation += 1
        self._discard(assignment, "a reorganisation drew another miner")

    def _discard(self, assignment: AssignmentState, reason: str) -> None:
        assignment.close(reason)
        self._scheduler.assignment_lost(assignment.k)
        self._assignments.remove(assignment)

    async def _find_job(self, former: OpenedJob) -> OpenedJob | None:
        chain = self._chain
        session_key = self._config.session_key.address
        budget = self._config.plan.budget
        found = await chain.reopened(former, session_key)
        if found is not None or self._head < self._highest_head:
            return found
        balance = await chain.balance()
        if balance >= budget:
            return None
        # The balance is also low if a block included the opening just after the first search.
        found = await chain.reopened(former, session_key)
        if found is None:
            raise JobNotOpened(
                f"a reorganisation reverted job {former.number} and a payment to its account: "
                f"{checksum_address(chain.requester)} has {exact_amount(balance)}, the budget is "
                f"{exact_amount(budget)}. Nothing is locked, nothing was paid: run it again"
            )
        return found
