"""Pure rules for when to offer a batch and when to commit it.

A commit costs the same gas and adds the same lasting state for any batch size. Receipts therefore accumulate
until an interval has passed and they are worth many times that gas, and a longer batch replaces one that was
offered too early. When a job closes, the miner commits the remainder as soon as it covers its gas. The miner
never sends a transaction that costs more than it earns.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import Enum
from typing import Final

from noria.work.units.batches import BATCH_RECEIPTS_MAX

COMMIT_GAS: Final = 190_000
"""Gas to commit, pay and credit a batch. A miner's very first batch needs more, but within `GAS_MARGIN`."""
EARLIER_COMMIT_GAS: Final = 140_000
"""Before the fork ``wages``: gas to commit a batch, and to pay it if it is approved."""
PAY_GAS: Final = 80_000
PAY_BATCH_GAS: Final = 16_000
"""Before the fork: gas to pay committed batches: per transaction, and per batch in it."""
CREDIT_GAS: Final = 75_000
CREDIT_BATCH_GAS: Final = 45_000
"""Before the fork: gas to credit paid batches: per transaction, and per batch in it."""
GAS_MARGIN: Final = 2
"""Safety factor on the current gas price, because the base fee can rise before inclusion."""
INCOME_TO_GAS_RATIO: Final = 20
"""A running job's batch must be worth this multiple of its gas cost, so gas takes at most 5 %."""
APPROVAL_WAIT_BLOCKS: Final = 4
"""Blocks to wait for an approval before committing without it."""
INTERVAL_EPOCHS: Final = 2
INTERVAL_SECONDS_MAX: Final = 600
GROUP_STEADY_SECONDS: Final = 600
"""The time between a group's commits while no closing is in sight. Two of its epochs would cost every member
over a gigabyte a year for each busy machine."""
LAST_PART: Final = 4
"""Receipts do not wait in the last quarter of an interval before a job's deadline."""


class BatchAction(Enum):
    """The next action for an assignment's uncommitted receipts."""

    WAIT = "wait"
    OFFER = "offer"
    """Offer all ready receipts as one batch, replacing the current offer."""
    COMMIT = "commit"
    """Commit the offered batch."""


@dataclass(frozen=True, slots=True)
class BatchingState:
    """The state of an assignment's uncommitted receipts.

    Attributes
    ----------
    offered
        Number of receipts in the offered batch; 0 without an offer.
    approved, fixed
        Whether the requester has approved the offered batch, and whether its commit may have been sent.
    age_blocks
        Blocks since the offer.
    offered_wei, ready_wei
        The miner's income from the offered batch, and from a batch of all ready receipts.
    ready
        Number of receipts that a new batch would contain.
    gas_price_wei
        Current price per gas.
    has_wages
        Whether the commit also pays and credits the batch, as it does with the fork ``wages``.
    credits
        Whether the batch earns credit before that fork, which needs a separate transaction.
    flush
        Whether the requester has signalled that it has no more units for now.
    closing
        Whether the job is over, or the miner is about to stop.
    is_due
        Whether the `CommitInterval` allows a commit while the job runs, or inputs need the room.
    """

    offered: int
    approved: bool
    fixed: bool
    age_blocks: int
    offered_wei: int
    ready: int
    ready_wei: int
    gas_price_wei: int
    has_wages: bool
    credits: bool
    flush: bool
    closing: bool
    is_due: bool = True


def interval_seconds(epoch_seconds: int) -> int:
    """Return the least time between two commits of a running job."""
    return min(INTERVAL_EPOCHS * epoch_seconds, INTERVAL_SECONDS_MAX)


class CommitInterval:
    """The timer that spaces the commits of one assignment by `seconds`, starting at the time `now`.

    A requester *flushes*, or says that it has no more units, just before it closes a job. A flush makes a
    commit due early, so that the commit does not depend on how soon this miner's node sees the ``close``.
    Only one flush in each interval has this effect, because each commit adds lasting state.

    A miner that sleeps through a closing loses its uncommitted pay. So the longer `steady_seconds` applies
    only while nothing announces a closing or a sleep.
    """

    def __init__(self, seconds: float, now: float, steady_seconds: float = 0) -> None:
        self._seconds = seconds
        self._steady_seconds = max(seconds, steady_seconds)
        self._last_commit = now
        self._last_flush = -math.inf

    def is_due(self, now: float, *, flush: bool, deadline: int = 0, may_sleep: bool = False) -> bool:
        """Return whether a commit may be sent. `deadline` is the job's, or 0."""
        if deadline and now >= deadline - self._seconds / LAST_PART:
            # No flush precedes a deadline, and the commit after it cannot wait for an approval.
            return True
        since = self._last_flush if flush else self._last_commit
        may_close = flush or (deadline and now >= deadline - self._steady_seconds)
        # A clock that was set back must not delay the payment.
        return abs(now - since) >= (self._seconds if may_close or may_sleep else self._steady_seconds)

    def skip(self) -> None:
        """Allow the next commit at once."""
        self._last_commit = -math.inf
        self._last_flush = -math.inf

    def on_commit(self, now: float, *, ends_flush: bool) -> None:
        """Start a new interval. `ends_flush` says that the commit holds all receipts of a flush."""
        self._last_commit = now
        if ends_flush:
            self._last_flush = now


def next_action(state: BatchingState) -> BatchAction:
    """Decide whether to wait, offer a batch or commit the offered batch."""
    if not state.offered:
        is_wanted = (
            state.flush
            or state.closing
            or state.ready >= BATCH_RECEIPTS_MAX
            or _is_worth(state, state.ready_wei)
        )
        return BatchAction.OFFER if state.ready and is_wanted else BatchAction.WAIT
    commit = (
        BatchAction.COMMIT
        if covers(state.offered_wei, _gas_to_pay(state, state.approved), state.gas_price_wei)
        else BatchAction.WAIT
    )
    # Its commit may have been sent already, so no longer batch may replace it.
    if state.fixed:
        return commit
    grows = state.ready > state.offered
    is_full = state.offered >= BATCH_RECEIPTS_MAX
    if state.closing:
        # An approved batch keeps its approval. Later receipts get their own batch, unless only the combined
        # batch covers its gas.
        joins = not state.approved or (
            commit is BatchAction.WAIT
            and covers(state.ready_wei, _gas_to_pay(state, False), state.gas_price_wei)
        )
        return BatchAction.OFFER if grows and joins and not is_full else commit
    if is_full or _is_worth(state, state.offered_wei):
        return commit if state.approved or state.age_blocks >= APPROVAL_WAIT_BLOCKS else BatchAction.WAIT
    return (
        BatchAction.OFFER
        if grows and (state.flush or _is_worth(state, state.ready_wei))
        else BatchAction.WAIT
    )


def covers(income_wei: int, gas: int, gas_price_wei: int) -> bool:
    """Return whether an income covers the cost of a transaction, including `GAS_MARGIN`."""
    return income_wei >= GAS_MARGIN * gas * gas_price_wei


def pay_gas(batches: int) -> int:
    """Return the gas to pay `batches` committed batches of one assignment in one transaction."""
    return PAY_GAS + batches * PAY_BATCH_GAS


def credit_gas(batches: int) -> int:
    """Return the gas to credit `batches` paid batches of one assignment in one transaction."""
    return CREDIT_GAS + batches * CREDIT_BATCH_GAS


def _gas_to_pay(state: BatchingState, approved: bool) -> int:
    """Return the total gas to commit and pay an offered batch."""
    if state.has_wages:
        return COMMIT_GAS
    return EARLIER_COMMIT_GAS + (0 if approved else pay_gas(1))


def _is_worth(state: BatchingState, wei: int) -> bool:
    """Return whether a running job's commit is due, and an income is many times the gas that it needs."""
    gas = _gas_to_pay(state, state.approved) + (credit_gas(1) if state.credits and not state.has_wages else 0)
    return state.is_due and wei >= INCOME_TO_GAS_RATIO * gas * state.gas_price_wei
