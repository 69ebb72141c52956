"""The operator's work after each look at the main chain."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

import structlog

from noria.bindings.sending import TransactionSender
from noria.childchain.hub.periods import resignation_start
from noria.childchain.hub.views import read_work_left
from noria.childchain.operator.anchors import ParentClock
from noria.childchain.operator.collector import Collector
from noria.childchain.operator.committer import COMMIT_GAS, Committer
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.operator.loss_budget import LOW_GAS, SURE_TIP_FACTOR, LossBudget
from noria.childchain.operator.policy import GAS_PER_BYTE, KEPT_DISCOUNT, PAUSE_BATCHES, Policy
from noria.childchain.operator.rotation import Rotator
from noria.childchain.operator.sequencer import FAILURE, Sequencer
from noria.childchain.replica.chain import Replica
from noria.childchain.transfers import TransferGuard
from noria.execution.chain import TRANSACTION_GAS_CAP
from noria.execution.mempool.admission import Outcome
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey

_log = structlog.get_logger(__name__)


class Operator:
    """A child's operator: a `Sequencer` that builds blocks, and a `Committer` that posts them to the hub.

    It sets the price, and pauses the sequencer if the account's money would not cover the commits.

    Attributes
    ----------
    is_stopping
        Set it to accept no more transactions and commit all blocks.
    """

    def __init__(
        self,
        chain: ChildExecution,
        replica: Replica,
        sender: TransactionSender,
        key: PrivateKey,
        policy: Policy,
        wall: Callable[[], float],
        folder: Path,
    ) -> None:
        self._chain = chain
        self._replica = replica
        self._address = sender.address
        self._policy = policy
        self._clock = ParentClock(wall, replica.history.head)
        self._logged: str | None = None
        self.sequencer = Sequencer(chain, replica, sender.address, policy, self._clock, folder)
        collector = None
        self._rotator: Rotator | None = None
        if replica.is_kept and replica.kept.directory is not None:
            collector = Collector(replica, replica.kept.directory, key, self._clock.now)
            self._rotator = Rotator(replica, collector, sender, key, folder)
        self.committer = Committer(replica, sender, policy, collector)
        self._transfers = TransferGuard(replica)
        self._usual_tip = 0
        self.is_stopping = False
        chain.mempool.budget = LossBudget(self._clock.now, folder / "loss-budget")
        chain.mempool.own_accounts.add(sender.address)

    @property
    def price(self) -> int:
        """The suggested tip in wei per gas, with which the mempool admits any transaction at present."""
        pool = self._chain.mempool
        if pool.parent_gas_price and pool.budget.gas() < LOW_GAS:
            return SURE_TIP_FACTOR * pool.parent_gas_price
        return self._usual_tip

    @property
    def dismissal(self) -> str | None:
        """The reason why this account cannot extend the child, if there is one."""
        if self._replica.history.operator != self._address:
            return f"{checksum_address(self._address)} is not the child's operator"
        if self._replica.fault is not None:
            return f"the operator's key was used to commit a false batch: {self._replica.fault}"
        return None

    async def submit(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Sequence the transactions, except for transfers that would go astray."""
        refusals = await self._transfers.refusals(raws)
        if not refusals:
            return await self.sequencer.submit(raws)
        others = [raw for index, raw in enumerate(raws) if index not in refusals]
        outcomes = iter(await self.sequencer.submit(others))
        return [refusals[index] if index in refusals else next(outcomes) for index in range(len(raws))]

    async def step(self) -> None:
        """Act on the replica's last sync, or raise `ChainAccessError`."""
        self._clock.observe(self._replica.history.head)
        if (reason := self.dismissal) is not None:
            self.sequencer.hold = reason
            await self.sequencer.stand_down()
        elif (missing := self._replica.missing) is not None:
            self.sequencer.hold = missing.warning
            if self._must_resign():
                self.committer.start_resignation(missing.warning)
        else:
            await self._operate()
        if (paused := self.sequencer.paused) != self._logged and not self.is_stopping:
            self._logged = paused
            if paused is None:
                _log.info("blocks_resumed")
            else:
                _log.warning("blocks_paused", reason=paused)

    async def _operate(self) -> None:
        access = self._replica.access
        sequencer = self.sequencer
        base_fee = self._replica.history.head.base_fee
        tip = await access.tip()
        data_price = -(-(base_fee + tip) // KEPT_DISCOUNT) if self.committer.is_keeping else base_fee + tip
        self._chain.mempool.min_tip, self._usual_tip = self._policy.tips(data_price)
        self._chain.mempool.parent_gas_price = data_price if self._policy.price is None else 0
        # An operator that spends its last money on commits loses its bond to the next challenge.
        gas_budget = await access.balance(self._address) // max(2 * base_fee + tip, 1) - TRANSACTION_GAS_CAP
        commits_gas = 2 * COMMIT_GAS + GAS_PER_BYTE * sequencer.backlog_bytes
        if self.is_stopping:
            sequencer.hold = "the operator is stopping"
        elif gas_budget < commits_gas:
            sequencer.hold = (
                "the operator cannot pay for its commits and one proof: send money to "
                f"{checksum_address(self._address)} on the main chain"
            )
        elif self._pending_batches() >= PAUSE_BATCHES:
            sequencer.hold = f"{PAUSE_BATCHES:,} batches are pending: the oldest must become final first"
        else:
            sequencer.hold = None
        sequencer.work_left = await read_work_left(access, self._replica.child)
        sequencer.batch_size = self.committer.batch_size
        await sequencer.follow_parent()
        if self._must_resign():
            self.committer.start_resignation(FAILURE if sequencer.has_failed else None)
        self._start_rotation(gas_budget - commits_gas)
        # Both get the same time, or a batch could become due without its empty blocks.
        now = self._clock.now()
        if self.committer.sending is None:
            await sequencer.confirm(now)
        self.committer.start_due(
            sequencer.backlog, now, gas_budget, sequencer.work_left, flush=self.is_stopping
        )

    def _start_rotation(self, gas_budget: int) -> None:
        """Give the committer's turn to a rotation, if the owner has ordered one."""
        if self._rotator is None or self.committer.sending is not None or self.is_stopping:
            return
        if (plan := self._rotator.take_order()) is not None:
            self.committer.sending = asyncio.create_task(self._rotator.attempt(plan, gas_budget))

    def now(self) -> int:
        """Return the time that a new block would get, in Unix seconds."""
        return self._clock.now()

    def _pending_batches(self) -> int:
        history = self._replica.history
        return 0 if (last := history.last_batch) is None else last.n - history.final_count()

    def _must_resign(self) -> bool:
        """Return whether commits fail although an entry will soon let anyone burn a tenth of the bond.

        Only a failure after the deadline counts, so an operator that returns from an outage tries first.
        """
        history = self._replica.history
        failed_at = self.committer.failed_at
        if self.sequencer.has_failed and not any(block.entries for block in self.sequencer.backlog):
            failed_at = history.head  # The entry's block could not be stored, so no commit is even tried.
        if self._replica.missing is not None:
            failed_at = history.head
        queued = history.queued_at(history.inbox_taken)
        return bool(queued and failed_at and resignation_start(history.terms, *queued).has_passed(failed_at))
