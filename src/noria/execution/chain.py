"""The execution chain: engine and mempool behind a single writer."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Self, TypeVar

import msgspec
import structlog

from noria._core import (
    BlockAttributes,
    Engine,
    ExecutedBlock,
    Header,
    InvalidTransaction,
    NoriaError,
    Transaction,
)
from noria.execution.errors import ChainStopped
from noria.execution.events import Events, HeadEvent, PendingEvent
from noria.execution.hub_history import HubHistory
from noria.execution.inclusion_waiters import InclusionWaiters, TransactionLocation
from noria.execution.mempool.admission import Outcome, TransactionAdmission
from noria.execution.mempool.pool import Mempool
from noria.execution.mempool.rejections import RejectedTransaction
from noria.execution.mempool.rules import HUB_TRANSACTION_BYTES_MAX, MempoolLimits
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import CHILDREN
from noria.execution.writer import ChainWriter, HeadRule, StoredHeadChange
from noria.primitives.system.limits import total_cores

TRANSFER_GAS: Final = 21_000
"""Minimum gas of any transaction."""
TRANSACTION_GAS_CAP: Final = 2**24
"""Maximum gas limit of one transaction (EIP-7825)."""
_SPARE_CANDIDATES: Final = 64
"""Extra candidates for a block, to replace those that turn out to be invalid."""

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class ExecutionChain:
    """The engine and mempool of one chain. All changes pass through this class, one at a time.

    Call all methods from one event loop. Slow operations run in threads: one writer and several readers.
    This class never mines on its own: `noria.execution.dev.chain.DevChain` adds that for development.

    Parameters
    ----------
    engine
        An open engine. The caller closes it.
    spec
        The specification that the engine was opened with. A child chain has none, and passes `limits`.
    limits
        Mempool limits; `default_limits` by default.
    clock
        Returns the wall-clock time in Unix seconds.
    expiry_period_seconds
        Interval between sweeps for expired gapped transactions.

    Attributes
    ----------
    pool_head
        The head that the mempool reflects. It equals `head`, except during a head change.
    events
        Subscriptions to heads and pending transactions.
    hub_history
        What child chains are rebuilt from. A node with a block store replaces it, to include pruned blocks.

    Examples
    --------
    >>> async def use(chain: ExecutionChain, raw: bytes) -> None:
    ...     async with chain:
    ...         (outcome,) = await chain.submit([raw])
    ...         if isinstance(outcome, bytes):
    ...             print(await chain.wait_for_transaction(outcome, timeout_seconds=10))
    """

    def __init__(
        self,
        engine: Engine,
        spec: ChainSpec | None,
        *,
        limits: MempoolLimits | None = None,
        clock: Callable[[], float] = time.time,
        expiry_period_seconds: float = 60.0,
    ) -> None:
        self.engine = engine
        self._spec = spec
        self.pool_head = engine.head
        self._changing = False
        self.events = Events()
        self.hub_history = HubHistory(engine)
        self.mempool = Mempool(limits or default_limits(self.spec, self.pool_head))
        self._wall = clock
        self._expiry_period = expiry_period_seconds
        self._waiters = InclusionWaiters()
        self._lock = asyncio.Lock()
        self._writer = ChainWriter(engine)
        self._writing = ThreadPoolExecutor(1, "noria-chain-write")
        self._readers = ThreadPoolExecutor(max(2, total_cores()), "noria-chain-read")
        self._admission = TransactionAdmission(self, self._readers, clock)
        self._tasks: list[asyncio.Task[None]] = []
        self._writes: set[asyncio.Task[Any]] = set()
        self._stopped = False

    @property
    def spec(self) -> ChainSpec:
        """The chain's specification."""
        if self._spec is None:
            raise RuntimeError("a child chain has no specification")
        return self._spec

    # ------------------------------------------------------------ life cycle

    async def start(self) -> None:
        """Start the background tasks."""
        loop = asyncio.get_running_loop()
        self._tasks = [
            loop.create_task(self._admission.run(), name="chain-admission"),
            loop.create_task(self._expire(), name="chain-expiry"),
        ]

    async def stop(self) -> None:
        """Finish pending writes and stop. Subscriptions end with ``"chain-stopped"``."""
        if self._stopped:
            return
        self._stopped = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, *self._writes, return_exceptions=True)
        self._waiters.failed(ChainStopped())
        self.events.close("chain-stopped")
        # Shut down in a thread, because a long read may still be running.
        await asyncio.to_thread(self._writing.shutdown)
        await asyncio.to_thread(self._readers.shutdown)

    async def __aenter__(self) -> Self:
        """Start the chain."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the chain."""
        await self.stop()

    # ------------------------------------------------------------ transactions

    async def submit(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Decode raw transactions and add them to the mempool.

        Returns
        -------
        list
            For each transaction, in order, its hash or a `RejectedTransaction` with the reason.
        """
        self._check_running()
        return await self._admission.submit(raws)

    async def submit_decoded(self, transactions: Sequence[Transaction | InvalidTransaction]) -> list[Outcome]:
        """Like `submit`, for transactions as `noria._core.decode_transactions` returns them."""
        self._check_running()
        return await self._admission.submit(transactions)

    async def wait_for_transaction(self, tx_hash: bytes, timeout_seconds: float) -> TransactionLocation:
        """Wait until a transaction is mined.

        Raises
        ------
        RejectedTransaction
            If the transaction left the mempool without being mined.
        TransactionNotMined
            If the timeout expires.
        NoriaError
            If block production fails, for example with `StoreFull`.
        """
        found = self.engine.transaction_location(tx_hash)
        if found is not None:
            return TransactionLocation(*found)
        departed = self.mempool.departure(tx_hash)
        if departed is not None:
            raise RejectedTransaction(departed.kind, departed.message)
        return await self._waiters.wait(tx_hash, timeout_seconds)

    def _check_running(self) -> None:
        if self._stopped:
            raise ChainStopped()

    def admitted(self, executable: list[Transaction]) -> None:
        """Announce newly executable transactions, and notify the waiters of dropped ones."""
        if executable:
            self.events.pending.publish(PendingEvent(executable))
        self._notify_departed()

    # ------------------------------------------------------------ reading

    @property
    def head(self) -> Header:
        """Header of the canonical head. It is never older than the result of any other read."""
        # A block is readable as soon as it is stored, shortly before the mempool is updated.
        return self.engine.head if self._changing else self.pool_head

    @property
    def next_base_fee(self) -> int:
        """The base fee of the next block, in wei per gas."""
        return self.head.next_base_fee()

    async def read(self, function: Callable[..., T], *arguments: Any) -> T:
        """Run a slow engine read in a reader thread."""
        return await asyncio.get_running_loop().run_in_executor(self._readers, function, *arguments)

    # ------------------------------------------------------------ blocks

    async def import_block(
        self, rlp: bytes, system_calls: Iterable[tuple[bytes, bytes]] = (), *, make_head: bool | None = None
    ) -> Header:
        """Validate, execute and store a block from another node.

        Parameters
        ----------
        rlp
            The block in Ethereum's encoding.
        system_calls
            The (contract, input) calls that the proposer made at the start of the block.
        make_head
            Whether the block becomes the head. By default it does if its chain is longer.

        Raises
        ------
        InvalidBlock
            If the block breaks a rule.
        UnknownBlock
            If its parent is not stored.
        StoreError
            If storing the block fails. The chain is then unchanged.
        """
        return await self._exclusive(self._import(rlp, tuple(system_calls), make_head))

    async def build(self, attributes: BlockAttributes, *, deadline_seconds: float) -> ExecutedBlock:
        """Build a child of the head from pending transactions, without storing it.

        The mempool drops candidates that turn out to be invalid.

        Parameters
        ----------
        attributes
            The header fields and system calls that the proposer chooses.
        deadline_seconds
            Time after which the build adds no more transactions.
        """
        parent = self.pool_head
        candidates = self._candidates(parent.next_base_fee(), self.spec.gas_limit)
        built, accounts = await self.read(
            self._writer.draft, parent, attributes, candidates, deadline_seconds
        )
        if parent.hash == self.pool_head.hash:
            self._refresh(accounts)
            self._drop_rejected(built.rejected)
        return built

    async def store(self, block: ExecutedBlock) -> Header:
        """Store a locally built block. It becomes the head if it extends the current head."""
        return await self._exclusive(self._store(block))

    async def execute(self, rlp: bytes, system_calls: Iterable[tuple[bytes, bytes]]) -> Header:
        """Validate, execute and store a block. It becomes the head only if it extends the current head.

        Use `switch_to` to change branches. Raises the same errors as `import_block`.
        """
        return await self._exclusive(self._import(rlp, tuple(system_calls), "extend"))

    async def writing(self, work: Callable[[ChainWriter], T]) -> T:
        """Run `work` exclusively in the writer thread. It must not change the head: use `switch_to`."""
        return await self._exclusive(self._write(work, self._writer))

    async def switch_to(self, block_hash: bytes) -> None:
        """Make a stored block the head, and return the removed blocks' transactions to the mempool.

        Raises
        ------
        UnknownBlock
            If the block is not stored.
        """
        await self._exclusive(self._switch(block_hash))

    async def defer_sync(self) -> None:
        """Store blocks without syncing to disk until `sync`. Use it for bulk imports from peers.

        Killing the process loses no data. If the machine crashes meanwhile, the engine refuses to open: see
        `noria.chain.recovery.open_engine`.
        """
        await self._write(self.engine.defer_sync)

    async def sync(self) -> None:
        """Sync all blocks to disk, and sync after each block from now on."""
        await self._write(self.engine.sync)

    # ------------------------------------------------------------ one writer

    async def _exclusive(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a change under the write lock, to completion even if the caller is cancelled."""
        if self._stopped:
            work.close()
            raise ChainStopped()

        async def locked() -> T:
            async with self._lock:
                self._changing = True
                try:
                    return await work
                except Exception:
                    self._adopt_engine_head()
                    raise
                finally:
                    self._changing = False

        task = asyncio.get_running_loop().create_task(locked())
        self._writes.add(task)
        task.add_done_callback(self._written)
        return await asyncio.shield(task)

    def _written(self, task: asyncio.Task[Any]) -> None:
        self._writes.discard(task)
        if not task.cancelled():
            task.exception()  # the caller may have been cancelled

    def _adopt_engine_head(self) -> None:
        """Adopt the engine's head after a failure, so that the next block builds on stored data."""
        try:
            head = self.engine.head
        except NoriaError as error:
            _log.error("head_unreadable", error=str(error))
            return
        if head.hash != self.pool_head.hash:
            self._adopt(StoredHeadChange(head=head))

    async def _write(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._writing, function, *arguments)

    def _candidates(self, base_fee: int, gas_limit: int) -> list[Transaction]:
        """Return the best pending transactions for a block."""
        return self.mempool.candidates(base_fee, limit=gas_limit // TRANSFER_GAS + _SPARE_CANDIDATES)

    async def _import(
        self, rlp: bytes, system_calls: tuple[tuple[bytes, bytes], ...], make_head: HeadRule
    ) -> Header:
        senders = self.mempool.senders()
        header, change = await self._write(self._writer.execute, rlp, system_calls, make_head, senders)
        if change is not None:
            self._adopt(change)
        return header

    async def _store(self, block: ExecutedBlock) -> Header:
        change = await self._write(self._writer.store, block, self.mempool.senders())
        if change is not None:
            self._adopt(change)
        return block.header

    async def _switch(self, block_hash: bytes) -> None:
        if block_hash != self.pool_head.hash:
            self._adopt(await self._write(self._writer.switch_to, block_hash, self.mempool.senders()))

    def _adopt(self, change: StoredHeadChange) -> None:
        """Update the mempool, waiters and subscribers after a stored head change."""
        self.pool_head = change.head
        self._admission.forget_accounts()
        self.mempool.on_head(
            accounts=change.accounts,
            included={tx_hash for _, hashes in change.added for tx_hash in hashes},
            reinstated=change.reinstated,
            base_fee=change.head.next_base_fee(),
            now=self._wall(),
        )
        if self._waiters:
            for header, hashes in change.added:
                self._waiters.mined(header.hash, header.number, hashes)
        self._notify_departed()
        self.events.heads.publish(
            HeadEvent(change.removed, [header for header, _ in change.added], change.head)
        )

    def _refresh(self, accounts: dict[bytes, tuple[int, int]]) -> None:
        """Revalidate pending transactions against their accounts at the current head."""
        self.mempool.on_head(accounts=accounts, base_fee=self.pool_head.next_base_fee(), now=self._wall())

    def _drop_rejected(self, rejected: list[tuple[bytes, str, str]]) -> int:
        """Drop the transactions that a build rejected and return their number. Refresh accounts first."""
        dropped = 0
        for tx_hash, kind, message in rejected:
            transaction = self.mempool.get(tx_hash)
            if transaction is None:
                continue
            if kind == "nonce-too-high" and not self.mempool.is_first(tx_hash):
                # The build skipped an earlier nonce. This one waits behind the gap or for the next block.
                continue
            self.mempool.drop(tx_hash, kind, message)
            dropped += 1
            _log.warning(
                "transaction_dropped",
                hash="0x" + tx_hash.hex(),
                sender="0x" + transaction.sender.hex(),
                nonce=transaction.nonce,
                kind=kind,
                reason=message,
            )
        if dropped:
            self._notify_departed()
        return dropped

    def _notify_departed(self) -> None:
        if self._waiters:
            self._waiters.departed(self.mempool.departure)

    async def _expire(self) -> None:
        while True:
            await asyncio.sleep(self._expiry_period)
            expired = self.mempool.expire(self._wall())
            if expired:
                _log.info("transactions_expired", count=len(expired))
                self._notify_departed()


def default_limits(spec: ChainSpec, head: Header) -> MempoolLimits:
    """Return the default mempool limits under the hardforks active at `head`."""
    active = {name for name, timestamp in spec.hardforks if timestamp <= head.timestamp}
    return msgspec.structs.replace(
        MempoolLimits.for_dev(spec.chain_id, spec.gas_limit),
        transaction_gas_cap=TRANSACTION_GAS_CAP if "osaka" in active else None,
        calldata_floor=bool(active & {"prague", "osaka"}),
        hub_transaction_bytes=HUB_TRANSACTION_BYTES_MAX if CHILDREN in dict(spec.forks) else 0,
    )
