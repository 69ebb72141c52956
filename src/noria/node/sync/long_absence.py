"""Notices that a group has gone on without this member for so long that its next blocks are deleted.

Such a member can never catch up, and whatever it adds to its own branch is lost. A peer's refusal is only a
claim, however, so it counts only if this node has had no finality for as long as any node keeps blocks.

- A registered miner's claim holds this node's miner, so that no job opens on the dead branch.
- Only a founder or a bootstrap peer can supply the new checkpoint, because nothing proves it.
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
from noria.chain.group_consent import read_lost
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
        self._witness: PeerId | None = None

    def hold(self, slot: int) -> str | None:
        """Return why the miner must not sign, for `SigningHolds.add`."""
        # The branch stays dead when the peer is switched off, so only finality ends the hold.
        self._witness = min(self._ahead(), default=self._witness) if self._is_old() else None
        if self._witness is None:
            return None
        return (
            "this machine was away for so long that the others have deleted the blocks that it needs, so it"
            " makes none of its own. Unless it keeps all blocks, it starts at a checkpoint once it reaches a"
            f" founder. To trust another member's chain, run `noria network rejoin {self._witness}`"
        )

    async def run(self, *, needs_all_blocks: bool = False) -> CheckpointSource:
        """Wait until the node should start at a peer's checkpoint. `hold` works only while this runs."""
        while True:
            if self._is_old() and any(self._sync.has_pruned_next().values()):
                with suppress(ChainAccessError):
                    self._miners = await read_miner_peers(self._access)
                    if not needs_all_blocks and (source := await self._choose()):
                        return source
            await asyncio.sleep(POLL_SECONDS)

    def _is_old(self) -> bool:
        chain = self._chain
        return (chain.slot - chain.tree.final_slot) * chain.rules.parameters.slot_seconds > ABSENCE_SECONDS

    def _ahead(self) -> dict[PeerId, int]:
        """Return the final epochs of the known peers that are ahead, if none of them has the next block."""
        if not self._is_old():
            return {}
        # Strangers are left out, so that they can neither cause the verdict nor prevent it.
        known = {*self._miners, *self._named()}
        has_pruned = self._sync.has_pruned_next()
        epochs = {peer: self._sync.peers[peer].final_epoch for peer in has_pruned if peer in known}
        ahead = {peer: epoch for peer, epoch in epochs.items() if epoch > self._chain.tree.final.epoch}
        return ahead if all(has_pruned[peer] for peer in ahead) else {}

    async def _choose(self) -> CheckpointSource | None:
        founders = {miner.address for miner in self._chain.execution.spec.miners}
        # A retired founder's key may be stolen. And after `lost`, this side may have final blocks of its own.
        excluded = {*(await read_retired(self._access) or ()), *read_lost(self._journal)}
        ahead = self._ahead()
        for peer in sorted(ahead, key=ahead.__getitem__, reverse=True):
            miner = self._miners.get(peer)
            if miner not in excluded and (miner in founders or peer in self._named()):
                contact = None if miner is None else await self._access.contact(miner)
                return CheckpointSource(peer, () if contact is None else contact.addresses, ahead[peer])
        return None
