"""The chain behind ``noria dev``: an execution chain that can mine, rewind and advance its clock."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from noria._core import Engine, Header, Transaction
from noria.execution.chain import ExecutionChain
from noria.execution.dev_clock import DevClock
from noria.execution.dev_mining import Automine, IntervalMining, dev_attributes
from noria.execution.mempool import MempoolLimits
from noria.execution.spec import ChainSpec
from noria.execution.writer import StoredHeadChange


class DevChain(ExecutionChain):
    """An execution chain that produces its own blocks, without consensus.

    Parameters
    ----------
    engine, spec, limits, clock, expiry_period_seconds
        See `ExecutionChain`.
    automine
        Whether to mine a block as soon as transactions are pending.
    block_time_seconds
        Mine at this interval instead. With ``None`` and no automine, only `mine` produces blocks.

    Attributes
    ----------
    production_error
        The error of the last attempt to mine a block; ``None`` if it succeeded.
    """

    def __init__(
        self,
        engine: Engine,
        spec: ChainSpec,
        *,
        limits: MempoolLimits | None = None,
        automine: bool = True,
        block_time_seconds: float | None = None,
        clock: Callable[[], float] = time.time,
        expiry_period_seconds: float = 60.0,
    ) -> None:
        super().__init__(
            engine, spec, limits=limits, clock=clock, expiry_period_seconds=expiry_period_seconds
        )
        self.production_error: Exception | None = None
        self._clock = DevClock(clock)
        self._producer: Automine | IntervalMining | None = None
        if block_time_seconds is not None:
            self._producer = IntervalMining(self.mine, block_time_seconds)
        elif automine:
            self._producer = Automine(self._mine_pending)

    async def start(self) -> None:
        """Start the background tasks, including block production."""
        await super().start()
        if self._producer is not None:
            self._tasks.append(asyncio.create_task(self._producer.run(), name="chain-production"))

    def admitted(self, executable: list[Transaction]) -> None:
        """Announce newly executable transactions and wake the block producer."""
        super().admitted(executable)
        if executable and self._producer is not None:
            self._producer.wake()

    async def mine(self, timestamp: int | None = None) -> Header:
        """Mine a block with the pending transactions, if any, and return its header.

        Parameters
        ----------
        timestamp
            Block time in Unix seconds, later than the parent's; the chain's clock by default.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is too early or too large.
        StoreError
            If storing the block fails. The chain is then unchanged.
        """
        header, _ = await self._exclusive(self._mine(timestamp, empty=True))
        return header

    async def revert_to(self, block_hash: bytes) -> None:
        """Rewind the head to a stored block.

        This discards the transactions of the removed blocks and revalidates the pending ones.

        Raises
        ------
        UnknownBlock
            If the block is not stored.
        """
        await self._exclusive(self._revert(block_hash))

    @property
    def now(self) -> int:
        """The chain's time in Unix seconds: the wall clock plus the offset."""
        return self._clock.now()

    def increase_time(self, seconds: int) -> int:
        """Advance the chain's clock and return its total offset in seconds.

        Raises
        ------
        InvalidTimestamp
            If ``seconds`` is negative or too large.
        """
        return self._clock.increase(seconds)

    def set_next_timestamp(self, timestamp: int) -> None:
        """Set the next block's timestamp, in Unix seconds. The clock continues from there.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is not later than the head's, or is too large.
        """
        self._clock.set_next(timestamp, parent=self.head.timestamp)

    async def _mine_pending(self) -> bool:
        """Mine the pending transactions. Return False if there were candidates but no progress."""
        _, progress = await self._exclusive(self._mine(None, empty=False))
        return progress

    async def _mine(self, timestamp: int | None, *, empty: bool) -> tuple[Header, bool]:
        parent = self.pool_head
        at = self._clock.next_timestamp(parent.timestamp, timestamp)
        attributes = dev_attributes(parent, timestamp=at, gas_limit=self.spec.gas_limit)
        candidates = self._candidates(parent)
        if not candidates and not empty:
            return parent, True
        # EIP-7702 authorisations can raise the nonce of an account that sent no transaction.
        others = self.mempool.senders() if any(tx.type == 4 for tx in candidates) else []
        try:
            built = await self._write(self._writer.build, parent, attributes, candidates, others, empty)
        except Exception as error:
            self.production_error = error
            self._waiters.failed(error)
            raise
        self.production_error = None
        if built.change is not None:
            self._clock.record_block(at, requested=timestamp is not None)
            self._adopt(built.change)
        else:
            self._refresh(built.accounts)
        dropped = self._drop_rejected(built.rejected)
        return self.pool_head, built.change is not None or dropped > 0

    async def _revert(self, block_hash: bytes) -> None:
        self._adopt(await self._write(self._writer.set_head, block_hash, self.mempool.senders()))

    def _adopt(self, change: StoredHeadChange) -> None:
        super()._adopt(change)
        if self._producer is not None and len(self.mempool):
            self._producer.wake()
