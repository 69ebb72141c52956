"""Range sync: catches up by requesting blocks by height from several peers (protocol 8)."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import structlog

from noria._core import StoreError
from noria.chain.blocks.batch_verification import BatchVerifier
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.validation_outcome import AlreadyKnown, ValidationOutcome
from noria.consensus.fork_choice import descends
from noria.consensus.validity import Accepted, InputMissing, Postponed, Rejected
from noria.consensus.wire import InvalidMessage
from noria.network.errors import RequestFailed, TransportError
from noria.network.messages import (
    ANSWER_BYTES,
    RangeRequest,
    decode_blocks,
    encode_range,
)
from noria.network.pacing import SLOW_LINE_BYTES_PER_SECOND, RateCaption
from noria.network.peers import PeerId
from noria.network.retry import request_with_retry
from noria.network.topics import REQUEST_SECONDS, Topics
from noria.network.transport import TransportProtocol
from noria.node.sync.block_server import first_height_in
from noria.node.sync.peer_heads import PeerHeads
from noria.node.sync.peer_penalties import INVALID_PENALTY, UNDELIVERED_PENALTY, PeerPenalties
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.errors import Error
from noria.primitives.types import Hash32

CHUNK: Final = 32
"""Maximum number of blocks per range request."""
CHUNKS_AHEAD: Final = 4
"""Maximum number of whole chunks in flight."""
SHARED_MAX: Final = 8 * CHUNK
"""Known blocks that sync fetches again. For more, a binary search takes fewer requests."""
SEGMENT_BLOCKS: Final = 4
SEGMENT_BYTES: Final = 1 << 20
"""Limits of one imported segment. Other imports wait while a segment holds the chain's lock.

Batch verification runs during the previous import and cannot look beyond the next epoch. With short epochs,
it would not keep up with longer segments.
"""
PAUSE_SECONDS: Final = 1.0
"""Delay after a failed round."""
LATE_SECONDS: Final = REQUEST_SECONDS + 1
"""A silent peer has failed by then, so an open request is one that moves slowly."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Branch:
    """The point from which range sync continues: the last imported block of a branch.

    `peer` is the peer that serves this branch, or `None` if several do.
    """

    peer: PeerId | None
    root: Hash32
    height: int


class ChunkFailed(Error):
    """A chunk could not be fetched or imported."""


class _Unlinked(ChunkFailed):
    """A chunk does not connect to any known block."""


class RangeSync:
    """Fetches and imports chunks of blocks while a peer is ahead or on an unknown branch.

    Parameters
    ----------
    transport, topics
        Send the requests, under this chain's protocol names.
    chain
        The chain that imports the fetched blocks.
    heads
        The peers to ask, and their reported heads.
    tasks
        Runs the requests. The caller stops these tasks.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        chain: ConsensusChain,
        heads: PeerHeads,
        tasks: BackgroundTasks,
    ) -> None:
        self._transport = transport
        self._topics = topics
        self._chain = chain
        self._heads = heads
        self._spawn = tasks.spawn
        self._penalties = PeerPenalties(transport, heads)
        self._behind = asyncio.Event()
        self._flush_deferred = False
        self._blocks_since_flush = 0
        """Only new, valid blocks count, or any peer could switch off the flushes of a synced node."""
        self._caption = RateCaption("blocks")
        self._block_bytes = 0
        """The mean size of the last imported chunk's blocks, or 0 before the first."""
        self._gaining_until = 0.0
        """The start of the current branch's download, plus one slot for each new block."""

    def wake(self) -> None:
        """Make `run` check whether a peer has blocks to fetch."""
        self._behind.set()

    async def run(self) -> None:
        """Catch up after each `wake`, until cancelled."""
        while True:
            await self._behind.wait()
            self._behind.clear()
            self._caption = RateCaption("blocks")
            branch: _Branch | None = None
            while (branch := self._next(branch)) is not None:
                before = self._chain.head.root
                first = branch.height + 1
                try:
                    first = await self._skip_shared(branch)
                    branch = await self._round(first, branch.peer)
                except ChunkFailed as failure:
                    _log.info("sync_round_failed", first_height=first, reason=str(failure))
                    branch = None
                    await self.flush()
                    if self._chain.head.root == before:
                        await asyncio.sleep(PAUSE_SECONDS)
                except Exception as error:
                    # The failure may be temporary, such as a full disk.
                    _log.exception("sync_round_failed", first_height=first, reason=repr(error))
                    branch = None
                    await self.flush()
                    await asyncio.sleep(PAUSE_SECONDS)
                # Follow the branch until the head is on it. A changed head is not enough, because local
                # proposals also change it.
                head = self._chain.head.root
                if branch and head != before and descends(self._chain.tree.nodes, branch.root, head):
                    if branch.peer is not None:
                        self._heads.reset_failures(branch.peer)
                    branch = None
            await self.flush()

    def _next(self, branch: _Branch | None) -> _Branch | None:
        """Return the branch to fetch next, or `None` if no available peer has more blocks."""
        heights = self._heads.heights()
        head = self._chain.head
        if branch is not None and branch.peer in heights:
            return branch
        if branch is not None and branch.peer is not None and not self._is_head_of(branch.peer, branch.root):
            # The peer no longer reports the head that this branch was fetched for.
            self._heads.back_off(branch.peer)
        self._gaining_until = loop_time()
        # Peers that failed come last in this order, so that they cannot starve the others.
        for peer, height in heights.items():
            # A single missing block usually arrives by gossip.
            if height > head.node.height + 1:
                return _Branch(None, head.root, head.node.height)
            if self._heads.has_diverged(peer):
                return self._from_final(peer)
        return None

    def _is_head_of(self, peer: PeerId, root: Hash32) -> bool:
        """Return whether a block is a peer's reported head."""
        status = self._heads.statuses.get(peer)
        return status is not None and status.head_root == root

    def _from_final(self, peer: PeerId) -> _Branch:
        self._heads.follow(peer)
        return _Branch(peer, self._chain.tree.final.root, self._heads.final_height)

    async def _skip_shared(self, branch: _Branch) -> int:
        """Return the height from which to fetch a branch, which may share days of blocks in a stall."""
        chain = self._chain
        is_stalled = chain.head.node.height - branch.height > SHARED_MAX
        if chain.rules.is_group and is_stalled and branch.peer and branch.root == chain.tree.final.root:
            highest = min(self._heads.heights().get(branch.peer, 0), chain.head.node.height + 1)
            # If the search fails, the ordinary round judges the peer.
            with suppress(ChunkFailed, TimeoutError):
                async with asyncio.timeout(LATE_SECONDS):
                    _, height = await self._find_new_block(branch.peer, highest)
                    return height
        return branch.height + 1

    async def _defer_flush(self) -> None:
        """Stop flushing each block to disk. Many blocks follow, and peers can supply them again."""
        if not self._flush_deferred:
            await self._chain.execution.defer_sync()
            self._flush_deferred = True

    async def flush(self) -> None:
        """Flush deferred writes and resume flushing after each block."""
        self._blocks_since_flush = 0
        if self._flush_deferred:
            self._flush_deferred = False
            try:
                await self._chain.execution.sync()
            except StoreError as error:
                _log.error("store_not_settled", reason=str(error))

    async def _round(self, first: int, only_peer: PeerId | None) -> _Branch:
        """Request several chunks in parallel and import them in order.

        Parameters
        ----------
        first
            The height of the first block to request.
        only_peer
            The single peer to ask, because others may be on different branches; `None` to ask several.

        Returns
        -------
        _Branch
            The point from which to continue if the head has not moved to this branch.
        """
        heights = self._heads.heights()
        if only_peer is not None:
            heights = {peer: at for peer, at in heights.items() if peer == only_peer}
        best = max(heights.values(), default=0)
        # Sync starts no round for a single remaining block, so this round may be one block longer.
        if best > first + self._round_blocks():
            best = first + self._round_blocks() - 1
        tasks = []
        used: dict[PeerId, int] = {}
        for start in range(first, best + 1, CHUNK):
            able = [peer for peer, height in heights.items() if height >= start]
            peer = min(able, key=lambda peer: (self._heads.is_slow(peer), used.get(peer, 0)))
            used[peer] = used.get(peer, 0) + 1
            last = min(start + CHUNK - 1, best)
            asking = self._spawn(self._ask_range(peer, start, last, min(last, heights[peer])))
            tasks.append((peer, start, last, asking))
        if not tasks:
            if only_peer is not None:
                self._heads.back_off(only_peer)
            raise ChunkFailed("no peer is available for the next range")
        verifier = self._chain.batch_verifier()
        checking = self._spawn(verifier.run())
        try:
            for number, (peer, start, last, task) in enumerate(tasks):
                if stand_in := await self._wait_or_replace(peer, task, start, best - start + 1):
                    self._heads.back_off(peer)
                    return stand_in
                encoded = task.result()
                blocks = self._decode(peer, encoded)
                verifier.add(blocks)
                new_blocks = sum(each.root not in self._chain.tree for each in blocks)
                # More than one chunk shows that the node is far behind, and many more blocks will follow.
                if self._blocks_since_flush >= CHUNK:
                    await self._defer_flush()
                try:
                    await self._import_chunk(peer, blocks, verifier)
                except _Unlinked:
                    if only_peer is None and number == 0:
                        # This node may be on a fork: fetch the peer's branch from the final block.
                        return self._from_final(peer)
                    self._heads.back_off(peer)
                    raise
                found = _Branch(peer, blocks[-1].root, start + len(blocks) - 1)
                self._require_height(peer, found)
                size = sum(map(len, encoded))
                self._block_bytes = size // len(encoded)
                self._blocks_since_flush += new_blocks
                self._gaining_until += new_blocks * self._chain.rules.parameters.slot_seconds
                if self._caption.add(size):
                    _log.info("sync_progress", height=found.height, transfer=self._caption.text)
                if found.height < last:
                    # A short response leaves a gap before the next chunk. Only the size limit excuses that.
                    if size < ANSWER_BYTES or not self._is_gaining(found):
                        self._heads.ask_last(peer)
                    else:
                        self._heads.ask_first(peer)
                    break
                # `follow` has put the peer last. Behind silent peers, the rest of its branch would wait so
                # long that a miner forks again.
                if only_peer is not None and self._is_gaining(found):
                    self._heads.ask_first(peer)
        finally:
            checking.cancel()
            for _, _, _, task in tasks:
                task.cancel()
        return found

    def _is_gaining(self, branch: _Branch) -> bool:
        """Return whether a branch is the head, has more blocks, and arrives faster than a chain grows.

        A slower peer must give up its turn, or it could keep the node behind for ever.
        """
        has_more = branch.peer in self._heads.heights()
        return has_more and branch.root == self._chain.head.root and loop_time() < self._gaining_until

    def _round_blocks(self) -> int:
        """Return how many blocks to request. An answer that is cut short would waste all later ones."""
        if not self._block_bytes:
            return CHUNK
        return min(max(ANSWER_BYTES // self._block_bytes, 1), CHUNK * CHUNKS_AHEAD)

    async def _wait_or_replace(
        self, peer: PeerId, asking: asyncio.Task[tuple[bytes, ...]], first: int, blocks_due: int
    ) -> _Branch | None:
        """Wait for a request. If it is late and another peer's new block imports first, return that branch.

        The transport lets a peer trickle for minutes. The others are asked for single blocks, because the
        cause may also be this node's own line. That line still has to carry `blocks_due` blocks.
        """
        block_seconds = self._block_bytes / SLOW_LINE_BYTES_PER_SECOND
        await asyncio.wait([asking], timeout=LATE_SECONDS + blocks_due * block_seconds)
        # A hostile peer may have led sync below the head, where honest peers have nothing new.
        height = max(first, self._chain.head.node.height + 1)
        asked = {peer}
        searches: dict[asyncio.Task[tuple[ReceivedBlock, int]], PeerId] = {}
        try:
            while not asking.done():
                heights = self._heads.stand_ins(height)
                if other := next((each for each in heights if each not in asked), None):
                    asked.add(other)
                    searches[self._spawn(self._find_new_block(other, min(height, heights[other])))] = other
                self._heads.set_slow(peer, True)
                await asyncio.wait(
                    [asking, *searches],
                    timeout=LATE_SECONDS + block_seconds,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for search, other in list(searches.items()):
                    if not search.done():
                        self._heads.set_slow(other, True)
                    elif not asking.done():
                        del searches[search]
                        try:
                            return await self._import_stand_in(other, *search.result())
                        except ChunkFailed:
                            self._heads.back_off(other)
            return None
        finally:
            for search in searches:
                search.cancel()

    async def _find_new_block(self, peer: PeerId, height: int) -> tuple[ReceivedBlock, int]:
        """Return a peer's first unknown block up to a height, and its height. On a fork, this bisects."""
        lowest = self._heads.final_height + 1
        highest = height
        while lowest <= highest:
            [received] = self._decode(peer, await self._ask_range(peer, height, height, height))
            if self._is_known(received):
                lowest = height + 1
            elif received.block.header.parent_root in self._chain.tree:
                return received, height
            else:
                highest = height - 1
            height = (lowest + highest) // 2
        raise ChunkFailed("the peer has no new block that connects")

    async def _import_stand_in(self, peer: PeerId, received: ReceivedBlock, height: int) -> _Branch:
        """Import a stand-in's new block. Without that proof, anyone could displace an honest slow peer."""
        await self._import_one(peer, received)
        found = _Branch(peer, received.root, height)
        self._require_height(peer, found)
        self._block_bytes = received.size
        return found

    def _is_known(self, received: ReceivedBlock) -> bool:
        return received.root in self._chain.tree or self._chain.store.block(received.root) is not None

    def _require_height(self, peer: PeerId, found: _Branch) -> None:
        """Reject a chunk that ends at the wrong height. A peer could otherwise resend old blocks for ever."""
        known = self._chain.tree.get(found.root)
        stored = self._chain.store.block
        at = known.node if known is not None else stored(found.root)
        if at is None or at.height != found.height:
            reason = f"its blocks do not end at height {found.height}"
            self._penalties.apply(peer, UNDELIVERED_PENALTY, reason)
            raise ChunkFailed(reason)

    async def _ask_range(self, peer: PeerId, first: int, last: int, promised: int) -> tuple[bytes, ...]:
        """Request a range of blocks. The peer has advertised height ``promised``, and may now have more."""
        count = last - first + 1
        began = loop_time()
        try:
            request = encode_range(RangeRequest(first, count))
            answer = await request_with_retry(self._transport, peer, self._topics.range, request)
            blocks = decode_blocks(answer, self._chain.rules.parameters)
        except RequestFailed as error:
            # The peer may be disconnected or busy, or have pruned the range. None of this deserves a penalty.
            if (oldest := first_height_in(str(error))) is not None:
                self._heads.set_first_height(peer, oldest)
            self._heads.back_off(peer)
            raise ChunkFailed(str(error)) from error
        except TransportError as error:
            raise ChunkFailed(str(error)) from error
        except InvalidMessage as error:
            self._penalties.apply(peer, INVALID_PENALTY, str(error))
            raise ChunkFailed(str(error)) from error
        if not blocks or len(blocks) > count:
            self._penalties.apply(
                peer, UNDELIVERED_PENALTY, f"{len(blocks)} blocks from height {first}, {count} were requested"
            )
            raise ChunkFailed("the response has no blocks or too many")
        self._heads.set_first_height(peer, 1)
        self._heads.set_slow(peer, loop_time() - began > LATE_SECONDS)
        # The peer has sent fewer blocks than it advertised, although the answer had room for more.
        if first + len(blocks) <= promised and len(answer) <= ANSWER_BYTES:
            self._heads.back_off(peer)
        return blocks

    def _decode(self, peer: PeerId, blocks: tuple[bytes, ...]) -> list[ReceivedBlock]:
        found: list[ReceivedBlock] = []
        for data in blocks:
            received = self._chain.decode_block(data, peer)
            if isinstance(received, Rejected):
                self._penalties.apply(peer, INVALID_PENALTY, received.message)
                raise ChunkFailed(received.message)
            found.append(received)
        return found

    async def _import_chunk(
        self, peer: PeerId, received_blocks: list[ReceivedBlock], verifier: BatchVerifier
    ) -> None:
        """Import a chunk in segments, falling back to a single block if a segment fails."""
        chain = self._chain
        at = 0
        while at < len(received_blocks):
            if received_blocks[at].root in chain.tree:
                verifier.on_imported(received_blocks[at].root)
                at += 1
                continue
            segment = _segment(received_blocks, at)
            await verifier.wait_for(segment[-1].root)
            if segment[0].block.header.parent_root in chain.tree and (
                imported := await chain.import_segment(segment)
            ):
                at += imported
                verifier.on_imported(segment[imported - 1].root)
                continue
            await self._import_one(peer, received_blocks[at])
            verifier.on_imported(received_blocks[at].root)
            at += 1

    async def _import_one(self, peer: PeerId, received: ReceivedBlock) -> None:
        chain = self._chain
        header = received.block.header
        # A block with an unknown parent would wait in the import queue and stall this round.
        if header.parent_root not in chain.tree:
            if chain.store.block(received.root) is not None:
                return
            raise _Unlinked(f"the block of slot {header.slot} has an unknown parent")
        outcome: ValidationOutcome = await chain.importer.check(received, chain.clock.milliseconds())
        if not isinstance(outcome, Postponed):
            outcome = await chain.import_received(replace(received, is_from_range=True))
        if isinstance(outcome, Accepted | AlreadyKnown):
            return
        if isinstance(outcome, Rejected):
            self._penalties.apply(peer, INVALID_PENALTY, f"{outcome.kind}: {outcome.message}")
        elif isinstance(outcome, Postponed) and outcome.kind == InputMissing.__name__:
            self._penalties.apply(peer, UNDELIVERED_PENALTY, outcome.message)
        else:
            # No penalty: the fault may be local, such as a wrong clock.
            self._heads.back_off(peer)
        raise ChunkFailed(repr(outcome))


def _segment(received_blocks: list[ReceivedBlock], at: int) -> list[ReceivedBlock]:
    """Return the consecutive blocks that start at index ``at``, within the segment limits."""
    segment = [received_blocks[at]]
    size = received_blocks[at].size
    for received in received_blocks[at + 1 : at + SEGMENT_BLOCKS]:
        size += received.size
        if received.block.header.parent_root != segment[-1].root or size > SEGMENT_BYTES:
            break
        segment.append(received)
    return segment
