"""Top up a group's job whose user has set no budget.

The job keeps a reserve, so that no core waits for a transaction, and its workload asks for what waiting calls
lack. The money comes from the wallet, which its sponsor fills. Only a refusal lets calls fail. After any
other failure they wait, and `Patience` tries again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from math import inf
from typing import Final

from noria.bindings.sending import CLOSING_GAS_WEI
from noria.market.requester.budget import JobBudget
from noria.market.requester.errors import BudgetSpent, FundingUnknown, NotFunded, TopUpRefused
from noria.market.requester.inside import current_grant
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.lifecycle.patience import RETRY_SECONDS, Patience, next_pause
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import NOR
from noria.primitives.voice import Once

RESERVE_WEI_MAX: Final = 80_000 * NOR
"""The reserve equals what the job has spent, up to this. Half of it pays 64 cores through a night."""
SHRINK_FACTOR: Final = 4
"""A refused amount is divided by this, so that few requests find the rest of an allowance."""
AFTER_REFUSAL: Final = (
    "The job goes on while its budget covers a call, perhaps with fewer calls at once. Each call reserves "
    "money for its whole time limit or fuel limit, so a lower limit helps"
)


class AutomaticTopUps:
    """Decides when a job takes more money from its wallet, and how much.

    `top_up` sends the transaction. `warn` hears once of a refusal, and once of a lasting silence.

    Attributes
    ----------
    patience
        Repeats an attempt whose outcome is unknown.
    keeps_reserve
        Whether the job takes more than its workload requests. A driver's jobs do not, because they share a
        purse that nobody refills.
    excused_at
        When a wait for money has last explained a lack of progress. That ends with the patience.
    """

    def __init__(
        self,
        config: JobConfig,
        budget: JobBudget,
        chain: JobContract,
        top_up: Callable[[int], Awaitable[None]],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self.is_enabled = config.tops_up
        is_drivers = current_grant() is not None
        self.keeps_reserve = not is_drivers
        self.excused_at = -inf
        # One failure needs no warning, because another job of the wallet may have been quicker.
        self.patience = Patience(chain, config.patience, warn, quiet_failures=1, gives_up=False)
        self._budget = budget
        self._chain = chain
        self._top_up = top_up
        self._warn = warn
        self._clock = clock
        self._step_wei = budget.total
        # Without a reserve, a verified job would otherwise send a transaction for each call.
        self._smallest_wei = budget.total // SHRINK_FACTOR if is_drivers else 0
        self._least_wei = 0
        self._ample_wei = 0
        self._refused_wei = 0
        self._is_running = False
        self._due: tuple[int, int] | None = None
        """The least and the ample amount of the top-up that the latest tick has found due."""
        self._attempted_wei = 0
        self._refusal = ""
        self._refused_at = 0.0
        self._pause_seconds = 0.0
        self._once = Once()

    @property
    def problem(self) -> str:
        """Why the last attempt has failed; empty after a success."""
        return self._refusal or self.patience.problem

    def request(self, least_wei: int, ample_wei: int = 0) -> bool:
        """Ask for what one waiting call lacks, or better for what all lack. Return whether it may come.

        A request holds until the next tick, so the workload repeats it while the call waits.
        """
        if not self.is_enabled:
            return False
        # A refusal holds only briefly, so that an extended invitation soon counts.
        if 0 < self._refused_wei <= least_wei and self._clock() < self._refused_at + RETRY_SECONDS:
            return False
        if self.patience.is_waiting:
            self.excused_at = self._clock()
        self._least_wei = min(self._least_wei or least_wei, least_wei)
        self._ample_wei = max(self._ample_wei, ample_wei, least_wei)
        return True

    def failure(self, message: str) -> BudgetSpent:
        """Return the error of a call that cannot be paid: the sponsor's refusal, or else `message`."""
        return TopUpRefused(self.problem) if self._refused_wei else BudgetSpent(message)

    def tick(self, tasks: BackgroundTasks) -> None:
        """Start a top-up if one is due."""
        least = self._least_wei
        ample = max(self._ample_wei, self._smallest_wei)
        self._least_wei = self._ample_wei = 0
        is_due = least > 0
        if self.keeps_reserve:
            reserve = min(self._budget.spent, RESERVE_WEI_MAX)
            is_due = is_due or 2 * self._budget.available < reserve
            ample = max(ample, reserve, self._step_wei)
        self._due = (least or self._step_wei, ample) if self.is_enabled and is_due else None
        if self._due is None or self._is_running:
            return
        pause = RETRY_SECONDS if least and self._refused_wei else self._pause_seconds
        if self._clock() >= self._refused_at + pause:
            self._is_running = True
            tasks.spawn(self._add())

    async def _add(self) -> None:
        try:
            await self.patience.repeat(self._attempt)
        except NotFunded as error:
            self._note_refusal(error)
        else:
            self._pause_seconds = 0.0
        finally:
            self._is_running = False

    async def _attempt(self) -> None:
        """Add what is due now. After a long wait, that may be more, or nothing."""
        if self._due is None:
            return
        self._attempted_wei, ample = self._due
        try:
            # A driver takes the wallet's turn, because its top-up may empty the purse that other steps count
            # on. Other jobs do not: they may wait for a sponsor here, which would hold up all openings.
            async with nullcontext() if self.keeps_reserve else self._chain.turn(bool):
                await self._top_up(await self._obtain(self._attempted_wei, ample))
        finally:
            self._refusal = ""
            self._refused_wei = 0
            # The requests that have come meanwhile did not know of this money.
            self._least_wei = self._ample_wei = 0

    async def _obtain(self, least: int, amount: int) -> int:
        """Fill the wallet, and return the wei that it can spare: from `least` to `amount`."""
        while True:
            failure: NotFunded = FundingUnknown("the wallet's money has not arrived")
            try:
                balance = await self._chain.fund(amount + CLOSING_GAS_WEI)
            except NotFunded as error:
                failure = error
                balance = await self._chain.balance()
            if (spare := balance - CLOSING_GAS_WEI) >= least:
                return min(amount, spare)
            if amount == least or isinstance(failure, FundingUnknown):
                raise failure
            amount = max(least, amount // SHRINK_FACTOR)

    def _note_refusal(self, error: Exception) -> None:
        self._refused_at = self._clock()
        self._pause_seconds = next_pause(self._pause_seconds)
        self._refused_wei = self._attempted_wei
        self._refusal = f"the job cannot top up its budget: {error}"
        if self._once.claim():
            self._warn(f"{self._refusal}. {AFTER_REFUSAL}")
