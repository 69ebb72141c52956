"""Lets a group's proposer skip most empty blocks, while finality stalls or the group rests (protocol 4.7).

Nothing is pruned in a stall, and even an empty block adds over 10 kB of state. The pause between blocks
therefore grows with the time since the last *activity*: a justification, a use (``last_use.py``), a
miner's return or an owner's declaration. A waiting transaction ends the pause at once.

With finality, `RestingPace` applies instead.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from noria.chain.blocks.tree import KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.consent import LostMiners, read_lost
from noria.chain.group.last_use import last_use
from noria.chain.vote_pool import VotePool
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import IDLE_PAUSE_SLOTS, epoch_of, first_slot
from noria.consensus.votes.messages import SignedVote
from noria.primitives.types import Address, Hash32

QUIET_RATIO: Final = 64
"""The pause is this fraction of the quiet time. The market's longest period of 64 blocks then hardly slows
down, and a deadline in seconds passes at most 2 % late."""
FOLLOWED_PAUSE_SLOTS: Final = 16
"""The longest pause on a chain with reporters or children, which take a head of 30 s for a halt."""


class IdlePace:
    """Decides whether a miner tries to win a slot. Belongs to the chain's event loop.

    Parameters
    ----------
    chain, pool
        The miner's chain, and the votes that its node holds.
    miner, journal
        The miner's account, and the path of its signing record.
    """

    def __init__(self, chain: ConsensusChain, pool: VotePool, miner: Address, journal: Path) -> None:
        self._chain = chain
        self._parameters = chain.rules.parameters
        self._pool = pool
        self._miner = miner
        self._journal = journal
        self._resting = RestingPace(chain)
        self._active_slot = 0
        self._pause_max = 0
        self._reviewed: tuple[int, Hash32] | None = None
        self._lost: LostMiners = {}

    def hear(self, vote: SignedVote) -> None:
        """Count a miner's return as activity, because its vote may end the stall. Call it before pooling."""
        if vote.miner not in self._pool.voters_since(vote.vote.target.epoch - 1):
            self._active_slot = self._chain.slot

    async def is_due(self, slot: int, returned_slot: int) -> bool:
        """Return whether a block is wanted. The miner's latest absence ended in `returned_slot`."""
        chain = self._chain
        head = chain.head
        justified_slot = first_slot(self._parameters, head.node.justified.epoch + 1)
        self._active_slot = max(self._active_slot, justified_slot, returned_slot)
        if self._has_waiting_transaction():
            return True
        if await self._resting.skips(slot):
            return False
        # A head of this very slot may still be challenged, as at the full pace.
        age = max(slot - head.node.slot, 1)
        if age >= self._quiet_pause(slot):
            return True
        epoch = epoch_of(self._parameters, slot)
        if self._reviewed != (epoch, head.root):
            await self._review(head, slot)
            self._reviewed = epoch, head.root
        return age >= min(self._quiet_pause(slot), self._pause_max)

    def _quiet_pause(self, slot: int) -> int:
        return (slot - self._active_slot) // QUIET_RATIO

    def _has_waiting_transaction(self) -> bool:
        execution = self._chain.execution
        mempool = execution.mempool
        return bool(len(mempool) and mempool.candidates(execution.pool_head.next_base_fee(), limit=1))

    async def _review(self, head: KnownBlock, slot: int) -> None:
        """Look for activity in the new blocks and in the owner's declaration, and limit the pause."""
        thread = self._chain.importer.thread
        use = await thread(last_use, self._chain, head, self._active_slot)
        # A miner may have returned during the search.
        self._active_slot = max(self._active_slot, use.slot)
        if (lost := await thread(read_lost, self._journal)) != self._lost:
            self._lost = lost
            self._active_slot = slot
        epoch = epoch_of(self._parameters, slot)
        self._pause_max = await thread(self._longest_pause, head, epoch, use.is_followed)

    def _longest_pause(self, head: KnownBlock, epoch: int, is_followed: bool) -> int:
        parameters = self._parameters
        view = self._chain.tree.view(head.root)
        if view is None or (snapshot := view.snapshot(epoch)) is None:
            return 0
        passed = head.node.slot % parameters.epoch_slots
        if 4 * passed >= 3 * parameters.epoch_slots:
            # The registry is closed in an epoch's last quarter, and callers estimate their gas at the head.
            return parameters.epoch_slots - passed
        if is_followed:
            return FOLLOWED_PAUSE_SLOTS
        present = self._pool.voters_since(epoch - 1) | {self._miner}
        if any(row.miner not in present for row in snapshot.rows):
            # Absent miners become inactive after LEAK tallies, and a block opens at most two.
            return 2 * parameters.epoch_slots - passed
        # The miners renew their activity after half of LEAK, and a pause of LEAK would count as a gap.
        return min(IDLE_PAUSE_SLOTS, first_slot(parameters, parameters.leak_epochs) // 4)


# Lets a group with finality make only three blocks in an epoch while nobody uses it (protocol 4.7).
#
# Even an empty block makes each node write over 100 kB to its disk. The three blocks have fixed places, so
# that the second one follows the votes, and finality comes as early as at the full pace. The head stays
# younger than the half epoch after which commands and nodes begin to suspect a halt.


def latest_turn(parameters: ChainParameters, slot: int) -> int:
    """Return the latest slot, up to this one, from which a resting group wants a block.

    In an epoch of 32 slots, these are 0, 10 and 20. Miners vote in slot 8, and the registry closes in 24.
    """
    first = first_slot(parameters, epoch_of(parameters, slot))
    stride = -(-5 * parameters.epoch_slots // 16)
    return first + stride * min((slot - first) // stride, 2)


class RestingPace:
    """Decides whether a group's miner skips a slot in which no transaction waits.

    It belongs to the chain's event loop.
    """

    def __init__(self, chain: ConsensusChain) -> None:
        self._chain = chain
        self._active_slot = 0
        self._reviewed: Hash32 | None = None
        self._rests = False

    async def skips(self, slot: int) -> bool:
        """Return whether the group rests, and already has the block of its latest turn."""
        chain = self._chain
        parameters = chain.rules.parameters
        head = chain.head
        # Any delay of finality counts as use, so a minority's longer branch soon meets the full pace.
        if head.node.finalised.epoch < epoch_of(parameters, slot) - 2:
            self._active_slot = slot
            self._rests = False
        elif head.root != self._reviewed:
            # A clock that was ahead must not keep the group awake once it has been corrected.
            use = await chain.importer.thread(last_use, chain, head, min(self._active_slot, slot))
            self._active_slot = use.slot
            self._rests = not (use.is_recent or use.is_followed)
            self._reviewed = head.root
        return self._rests and head.node.slot >= latest_turn(parameters, slot)
