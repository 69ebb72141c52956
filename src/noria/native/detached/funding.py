"""Move a detached job's money: from the wallet into the job, and from there into the miners' caps.

Money in a cap cannot move, and money in the job stays there until the job ends. Each step therefore takes
only what the calls lack.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.bindings.sending import CLOSING_GAS_WEI, TransactionDisplaced, TransactionOverdue
from noria.market.requester.errors import JobNotOpened, NotFunded
from noria.market.requester.lifecycle.job import RAISE_RETRY_SECONDS, JobLifecycle
from noria.native.assignment.attempts import NativeUnit
from noria.native.detached.assignment import PrepaidAssignment
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.types import NOR

PART_WEI_MIN: Final = 36 * NOR
"""A job that cannot get all that it lacks takes parts down to this, which prepays about a core hour."""
STARVED_SECONDS: Final = 15.0
"""How long a job waits for money once nothing else can happen. A reverted top-up returns within this time."""


class DetachedFunding:
    """Moves a detached job's money: it locks more of the wallet's budget, and raises the miners' caps.

    Parameters
    ----------
    unlocked
        The wei of the budget that are still in the wallet.
    save
        Stores a new value of `unlocked`, or raises `OrderBookError`.
    warn
        Gets the message that the wallet cannot pay.
    """

    def __init__(
        self,
        lifecycle: JobLifecycle[PrepaidAssignment],
        unlocked: int,
        save: Callable[[int], None],
        warn: Callable[[str], None],
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._top_ups = lifecycle.top_ups
        self._top_ups.keeps_reserve = False
        self._unlocked = unlocked
        self._save = save
        self._warn = warn
        self._is_locking = False
        self._is_wallet_short = False
        self._fed_at = lifecycle.clock()
        """When the job last had some way to go on: a call that is not blocked, or money that may still come.
        """

    @property
    def may_lock(self) -> bool:
        """Whether more money can come without the user."""
        has_more = self._unlocked > 0 or self._top_ups.is_enabled
        return self._is_locking or (has_more and not self._is_wallet_short)

    @property
    def is_starved(self) -> bool:
        """Whether all calls at the miners have waited for `STARVED_SECONDS` for money that is not there."""
        return self._lifecycle.clock() - self._fed_at > STARVED_SECONDS

    def missing(self, unpaid: Collection[NativeUnit] = ()) -> int:
        """Return the wei that the job lacks to prepay the miners' calls and these further ones."""
        # Any miner may get these calls, so the highest price counts.
        price = max((each.budget.price for each in self._assignments), default=0)
        wanted = price * sum(unit.work.fuel_limit for unit in unpaid)
        wanted += sum(max(0, -each.payment.slack) for each in self._assignments)
        return max(0, wanted - self._lifecycle.budget.available)

    def advance(self, unpaid: Collection[NativeUnit]) -> None:
        """Start the transactions that are due. `unpaid` are the calls that wait for money to be dealt."""
        missing = self.missing(unpaid)
        if missing and self._top_ups.is_enabled:
            # After a refusal the job keeps asking, because the invitation may be extended.
            if not self._top_ups.request(min(missing, PART_WEI_MIN), missing):
                self._is_wallet_short = True
            elif not self._top_ups.problem:
                self._is_wallet_short = False
        elif missing and self.may_lock and not self._is_locking:
            self._is_locking = True
            self._lifecycle.tasks.spawn(self._lock(min(missing, self._unlocked)))
        # The job has enough for all calls, so each cap gets exactly what it lacks.
        if not self.missing():
            self._raise_caps({each: -each.payment.slack for each in self._assignments})
        elif not self.may_lock:
            # Parts of whole limits would help no miner, so each gets only what it needs for its next step.
            self._raise_caps({each: each.payment.shortfall for each in self._assignments})
        busy = [each for each in self._assignments if each.attempts]
        is_waiting = busy and all(each.payment.is_starved for each in busy)
        if not is_waiting or self.may_lock or not self._lifecycle.is_at_rest:
            self._fed_at = self._lifecycle.clock()

    def _raise_caps(self, amounts: dict[PrepaidAssignment, int]) -> None:
        """Raise the caps that the money suffices for, the cheapest first."""
        lifecycle = self._lifecycle
        for assignment, amount in sorted(amounts.items(), key=lambda pair: pair[1]):
            is_possible = lifecycle.may_raise and not assignment.budget.raising
            if is_possible and 0 < amount <= lifecycle.budget.available:
                lifecycle.raise_cap(assignment.channel, amount)

    async def _lock(self, amount: int) -> None:
        """Lock `amount` wei, or as much as the wallet has. A part lets the calls run one after another."""
        try:
            balance = await self._filled_balance(amount + CLOSING_GAS_WEI)
            # The wallet keeps enough for the gas that closes the job.
            affordable = min(amount, balance - CLOSING_GAS_WEI)
            if affordable > 0:
                await self._top_up(affordable)
            if affordable < amount:
                self._is_wallet_short = True
                self._warn(
                    f"{checksum_address(self._lifecycle.chain.requester)} had {exact_amount(balance)}, too "
                    f"little to lock {exact_amount(amount)} for further calls: send it money and call "
                    "executor.top_up, or lower time_limit"
                )
        except (ChainAccessError, JobNotOpened, NotFunded):
            await asyncio.sleep(RAISE_RETRY_SECONDS)
        finally:
            self._is_locking = False

    async def _filled_balance(self, wanted: int) -> int:
        chain = self._lifecycle.chain
        try:
            if not is_in_group(chain.access):
                return await chain.fund(wanted)  # A silent node must not suspend the job's `patience`.
            return await self._lifecycle.escrow.patience.repeat(partial(chain.fund, wanted))
        except NotFunded:
            # A group, which is a network of invited members, may fill their wallets. It has not done so.
            return await chain.balance()

    async def _top_up(self, amount: int) -> None:
        """Count a top-up before it is sent. After a crash, the job may lock less, but never too much."""
        self._set_unlocked(self._unlocked - amount)
        try:
            await self._lifecycle.top_up(amount)
        except (TransactionOverdue, TransactionDisplaced):
            raise  # A block may still include it.
        except (ChainAccessError, JobNotOpened, NotFunded):
            self._set_unlocked(self._unlocked + amount)
            raise

    def _set_unlocked(self, unlocked: int) -> None:
        self._save(unlocked)
        self._unlocked = unlocked
