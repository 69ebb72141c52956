"""Lets a group with finality make only three blocks in an epoch while nobody uses it (protocol 4.7).

Even an empty block makes each node write over 100 kB to its disk. The three blocks have fixed places, so
that the second one follows the votes, and finality comes as early as at the full pace. The head stays younger
than the half epoch after which commands and nodes begin to suspect a halt.
"""

from __future__ import annotations

from typing import Final

from noria._core import Transaction
from noria.chain.blocks.tree import KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of, first_slot
from noria.execution.contract import Hosting
from noria.primitives.types import Hash32

BUSY_BLOCKS: Final = 128
"""The blocks at the full pace after any use. A jury can be drawn for so long, and needs six in one epoch."""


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
        self._busy_height = chain.execution.engine.start_block
        self._reviewed: Hash32 | None = None

    async def skips(self, slot: int) -> bool:
        """Return whether the group rests, and already has the block of its latest turn."""
        chain = self._chain
        parameters = chain.rules.parameters
        head = chain.head
        height = head.node.height
        # Any delay of finality counts as use, so a minority's longer branch soon meets the full pace.
        if head.node.finalised.epoch < epoch_of(parameters, slot) - 2:
            self._busy_height = height
        if height >= self._busy_height + BUSY_BLOCKS and head.root != self._reviewed:
            self._busy_height = await chain.importer.thread(self._last_used_height, head)
            self._reviewed = head.root
        if height < self._busy_height + BUSY_BLOCKS:
            return False
        return head.node.slot >= latest_turn(parameters, slot)

    def _last_used_height(self, head: KnownBlock) -> int:
        """Return the height of the latest use, or the height below the last `BUSY_BLOCKS`."""
        height = head.node.height
        view = self._chain.tree.view(head.root)
        # Reporters need a recent head, and the periods of a child's disputes expect a block in six seconds.
        if view is None or view.state.contracts.has_reporters_or_children:
            return height
        engine = self._chain.execution.engine
        for number in range(height, height - BUSY_BLOCKS, -1):
            block_hash = engine.canonical_hash(number)
            transactions = None if block_hash is None else engine.transactions(block_hash)
            if transactions is None or not all(map(_collects_rent, transactions)):
                return number
        return height - BUSY_BLOCKS


def _collects_rent(transaction: Transaction) -> bool:
    """Each host does this hourly for each application, and nobody waits for the blocks after it."""
    return transaction.to == Hosting.address and Hosting.function("collect").selector in transaction.raw
