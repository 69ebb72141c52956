"""The consensus chain: fork choice and finality on top of the execution chain (protocol 4).

Blocks enter through `noria.chain.block_intake`. `noria.chain.operation_pool` handles votes, evidence and
alarms, and `noria.chain.validator_duties` votes and proposes.

The chain belongs to one event loop. It imports one block or segment at a time and runs slow steps in threads.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol, TypeVar

import structlog

from noria._core import Header as PayloadHeader
from noria.chain.batch_verification import BatchVerifier, KnownSignatures
from noria.chain.block_import import BlockImport
from noria.chain.block_store import BlockBody, BlockStore
from noria.chain.block_tree import BlockTree, KnownBlock
from noria.chain.certificates import CertificateChecker, CheckState, receipt_id
from noria.chain.events import ConsensusEvents, NewFinality, NewHead
from noria.chain.import_queue import ImportQueue, Missing, ReceivedBlock
from noria.chain.slot_clock import SlotClock
from noria.chain.under_way import InFlightBlocks
from noria.chain.unit_runner import UnitRunner
from noria.chain.validation_outcome import AlreadyKnown, ChainStatus, Ignored, ValidationOutcome
from noria.consensus.blocks import Block, decode_block
from noria.consensus.fork_choice import ancestors, choose_head, final_checkpoint
from noria.consensus.sent_block import SentBlock, decode_sent_block
from noria.consensus.slots import epoch_of
from noria.consensus.validity import Accepted, ChainRules, InvalidBlock, NotYet, Postponed, Rejected
from noria.consensus.weight import Snapshot
from noria.consensus.wire import InvalidMessage
from noria.execution.chain import ExecutionChain
from noria.primitives.background import BackgroundTasks
from noria.primitives.types import Address, Hash32

INVALID_MAX: Final = 4096
"""Maximum number of cached invalid roots, and separately of tracked (proposer, slot) pairs."""
COPIES_FORWARDED: Final = 2
"""Maximum number of different blocks forwarded per proposer and slot (protocol 4.6)."""
COPIES_TAKEN: Final = 16
"""The higher limit for blocks whose children are waiting. Range sync can import more from a peer's chain."""
CHECKS_AT_ONCE: Final = 4

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class Listener(Protocol):
    """Receives chain events in import order. `OperationPool` is the main listener."""

    def forwardable(self, block: Block) -> None:
        """Handle a block that has passed the checks before forwarding."""
        ...

    def imported(self, block: Block, known: KnownBlock) -> None:
        """Handle an imported block."""
        ...

    def certificate_checked(self, root: Hash32, state: CheckState) -> None:
        """Handle the result of a certificate check."""
        ...

    def finalised(self, final: KnownBlock) -> None:
        """Handle a new final block."""
        ...


@dataclass(slots=True)
class _Watched:
    """The futures that callers await for one block: the forwarding decision and the import result."""

    judged: asyncio.Future[ValidationOutcome]
    done: asyncio.Future[ValidationOutcome]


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
    draw
        Returns a private random number in [0, 1), used to sample certificates.

    Attributes
    ----------
    head
        The block that fork choice selected.
    refuted
        Roots of non-final blocks whose certificates both engines have refuted.
    suspect
        Roots of blocks that await the second engine's verdict. The node does not build on them.
    events
        Publishes changes of the head and of finality.
    lock
        Guards every change of the chain. Acquire it before the execution chain's lock, never after.
    restored
        Blocks loaded from the store, which `start` replays to the listeners.
    request_missing_block
        Called with the root of a missing block and a peer that may have it.
    """

    def __init__(
        self,
        rules: ChainRules,
        tree: BlockTree,
        store: BlockStore,
        execution: ExecutionChain,
        clock: SlotClock,
        runner: UnitRunner,
        *,
        draw: Callable[[], float] | None = None,
    ) -> None:
        self._known_signatures = KnownSignatures(rules.scheme)
        self.rules = replace(rules, scheme=self._known_signatures)
        self.tree, self.store, self.execution, self.clock = tree, store, execution, clock
        self.events = ConsensusEvents()
        self.refuted: set[Hash32] = set()
        self.suspect: set[Hash32] = set()
        self.head = tree.genesis
        self.request_missing_block: Callable[[Hash32, str], None] = lambda root, source: None
        self.listeners: list[Listener] = []
        options: dict[str, Any] = {} if draw is None else {"draw": draw}
        self.checker = CertificateChecker(
            runner,
            store,
            parameters=rules.parameters,
            settled=self._settled,
            suspect=self._doubt,
            **options,
        )
        self._threads = ThreadPoolExecutor(2, "noria-consensus")
        self.importer = BlockImport(self.rules, tree, store, execution, self._threads)
        self.lock = asyncio.Lock()
        self._queue = ImportQueue()
        self._under_way = InFlightBlocks()
        self._watched: dict[Hash32, _Watched] = {}
        self._invalid: OrderedDict[Hash32, str] = OrderedDict()
        self._seen: OrderedDict[tuple[Address, int], set[Hash32]] = OrderedDict()
        self._checks = asyncio.Semaphore(CHECKS_AT_ONCE)
        self._tasks = BackgroundTasks("chain")
        self._stopped = False
        self._followed_epoch = 0
        self._told = NewFinality(tree.final, tree.final)
        self.restored: list[KnownBlock] = []

    # ------------------------------------------------------------ life cycle

    @property
    def running(self) -> bool:
        """Whether the chain has not been stopped."""
        return not self._stopped

    async def start(self) -> None:
        """Replay restored blocks to the listeners, choose the head and start the background tasks."""
        restored, self.restored = self.restored, []
        for known in restored:
            # Load one body at a time: after a long period without finality they may not all fit in memory.
            body = await self.importer.thread(self.store.body, known.root)
            assert body is not None
            block = decode_block(body.block)
            for listener in self.listeners:
                listener.forwardable(block)
                listener.imported(block, known)
            if known.root != self.tree.final.root:
                self.checker.submit(known.root, known.node.slot, known.certificate, body.input)
        async with self.lock:
            await self.update_head()
        self.spawn(self.checker.run())
        self.spawn(self._tick())

    async def stop(self) -> None:
        """Finish the current import and stop."""
        if self._stopped:
            return
        self._stopped = True
        async with self.lock:
            self._tasks.cancel()
        await self._tasks.wait()
        for arrival in self._queue.clear():
            self._conclude(arrival, Ignored("the chain has been stopped"))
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
        return self._tasks.spawn(work)

    # ------------------------------------------------------------ queries

    @property
    def slot(self) -> int:
        """The current slot by the clock."""
        return self.clock.slot()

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
            waiting=len(self._queue),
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
        return root in self.tree or self._queue.has(root) or self.store.block(root) is not None

    def block_by_root(self, root: Hash32) -> BlockBody | None:
        """Return a stored block's encoding and input. Reads the disk."""
        return self.store.body(root)

    def root_of(self, payload_hash: Hash32) -> Hash32 | None:
        """Return the root of the block that contains a payload. Reads the disk."""
        if payload_hash == self.tree.genesis.payload_hash:
            return self.tree.genesis.root
        stored = self.store.by_payload(payload_hash)
        return None if stored is None else stored.root

    def certificate_state(self, root: Hash32) -> CheckState | None:
        """Return the state of a block's certificate check, or `None` for an unknown block. Reads the disk."""
        state = self.checker.state(root)
        if state is not None:
            return state
        body = self.store.body(root)
        if body is None:
            return None
        certificate = decode_block(body.block).certificate
        if certificate is None:
            return CheckState.EMPTY
        is_right = self.store.verdict(receipt_id(certificate))
        return {True: CheckState.RIGHT, False: CheckState.REFUTED, None: CheckState.NOT_DRAWN}[is_right]

    def snapshot(self, epoch: int) -> Snapshot | None:
        """Return an epoch's snapshot of miners and weights on the canonical chain. Reads contracts."""
        return self.tree.snapshot(self.head.root, epoch)

    def blocks_by_height(self, first: int, count: int) -> list[Hash32]:
        """Return up to ``count`` canonical roots, starting at height ``first``. Reads the disk."""
        found = [block.root for block in self.store.final_range(first, count)]
        if len(found) < count:
            above = [node.root for node in ancestors(self.tree.nodes, self.head.root) if node.height >= first]
            known = set(found)
            found += [
                root for root in reversed(above) if root not in known and root != self.tree.genesis.root
            ]
        return found[:count]

    # ------------------------------------------------------------ incoming blocks

    async def process_gossip_block(self, data: bytes, source: str = "") -> ValidationOutcome:
        """Process a gossip block. Return as soon as the forwarding decision is known; import continues."""
        arrival = self.decode_block(data, source)
        if not isinstance(arrival, ReceivedBlock):
            return arrival
        if arrival.key not in self._watched and not self._under_way.has_room(arrival):
            return Ignored("too many blocks are being checked")
        return await asyncio.shield(self._take(arrival).judged)

    async def import_block(self, data: bytes, source: str = "") -> ValidationOutcome:
        """Decode and import a requested block, and return the outcome."""
        arrival = self.decode_block(data, source)
        if not isinstance(arrival, ReceivedBlock):
            return arrival
        return await self.import_received(arrival)

    async def import_received(self, arrival: ReceivedBlock) -> ValidationOutcome:
        """Import a requested block that is already decoded, and return the outcome."""
        return await asyncio.shield(self._take(arrival).done)

    async def import_segment(self, ancestors: Sequence[ReceivedBlock]) -> int:
        """Import consecutive blocks and update the head once.

        Returns
        -------
        int
            The number of blocks imported. Pass the next block to `import_received` to learn why it failed.
        """
        async with self.lock:
            if self._stopped:
                return 0
            done = await self.importer.run_line(ancestors, self.clock.milliseconds())
            for arrival, known in zip(ancestors, done, strict=False):
                for listener in self.listeners:
                    listener.forwardable(arrival.block)
                self._imported(arrival.block, known, arrival.input)
            if done:
                await self.update_head()
            for known in done:
                self._wake(known)
        return len(done)

    def batch_verifier(self) -> BatchVerifier:
        """Return a verifier that fills this chain's signature cache ahead of import."""
        return BatchVerifier(self.rules, self.tree, self._known_signatures, self.importer.thread)

    def decode_block(self, data: bytes, source: str) -> ReceivedBlock | Rejected:
        """Decode a message that contains a block and its input."""
        try:
            sent: SentBlock = decode_sent_block(data, self.rules.parameters)
            block = decode_block(sent.block)
        except InvalidMessage as error:
            return Rejected(type(error).__name__, str(error), False)
        return ReceivedBlock(block, block.root(self.rules.genesis_root), sent.block, sent.input, source)

    def _take(self, arrival: ReceivedBlock) -> _Watched:
        watched = self._watched.get(arrival.key)
        if watched is None:
            loop = asyncio.get_running_loop()
            watched = self._watched[arrival.key] = _Watched(loop.create_future(), loop.create_future())
            self._begin(arrival)
        return watched

    def _begin(self, arrival: ReceivedBlock) -> None:
        self._under_way.begin(arrival)
        self.spawn(self._process(arrival))

    async def _process(self, arrival: ReceivedBlock) -> None:
        finding: ValidationOutcome = Ignored("it failed")
        try:
            async with self._checks:
                found = await self._examine(arrival)
            if found is None:
                return
            finding = found
            if isinstance(finding, Accepted):
                self._judged(arrival, finding)
                async with self.lock:
                    finding = await self._import(arrival)
        except asyncio.CancelledError:
            finding = Ignored("the chain has been stopped")
            raise
        finally:
            self._under_way.end(arrival)
            if not self._queue_has(arrival):
                self._conclude(arrival, finding)

    def _queue_has(self, arrival: ReceivedBlock) -> bool:
        return self._queue.waits(arrival)

    async def _examine(self, arrival: ReceivedBlock) -> ValidationOutcome | None:
        """Run the checks before forwarding. Return `None` if the block was queued for later."""
        root, parent = arrival.root, arrival.block.header.parent_root
        if root in self.tree:
            return AlreadyKnown()
        if arrival.block.header.slot <= self._final_slot:
            return (
                AlreadyKnown() if self.store.block(root) is not None else Ignored("older than what is final")
            )
        for bad in (root, parent):
            if (reason := self._invalid.get(bad)) is not None:
                self._remember(root, reason)
                return Rejected("InvalidAncestor", reason, True)
        finding = await self.importer.check(arrival, self.clock.milliseconds())
        if isinstance(finding, Postponed):
            if finding.kind == "ParentMissing" and parent in self.tree:
                return await self._examine(arrival)  # it has come meanwhile
            return self._wait(arrival, finding)
        if isinstance(finding, Rejected):
            return self._reject(arrival, finding)
        for listener in self.listeners:
            listener.forwardable(arrival.block)
        key = (arrival.block.header.proposer, arrival.block.header.slot)
        seen = self._seen.setdefault(key, set())
        if root not in seen and arrival.source:
            most = COPIES_TAKEN if self._asked(root) else COPIES_FORWARDED
            if len(seen) >= most:
                return Ignored(f"block {len(seen) + 1} of 0x{key[0].hex()} for slot {key[1]}")
        seen.add(root)
        while len(self._seen) > INVALID_MAX:
            self._seen.popitem(last=False)
        return finding

    def _asked(self, root: Hash32) -> bool:
        """Tell whether other blocks wait for this one."""
        return self._queue.has_children(root)

    def _wait(self, arrival: ReceivedBlock, finding: Postponed) -> ValidationOutcome | None:
        missing = {
            "ParentMissing": Missing.PARENT,
            "InputMissing": Missing.INPUT,
            "SnapshotMissing": Missing.SNAPSHOT,
        }.get(finding.kind, Missing.SLOT)
        if (
            missing is Missing.SLOT
            and arrival.block.header.slot > self.slot + self.rules.parameters.epoch_slots
        ):
            return Ignored("too far in the future")
        for gone in self._queue.add(arrival, missing, self._now()):
            if gone is arrival:
                return Ignored("too many blocks wait")
            self._conclude(gone, Ignored("too many blocks wait"))
        if missing is Missing.PARENT:
            self.request_missing_block(self._queue.ancestor(arrival.block.header.parent_root), arrival.source)
        elif missing is Missing.INPUT:
            self.request_missing_block(arrival.root, arrival.source)
        return None

    def _reject(self, arrival: ReceivedBlock, finding: Rejected) -> Rejected:
        _log.warning(
            "block_rejected",
            block=arrival.root.hex(),
            slot=arrival.block.header.slot,
            proposer="0x" + arrival.block.header.proposer.hex(),
            source=arrival.source,
            kind=finding.kind,
            reason=finding.message,
        )
        if finding.remember:
            self._remember(arrival.root, f"{finding.kind}: {finding.message}")
        return finding

    def _remember(self, root: Hash32, reason: str) -> None:
        """Cache a root as invalid and reject its queued copies and descendants."""
        self._invalid[root] = reason
        while len(self._invalid) > INVALID_MAX:
            self._invalid.popitem(last=False)
        for arrival in [*self._queue.copies(root), *self._queue.descendants(root)]:
            self._conclude(arrival, Rejected("InvalidAncestor", reason, True))

    def _judged(self, arrival: ReceivedBlock, finding: ValidationOutcome) -> None:
        watched = self._watched.get(arrival.key)
        if watched is not None and not watched.judged.done():
            watched.judged.set_result(finding)

    def _conclude(self, arrival: ReceivedBlock, finding: ValidationOutcome) -> None:
        self._judged(arrival, finding)
        watched = self._watched.pop(arrival.key, None)
        if watched is not None and not watched.done.done():
            watched.done.set_result(finding)

    # ------------------------------------------------------------ import

    async def _import(self, arrival: ReceivedBlock) -> ValidationOutcome:
        if arrival.root in self.tree:
            return AlreadyKnown()
        try:
            known = await self.importer.run(arrival)
        except InvalidBlock as error:
            return self._reject(arrival, Rejected(type(error).__name__, str(error), error.remember))
        except NotYet as error:
            return Ignored(str(error))
        await self.adopt(arrival.block, known, arrival.input)
        return Accepted()

    async def adopt(self, block: Block, known: KnownBlock, input: bytes | None) -> None:
        """Announce a stored block, update the head and resume its children. The caller must hold `lock`."""
        self._imported(block, known, input)
        await self.update_head()
        self._wake(known)

    def _imported(self, block: Block, known: KnownBlock, input: bytes | None) -> None:
        for listener in self.listeners:
            listener.imported(block, known)
        self.checker.submit(known.root, known.node.slot, block.certificate, input)

    def _wake(self, known: KnownBlock) -> None:
        """Resolve the queued copies of an imported block and resume its queued children."""
        for copy in self._queue.copies(known.root):
            self._conclude(copy, AlreadyKnown())
        for child in self._queue.children(known.root):
            self._begin(child)

    async def update_head(self) -> None:
        """Advance finality and run fork choice. The caller must hold `lock`."""
        await self.finalise()
        self._followed_epoch = epoch_of(self.rules.parameters, self.slot)
        root = choose_head(self.tree.nodes, self.tree.final, self._followed_epoch, self.refuted, self.suspect)
        new, old = self.tree.get(root), self.head
        assert new is not None
        # Switch even if the head is unchanged. The execution chain follows a block as soon as it stores it,
        # even a refuted block that the node must not build on.
        await self.execution.switch_to(new.payload_hash)
        if root == old.root:
            self._tell_finality()
            return
        depth = self._depth(old, new)
        self.head = new
        if depth:
            _log.info("chain_reorganised", depth=depth, head=root.hex(), slot=new.node.slot)
        self.events.heads.publish(
            NewHead(root, new.node.slot, new.node.height, Hash32(new.payload_hash), depth)
        )
        self._tell_finality()

    def _tell_finality(self) -> None:
        found = NewFinality(max(self.head.node.justified, self.tree.final), self.tree.final)
        if found != self._told:
            self._told = found
            self.events.finality.publish(found)

    async def finalise(self) -> None:
        """Advance the final checkpoint and prune. Once the chain has started, the caller must hold `lock`."""
        final = final_checkpoint(self.tree.nodes, self.tree.final)
        if final == self.tree.final:
            return
        became = [node.root for node in ancestors(self.tree.nodes, final.root)]
        known = self.tree.get(final.root)
        assert known is not None
        dropped = self.tree.dropped_by(final)
        await self.importer.thread(self.store.finalise, final, became, dropped)
        window = self.rules.parameters.window_epochs * self.rules.parameters.epoch_slots
        await self.importer.thread(self.store.forget_verdicts, known.node.slot - window)
        self.tree.finalise(final)
        self.checker.forget(dropped)
        self.refuted &= set(self.tree.nodes) - {final.root}
        self.suspect &= set(self.tree.nodes) - {final.root}
        for arrival in self._queue.expire(self._now(), known.node.slot):
            self._conclude(arrival, Ignored("older than what is final"))
        for listener in self.listeners:
            listener.finalised(known)
        _log.info("finalised", epoch=final.epoch, root=final.root.hex(), slot=known.node.slot)

    def _depth(self, old: KnownBlock, new: KnownBlock) -> int:
        line_of_new = {node.root for node in ancestors(self.tree.nodes, new.root)}
        depth = 0
        for node in ancestors(self.tree.nodes, old.root):
            if node.root in line_of_new:
                break
            depth += 1
        return depth

    # ------------------------------------------------------------ certificates

    def _may_be_left(self, root: Hash32) -> bool:
        return root in self.tree and root != self.tree.final.root

    def _doubt(self, root: Hash32) -> None:
        if self._may_be_left(root):
            self.suspect.add(root)
            self._follow_soon()

    def _settled(self, root: Hash32, state: CheckState) -> None:
        was_doubted = root in self.suspect
        self.suspect.discard(root)
        if state is CheckState.REFUTED and self._may_be_left(root):
            self.refuted.add(root)
            _log.warning("certificate_refuted", block=root.hex())
            self._follow_soon()
        elif was_doubted:
            self._follow_soon()
        for listener in self.listeners:
            listener.certificate_checked(root, state)

    def _follow_soon(self) -> None:
        if not self._stopped:
            self.spawn(self._refollow())

    async def _refollow(self) -> None:
        async with self.lock:
            await self.update_head()

    # ------------------------------------------------------------ time

    @property
    def _final_slot(self) -> int:
        known = self.tree.get(self.tree.final.root)
        return known.node.slot if known else 0

    async def _tick(self) -> None:
        slot = self.slot
        while True:
            slot = max(slot + 1, self.slot)
            await self.clock.wait_for(slot)
            for arrival in self._queue.due(slot):
                self._begin(arrival)
            for arrival in self._queue.expire(self._now(), self._final_slot):
                self._conclude(arrival, Ignored("it waited too long"))
            if epoch_of(self.rules.parameters, slot) != self._followed_epoch:
                # Another branch's justification may now be old enough to change the head (protocol 4.7).
                self._follow_soon()

    @staticmethod
    def _now() -> float:
        return asyncio.get_running_loop().time()
