"""Fetches the blocks before a node's first checkpoint, and the child chains' older history, newest first."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from typing import Final

import structlog

from noria._core import StoreError
from noria.chain.blocks.extracts import StoredExtracts
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.store import BlockStoreError, StoredBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.network.messages import BLOCKS_MAX
from noria.network.peers import PeerId
from noria.network.state.download import StateDownload
from noria.network.state.errors import StateUnavailable
from noria.network.state.messages import protocols
from noria.network.state.sources import Sources
from noria.network.topics import Topics
from noria.network.transport import TransportProtocol
from noria.node.sync.checkpoint.old_blocks import OldBlocks
from noria.node.sync.state.extracts import fetch_extracts

PATIENCE_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 30.0
FAILURES_MAX: Final = 20
"""Failed attempts in a row after which the node gives up until its next start."""
SECOND_OPINIONS: Final = 4
"""Peers that are asked for another copy of blocks whose signatures do not verify."""
POLL_SECONDS: Final = 0.5

_log = structlog.get_logger(__name__)


class Backfill:
    """Extends both stores backwards, until they hold the blocks and extracts that pruning would have kept.

    Parameters
    ----------
    transport, topics, chain
        The node's transport, protocol names and started chain.
    peers
        Returns the peers to ask. The backfill waits while there are none.

    Attributes
    ----------
    is_running
        Whether older blocks may still arrive.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        chain: ConsensusChain,
        peers: Callable[[], Collection[PeerId]],
    ) -> None:
        self._chain = chain
        self._peers = peers
        engine = chain.execution.engine
        self._blocks = OldBlocks(
            Sources(transport, peers, PATIENCE_SECONDS), topics, chain.rules, chain.store
        )
        self._transport = transport
        self._topics = topics
        self._payloads = StateDownload(engine, transport, chain.rules.genesis_root, peers=peers)
        self._hub = chain.execution.hub_history
        self._extract_sources = Sources(transport, peers, PATIENCE_SECONDS)
        self._has_pruned = engine.first_block > engine.history_start
        self._failures = 0
        may_lack_blocks = chain.store.first_height > 1 and not self._has_pruned
        self.is_running = bool(engine.start_block) and (may_lack_blocks or not self._hub.is_complete())

    async def run(self) -> None:
        """Fetch history until the node has enough, or no peer has more."""
        if not self.is_running:
            return
        pruner = self._chain.pruner
        store = self._chain.store
        is_complete = False
        try:
            with nullcontext() if pruner is None else pruner.keeping_blocks():
                while not is_complete and self._failures < FAILURES_MAX:
                    try:
                        await self._fetch_all()
                        is_complete = True
                    except (StateUnavailable, StoreError, BlockStoreError) as error:
                        if not self._failures:
                            _log.warning(
                                "backfill_waiting", first_block=store.first_height, reason=str(error)
                            )
                        # Only missing peers are a reason to give up. A full disk can take longer to clear.
                        self._failures = self._failures + 1 if isinstance(error, StateUnavailable) else 1
                        await asyncio.sleep(RETRY_SECONDS)
        finally:
            self.is_running = False
        _log.info("backfill_ended", first_block=store.first_height, complete=is_complete)

    async def _fetch_all(self) -> None:
        try:
            await self._repeat(self._wants_blocks, self._extend)
        except StateUnavailable:
            # Peers that keep fewer blocks than this node still have their extracts.
            await self._repeat(self._wants_extracts, self._extend_extracts)
            raise
        await self._repeat(self._wants_extracts, self._extend_extracts)

    async def _repeat(self, is_wanted: Callable[[], bool], fetch: Callable[[], Awaitable[None]]) -> None:
        while await asyncio.to_thread(is_wanted):
            while not self._peers():
                await asyncio.sleep(POLL_SECONDS)
            await fetch()
            self._failures = 0

    def _oldest(self) -> StoredBlock:
        store = self._chain.store
        (oldest,) = store.final_range(store.first_height, 1)
        return oldest

    def _wants_blocks(self) -> bool:
        if self._has_pruned:
            return False
        pruner = self._chain.pruner
        oldest = self._oldest()
        return oldest.height > 1 and (pruner is None or pruner.wants_before(oldest))

    def _wants_extracts(self) -> bool:
        return not self._hub.is_complete()

    async def _extend_extracts(self) -> None:
        oldest = await asyncio.to_thread(lambda: self._hub.extract(self._hub.first_provable()))
        assert oldest is not None
        protocol = protocols(self._chain.rules.genesis_root).extracts
        stored = StoredExtracts(self._chain.store)
        await fetch_extracts(self._extract_sources, protocol, oldest.header, stored)

    async def _extend(self) -> None:
        oldest = await asyncio.to_thread(self._oldest)
        blocks, signed = await self._best_copy(oldest)
        # As in an import, the engine goes first. After a crash it skips the payloads that it has.
        await self._payloads.store_older([each.block.payload for each in blocks])
        records = []
        for received in blocks:
            records.append(await self._blocks.record(received))
            if received.chunk_ids or received is blocks[-1]:  # At most one large input is in memory.
                await asyncio.to_thread(self._chain.store.prepend, records, signed=signed)
                records = []

    async def _best_copy(self, oldest: StoredBlock) -> tuple[list[ReceivedBlock], bool]:
        """Return the blocks before the oldest one, and whether their signatures are verified."""
        chain = self._chain
        blocks = await self._blocks.ancestry(oldest.parent, BLOCKS_MAX)
        if chain.store.first_signed > oldest.height:
            return blocks, False
        if await asyncio.to_thread(self._are_signed, blocks):
            return blocks, True
        peers = list(self._peers())
        for peer in random.SystemRandom().sample(peers, min(len(peers), SECOND_OPINIONS)):
            source = Sources(self._transport, partial(list, [peer]), PATIENCE_SECONDS)
            other = OldBlocks(source, self._topics, chain.rules, chain.store)
            with suppress(StateUnavailable):
                copy = await other.ancestry(oldest.parent, BLOCKS_MAX)
                if await asyncio.to_thread(self._are_signed, copy):
                    return copy, True
        return blocks, False

    def _are_signed(self, blocks: Sequence[ReceivedBlock]) -> bool:
        """Verify the signatures. A failure blames no peer: the proposer may have left, or changed its key."""
        chain = self._chain
        registry = chain.tree.state_at(chain.head.payload_hash).contracts.miners
        keys = {miner.address: miner.bls_key for miner in chain.execution.spec.miners}
        keys |= {address: miner.bls_key for address, miner in registry.items()}
        if any(each.block.header.proposer not in keys for each in blocks):
            return False
        signed = [(keys[each.block.header.proposer], each.root, each.block.signature) for each in blocks]
        return chain.rules.scheme.verify_many(signed)
