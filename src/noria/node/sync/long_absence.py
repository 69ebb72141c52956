"""Notices that a group has gone on without this member for so long that its next blocks are deleted.

Such a member can never catch up, and whatever it adds to its own branch is lost. A peer's refusal is only a
claim, however, so it counts only if this node has had no finality for as long as any node keeps blocks.

- Only a *trusted* peer, which is a founder or a bootstrap peer, can supply the new checkpoint, because
  nothing proves it.
- Its claim, or that of two other miners, holds this node's miner, so that no job opens on the dead branch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.members import read_retired
from noria.bindings.miner_list import read_miner_peers
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.consent import read_lost
from noria.network.peers import PeerId
from noria.node.config import KEEP_DAYS_MIN
from noria.node.sync.service import Sync
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import Address

ABSENCE_SECONDS: Final = KEEP_DAYS_MIN * DAY_SECONDS
POLL_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True)
class CheckpointSource:
    """A trusted peer that has deleted this node's next blocks, its addresses, and its final epoch."""

    peer: PeerId
    addresses: tuple[str, ...]
    epoch: int


class LongAbsenceWatch:
    """Finds out whether a group's member must start at a checkpoint again, and at whose.

    `journal` is the miner's signing record, and `named` returns the node's bootstrap peers.
    """

    def __init__(
        self,
        chain: ConsensusChain,
        access: ChainAccess,
        sync: Sync,
        journal: Path,
        named: Callable[[], Collection[PeerId]],
    ) -> None:
        self._chain = chain
        self._access = access
        self._sync = sync
        self._journal = journal
        self._named = named
        self._miners: Mapping[str, Address] = {}
        self._retired: Collection[Address] = ()
        self._witnesses: dict[PeerId, int] = {}

    def hold(self, slot: int) -> str | None:
        """Return why the miner must not sign, for `SigningHolds.add`."""
        ahead = self._ahead()
        miners = {self._miners.get(peer) for peer in ahead}
        if self._have_pruned(ahead) and (len(miners) > 1 or any(map(self._is_trusted, ahead))):
            self._witnesses = ahead
        # The branch stays dead when the witnesses are switched off. But another peer may bring the blocks,
        # and their finality may be old too, if the group has stalled and waits for this miner.
        if not self._is_old() or self._chain.tree.final.epoch >= min(self._witnesses.values(), default=0):
            self._witnesses = {}
            return None
        return (
            "this machine was away for so long that the others have deleted the blocks that it needs, so it"
            " makes none of its own. Unless it keeps all blocks, it starts at a checkpoint once it reaches a"
            f" founder. To trust another member's chain, run `noria network rejoin {min(self._witnesses)}`"
        )

    async def run(self, *, needs_all_blocks: bool = False) -> CheckpointSource:
        """Wait until the node should start at a peer's checkpoint. `hold` works only while this runs."""
        while True:
            if self._is_old() and any(self._sync.has_pruned_next().values()):
                with suppress(ChainAccessError):
                    self._retired = await read_retired(self._access) or ()
                    self._miners = await read_miner_peers(self._access)
                    # A peer that never delivers the finality that it claims must not cause move after move.
                    may_move = not needs_all_blocks and self._sync.only_peer is None
                    if may_move and (source := await self._choose()):
                        return source
            await asyncio.sleep(POLL_SECONDS)

    def _is_old(self) -> bool:
        chain = self._chain
        return (chain.slot - chain.tree.final_slot) * chain.rules.parameters.slot_seconds > ABSENCE_SECONDS

    def _ahead(self) -> dict[PeerId, int]:
        """Return the final epochs of the known peers that claim a later one than this node's."""
        if not self._is_old():
            return {}
        # Strangers are left out, so that they can neither cause the verdict nor prevent it.
        known = {*self._miners, *self._named()}
        peers = [peer for peer in self._sync.has_pruned_next() if peer in known]
        epochs = {peer: self._sync.peers[peer].final_epoch for peer in peers}
        return {peer: epoch for peer, epoch in epochs.items() if epoch > self._chain.tree.final.epoch}

    def _have_pruned(self, peers: Collection[PeerId]) -> bool:
        return all(self._sync.has_pruned_next()[peer] for peer in peers)

    def _is_trusted(self, peer: PeerId) -> bool:
        miner = self._miners.get(peer)
        is_founder = any(miner == founder.address for founder in self._chain.execution.spec.miners)
        # A retired founder's key may be stolen.
        return miner not in self._retired and (is_founder or peer in self._named())

    async def _choose(self) -> CheckpointSource | None:
        ahead = self._ahead()
        if not self._have_pruned(ahead):
            return None
        # After `lost`, this side may have final blocks of its own.
        lost = read_lost(self._journal)
        for peer in sorted(ahead, key=ahead.__getitem__, reverse=True):
            miner = self._miners.get(peer)
            if self._is_trusted(peer) and miner not in lost:
                contact = None if miner is None else await self._access.contact(miner)
                return CheckpointSource(peer, () if contact is None else contact.addresses, ahead[peer])
        return None
