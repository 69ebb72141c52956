"""Decides when a group was last used. The resting and the idle pace both count from then (protocol 4.7)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria._core import Transaction
from noria.chain.blocks.tree import KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.execution.contract import Hosting, MinerRegistry

BUSY_BLOCKS: Final = 128
"""The blocks at the full pace after any use. A jury can be drawn for so long, and needs six in one epoch."""


@dataclass(frozen=True, slots=True)
class LastUse:
    """A branch's latest use.

    Attributes
    ----------
    slot
        The slot of the latest activity.
    is_recent
        Whether fewer than `BUSY_BLOCKS` blocks have followed it.
    is_followed
        Whether the chain has reporters or running children. They use it without a transaction: reporters need
        a recent head, and the periods of a child's disputes expect a block in six seconds.
    """

    slot: int
    is_recent: bool
    is_followed: bool


def last_use(chain: ConsensusChain, head: KnownBlock, active_slot: int) -> LastUse:
    """Return the later of `active_slot` and the newest use in a branch's last blocks. Reads the disk.

    Callers remember only a slot. A height would be wrong after the loss of a longer branch.
    """
    engine = chain.execution.engine
    rules = chain.rules
    view = chain.tree.view(head.root)
    is_followed = view is None or view.state.contracts.has_reporters_or_children
    block_hash: bytes = head.payload_hash
    slot = head.node.slot
    for _ in range(BUSY_BLOCKS):
        header = engine.header(block_hash)
        if header is not None:
            slot = (header.timestamp - rules.genesis_seconds) // rules.parameters.slot_seconds
        transactions = engine.transactions(block_hash) if slot > active_slot else None
        # A block that the node lacks may have been used.
        if header is None or transactions is None or not all(map(_is_routine, transactions)):
            return LastUse(max(slot, active_slot), True, is_followed)
        block_hash = header.parent_hash
    return LastUse(active_slot, False, is_followed)


def _is_routine(transaction: Transaction) -> bool:
    """Nodes collect rent and stay active by themselves, and nobody waits for the blocks after that."""
    return any(
        transaction.to == contract.address and contract.function(name).selector in transaction.raw
        for contract, name in ((Hosting, "collect"), (MinerRegistry, "wake"))
    )
