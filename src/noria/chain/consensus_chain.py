"""The consensus chain: fork choice and finality on top of the execution chain (protocol 4).

Blocks enter through `noria.chain.blocks.intake`. `noria.chain.operation_pool` handles votes, evidence and
alarms, and `noria.chain.validator.duties` votes and proposes.

The chain belongs to one event loop. It imports one block or segment at a time and runs slow steps in threads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any, Final, Protocol, TypeVar

import structlog

from noria._core import Header as PayloadHeader
from noria._core import StoreError
from noria.chain.blocks.batch_verification import BatchVerifier, SignatureCache
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.importer import BlockImporter
from noria.chain.blocks.intake import ArrivingBlock, BlockIntake
from noria.chain.blocks.store import BlockBody, BlockStore
from noria.chain.blocks.tree import BlockTree, KnownBlock
from noria.chain.certificates.check_queue import CheckState
from noria.chain.certificates.checker import CertificateChecker, receipt_id
from noria.chain.certificates.unit_runner import UnitRunner
from noria.chain.events import ConsensusEvents, NewFinality, NewHead
from noria.chain.head_selector import HeadSelector
from noria.chain.pruning import Pruner
from noria.chain.slot_clock import SlotClock
from noria.chain.validation_outcome import ValidationOutcome
from noria.consensus.blocks import Block, decode_block
from noria.consensus.fork_choice import ancestors, branches, descends, final_checkpoint
from noria.consensus.sent_block import decode_sent_block
from noria.consensus.slots import epoch_of
from noria.consensus.validity import ChainRules, Rejected
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.weight import Snapshot
from noria.consensus.wire import InvalidMessage
from noria.execution.chain import ExecutionChain
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.disk.storage_faults import StorageFault
from noria.primitives.types import Hash32

T = TypeVar("T")

PROGRESS_BLOCKS: Final = 2_000
"""Restored blocks between two lines of progress, which take seconds. A busy stall leaves 50,000 a day."""

_log = structlog.get_logger(__name__)


class Listener(Protocol):
    """Receives chain events in import order, as `OperationPool` does."""

    def forwardable(self, block: Block) -> None:
        """Handle a block that has passed the checks before forwarding."""
        ...

    def imported(self, block: Block, known: KnownBlock) -> None:
        """Handle an imported block."""
        ...

    def finalised(self, final: KnownBlock) -> None:
        """Handle a new final block."""
        ...


@dataclass(frozen=True, slots=True)
class ChainStatus:
    """A summary of the consensus chain.

    Attributes
    ----------
    slot, epoch
        The current slot and epoch by the clock.
    head_root, head_slot, head_height
        The position of the head block.
    justified, finalised
        The canonical chain's justified checkpoint, and the node's final checkpoint, which never reverts.
    waiting
        Number of blocks in the import queue.
    """

    slot: int
    epoch: int
    head_root: Hash32
    head_slot: int
    head_height: int
    justified: Checkpoint
    finalised: Checkpoint
    waiting: int


class ConsensusChain:
    """A node's consensus chain. Create it with `noria.chain.recovery.open_chain`.

    Parameters
    ----------
    rules, clock
        The consensus rules and the source of the current slot.
    tree, store
        The known blocks, in memory and on disk. The caller closes the store.
    execution
        The running execution chain, which follows this chain's head. The caller stops it.
    runner
        Re-executes the units of work certificates.

    Attributes
    ----------
    head
        The block that fork choice selected.
    refuted
        Roots of non-final blocks whose certificates both engines have refuted.
    suspect
        Roots of blocks that await the second engine's verdict, or are held. The node does not build on them.
    selector
        Chooses the head. It may pardon a refuted or suspect block.
    events
        Publishes changes of the head and of finality.
    lock
        Guards every change of the chain. Acquire it before the execution chain's lock, never after.
    restored
        Blocks loaded from the store, which `start` replays to the listeners.
    pruner
        Deletes old states and blocks; `None` if the node keeps all of them.
    store_problem
        The latest failure of a store, until the next block is stored.
    request_missing_block
        Called with the root of a missing block and a peer that may have it.
    check_listeners, suspect_listeners
        Each is called with a block's root and the result of its check, or with the root at a mismatch.
    fetch_chunks
        Returns a block's large input, or raises `InputMissing`. By default, it reads only the store.
    """

    def __init__(
        self,
        rules: ChainRules,
        tree: BlockTree,
        store: BlockStore,
        execution: ExecutionChain,
        clock: SlotClock,
        runner: UnitRunner,
    ) -> None:
        self._known_signatures = SignatureCache(rules.scheme)
        self.rules = replace(rules, scheme=self._known_signatures)
        self.tree = tree
        self.store = store
        self.execution = execution
        self.clock = clock
        self.events = ConsensusEvents()
        self.refuted: set[Hash32] = set()
        self.suspect: set[Hash32] = set()
        self.head = tree.genesis
        self.request_missing_block: Callable[[Hash32, str], None] = lambda root, source: None
        self.fetch_chunks: Callable[[ReceivedBlock], Awaitable[tuple[bytes, ...]]] = self._stored_chunks
        self.listeners: list[Listener] = []
        self.check_listeners: list[Callable[[Hash32, CheckState], None]] = []
        self.suspect_listeners: list[Callable[[Hash32], None]] = []
        self.checker = CertificateChecker(runner, store, self, rules.parameters)
        self._threads = ThreadPoolExecutor(2, "noria-consensus")
        self.importer = BlockImporter(self.rules, tree, store, execution, self._threads)
        self.selector = HeadSelector(rules, tree, self.importer.thread)
        self.lock = asyncio.Lock()
        self._intake = BlockIntake(self)
        self._tasks = BackgroundTasks("chain")
        self._stopped = False
        self._fork_choice_epoch = 0
        self._published_finality = NewFinality(tree.final, tree.final)
        self.restored: list[KnownBlock] = []
        self.pruner: Pruner | None = None
        self.store_problem: str | None = None

    # ------------------------------------------------------------ life cycle

    @property
    def running(self) -> bool:
        """Whether the chain has not been stopped."""
        return not self._stopped

    async def start(self, progress: Callable[[str], None] = lambda line: None) -> None:
        """Replay restored blocks to the listeners, choose the head and start the background tasks."""
        restored = self.restored
        self.restored = []
        for count, known in enumerate(restored, 1):
            if count % PROGRESS_BLOCKS == 0:
                progress(f"checking the blocks that are not final: {count:,} of {len(restored):,}")
            # Load one body at a time: after a long period without finality they may not all fit in memory.
            body = await self.importer.thread(self.store.body, known.root)
            assert body is not None
            block = decode_block(body.block)
            for listener in self.listeners:
                listener.forwardable(block)
                listener.imported(block, known)
            if known.root != self.tree.final.root:
                self.checker.submit(known, block.shown)
        async with self.lock:
            await self.update_head()
        self.spawn(self.checker.run())
        self.spawn(self._tick())
        if self.pruner is not None:
            self.spawn(self.pruner.run(self.execution, self.lock))

    async def stop(self) -> None:
        """Finish the current import and stop."""
        if self._stopped:
            return
        self._stopped = True
        async with self.lock:
            self._tasks.cancel()
        await self._tasks.wait()
        self._intake.close()
        self.events.close()
        await asyncio.to_thread(self._threads.shutdown)

    async def __aenter__(self) -> ConsensusChain:
        """Start the chain."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the chain."""
        await self.stop()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a background task that is cancelled when the chain stops."""
        task = self._tasks.spawn(work)
        task.add_done_callback(lambda done: None if done.cancelled() else self.note_failure(done.exception()))
        return task

    def note_failure(self, error: BaseException | None) -> None:
        """Keep a store's failure for the node's status. Ignore other errors."""
        if isinstance(error, StoreError | StorageFault):
            self.store_problem = str(error)

    # ------------------------------------------------------------ queries

    @property
    def slot(self) -> int:
        """The current slot by the clock."""
        return self.clock.slot()

    @property
    def flagged(self) -> set[Hash32]:
        """The roots of the held, suspect and refuted blocks."""
        return self.refuted | self.suspect

    @property
    def status(self) -> ChainStatus:
        """The current slot, head and checkpoints."""
        slot = self.slot
        return ChainStatus(
            slot=slot,
            epoch=epoch_of(self.rules.parameters, slot),
            head_root=self.head.root,
            head_slot=self.head.node.slot,
            head_height=self.head.node.height,
            justified=max(self.head.node.justified, self.tree.final),
            finalised=self.tree.final,
            waiting=len(self._intake.queue),
        )

    def payload_at(self, tag: str) -> PayloadHeader:
        """Return the payload header for ``"latest"``, ``"safe"`` (justified) or ``"finalized"``."""
        roots = {
            "latest": self.head.root,
            "safe": self.head.node.justified.root,
            "finalized": self.tree.final.root,
        }
        # The justified block may be below the final block and so no longer in the tree.
        known = self.tree.get(roots[tag]) or self.tree.get(self.tree.final.root) or self.tree.genesis
        header = self.execution.engine.header(known.payload_hash)
        assert header is not None
        return header

    def knows(self, root: Hash32) -> bool:
        """Return whether a block is stored or queued."""
        return root in self.tree or self._intake.queue.has(root) or self.store.block(root) is not None

    def arriving(self, root: Hash32) -> ArrivingBlock | None:
        """Look up a block that has passed the checks before forwarding, and is not imported yet."""
        return self._intake.arriving.get(root)

    def block_by_root(self, root: Hash32) -> BlockBody | None:
        """Return a stored block's encoding and input. Reads the disk."""
        return self.store.body(root)

    def certificate_state(self, root: Hash32) -> CheckState | None:
        """Return the state of a block's certificate check, or `None` for an unknown block. Reads the disk."""
        state = self.checker.state(root)
        if state is not None:
            return state
        body = self.store.body(root)
        if body is None:
            return None
        block = decode_block(body.block)
        if block.certificate is None:
            return CheckState.PAID if block.paid_batch else CheckState.EMPTY
        receipt = receipt_id(block.certificate)
        is_right = self.store.verdict(receipt)
        if is_right is None and self.store.mismatch(receipt):
            return CheckState.SUSPECT
        return {True: CheckState.RIGHT, False: CheckState.REFUTED, None: CheckState.NOT_DRAWN}[is_right]

    def snapshot(self, epoch: int) -> Snapshot | None:
        """Return an epoch's snapshot of miners and weights on the canonical chain. Reads contracts."""
        return self.tree.snapshot(self.head.root, epoch)

    def blocks_by_height(self, first: int, count: int) -> list[Hash32]:
        """Return up to ``count`` canonical roots, starting at height ``first``. Reads the disk."""
        found = [block.root for block in self.store.final_range(first, count)]
        if len(found) < count:
            chain = ancestors(self.tree.nodes, self.head.root)
            above = [node.root for node in takewhile(lambda node: node.height >= first, chain)]
            known = set(found)
            found += [
                root for root in reversed(above) if root not in known and root != self.tree.genesis.root
            ]
        return found[:count]

    # ------------------------------------------------------------ incoming blocks

    async def process_gossip_block(self, data: bytes, source: str = "") -> ValidationOutcome:
        """Process a gossip block. Return as soon as the forwarding decision is known; import continues."""
        received = self.decode_block(data, source)
        if not isinstance(received, ReceivedBlock):
            return received
        return await self._intake.process_gossip(received)

    async def import_block(self, data: bytes, source: str = "") -> ValidationOutcome:
        """Decode and import a requested block, and return the outcome."""
        received = self.decode_block(data, source)
        if not isinstance(received, ReceivedBlock):
            return received
        return await self.import_received(received)

    async def import_received(self, received: ReceivedBlock) -> ValidationOutcome:
        """Import a requested block that is already decoded, and return the outcome."""
        return await self._intake.import_requested(received)

    async def import_segment(self, segment: Sequence[ReceivedBlock]) -> int:
        """Import consecutive blocks and update the head once.

        Returns
        -------
        int
            The number of blocks imported. Pass the next block to `import_received` to learn why it failed.
        """
        async with self.lock:
            if self._stopped:
                return 0
            try:
                done = await self.importer.run_segment(segment, self.clock.milliseconds())
            except Exception as error:
                self.note_failure(error)
                raise
            for received, known in zip(segment, done, strict=False):
                self.notify_forwardable(received.block)
                self._imported(received.block, known)
            if done:
                await self.update_head()
            for known in done:
                self._intake.on_imported(known)
        return len(done)

    def batch_verifier(self) -> BatchVerifier:
        """Return a verifier that fills this chain's signature cache ahead of import."""
        return BatchVerifier(self.rules, self.tree, self._known_signatures, self.importer.thread)

    def decode_block(self, data: bytes, source: str) -> ReceivedBlock | Rejected:
        """Decode a message that contains a block and its input."""
        try:
            sent = decode_sent_block(data, self.rules.parameters)
            block = decode_block(sent.block)
        except InvalidMessage as error:
            return Rejected(type(error).__name__, str(error), False)
        return ReceivedBlock(block, block.root(self.rules.genesis_root), sent.block, sent.input, source)

    def notify_forwardable(self, block: Block) -> None:
        """Notify the listeners of a block that has passed the checks before forwarding."""
        for listener in self.listeners:
            listener.forwardable(block)

    async def adopt(self, block: Block, known: KnownBlock) -> None:
        """Announce a stored block, update the head and resume its children. The caller must hold `lock`."""
        self._imported(block, known)
        await self.update_head()
        self._intake.on_imported(known)

    async def _stored_chunks(self, received: ReceivedBlock) -> tuple[bytes, ...]:
        return await self.importer.thread(self.store.chunks, received.chunk_ids)

    def _imported(self, block: Block, known: KnownBlock) -> None:
        self.store_problem = None
        for listener in self.listeners:
            listener.imported(block, known)
        self.checker.submit(known, block.shown)

    # ------------------------------------------------------------ head and finality

    async def update_head(self) -> None:
        """Advance finality and run fork choice. The caller must hold `lock`."""
        self._fork_choice_epoch = epoch_of(self.rules.parameters, self.slot)
        new = await self.selector.follow(self._fork_choice_epoch, self.flagged)
        if new is None:
            await self.finalise()
            new = await self.selector.choose(self._fork_choice_epoch, self.flagged)
        root = new.root
        old = self.head
        # Switch even if the head is unchanged. The execution chain follows a block as soon as it stores it,
        # even a refuted block that the node must not build on.
        await self.execution.switch_to(new.payload_hash)
        if root == old.root:
            self._publish_finality()
            return
        depth = self._reorg_depth(old, new)
        self.head = new
        if depth:
            _log.info("chain_reorganised", depth=depth, head=root.hex(), slot=new.node.slot)
        self.events.heads.publish(
            NewHead(root, new.node.slot, new.node.height, Hash32(new.payload_hash), depth)
        )
        self._publish_finality()

    def on_voted(self, target: Checkpoint) -> None:
        """Count a target as justified, because the pool holds more than two thirds of its votes."""
        if target not in self.selector.voted:
            self.selector.voted.add(target)
            if not descends(self.tree.nodes, self.head.root, target.root):
                self._schedule_head_update()

    def _publish_finality(self) -> None:
        found = NewFinality(max(self.head.node.justified, self.tree.final), self.tree.final)
        if found != self._published_finality:
            self._published_finality = found
            self.events.finality.publish(found)

    async def finalise(self) -> None:
        """Advance the final checkpoint. Once the chain has started, the caller must hold `lock`."""
        final = final_checkpoint(await self.selector.attended(), self.tree.final)
        if final == self.tree.final:
            return
        finalised = [node.root for node in ancestors(self.tree.nodes, final.root)]
        known = self.tree.get(final.root)
        assert known is not None
        dropped = self.tree.dropped_by(final)
        await self.importer.thread(self.store.finalise, final, finalised, dropped)
        window = self.rules.parameters.window_epochs * self.rules.parameters.epoch_slots
        await self.importer.thread(self.store.forget_verdicts, known.node.slot - window)
        self.tree.finalise(final)
        self.checker.forget(dropped + finalised)
        self.refuted &= set(self.tree.nodes) - {final.root}
        self.suspect &= set(self.tree.nodes) - {final.root}
        self._intake.on_finalised()
        for listener in self.listeners:
            listener.finalised(known)
        _log.info("finalised", epoch=final.epoch, root=final.root.hex(), slot=known.node.slot)

    async def prune(self) -> None:
        """Delete old states and blocks now. A started chain does this in the background."""
        if self.pruner is not None:
            await self.pruner.catch_up(self.execution, self.lock)

    def _reorg_depth(self, old: KnownBlock, new: KnownBlock) -> int:
        # Finality may have removed the old head's branch from the tree.
        if old.root not in self.tree:
            return 0
        return len(branches(self.tree.nodes, old.node, new.node)[0])

    # ------------------------------------------------------------ certificates

    def _is_revertible(self, root: Hash32) -> bool:
        return root in self.tree and root != self.tree.final.root

    def head_chain(self) -> set[Hash32]:
        """Return the roots of the head and its ancestors in the tree."""
        return {node.root for node in ancestors(self.tree.nodes, self.head.root)}

    def on_hold(self, root: Hash32, is_held: bool) -> None:
        """Avoid a block, or stop avoiding it. Only the checker calls this and the next two methods."""
        if is_held and self._is_revertible(root):
            self.suspect.add(root)
        else:
            self.suspect.discard(root)
        self._schedule_head_update()

    def on_suspect(self, root: Hash32) -> None:
        """Avoid a block whose certificate the first engine contradicts."""
        self.on_hold(root, True)
        for listener in self.suspect_listeners:
            listener(root)

    def on_checked(self, root: Hash32, state: CheckState) -> None:
        """Apply the result of a check."""
        was_suspect = root in self.suspect
        self.suspect.discard(root)
        if state is CheckState.REFUTED and self._is_revertible(root):
            self.refuted.add(root)
            _log.warning("certificate_refuted", block=root.hex())
            self._schedule_head_update()
        elif was_suspect:
            self._schedule_head_update()
        for listener in self.check_listeners:
            listener(root, state)

    def _schedule_head_update(self) -> None:
        if not self._stopped:
            self.spawn(self._lock_and_update_head())

    async def _lock_and_update_head(self) -> None:
        async with self.lock:
            await self.update_head()

    # ------------------------------------------------------------ time

    async def _tick(self) -> None:
        slot = self.slot
        while True:
            slot = await self.clock.next_slot(slot)
            if slot % self.rules.parameters.epoch_slots == 0:
                # The epoch's first block stores this snapshot's root, and its proposer has little time.
                self.spawn(self.importer.thread(self.snapshot, epoch_of(self.rules.parameters, slot) + 1))
            self._intake.on_slot(slot)
            self.checker.on_slot(slot)
            if epoch_of(self.rules.parameters, slot) != self._fork_choice_epoch:
                # Another branch's justification may now be old enough to change the head (protocol 4.7).
                self._schedule_head_update()
