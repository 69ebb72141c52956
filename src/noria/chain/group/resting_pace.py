"""Lets a group with finality make only three blocks in an epoch while nobody uses it (protocol 4.7).

Even an empty block makes each node write over 100 kB to its disk. The three blocks have fixed places, so
that the second one follows the votes, and finality comes as early as at the full pace. The head stays younger
than the half epoch after which commands and nodes begin to suspect a halt.
"""

from __future__ import annotations

from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.last_use import last_use
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of, first_slot
from noria.primitives.types import Hash32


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
