"""Rebalance a running job: raise the caps of working miners, replace failed miners and add further ones."""

from __future__ import annotations

import logging
from typing import Final

from noria.bindings.access import CallReverted, ChainAccessError, InsufficientFunds
from noria.bindings.market.calls import ASSIGNMENTS_MAX, MINERS_MAX
from noria.bindings.sending import TransactionReverted
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import NoMiners, first_of
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.notices import Notices
from noria.market.requester.scheduler import Scheduler
from noria.primitives.amounts import short_amount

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
    """Decides when a verified job raises caps and draws more miners. The arguments are its `JobRunner`'s."""

    def __init__(
        self, lifecycle: JobLifecycle[AssignmentState], scheduler: Scheduler, notices: Notices
    ) -> None:
        self._lifecycle = lifecycle
        self._chain = lifecycle.chain
        self._plan = lifecycle.config.plan
        self._budget = lifecycle.budget
        self._assignments = lifecycle.roster.current
        self._spawn = lifecycle.tasks.spawn
        self._clock = lifecycle.clock
        self._scheduler = scheduler
        self._notices = notices
        self._is_beyond_cover = False
        self._extend_at = 0.0
        self._is_extending = self._is_draw_refused = False
        self._drawn = 0
        self._drawn_at = 0.0
        self._may_grow = lifecycle.config.may_grow
        self._grow_at = 0.0

    def tick(self) -> None:
        """Raise caps and replace miners as needed. Call this periodically."""
        self._raise_caps()
        self._retire_miners()
        self._replace_miners()

    @property
    def is_drawing(self) -> bool:
        """Whether the chain may soon show another miner."""
        return self._is_extending or self._is_draw_unread

    def funded(self) -> None:
        """Distribute a top-up."""
        self._raise_caps()
        self._replace_miners()
        self._scheduler.funded()

    def _raise_caps(self) -> None:
        working = [assignment for assignment in self._assignments if assignment.is_usable]
        for assignment in working:
            assignment.refresh_voucher()
            if self._scheduler.is_in_dispute(assignment.index):
                continue
            amount = self._budget.plan_raise(
                assignment.claimant.index, assignment.due(), others=len(working) - 1
            )
            if amount > 0 and self._lifecycle.may_raise:
                self._report_cover(assignment.budget, amount)
                # Caps start small, so without money for fees no further unit could be paid.
                self._lifecycle.raise_cap(assignment.channel, amount, self._scheduler.fail_all)

    def _report_cover(self, budget: AssignmentBudget, amount: int) -> None:
        """Warn if this raise is the first that takes a cap above the cover."""
        if self._is_beyond_cover or budget.cover is None or budget.cap + amount <= budget.cover:
            return
        self._is_beyond_cover = True
        self._notices.cover(
            f"the court refunds at most {short_amount(budget.cover)} per miner, and this job must now pay a "
            f"miner more, so up to {short_amount(self._budget.available)} of its budget, and any top-up, are "
            "not protected: to avoid that, cancel the job and split the remaining work into smaller jobs"
        )

    def _retire_miners(self) -> None:
        """End retired assignments once they have no units and their last batch is approved."""
        for assignment in self._assignments:
            if assignment.retirement and not assignment.is_over and not assignment.view().ordered:
                if assignment.is_settled:
                    assignment.channel.close(assignment.retirement)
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

    def _replace_miners(self) -> None:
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
            not each.is_usable
            and not each.is_over
            and now - (each.channel.down_since or now) <= REPLACE_SECONDS
            for each in assignments
        )
        can_draw = not plan.named and len(assignments) < ASSIGNMENTS_MAX and self._budget.available > 0
        scheduler.placement.may_exceed_cover = not coming and (self._is_draw_refused or not can_draw)
        scheduler.placement.has_last_miners = scheduler.placement.may_exceed_cover or not (
            coming or replaces_refusers
        )
        if not can_draw or self._is_extending or now < self._extend_at or not scheduler.live:
            return
        wanted = plan.miners if len(assignments) >= plan.miners else plan.replicas
        if working + coming < wanted or (scheduler.placement.wants_cover and not coming):
            self._is_extending = True
            self._spawn(self._extend())
        elif not coming and self._wants_growth(now):
            self._is_extending = True
            self._spawn(self._extend(is_growth=True))

    def _wants_growth(self, now: float) -> bool:
        since = self._scheduler.busy_since
        has_room = self._may_grow and len(self._assignments) < MINERS_MAX
        return has_room and since is not None and now >= max(since + BUSY_SECONDS, self._grow_at)

    async def _extend(self, *, is_growth: bool = False) -> None:
        job = self._lifecycle.number
        count = len(self._assignments)
        try:
            # Before the fork, miners declare their speed, so the first draw already favours large machines.
            if is_growth and not await self._chain.has_wages():
                self._grow_at = self._clock() + EXTEND_PAUSE_SECONDS
                return
            share = min(self._plan.share, self._budget.available)
            await self._lifecycle.refill(share)
            await self._chain.extend(job, share)
            self._drawn = count + 1
            self._drawn_at = self._clock()
            self._is_draw_refused = False
            self._extend_at = self._clock() + 1.0
        except ChainAccessError as error:
            LOGGER.info("could not draw another miner for job %s: %s", job, error)
            is_refused = isinstance(error, CallReverted | TransactionReverted | InsufficientFunds)
            if is_growth:
                # A draw that the job needs later still gets its own attempt.
                self._may_grow = not is_refused
                self._grow_at = self._clock() + EXTEND_PAUSE_SECONDS
                return
            self._extend_at = self._clock() + EXTEND_PAUSE_SECONDS
            self._is_draw_refused |= is_refused
            if isinstance(error, CallReverted):
                self._fail_if_uncovered()
        finally:
            self._is_extending = False
