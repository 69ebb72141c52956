"""Rebalance a running job: raise the caps of working miners, replace failed miners and add further ones."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any, Final

from noria.bindings.access import CallReverted, ChainAccessError, InsufficientFunds
from noria.bindings.market.calls import ASSIGNMENTS_MAX, MINERS_MAX
from noria.bindings.sending import TransactionReverted
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.budget import AssignmentBudget, JobBudget
from noria.market.requester.errors import NoMiners, NotFunded, first_of
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.market.requester.scheduler import Scheduler
from noria.primitives.amounts import exact_amount, short_amount

RAISE_PAUSE_SECONDS: Final = 3.0
"""Delay after a failed attempt to raise a cap."""
REPLACE_SECONDS: Final = 12.0
"""An unreachable miner is replaced after this time."""
EXTEND_PAUSE_SECONDS: Final = 20.0
"""Delay after a failed attempt to draw another miner."""
BUSY_SECONDS: Final = 10.0
"""A job that may grow draws more miners once units have waited this long for busy ones."""
REFUSERS_MAX: Final = 4
"""A job stops replacing miners that refuse files once it has this many more of them than it asked for."""

LOGGER: Final = logging.getLogger("noria.jobs")


class Rebalancer:
    """Moves a job's free budget into caps and draws more miners. Belongs to the job's event loop.

    Parameters
    ----------
    chain, plan, budget, scheduler
        Shared with the `JobRunner`.
    assignments
        The runner's list of assignments, which changes in place.
    may_grow
        Whether the user has left the number of miners open.
    spawn
        Starts a background task.
    warn
        Called when most of the budget is spent.
    warn_cover
        Called once, before the first cap rises above the court's cover.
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
        may_grow: bool = False,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        warn: Callable[[str], None],
        warn_cover: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._chain = chain
        self._plan = plan
        self._budget = budget
        self._scheduler = scheduler
        self._assignments = assignments
        self._spawn = spawn
        self._warn = warn
        self._clock = clock
        self._warn_cover = warn_cover
        self._is_beyond_cover = False
        self._problem = ""
        self._raise_at = 0.0
        self._extend_at = 0.0
        self._is_extending = self._is_draw_refused = False
        self._drawn = 0
        self._drawn_at = 0.0
        self._may_grow = may_grow
        self._grow_at = 0.0

    def tick(self, job: int) -> None:
        """Raise caps and replace miners as needed. Call this periodically with the current job number."""
        self._raise_caps(job)
        self._retire_miners()
        self._replace_miners(job)

    def funded(self, job: int) -> None:
        """Distribute a top-up."""
        self._raise_caps(job)
        self._replace_miners(job)
        self._scheduler.funded()

    def take_problem(self) -> str:
        """Return and clear the latest error message; empty if there was none."""
        problem = self._problem
        self._problem = ""
        return problem

    def _raise_caps(self, job: int) -> None:
        working = [assignment for assignment in self._assignments if assignment.is_usable]
        for assignment in working:
            assignment.refresh_voucher()
            if self._scheduler.is_in_dispute(assignment.k):
                continue
            amount = self._budget.plan_raise(assignment.claimant.k, assignment.due(), others=len(working) - 1)
            if amount > 0 and self._clock() >= self._raise_at:
                self._report_cover(assignment.budget, amount)
                self._budget.begin_raise(assignment.claimant.k, amount)
                self._spawn(self._raise_cap(job, assignment, amount))
        if self._budget.should_warn():
            spent = exact_amount(self._budget.spent)
            budget = exact_amount(self._budget.total)
            self._warn(
                f"spent {spent} of the budget of {budget}: call executor.top_up(…) if more work remains"
            )

    def _report_cover(self, budget: AssignmentBudget, amount: int) -> None:
        """Warn if this raise is the first that takes a cap above the cover."""
        if self._is_beyond_cover or budget.cover is None or budget.cap + amount <= budget.cover:
            return
        self._is_beyond_cover = True
        self._warn_cover(
            f"the court refunds at most {short_amount(budget.cover)} per miner, and this job must now pay a "
            f"miner more, so up to {short_amount(self._budget.available)} of its budget, and any top-up, are "
            "not protected: to avoid that, cancel the job and split the remaining work into smaller jobs"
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
            if assignment.retirement and not assignment.is_over and not assignment.view().ordered:
                if assignment.is_settled:
                    assignment.close(assignment.retirement)
                else:
                    assignment.flush()
        if self._plan.named or len(self._assignments) >= ASSIGNMENTS_MAX:
            self._fail_if_uncovered()

    def _fail_if_uncovered(self) -> None:
        """Fail the remaining units if no miner with enough bond is left. No other can be drawn."""
        reasons = {each.retirement for each in self._assignments if each.retirement}
        is_over = all(each.is_over for each in self._assignments) and not self._is_draw_unread
        if reasons and is_over and not self._scheduler.is_running_locally:
            self._scheduler.fail_all(
                NoMiners(
                    f"no miner is left whose work the court covers ({first_of(reasons)}): run the remaining "
                    "calls in a new job, or use two replicas"
                )
            )

    @property
    def _is_draw_unread(self) -> bool:
        """Whether the job has yet to read its latest draw from the chain. A reorganisation may revert it."""
        return len(self._assignments) < self._drawn and self._clock() - self._drawn_at <= REPLACE_SECONDS

    def _replace_miners(self, job: int) -> None:
        """Draw a miner if too many have ended, are unreachable, busy or at the cover, or refuse files."""
        plan = self._plan
        now = self._clock()
        scheduler = self._scheduler
        assignments = self._assignments
        replaces_refusers = (
            sum(bool(each.folders.problem) for each in assignments) < plan.miners + REFUSERS_MAX
        )
        working = sum(
            each.is_usable and not each.is_at_cover and not (replaces_refusers and each.folders.problem)
            for each in assignments
        )
        coming = self._is_draw_unread + sum(
            not each.is_usable and not each.is_over and now - (each.down_since or now) <= REPLACE_SECONDS
            for each in assignments
        )
        can_draw = not plan.named and len(assignments) < ASSIGNMENTS_MAX and self._budget.available > 0
        scheduler.may_exceed_cover = not coming and (self._is_draw_refused or not can_draw)
        scheduler.has_last_miners = scheduler.may_exceed_cover or not (coming or replaces_refusers)
        if not can_draw or self._is_extending or now < self._extend_at or not scheduler.live:
            return
        wanted = plan.miners if len(assignments) >= plan.miners else plan.replicas
        if working + coming < wanted or (scheduler.wants_cover and not coming):
            self._is_extending = True
            self._spawn(self._extend(job))
        elif not coming and self._wants_growth(now):
            self._is_extending = True
            self._spawn(self._extend(job, is_growth=True))

    def _wants_growth(self, now: float) -> bool:
        since = self._scheduler.busy_since
        has_room = self._may_grow and len(self._assignments) < MINERS_MAX
        return has_room and since is not None and now >= max(since + BUSY_SECONDS, self._grow_at)

    async def _extend(self, job: int, *, is_growth: bool = False) -> None:
        count = len(self._assignments)
        try:
            # Before the fork, miners declare their speed, so the first draw already favours large machines.
            if is_growth and not await self._chain.has_wages():
                self._grow_at = self._clock() + EXTEND_PAUSE_SECONDS
                return
            share = max(0, min(self._plan.share, self._budget.available))
            await self._chain.extend(job, share)
            self._drawn, self._drawn_at, self._is_draw_refused = count + 1, self._clock(), False
            self._budget.free -= share
            self._extend_at = self._clock() + 1.0
        except ChainAccessError as error:
            LOGGER.info("could not draw another miner for job %s: %s", job, error)
            is_refused = isinstance(error, CallReverted | TransactionReverted | InsufficientFunds)
            if is_growth:
                # A draw that the job needs later still gets its own attempt.
                self._may_grow, self._grow_at = not is_refused, self._clock() + EXTEND_PAUSE_SECONDS
                return
            self._extend_at = self._clock() + EXTEND_PAUSE_SECONDS
            self._is_draw_refused |= is_refused
            if isinstance(error, CallReverted):
                self._fail_if_uncovered()
        finally:
            self._is_extending = False
