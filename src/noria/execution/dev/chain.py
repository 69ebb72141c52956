"""The chain behind ``noria dev``: an execution chain that mines, rewinds and edits its state on request."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, TypeVar

import msgspec

from noria._core import CallResult, DevEngine, Engine, ExecutedBlock, Header, Transaction
from noria.execution.chain import ExecutionChain
from noria.execution.dev.clock import DevClock, checked_timestamp
from noria.execution.dev.mining import Automine, IntervalMining
from noria.execution.dev.rules import DevRules
from noria.execution.dev.writer import BlockSettings, DevWriter
from noria.execution.mempool.rules import MempoolLimits
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.writer import StoredHeadChange

BLOCKS_AT_ONCE_MAX: Final = 100_000
"""Most blocks of one request. Each is executed and stored, and takes about 10 kB."""
_BLOCKS_PER_WRITE: Final = 256
_SMALL_GAS: Final = 2_000_000
"""A block with at most this gas takes a few milliseconds at most, and usually less than a thread hop."""
_SMALL_COUNT: Final = 16
"""Most transactions of a small block, and most blocks of a small revert."""

T = TypeVar("T")
_Write = Callable[..., Coroutine[Any, Any, Any]]

Edits = Mapping[str, Mapping[str, Any]]
"""Changes of accounts by hexadecimal address, in the format of geth's state overrides."""


@dataclass(frozen=True, slots=True)
class PendingBlock:
    """The block that mining would produce now. The engine reads its state under `handle`."""

    block: ExecutedBlock
    handle: bytes


@dataclass(frozen=True, slots=True)
class _Snapshot:
    """A point to which the chain can revert: its head, state, block settings and clock."""

    head: Header
    state: tuple[bytes, int]
    settings: BlockSettings
    clock: Callable[[], DevClock]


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
    is_durable
        Whether the engine's commits wait for the disk. If not, small writes run on the event loop.
    rules
        The deviations that the engine was opened with.
    continues_time
        Whether the clock starts at the head's time, as on a fork, instead of the present.

    Attributes
    ----------
    clock
        The source of block times. A revert replaces it.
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
        is_durable: bool = True,
        rules: DevRules | None = None,
        continues_time: bool = False,
    ) -> None:
        super().__init__(
            engine, spec, limits=limits, clock=clock, expiry_period_seconds=expiry_period_seconds
        )
        self.rules = rules or DevRules()
        self.mempool.limits = self.rules.mempool_limits(self.mempool.limits)
        self._continues_time = continues_time
        self._is_durable = is_durable
        self._snapshots: dict[int, _Snapshot] = {}
        self._last_snapshot = 0
        self.rewinds = 0
        """How often blocks were removed. Hashes cannot tell, because an equal block may be mined again."""
        self._awaited: list[bytes] = []
        self._pending: tuple[object, PendingBlock] | None = None
        self._producer = self._schedule(automine, block_time_seconds)
        self._production: asyncio.Task[None] | None = None
        self._console_listener: Callable[[list[bytes], int], None] | None = None
        self._begin()

    def _begin(self) -> None:
        """Set everything that follows from the specification and the head."""
        self._dev = DevWriter(self.engine, self.spec.timestamp)
        is_new = self.engine.is_fork or self.pool_head.number == 0
        base_fee = self.rules.base_fee
        self._settings = BlockSettings(
            gas_limit=self.spec.gas_limit, base_fee=base_fee if is_new else None, stays_free=base_fee == 0
        )
        self.clock = DevClock(self._wall)
        if self.engine.is_fork or self._continues_time:
            self.clock.continue_from(self.pool_head.timestamp)

    async def start(self) -> None:
        """Start the background tasks, including block production."""
        await super().start()
        self._produce()

    async def _change(self, is_small: bool, work: Callable[[_Write], Coroutine[Any, Any, T]]) -> T:
        """Run a change exclusively. `work` gets the function with which it must call the engine.

        A small change that waits for neither disk nor network runs at once on the event loop. It never
        suspends, so it needs no lock.
        """
        if not is_small or self._is_durable or self._lock.locked() or self.engine.is_fork:
            return await self._exclusive(work(self._write))
        self._check_running()
        return await work(_write_here)

    def _has_small_block(self) -> bool:
        pool = self.mempool
        return len(pool) <= _SMALL_COUNT and sum(tx.gas_limit for tx in pool) <= _SMALL_GAS

    # ------------------------------------------------------------ mining

    @property
    def automine(self) -> bool:
        """Whether the chain mines as soon as transactions are pending."""
        return isinstance(self._producer, Automine)

    @property
    def block_time_seconds(self) -> float | None:
        """The interval between blocks, if a timer mines them."""
        return self._producer.period_seconds if isinstance(self._producer, IntervalMining) else None

    def set_mining(self, *, automine: bool = False, block_time_seconds: float | None = None) -> None:
        """Change the way in which a running chain mines. See the class's parameters."""
        self._check_running()
        self._producer = self._schedule(automine, block_time_seconds)
        self._produce()

    def _schedule(self, automine: bool, block_time_seconds: float | None) -> Automine | IntervalMining | None:
        if block_time_seconds is not None:
            return IntervalMining(self.mine, block_time_seconds)
        return Automine(self._mine_pending) if automine else None

    def _produce(self) -> None:
        if self._production is not None:
            self._production.cancel()
            self._production = None
        self._tasks = [task for task in self._tasks if not task.done()]
        if self._producer is not None:
            self._production = asyncio.create_task(self._producer.run(), name="chain-production")
            self._tasks.append(self._production)
            self._wake()

    def _wake(self) -> None:
        if self._producer is not None and len(self.mempool):
            self._producer.wake()

    def admitted(self, executable: list[Transaction]) -> None:
        """Announce newly executable transactions and wake the block producer."""
        super().admitted(executable)
        if executable:
            self._wake()

    async def include(self, tx_hashes: Collection[bytes]) -> None:
        """With automine, return once these transactions are mined or cannot be mined now."""
        while self.automine and any(self.mempool.is_executable(tx_hash) for tx_hash in tx_hashes):
            before = self.pool_head
            await self._mine_pending()
            if self.pool_head is before:
                return

    @contextmanager
    def awaiting(self, tx_hashes: Collection[bytes]) -> Iterator[None]:
        """Mark transactions whose sender waits for an answer. They leave the mempool if a block fails.

        A sender takes an error to mean "not sent" and sends again, so they must not be mined later.
        """
        self._awaited += tx_hashes
        try:
            yield
        finally:
            for tx_hash in tx_hashes:
                self._awaited.remove(tx_hash)

    async def mine(self, timestamp: int | None = None) -> Header:
        """Mine a block with the pending transactions, if any, and return its header.

        Parameters
        ----------
        timestamp
            Block time in Unix seconds, not before the parent's; the chain's clock by default.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is too early or too large.
        StoreError
            If storing the block fails. The chain is then unchanged.
        """
        header, _ = await self._change(self._has_small_block(), partial(self._mine, timestamp, True))
        return header

    async def mine_blocks(self, count: int, interval: int | None = None) -> None:
        """Mine several blocks. If `interval` is given, the clock advances by these seconds before each."""
        if count and interval:
            checked_timestamp(max(self.now, self.head.timestamp) + count * interval, 0)
        while count > 0:
            mine_some = partial(self._mine_some, min(count, _BLOCKS_PER_WRITE), interval)
            count -= await self._change(count == 1 and self._has_small_block(), mine_some)

    async def _mine_some(self, most: int, interval: int | None, write: _Write) -> int:
        parent = self.pool_head
        first = self.clock.next_timestamp(parent.timestamp, jump=interval)
        if most == 1 or len(self.mempool) > self.mempool.gapped:
            await self._mine(None if interval is None else first, True, write)
            return 1
        usual = 1 if self.clock.interval is None else self.clock.interval
        step = usual if interval is None else interval or self.clock.interval or 0
        times = [checked_timestamp(first + step * index, 0) for index in range(most)]
        settings = self._settings
        change = await write(self._dev.mine_empty, parent, times, settings)
        self.clock.record_block(first, requested=False)
        self._mined(change, settings, requested=bool(interval))
        return most

    async def _mine_pending(self) -> bool:
        """Mine the pending transactions. Return False if there were candidates but no progress."""
        if len(self.mempool) == self.mempool.gapped:
            return True
        _, progress = await self._change(self._has_small_block(), partial(self._mine, None, False))
        return progress

    async def _mine(self, timestamp: int | None, empty: bool, write: _Write) -> tuple[Header, bool]:
        parent = self.pool_head
        settings = self._settings
        if timestamp is not None:
            # A caller's mistake is no failure of the block.
            self.clock.next_timestamp(parent.timestamp, timestamp)
        candidates = self._candidates(self.next_base_fee, settings.gas_limit)
        if not candidates and not empty:
            return parent, True
        # EIP-7702 authorisations can raise the nonce of an account that sent no transaction.
        others = self.mempool.senders() if any(tx.type == 4 for tx in candidates) else []
        try:
            at = self.clock.next_timestamp(parent.timestamp, timestamp)
            built = await write(self._dev.mine, parent, at, settings, candidates, others, empty)
        except Exception as error:
            # Drop them before the next build can start.
            awaited = filter(None, map(self.mempool.get, self._awaited))
            self.drop(list(awaited), f"the transaction was not sent, because its block failed: {error}")
            self._waiters.failed(error)
            raise
        if built.change is not None:
            self.report_console(built.block)
            self._mined(built.change, settings, requested=timestamp is not None)
        else:
            self._refresh(built.accounts)
        dropped = self._drop_rejected(built.rejected)
        return self.pool_head, built.change is not None or dropped > 0

    def _mined(self, change: StoredHeadChange, settings: BlockSettings, *, requested: bool) -> None:
        self.clock.record_block(change.head.timestamp, requested=requested)
        # Settings that changed during the build are meant for the block after it.
        if self._settings is settings:
            self._settings = settings.after_block()
        self._adopt(change)

    def _adopt(self, change: StoredHeadChange) -> None:
        super()._adopt(change)
        self.rewinds += bool(change.removed)
        self._wake()

    # ------------------------------------------------------------ the next block

    @property
    def settings(self) -> BlockSettings:
        """The chosen header fields of coming blocks."""
        return self._settings

    @settings.setter
    def settings(self, settings: BlockSettings) -> None:
        self._settings = settings
        self.mempool.limits = msgspec.structs.replace(self.mempool.limits, block_gas_limit=settings.gas_limit)
        self._wake()

    def choose(self, **fields: Any) -> None:
        """Change some of the `settings`."""
        self.settings = replace(self._settings, **fields)

    @property
    def next_base_fee(self) -> int:
        """The base fee of the next block, in wei per gas."""
        return self._settings.base_fee_after(self.head)

    async def pending_block(self) -> PendingBlock:
        """Build the next block from the mempool, without storing it."""
        parent = self.pool_head
        settings = self._settings
        at = self.clock.next_timestamp(parent.timestamp)
        candidates = self._candidates(settings.base_fee_after(parent), settings.gas_limit)
        state = self._dev.engine.state_version(parent.hash)
        key = (parent.hash, state, at, settings, self.engine.chain_id, candidates)
        if self._pending is None or self._pending[0] != key:
            draft = partial(self._dev.draft, parent, at, settings, candidates)
            block = draft() if self._has_small_block() and not self.engine.is_fork else await self.read(draft)
            self._pending = key, PendingBlock(block, self._dev.engine.hold(block))
        return self._pending[1]

    def drop(self, transactions: Collection[Transaction], reason: str = "dropped on request") -> None:
        """Remove transactions from the mempool."""
        # Highest nonces first: a gap would count the sender's later transactions against a smaller limit.
        for transaction in sorted(transactions, key=lambda one: -one.nonce):
            self.mempool.drop(transaction.hash, "evicted", reason)
        self._notify_departed()

    def set_chain_id(self, chain_id: int) -> None:
        """Change the chain id until the next reset or restart."""
        self._dev.engine.set_chain_id(chain_id)
        self.mempool.limits = msgspec.structs.replace(self.mempool.limits, chain_id=chain_id)

    # ------------------------------------------------------------ console.log

    def listen_to_console(self, listener: Callable[[list[bytes], int], None]) -> None:
        """Pass each execution's messages to a function, in any thread. See `console_lines`."""
        self._dev.engine.record_console()
        self._console_listener = listener

    def report_console(self, execution: CallResult | ExecutedBlock) -> None:
        """Give the listener the messages of a mined block or of a client's call."""
        if self._console_listener is not None and (messages := execution.console):
            self._console_listener(*messages)

    # ------------------------------------------------------------ time

    @property
    def now(self) -> int:
        """The chain's time in Unix seconds: the wall clock plus the offset."""
        return self.clock.now()

    def increase_time(self, seconds: int) -> int:
        """Advance the chain's clock and return its total offset in seconds.

        Raises
        ------
        InvalidTimestamp
            If ``seconds`` is negative or too large.
        """
        return self.clock.increase(seconds, parent=self.head.timestamp)

    def set_next_timestamp(self, timestamp: int) -> None:
        """Set the next block's timestamp, in Unix seconds. The clock continues from there.

        Raises
        ------
        InvalidTimestamp
            If the timestamp is earlier than the head's, or is too large.
        """
        self.clock.set_next(timestamp, parent=self.head.timestamp)

    # ------------------------------------------------------------ state

    async def edit(self, edits: Edits | Callable[[bytes], Edits]) -> None:
        """Change accounts in the head's state, without a new block.

        A function gets the head's hash and runs in the writer thread, so that it can read what it changes.

        Raises
        ------
        InvalidRequest
            If the edits are malformed.
        """

        def store(head: bytes, senders: list[bytes]) -> dict[bytes, tuple[int, int]]:
            self._dev.engine.edit_state(head, msgspec.json.encode(edits(head) if callable(edits) else edits))
            return self._writer.accounts(head, senders)

        async def change(write: _Write) -> None:
            accounts = await write(store, self.pool_head.hash, self.mempool.senders())
            self._admission.forget_accounts()
            self._refresh(accounts)
            self._notify_departed()
            self._wake()

        await self._change(not callable(edits) and len(edits) == 1, change)

    async def accounts_json(self, head: Header) -> bytes:
        """Return all accounts after a block, by address. This executes the chain's blocks again."""
        return await self.read(self._dev.engine.dump_state, head.hash)

    # ------------------------------------------------------------ going back

    @property
    def snapshots(self) -> dict[int, Header]:
        """The head of each snapshot by its number, oldest first."""
        return {number: snapshot.head for number, snapshot in self._snapshots.items()}

    @property
    def snapshot_count(self) -> int:
        """The number of snapshots that can still be restored."""
        return len(self._snapshots)

    def snapshot(self) -> int:
        """Remember the head, its state, the clock and the settings, and return a number for `restore`."""
        head = self.head
        state = self._dev.engine.state_version(head.hash)
        self._last_snapshot += 1
        self._snapshots[self._last_snapshot] = _Snapshot(head, state, self._settings, self.clock.save())
        return self._last_snapshot

    async def restore(self, number: int) -> bool:
        """Return to a snapshot, and discard it and all later ones. Return whether it exists."""
        known = self._snapshots.get(number)
        is_small = known is None or self.head.number - known.head.number <= _SMALL_COUNT
        return await self._change(is_small, partial(self._restore, number))

    async def _restore(self, number: int, write: _Write) -> bool:
        snapshot = self._snapshots.get(number)
        if snapshot is None:
            return False

        def store(senders: list[bytes]) -> StoredHeadChange:
            self._dev.engine.restore_state(snapshot.head.hash, snapshot.state)
            return self._writer.set_head(snapshot.head.hash, senders)

        change = await write(store, self.mempool.senders())
        while self._snapshots.popitem()[0] != number:
            pass
        self.clock = snapshot.clock()
        self.settings = snapshot.settings
        self._adopt(change)
        return True

    async def revert_to(self, block_hash: bytes) -> None:
        """Rewind the head to a stored block, and discard the snapshots of later blocks.

        This discards the transactions of the removed blocks and revalidates the pending ones.
        The clock stays.

        Raises
        ------
        UnknownBlock
            If the block is not stored.
        """
        await self._exclusive(self._revert(block_hash))

    async def _revert(self, block_hash: bytes) -> None:
        change = await self._write(self._writer.set_head, block_hash, self.mempool.senders())
        removed = set(change.removed)
        self._snapshots = {key: one for key, one in self._snapshots.items() if one.head.hash not in removed}
        self._adopt(change)

    async def reset(self, replacement: tuple[Engine, ChainSpec] | None = None) -> None:
        """Start again at the genesis block, or on another engine, which this chain's engine takes over.

        The mempool, snapshots, clock and settings start anew. The way of mining stays.
        """

        def write() -> StoredHeadChange:
            if replacement is not None:
                if self._console_listener is not None:
                    DevEngine(replacement[0]).record_console()
                self._dev.engine.take_over(replacement[0])
                return StoredHeadChange(head=self.engine.head)
            self._dev.engine.restore_genesis()
            return self._writer.set_head(self.engine.genesis_hash, ())

        async def change() -> None:
            stored = await self._write(write)
            self.drop(list(self.mempool))
            self._spec = self._spec if replacement is None else replacement[1]
            self._snapshots.clear()
            self._pending = None
            self._adopt(stored)
            self._begin()
            self.settings = self._settings
            self.set_chain_id(self.spec.chain_id)

        await self._exclusive(change())


async def _write_here(function: Callable[..., T], *arguments: Any) -> T:
    return function(*arguments)
