"""Rebalance a running job: raise the caps of working miners and replace miners that fail."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any, Final

from noria.market.access import CallReverted, ChainAccessError, InsufficientFunds
from noria.market.contracts import ASSIGNMENTS_MAX
from noria.market.requester.assignment import AssignmentState
from noria.market.requester.budget import JobBudget
from noria.market.requester.cover import COVER_REACHED
from noria.market.requester.errors import NoMiners, NotFunded, first_of
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.market.requester.scheduler import Scheduler
from noria.primitives.amounts import format_amount
from noria.primitives.types import Wei

RAISE_PAUSE_SECONDS: Final = 3.0
"""Delay after a failed attempt to raise a cap."""
REPLACE_SECONDS: Final = 12.0
"""An unreachable miner is replaced after this time."""
EXTEND_PAUSE_SECONDS: Final = 20.0
"""Delay after a failed attempt to draw another miner."""

LOGGER: Final = logging.getLogger("noria.jobs")


class Rebalancer:
    """Moves a job's free budget into caps and draws more miners. Belongs to the job's event loop.

    Parameters
    ----------
    chain, plan, budget, scheduler
        Shared with the `JobRunner`.
    assignments
        The runner's list of assignments, which changes in place.
    spawn
        Starts a background task.
    warn
        Called when most of the budget is spent.
    clock
        Returns monotonic time in seconds.
    """

    def __init__(
        self,
        chain: JobContract,
        plan: JobPlan,
        budget: JobBudget,
        scheduler: Scheduler,
        assignments: list[AssignmentState],
        *,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._chain, self._plan, self._budget = chain, plan, budget
        self._scheduler, self._assignments = scheduler, assignments
        self._spawn, self._warn, self._clock = spawn, warn, clock
        self._problem = ""
        self._raise_at = 0.0
        self._extend_at = 0.0
        self._is_extending = False
        self._drawn = 0

    def tick(self, job: int) -> None:
        """Raise caps and replace miners as needed. Call this periodically with the current job number."""
        self._raise_caps(job)
        self._retire_miners()
        self._replace_miners(job)

    def funded(self, job: int) -> None:
        """Distribute a top-up."""
        self._raise_caps(job)
        self._scheduler.funded()

    def take_problem(self) -> str:
        """Return and clear the latest error message; empty if there was none."""
        problem, self._problem = self._problem, ""
        return problem

    def _raise_caps(self, job: int) -> None:
        working = [assignment for assignment in self._assignments if assignment.is_usable]
        for assignment in working:
            assignment.refresh_voucher()
            if self._scheduler.is_in_dispute(assignment.k):
                continue
            amount = self._budget.plan_raise(assignment.claimant.k, assignment.due(), others=len(working) - 1)
            if amount > 0 and self._clock() >= self._raise_at:
                self._budget.begin_raise(assignment.claimant.k, amount)
                self._spawn(self._raise_cap(job, assignment, amount))
        if self._budget.should_warn():
            spent, budget = format_amount(Wei(self._budget.spent)), format_amount(Wei(self._budget.total))
            self._warn(
                f"spent {spent} of the budget of {budget}: call executor.top_up(…) if more work remains"
            )

    async def _raise_cap(self, job: int, assignment: AssignmentState, amount: int) -> None:
        ok = False
        try:
            await self._chain.raise_cap(job, assignment.claimant.k, amount)
            ok = True
        except InsufficientFunds as error:
            # The account pays transaction fees, not the budget. If it cannot, no money reaches the miners.
            self._scheduler.fail_all(NotFunded(f"a miner's share of the budget cannot be raised: {error}"))
        except ChainAccessError as error:
            self._raise_at = self._clock() + RAISE_PAUSE_SECONDS
            self._problem = f"a miner's share could not be raised: {error}"
        finally:
            if assignment.claimant.k in self._budget.assignments:
                self._budget.end_raise(assignment.claimant.k, ok=ok)
                assignment.wake()

    def _retire_miners(self) -> None:
        """End retired assignments once they have no units and their last batch is approved."""
        for assignment in self._assignments:
            if assignment.budget.units_within_cover() == 0:
                assignment.retire(COVER_REACHED)
            if assignment.retirement and not assignment.is_over and not assignment.view().ordered:
                if assignment.is_settled:
                    assignment.close(assignment.retirement)
                else:
                    assignment.flush()
        if self._plan.named or len(self._assignments) >= ASSIGNMENTS_MAX or self._budget.available <= 0:
            self._fail_if_uncovered()

    def _fail_if_uncovered(self) -> None:
        """Fail the remaining units if retirements have left too few miners. No other can be drawn."""
        scheduler = self._scheduler
        reasons = {each.retirement for each in self._assignments if each.retirement}
        left = [each for each in self._assignments if not each.is_over]
        if not reasons or len(left) >= scheduler.miners_needed or len(self._assignments) < self._drawn:
            return
        if not scheduler.is_running_locally and not any(each.is_awaited for each in left):
            scheduler.fail_all(
                NoMiners(
                    f"too few miners are left whose work the court covers ({first_of(reasons)}): run the "
                    "remaining calls in a new job"
                )
            )

    def _replace_miners(self, job: int) -> None:
        """Draw another miner if too many have ended or stayed unreachable."""
        plan, now = self._plan, self._clock()
        if plan.named or self._is_extending or now < self._extend_at or not self._scheduler.live:
            return
        missing = [
            assignment
            for assignment in self._assignments
            if not assignment.is_usable
            and (assignment.is_over or now - (assignment.down_since or now) > REPLACE_SECONDS)
        ]
        usable = len(self._assignments) - len(missing)
        wanted = plan.miners if len(self._assignments) >= plan.miners else plan.replicas
        share = min(plan.share, self._budget.available)
        if usable < wanted and len(self._assignments) < ASSIGNMENTS_MAX and self._budget.available > 0:
            self._is_extending = True
            self._spawn(self._extend(job, share))

    async def _extend(self, job: int, share: int) -> None:
        count = len(self._assignments)
        try:
            await self._chain.extend(job, share)
            # The new assignment appears only when the job next reads the chain.
            self._drawn = count + 1
            self._budget.free -= share
            self._extend_at = self._clock() + 1.0
        except ChainAccessError as error:
            LOGGER.info("could not draw another miner for job %s: %s", job, error)
            self._extend_at = self._clock() + EXTEND_PAUSE_SECONDS
            if isinstance(error, CallReverted):
                self._fail_if_uncovered()
        finally:
            self._is_extending = False
