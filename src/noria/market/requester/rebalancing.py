"""What a running job needs now and then: money where it is used, and further miners where some fail."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any, Final

from noria.market.access import ChainAccessError, InsufficientFunds
from noria.market.contracts import ASSIGNMENTS_MAX
from noria.market.requester.assignment_session import AssignmentSession
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import NotFunded
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.market.requester.scheduler import Scheduler
from noria.primitives.amounts import format_amount
from noria.primitives.types import Wei

RAISE_PAUSE_SECONDS: Final = 3.0
"""After a cap could not be raised."""
REPLACE_SECONDS: Final = 12.0
"""After which a miner that cannot be reached is replaced."""
EXTEND_PAUSE_SECONDS: Final = 20.0
"""Between two attempts to draw a further miner."""

LOGGER: Final = logging.getLogger("noria.jobs")


class Upkeep:
    """Moves a job's money to its places, and has further miners drawn. Belongs to the job's event loop.

    Parameters
    ----------
    chain, plan, purse, dispatcher
        The job's.
    places
        The job's own list, which changes.
    spawn
        Runs something beside.
    warn
        Told what the user should know.
    clock
        Seconds.
    """

    def __init__(
        self,
        chain: JobContract,
        plan: JobPlan,
        purse: JobBudget,
        dispatcher: Scheduler,
        assignments: list[AssignmentSession],
        *,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._chain, self._plan, self._purse = chain, plan, purse
        self._dispatcher, self._assignments = dispatcher, assignments
        self._spawn, self._warn, self._clock = spawn, warn, clock
        self._problem = ""
        self._raise_at = 0.0
        self._extend_at = 0.0
        self._is_extending = False

    def look(self, job: int) -> None:
        """See to everything. Call it now and then, with the job's number of now."""
        self._see_to_money(job)
        self._see_to_assignments(job)

    def funded(self, job: int) -> None:
        """Take note that the budget has grown."""
        self._see_to_money(job)
        self._dispatcher.funded()

    def take_problem(self) -> str:
        """Return what went wrong since this was asked last; empty if nothing did."""
        problem, self._problem = self._problem, ""
        return problem

    def _see_to_money(self, job: int) -> None:
        working = [assignment for assignment in self._assignments if assignment.is_usable]
        for assignment in working:
            assignment.see_to_allow()
            if assignment.is_in_question:
                continue
            amount = self._purse.plan_raise(assignment.who.k, assignment.due(), others=len(working) - 1)
            if amount > 0 and self._clock() >= self._raise_at:
                self._purse.begin_raise(assignment.who.k, amount)
                self._spawn(self._raise_cap(job, assignment, amount))
        if self._purse.should_warn():
            spent, budget = format_amount(Wei(self._purse.spent)), format_amount(Wei(self._purse.budget))
            self._warn(
                f"{spent} of the budget of {budget} are spent: add to it with executor.top_up(…) if more is "
                "to be done"
            )

    async def _raise_cap(self, job: int, assignment: AssignmentSession, amount: int) -> None:
        ok = False
        try:
            await self._chain.raise_cap(job, assignment.who.k, amount)
            ok = True
        except InsufficientFunds as error:
            # Fees are not paid from the budget. Without them no money reaches the miners.
            self._dispatcher.fail_all(NotFunded(f"a miner's share of the budget cannot be raised: {error}"))
        except ChainAccessError as error:
            self._raise_at = self._clock() + RAISE_PAUSE_SECONDS
            self._problem = f"a miner's share could not be raised: {error}"
        finally:
            if assignment.who.k in self._purse.assignments:
                self._purse.end_raise(assignment.who.k, ok=ok)
                assignment.raised()

    def _see_to_assignments(self, job: int) -> None:
        """Have a further miner drawn where one is missing for long."""
        plan, now = self._plan, self._clock()
        if plan.named or self._is_extending or now < self._extend_at or not self._dispatcher.live:
            return
        missing = [
            assignment
            for assignment in self._assignments
            if not assignment.is_usable
            and (assignment.is_over or now - (assignment.down_since or now) > REPLACE_SECONDS)
        ]
        usable = len(self._assignments) - len(missing)
        wanted = plan.miners if len(self._assignments) >= plan.miners else plan.replicas
        share = min(plan.share, self._purse.available)
        if usable < wanted and len(self._assignments) < ASSIGNMENTS_MAX and self._purse.available > 0:
            self._is_extending = True
            self._spawn(self._extend(job, share))

    async def _extend(self, job: int, share: int) -> None:
        try:
            await self._chain.extend(job, share)
            self._purse.free -= share
            self._extend_at = self._clock() + 1.0
        except ChainAccessError as error:
            LOGGER.info("no further miner for job %s: %s", job, error)
            self._extend_at = self._clock() + EXTEND_PAUSE_SECONDS
        finally:
            self._is_extending = False
