"""A child's chain, rebuilt from the main chain, and for a kept child also from its nodes.

The replica executes each batch once and records this in the table ``checks``, after the engine has stored the
blocks. A process that is killed therefore repeats at most one batch. A record counts only while its batch and
all earlier ones are in the hub's history, which covers both reorganisations and slashing.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self, TypeVar, TypeVarTuple

from noria._core import Engine, Header, InvalidBlock, StoreTruncated, split_blocks
from noria.bindings.access import ParentAccess
from noria.bindings.portal.letters import Letter
from noria.childchain.directory import Directory
from noria.childchain.genesis import KEPT_GENESIS, child_chain_id, child_engine_json
from noria.childchain.hub import calls
from noria.childchain.hub.limits import Limits
from noria.childchain.hub.periods import window_end
from noria.childchain.hub.views import read_genesis, read_limits
from noria.childchain.messages import Batch, BlockLeaf, Message
from noria.childchain.parent import ParentHistory
from noria.childchain.parent_logs import Progress
from noria.childchain.parent_tables import ParentChanged
from noria.childchain.replica import checks
from noria.childchain.replica.capacity import Capacity
from noria.childchain.replica.checked import CheckedBatch, CheckedBatches
from noria.childchain.replica.checks import FALSE_ROOT, UNPROVABLE, Fault, TrueBlock
from noria.childchain.replica.kept_blocks import KeptBlocks, MissingBlocks
from noria.childchain.replica.outbox import Outbox
from noria.childchain.replica.portal_records import PortalRecords, portal_logs
from noria.childchain.replica.pruning import ReplicaRetention
from noria.childchain.replica.store import ReplicaError, store_errors
from noria.execution.system_contracts import PORTAL
from noria.primitives.disk.databases import transaction
from noria.primitives.disk.files import write_atomically
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32

PROGRESS_BATCHES: Final = 16
MIGRATION_PROGRESS_BATCHES: Final = 4_096
_T = TypeVar("_T")
_Arguments = TypeVarTuple("_Arguments")


@dataclass(frozen=True, slots=True)
class MessageProof:
    """The path of a message to a batch's outbox root. The hub accepts it if `is_final`."""

    message: Message
    batch: Batch
    path: tuple[Hash32, ...]
    is_final: bool


@dataclass(frozen=True, slots=True)
class EntryOutcome:
    """The block that took an inbox entry. `left_out` and `reason` are those of `noria._core.EntryResult`."""

    block_number: int
    block_hash: Hash32
    left_out: str | None
    reason: str


@dataclass(frozen=True, slots=True)
class UnknownOutcome:
    """A batch before the replica's snapshot took the entry. It may have run, or have been left out."""


class Replica:
    """A local copy of a child's committed chain, up to its first false batch.

    Use `open`, and call all methods from one event loop.

    Attributes
    ----------
    safe
        The last block of the last true batch.
    final
        The last true block that the hub has finalised in a final block of the main chain.
    fault
        The false batch before which the replica stops. To judge the child, use `first_fault`.
    missing
        The kept batch before which it stops for lack of the blocks. That batch may be true or false.
    unprovable
        The first true block that has no proof within the size limit and can still be removed for this. The
        replica follows it, because it becomes final if nobody challenges it.
    limits
        What the hub lets the child commit.
    capacity
        Warns if this machine cannot keep up with the child.
    is_archive
        Set it before `sync` to keep every state.
    is_pruning
        Set it before `sync` to delete old blocks too.
    syncing
        Is held while the replica changes.
    adopt
        Is awaited with `safe` in the first `sync`, and whenever `safe` moves. By default it sets the engine's
        head. An owner that adds uncommitted blocks replaces it.
    """

    def __init__(
        self, access: ParentAccess, history: ParentHistory, engine: Engine, trusts_store: bool
    ) -> None:
        self.access = access
        self.history = history
        self.engine = engine
        self.child = history.child
        self.terms = history.terms
        self.limits = Limits.of(self.terms)
        self.safe = self.final = self._header(None)
        self.fault: Fault | None = None
        self.unprovable: Fault | None = None
        self.missing: MissingBlocks | None = None
        self.is_kept = engine.genesis_hash == KEPT_GENESIS
        self.kept = KeptBlocks(access, history, engine, self.in_thread)
        self._archive_mark = history.path.with_name("keeps-archive")
        self.is_archive = self._archive_mark.exists()
        self.is_pruning = False
        self.adopt: Callable[[Header], Awaitable[None]] = self._set_head
        self._trusts_store = trusts_store
        self._adopted: bytes | None = None
        self._database = history.database
        with store_errors(history.path):
            self.checked = CheckedBatches(self._database)
            self.portal = PortalRecords(self._database, engine, self.child)
            self.outbox = Outbox(self._database)
            self.capacity = Capacity(engine, history)
        self.retention = ReplicaRetention(engine, history)
        self.syncing = asyncio.Lock()
        self._threads = ThreadPoolExecutor(2, "noria-replica")
        self._owned = ExitStack()

    @classmethod
    async def open(
        cls,
        access: ParentAccess,
        child: int,
        folder: Path,
        *,
        engine: Engine | None = None,
        trusts_store: bool = False,
        growth_bytes: int = 1 << 40,
        directory: Directory | None = None,
    ) -> Self:
        """Open or create a replica in a folder. Call `sync` next.

        Parameters
        ----------
        engine
            The child's engine, which the caller closes. By default the replica has its own in the folder.
        trusts_store
            For the operator: do not execute stored blocks again, and assume that they are provable.
        growth_bytes
            How much its own engine can grow until it is opened again.
        directory
            Reaches the nodes that have a kept child's blocks.

        Raises
        ------
        ChainAccessError, ReplicaError, StoreError
            If the hub cannot be read, the child's genesis is unknown, or the folder cannot be used.
        """
        chain_id = child_chain_id(access.chain_id, child)
        genesis = await read_genesis(access, child)
        limits = await read_limits(access, child)
        try:
            specification = child_engine_json(chain_id, genesis)
        except ValueError as error:
            raise ReplicaError(str(error)) from None
        with store_errors(folder):
            max_bytes = growth_bytes + sum(file.stat().st_size for file in folder.glob("chain/*.mdb"))
        with ExitStack() as owned:
            if engine is None:
                try:
                    engine = Engine(str(folder / "chain"), specification, max_bytes=max_bytes)
                except StoreTruncated as error:
                    advice = f"Delete only {folder / 'chain'}; that loses the blocks that are not committed"
                    if genesis == KEPT_GENESIS:
                        advice = f"But {folder / 'chain'} may be the last copy, so move it away instead"
                    raise StoreTruncated(f"{error}. {advice}") from error
                owned.callback(engine.close)
            history = await ParentHistory.open(access, child, folder / "history.sqlite")
            owned.callback(history.close)
            replica = cls(access, history, engine, trusts_store)
            owned.callback(replica.kept.close)
            replica.kept.directory = directory
            replica.limits = limits
            replica.capacity.max_bytes = engine.max_bytes
            replica._owned = owned.pop_all()
        return replica

    async def close(self) -> None:
        """Wait for a running block, and close the files."""
        with self._owned:
            await asyncio.to_thread(self._threads.shutdown)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def in_thread(self, function: Callable[[*_Arguments], _T], *arguments: *_Arguments) -> _T:
        """Run a slow call of the engine. `close` waits for it."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, function, *arguments)

    # ------------------------------------------------------------ reading

    @property
    def safe_count(self) -> int:
        """The number of true batches."""
        last = self.checked.last()
        return 0 if last is None else last.batch.n

    @property
    def start_batch(self) -> int:
        """The batch of the last snapshot, or 0. A false block up to it would not have been noticed."""
        return self.checked.start_batch

    @property
    def skipped_messages(self) -> range:
        """The indices among which a customer's snapshot has left out messages. `messages` omits those."""
        start = self.checked.last(self.start_batch) if self.outbox.has_skipped else None
        return range(0) if start is None else range(self.outbox.whole_count, start.outbox)

    @property
    def final_check(self) -> CheckedBatch | None:
        """The batch that ends with `final`."""
        history = self.history
        return self.checked.last(max(history.final_count(history.final_number), self.start_batch))

    @property
    def is_behind(self) -> bool:
        """Whether a batch still has to be checked, and can be."""
        return self._next_batch() is not None

    @property
    def first_fault(self) -> Fault | None:
        """The first false batch, even if the replica has passed it. It makes the child unsafe for money.

        The hub pays claims against every final root for ever, so later true batches repair nothing.
        """
        return self.checked.first_false_root() or self.fault

    def message(self, index: int) -> Message | None:
        """Return a message of a true batch."""
        found = self.messages(start=index, limit=1) if index >= 0 else []
        return found[0] if found and found[0].index == index else None

    def messages(
        self,
        *,
        sender: Address | None = None,
        to: Address | None = None,
        unclaimed: bool = False,
        start: int = 0,
        limit: int = 1_000,
    ) -> list[Message]:
        """Return the messages of true batches that meet all given conditions, from index `start` on."""
        last = self.checked.last()
        return (
            [] if last is None else self.outbox.find(range(start, last.outbox), sender, to, unclaimed, limit)
        )

    def message_batch(self, index: int) -> Batch | None:
        """Return the first batch whose outbox root covers a message."""
        check = None if self.message(index) is None else self.checked.first_with_message(index)
        return None if check is None else check.batch

    def message_proof(self, index: int) -> MessageProof | None:
        """Return the arguments of ``claim``, or None if no true batch has the message."""
        message = self.message(index)
        if message is None or (check := self.checked.first_with_message(index)) is None:
            return None
        is_final = check.batch.n <= self.history.final_count()
        return MessageProof(message, check.batch, self.outbox.path(index, check.outbox), is_final)

    def sent_letters(self, key: Hash32 | None = None) -> Iterator[tuple[Message, Letter]]:
        """Yield the letters in the outbox, oldest first: all, or those with this id or hash."""
        for index, letter in self.portal.sent_letters(key):
            message = self.message(index)
            if message and (message.sender, message.chain) == (PORTAL, int.from_bytes(letter.hash)):
                yield message, letter

    def outcome(self, entry_index: int) -> EntryOutcome | UnknownOutcome | None:
        """Return the result of an inbox entry, or None if no true batch has taken it."""
        last = self.checked.last()
        if last is None or not 0 <= entry_index < last.batch.inbox:
            return None
        query = "SELECT number, hash, kind, reason FROM outcomes WHERE id = ?"
        row = self._database.execute(query, (entry_index,)).fetchone()
        return UnknownOutcome() if row is None else EntryOutcome(*row)

    async def prove_call(self, batch: Batch, index: int) -> bytes:
        """Return the calldata that proves a true block, or raise `ParentChanged` if its batch is gone."""
        blocks = await self._blocks(batch)
        if blocks is None:
            raise ParentChanged(
                f"the main chain has no posted blocks for batch {batch.n}: no proof is needed"
            )

        def encode() -> bytes:
            leaves = [BlockLeaf(Hash32(row[1]), keccak256(row[0])) for row in split_blocks(blocks)]
            return calls.prove_call(batch, index, leaves, self.engine.child_proof(leaves[index].block_hash))

        return await self.in_thread(encode)

    async def anchor(self, number: int, block_hash: bytes | None = None) -> bytes:
        """Return the RLP of a main-chain header, or raise `ParentChanged` if the node lacks it."""
        header = await self.access.raw_header(number)
        if header is None or block_hash not in (None, keccak256(header)):
            raise ParentChanged(
                f"the main chain's node lacks the anchor at block {number}: if this lasts, use a node "
                "with the full history"
            )
        return header

    def can_be_removed(self, batch: Batch) -> bool:
        """Return whether a batch has an open challenge or can still get one."""
        is_over = window_end(self.terms, batch).has_passed(self.history.head)
        return batch.n > self.history.final_count() and (
            not is_over or self.history.open_challenge_count(batch) > 0
        )

    # ------------------------------------------------------------ following

    def choose_archive(self, *, archive: bool, prune: bool) -> None:
        """Apply a node's options. A kept child's archive may be the last copy, so only `prune` ends it."""
        if archive and self.is_kept and not self.is_archive:
            write_atomically(self._archive_mark, b"", sync="folder")
        elif prune and not archive:
            self._archive_mark.unlink(missing_ok=True)
        self.is_archive = archive or self._archive_mark.exists()

    async def sync(self, progress: Progress | None = None, *, limit_seconds: float = math.inf) -> None:
        """Read the hub's logs up to the main chain's head, and check all new batches.

        After `limit_seconds` of checking, it begins no further batch, and `is_behind` stays true.

        Raises
        ------
        ChainAccessError
            If the main chain cannot be read. The next call continues.
        ReplicaError, StoreError
            If this machine cannot store the chain.
        """
        async with self.syncing:
            await self.history.sync(progress)
            with store_errors(self.history.path):
                self._forget_outdated()
                # A snapshot was not completed, or the engine's folder was deleted or restored.
                if self.history.restore_after(self.safe_count):
                    await self.history.sync(progress)
                    self._forget_outdated()
                await self._migrate(progress)
                await self._check_batches(progress, limit_seconds)
                self.unprovable = self._find_unprovable()
                await self._publish()

    async def prepare_jump(self, *, checks_next: bool) -> None:
        """Bring the tables in line with the history before a snapshot extends them. Hold `syncing`.

        A fault is not stored, so `checks_next` finds it again if an earlier process may have known it.
        """
        last = self.checked.last_stored(self.engine)
        if not self._has_state(last):
            self.checked.forget_after(0)
            return
        self._forget_outdated()
        await self._migrate(None)
        if checks_next:
            await self._check_batches(None, 0)

    def _has_state(self, check: CheckedBatch | None) -> bool:
        return (0 if check is None else check.batch.last) >= self.engine.first_state

    async def _migrate(self, progress: Progress | None) -> None:
        """Read `Portal`'s logs of the batches that an older release has checked."""
        count = self.safe_count
        for n in range(self.checked.indexed_count + 1, count + 1):
            if progress is not None and n % MIGRATION_PROGRESS_BATCHES == 0:
                progress(f"indexing the letters of batch {n:,} of {count:,}")
            if (batch := self.history.batch(n)) is not None:
                await self._index(batch)

    async def _index(self, batch: Batch) -> None:
        if self.portal.is_deployed:
            pages = portal_logs(self.engine, batch)
            while (logs := await self.in_thread(lambda: next(pages, None))) is not None:
                self.portal.apply(logs)
        self.checked.mark_indexed(batch)

    def _forget_outdated(self) -> None:
        last = self.checked.last_stored(self.engine)
        if not self._has_state(last):
            raise ParentChanged(
                "batches that were final are missing: let the main chain's node catch up, or, if a chain or "
                f"file was reset, {self._rebuilding_advice()}"
            )
        kept = 0 if last is None else last.batch.n
        # A reorganisation may have reopened the window of a false root.
        tolerated = self._first_removable("has_false_root")
        if tolerated is not None:
            kept = min(kept, tolerated.batch.n - 1)
        self.checked.forget_after(kept)
        if self.fault and (
            self.fault.batch != self.history.batch(kept + 1) or self._is_tolerated(self.fault)
        ):
            self.fault = None
        if self.missing and self.missing.batch != self.history.batch(kept + 1):
            self.missing = None

    async def _check_batches(self, progress: Progress | None, limit_seconds: float) -> None:
        last = self.history.last_batch
        deadline = time.monotonic() + limit_seconds
        while self.fault is None and last and (batch := self.history.batch(self.safe_count + 1)):
            if progress is not None and batch.n % PROGRESS_BATCHES == 0 and batch.n < last.n:
                progress(f"checking batch {batch.n:,} of {last.n:,}")
            started = time.monotonic()
            self.fault = await self._check(batch)
            await self._publish()
            self.capacity.count_batch(time.monotonic() - started)
            if self.missing or time.monotonic() >= deadline:
                return

    def _next_batch(self) -> Batch | None:
        return None if self.fault or self.missing else self.history.batch(self.safe_count + 1)

    async def _blocks(self, batch: Batch) -> bytes | None:
        """Return a batch's blocks in their posted form, or None for an escape. Raise `MissingBlocks`."""
        summary = self.history.summary(batch)
        return self.history.posted(batch) if summary is None else await self.kept.obtain(batch, summary)

    async def _check(self, batch: Batch) -> Fault | None:
        """Execute the next batch. Record it if it is true, otherwise return its fault or set `missing`."""
        engine = self.engine
        try:
            blocks = await self._blocks(batch)
        except MissingBlocks as missing:
            self.missing = missing
            return None
        self.missing = None
        signed = self.kept.execution(batch)
        # A wrong anchor would make true blocks look false.
        anchor = await self.anchor(batch.anchor, batch.anchor_hash)
        parent: bytes = batch.before
        if parent != self._header(self.checked.last()).hash:
            raise ReplicaError(f"batch {batch.n} does not follow this machine's chain: update Noria")
        inbox = checks.read_gateway(engine, parent).inbox
        unprovable = None
        rows = [(b"", b"", 0, batch.inbox - inbox)] if blocks is None else split_blocks(blocks)
        for index, (posted, block_hash, _, taken) in enumerate(rows):
            if inbox + taken > self.history.inbox_count():
                raise ParentChanged(f"the node has not sent the entries of batch {batch.n}: use another node")
            # The engine refuses a block that claims more entries than this returns.
            entries = self.history.next_entries(inbox, inbox + taken)
            block = None
            try:
                if blocks is None:
                    block = await self.in_thread(checks.run_escaped, engine, batch, anchor, entries)
                elif signed:
                    block = signed[index]
                elif self._trusts_store:
                    block = await self.in_thread(checks.recognise, engine, parent, anchor, block_hash, posted)
                if block is None:
                    block = await self.in_thread(checks.run_posted, engine, parent, anchor, entries, posted)
            except InvalidBlock as error:
                return Fault(batch, index, *error.args)
            self._record_block(block, batch.first + index, inbox)
            if unprovable is None and block.proof_bytes > calls.longest_proof_bytes(index):
                unprovable = index
            parent = block.hash
            inbox = inbox + taken
        state = checks.read_gateway(engine, parent)
        fault = checks.summary_fault(batch, parent, state)
        if fault is not None and not self._is_tolerated(fault):
            return fault
        await self._index(batch)
        self.checked.add(batch, state.outbox, unprovable, has_false_root=fault is not None)
        return None

    def _is_tolerated(self, fault: Fault) -> bool:
        """If nobody has challenged a false root in time, the blocks stay, and later roots can pay users."""
        return fault.kind == FALSE_ROOT and not self.can_be_removed(fault.batch)

    def _record_block(self, block: TrueBlock, number: int, inbox: int) -> None:
        with transaction(self._database):
            for message in block.messages:
                self.outbox.put(message)
            for index, result in enumerate(block.entries, inbox):
                row = (index, number, block.hash, result.left_out, result.reason)
                self._database.execute("REPLACE INTO outcomes VALUES (?, ?, ?, ?, ?)", row)

    def _find_unprovable(self) -> Fault | None:
        check = self._first_removable("unprovable IS NOT NULL")
        if check is None or check.unprovable is None:
            return None
        reason = f"its proof exceeds {calls.longest_proof_bytes(check.unprovable):,} bytes"
        return Fault(check.batch, check.unprovable, UNPROVABLE, reason)

    async def _publish(self) -> None:
        safe = self._header(self.checked.last())
        self.final = self._header(self.final_check)
        self.safe = safe
        if safe.hash != self._adopted:
            await self.adopt(safe)
            self._adopted = safe.hash
        # On a full disk, an operator's checks are only in memory. Repeating them needs the old states.
        if not self.is_archive and not self._database.in_transaction:
            await self._prune()
        self.capacity.update(self._next_batch())

    async def _prune(self) -> None:
        first_block = self.retention.expire_batches(self.final_check) if self.is_pruning else 1
        if (step := self.retention.next_step(self.final, first_block)) is not None:
            await self.in_thread(step)
            self.portal.forget_ended()

    async def _set_head(self, header: Header) -> None:
        await self.in_thread(self.engine.set_head, header.hash)

    # ------------------------------------------------------------ the table of checks

    def _header(self, check: CheckedBatch | None) -> Header:
        block_hash = self.engine.genesis_hash if check is None else check.batch.last_hash
        header = self.engine.header(block_hash)
        if header is None:
            raise ReplicaError(f"block 0x{block_hash.hex()} is missing: {self._rebuilding_advice()}")
        return header

    def _rebuilding_advice(self) -> str:
        if self.is_kept:
            return "move the child's folder away to rebuild it, but keep it: it may be the last copy"
        return "delete the child's folder to rebuild it"

    def _first_removable(self, condition: str) -> CheckedBatch | None:
        after = self.history.final_count()
        while check := self.checked.select(f"{condition} AND checks.n > ? ORDER BY checks.n", after):
            if self.can_be_removed(check.batch):
                return check
            after = check.batch.n
        return None
