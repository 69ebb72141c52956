"""Compares the final chain that a peer claims with the one in a block store."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from noria.chain.blocks.store import BlockStore, StoredBlock
from noria.consensus.slots import first_slot
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import Checkpoint
from noria.network.joining.block_roots import root_at
from noria.network.messages import PeerStatus
from noria.network.peers import PeerId
from noria.network.topics import Topics
from noria.network.transport import TransportProtocol


@dataclass(frozen=True, slots=True)
class FinalChains:
    """Questions about two final chains. The answer `None` means unknown, as after pruning or a time-out."""

    rules: ChainRules
    store: BlockStore
    transport: TransportProtocol
    topics: Topics

    def own_final(self) -> Checkpoint:
        """Return the store's final checkpoint. Reads the disk."""
        return next(self.store.final_checkpoints(), Checkpoint(0, self.rules.genesis_root))

    def contradicts(self, claimed: Checkpoint) -> bool | None:
        """Return whether the store has another final block for a checkpoint's epoch. Reads the disk."""
        if claimed.epoch > self.own_final().epoch:
            return None
        own = self.store.last_final_before(first_slot(self.rules.parameters, claimed.epoch))
        if own is not None:
            return own.root != claimed.root
        return claimed.root != self.rules.genesis_root if self.store.first_height == 1 else None

    async def differ(self, peer: PeerId, status: PeerStatus, *, may_ask: bool = True) -> bool | None:
        """Return whether neither final chain continues the other. A peer that is ahead must be asked."""
        final = await asyncio.to_thread(self.own_final)
        if status.final_epoch <= final.epoch:
            return await asyncio.to_thread(
                self.contradicts, Checkpoint(status.final_epoch, status.final_root)
            )
        if (block := await asyncio.to_thread(self.store.block, final.root)) is None:
            return False  # Every chain continues genesis.
        if status.head_height < block.height:
            return True
        return await self._lacks(peer, block) if may_ask else None

    async def first_lost(self, peer: PeerId, status: PeerStatus) -> StoredBlock | None:
        """Return the first final block that a peer's chain lacks, if both sides still have its parent."""
        final = self.store.block(self.own_final().root)
        low = self.store.first_height
        high = 0 if final is None else final.height
        is_parent_shared = low == 1
        lost = None
        while low <= high and (found := self.store.final_range((low + high) // 2, 1)):
            block = found[0]
            lacks = block.height > status.head_height or await self._lacks(peer, block)
            if lacks:
                lost = block
                high = (low + high) // 2 - 1
            else:
                is_parent_shared = lacks is not None
                low = block.height + 1
        return lost if is_parent_shared else None

    async def _lacks(self, peer: PeerId, block: StoredBlock) -> bool | None:
        """Return whether a peer has another block at this one's height."""
        other = await root_at(self.transport, self.topics, self.rules, peer, block.height)
        return None if other is None else other != block.root
