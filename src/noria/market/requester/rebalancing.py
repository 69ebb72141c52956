"""Rebalance a running job: raise the caps of working miners, replace failed miners and add further ones.

The chain draws each further miner, and knows nothing of who is online. The job therefore draws in rounds: one
miner for each that is missing, and twice as many after a round of which none has answered. An absent miner
keeps its assignment, so a job can draw at most `ASSIGNMENTS_MAX` miners, present or not.
"""

from __future__ import annotations

import asyncio
from typing import Final

from noria.bindings.access import CallReverted, ChainAccessError, InsufficientFunds
from noria.bindings.market.calls import ASSIGNMENTS_MAX, MINERS_MAX
from noria.bindings.sending import TransactionReverted
from noria.market.requester.assignment.channel import ChannelState
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import NoMiners, first_of
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import BudgetExceedsCover
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.primitives.amounts import short_amount
from noria.primitives.voice import LOGGER, Once

REPLACE_SECONDS: Final = 12.0
"""An unreachable miner is replaced after this time."""
ABSENT_SECONDS: Final = 3.0
"""A miner that has never answered is replaced this soon after a failed dial. It may still get units."""
ROUND_MAX: Final = 8
"""Doubling stops at this many draws at once, because each costs a fee and one of the job's assignments."""
ROUND_PAUSE_SECONDS: Final = 1.0
"""Least time between two rounds of draws."""
EXTEND_PAUSE_SECONDS: Final = 20.0
"""Delay after a round that failed for another reason than chance."""
REFUSALS_MAX: Final = 4
"""After so many refused rounds in a row, the job concludes that no miner is left to draw.

One refusal may be chance. A draw has 64 tries, which miss 5 % of the capacity once in 27 times.
"""
REFUSALS: Final = (CallReverted, TransactionReverted, InsufficientFunds)
BUSY_SECONDS: Final = 10.0
"""A job that may grow draws more miners once units have waited this long for busy ones."""
REFUSERS_MAX: Final = 4
"""A job stops replacing miners that refuse units once it has this many more of them than it asked for."""


class Rebalancer:
    """Decides when a verified job raises caps and draws more miners. The arguments are its `JobRunner`'s."""

    def __init__(self, lifecycle: JobLifecycle[AssignmentState], scheduler: Scheduler) -> None:
        self._lifecycle = lifecycle
        self._chain = lifecycle.chain
        self._plan = lifecycle.config.plan
        self._budget = lifecycle.budget
        self._assignments = lifecycle.roster.current
        self._spawn = lifecycle.tasks.spawn
        self._clock = lifecycle.clock
        self._scheduler = scheduler
        self._once = Once()
        self._extend_at = 0.0
        self._is_by_lot = lifecycle.config.choose == "lot"
        self._is_extending = False
        self._last_round = range(0)
        self._refusals = 0
        self._refusal = ""
        self._refused_head: int | None = None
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
        return self._is_extending or self._unread > 0

    def exhaustion(self) -> str:
        """Return why no further miner can be drawn; empty while one may come."""
        if self._unread:
            return ""
        if self._refusals >= REFUSALS_MAX:
            return f"the job's last {REFUSALS_MAX} draws have failed ({self._refusal})"
        return "" if self._is_extending else self._limit_reached()

    def _limit_reached(self) -> str:
        """Return why the job sends no draw; empty if it may."""
        if self._plan.named:
            return "the job names its miners"
        if len(self._assignments) >= ASSIGNMENTS_MAX:
            return f"the job has drawn {ASSIGNMENTS_MAX} miners, which is the limit; a new job draws afresh"
        if not self._budget.available:
            return "the whole budget is in the caps of the job's miners; a top-up would pay for others"
        return ""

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
        if budget.cover is None or budget.cap + amount <= budget.cover or not self._once.claim():
            return
        self._lifecycle.warn(
            f"the court refunds at most {short_amount(budget.cover)} per miner, and this job must now pay a "
            f"miner more, so up to {short_amount(self._budget.available)} of its budget, and any top-up, are "
            "not protected: to avoid that, cancel the job and split the remaining work into smaller jobs",
            BudgetExceedsCover,
        )

    def _retire_miners(self) -> None:
        """End retired assignments once they have no units and their last batch is approved."""
        for assignment in self._assignments:
            if assignment.retirement and not assignment.is_over and not assignment.view().ordered:
                if assignment.is_settled:
                    assignment.channel.close(assignment.retirement)
                else:
                    assignment.flush()
        if self.exhaustion():
            self._fail_if_uncovered()

    def _fail_if_uncovered(self) -> None:
        """Fail the remaining units if no miner with enough bond is left. No other can be drawn."""
        reasons = {each.retirement for each in self._assignments if each.retirement}
        is_over = all(each.is_over for each in self._assignments)
        if reasons and is_over and not self._scheduler.is_running_locally:
            self._scheduler.fail_all(
                NoMiners(
                    f"no miner is left whose work the court covers ({first_of(reasons)}): run the remaining "
                    "calls in a new job, or use two replicas"
                )
            )

    @property
    def _unread(self) -> int:
        """How many drawn miners the job has yet to read from the chain. A reorganisation may revert them."""
        is_recent = self._clock() - self._drawn_at <= REPLACE_SECONDS
        return max(0, self._drawn - len(self._assignments)) if is_recent else 0

    def _replace_miners(self) -> None:
        """Draw miners if too many have ended, are unreachable, busy or at the cover, or refuse units."""
        now = self._clock()
        placement = self._scheduler.placement
        refusers = sum(map(_is_refuser, self._assignments))
        replaces_refusers = refusers < self._plan.miners + REFUSERS_MAX
        hired = [each for each in self._assignments if not self._scheduler.seating.has_left(each.index)]
        working = sum(self._is_working(each, replaces_refusers) for each in hired)
        # Pending miners are drawn or connecting. They count, or each tick would pay for another draw.
        pending = self._unread + sum(_is_pending(each, now) for each in hired)
        is_blocked = bool(self._limit_reached())
        placement.may_exceed_cover = self._is_by_lot or (not pending and (is_blocked or self._refusals > 0))
        placement.has_last_miners = not pending and (bool(self.exhaustion()) or not replaces_refusers)
        if working >= self._wanted:
            self._last_round = range(0)
        if is_blocked or not self._scheduler.live or not self._may_extend(now):
            return
        if working + pending < self._wanted:
            self._start_round(max(self._wanted - working - pending, self._doubled_round()))
        elif pending or self._is_by_lot:
            # Under the lot, a cartel must not be able to bring in its members by being busy or dear.
            return
        elif placement.wants_cover:
            self._start_round(1)
        elif self._wants_growth(now):
            self._start_round(1, is_growth=True)

    @property
    def _wanted(self) -> int:
        """How many working miners the job tries to keep."""
        if self._is_by_lot:
            return self._scheduler.miners_min
        plan = self._plan
        return plan.miners if len(self._assignments) >= plan.miners else plan.replicas

    def _is_working(self, assignment: AssignmentState, replaces_refusers: bool) -> bool:
        if not assignment.is_usable or (replaces_refusers and _is_refuser(assignment)):
            return False
        return self._is_by_lot or not assignment.is_at_cover

    def _may_extend(self, now: float) -> bool:
        # The head seeds a draw, so a refused one would be refused again before the next block.
        return (
            not self._is_extending and now >= self._extend_at and self._lifecycle.head != self._refused_head
        )

    def _doubled_round(self) -> int:
        """Return twice the size of the last round, up to `ROUND_MAX`; 0 if one of its miners has answered."""
        drawn = self._assignments[self._last_round.start : self._last_round.stop]
        return 0 if any(each.channel.workers for each in drawn) else min(2 * len(drawn), ROUND_MAX)

    def _wants_growth(self, now: float) -> bool:
        since = self._scheduler.ordering.busy_since
        has_room = self._may_grow and len(self._assignments) < MINERS_MAX
        return has_room and since is not None and now >= max(since + BUSY_SECONDS, self._grow_at)

    def _start_round(self, count: int, *, is_growth: bool = False) -> None:
        places = ASSIGNMENTS_MAX - len(self._assignments) - self._unread
        if places > 0:
            self._is_extending = True
            self._spawn(self._grow() if is_growth else self._replace(min(count, places)))

    async def _grow(self) -> None:
        try:
            # Before the fork, miners declare their speed, so the first draw already favours large machines.
            if await self._chain.has_wages():
                await self._extend(1)
            else:
                self._grow_at = self._clock() + EXTEND_PAUSE_SECONDS
        except ChainAccessError as error:
            LOGGER.info("could not draw another miner for job %s: %s", self._lifecycle.number, error)
            # A draw that the job needs later still gets its own attempts.
            self._may_grow = not isinstance(error, REFUSALS)
            self._grow_at = self._clock() + EXTEND_PAUSE_SECONDS
        finally:
            self._is_extending = False

    async def _replace(self, count: int) -> None:
        try:
            await self._extend(count)
        except ChainAccessError as error:
            LOGGER.info("could not draw another miner for job %s: %s", self._lifecycle.number, error)
            is_refused = isinstance(error, REFUSALS)
            if is_refused:
                self._refusals += 1
                self._refusal = str(error)
                self._refused_head = self._lifecycle.head
            is_chance = is_refused and self._refusals < REFUSALS_MAX
            self._extend_at = self._clock() + (ROUND_PAUSE_SECONDS if is_chance else EXTEND_PAUSE_SECONDS)
        finally:
            self._is_extending = False

    async def _extend(self, count: int) -> None:
        """Send `count` draws at once, and raise the first one's error if none succeeds."""
        first = len(self._assignments) + self._unread
        # Money cannot move between caps, so a miner gets none before it has answered and has a unit.
        draws = [self._lifecycle.draw_miner() for _ in range(count)]
        errors = [
            error for error in await asyncio.gather(*draws, return_exceptions=True) if error is not None
        ]
        for error in errors:
            if not isinstance(error, ChainAccessError):
                raise error
        if len(errors) == count:
            raise errors[0]
        self._drawn = first + count - len(errors)
        self._drawn_at = self._clock()
        self._last_round = range(first, self._drawn)
        self._refusals = 0
        self._extend_at = self._clock() + ROUND_PAUSE_SECONDS


def _is_refuser(assignment: AssignmentState) -> bool:
    return bool(assignment.folders.problem) or assignment.runtimes.has_lasting_problem


def _is_pending(assignment: AssignmentState, now: float) -> bool:
    """Return whether a miner that is not ready may be so soon."""
    channel = assignment.channel
    if channel.is_over or channel.down_since is None:
        return False
    is_absent = channel.state is ChannelState.UNREACHABLE and not channel.workers
    return now - channel.down_since <= (ABSENT_SECONDS if is_absent else REPLACE_SECONDS)
