"""What a group is promised, whatever its machines do."""

from __future__ import annotations

from typing import TYPE_CHECKING

from noria.chain.blocks.tree import KnownBlock
from noria.chain.group.consent import pair_epochs
from noria.consensus.blocks import Block
from tests.simulation.kernel.trace import say

if TYPE_CHECKING:
    from tests.simulation.groups.machines import Machine, SimulatedGroup

ONE_CHAIN = "no two machines finalise different blocks"
FINALITY = "finality returns when all machines meet"
VOTERS = "every member votes again"
BONDS = "every bond is whole"
LAPTOP = "a laptop that reaches an active founder opens a job"

PATIENCE_SECONDS = 300
"""Sync may shun a peer for 60 s, a lost transaction takes 35 s, and a new voter needs about six epochs.
This is twice their sum."""


class FinalityAuditor:
    """Listens to a machine's chain, and compares each final block with those that any machine ever had."""

    def __init__(self, node: Machine) -> None:
        self._node = node
        self._height = 0
        self.finalised(node.chain.tree.get(node.chain.tree.final.root))

    def finalised(self, final: KnownBlock) -> None:
        node = self._node
        group = node.network
        for block in node.chain.store.final_range(self._height + 1, final.node.height - self._height):
            root, first = group.final_blocks.setdefault(block.height, (block.root, node.peer))
            if root != block.root:
                group.world.require(False, ONE_CHAIN, f"{first} and {node.peer} at height {block.height}")
                break
        self._height = final.node.height
        if (voters := node.chain.tree.snapshot(final.root, node.final)) is not None:
            group.majority_holders |= {
                row.miner for row in voters.rows if 2 * row.weight > voters.total_weight
            }

    def imported(self, block: Block, known: KnownBlock) -> None:
        self._node.network.justified.add(known.node.justified)

    def forwardable(self, block: Block) -> None:
        """Only final blocks matter."""


async def check_recovery(group: SimulatedGroup) -> None:
    """Check a group whose machines have just met again. Nobody gives a word or repairs anything."""
    world = group.world
    epoch = group.epoch
    await check_finality(group)
    await world.until(lambda: not _silent(group, epoch), PATIENCE_SECONDS, pause=1)
    for node in group.nodes:
        _check_bond(node)
    silent = _silent(group, epoch)
    world.require(not silent, VOTERS, f"not {silent}, {group}")
    say("all vote", group)
    if leavers := [node for node in group.nodes if node.has_left]:
        is_free = await world.until(lambda: not any(map(_is_asked, leavers)), PATIENCE_SECONDS, pause=1)
        world.require(is_free, FINALITY, f"it still needs a member that has left, {group}")
        for node in leavers:
            await node.stop()
        await check_finality(group)


async def check_finality(group: SimulatedGroup) -> None:
    seconds = await group.finality(PATIENCE_SECONDS // group.epoch_slots)
    group.world.require(seconds is not None, FINALITY, group)
    say("finality has taken", seconds, "s")


def _check_bond(node: Machine) -> None:
    if (record := node.record()) is not None:
        is_whole = record.slashed_epoch is None and (record.bond_wei == node.bond_wei or node.has_left)
        node.network.world.require(is_whole, BONDS, f"{node.peer} has {record.bond_wei} wei")


def _is_asked(node: Machine) -> bool:
    """Return whether a member has weight now, or in the pair of an open tally."""
    head = node.chain.head
    epochs = {epoch for tally in head.state.finality.tallies for epoch in pair_epochs(tally, node.final)}
    snapshots = [node.chain.tree.snapshot(head.root, epoch) for epoch in (*epochs, node.network.epoch)]
    return any(snapshot is None or snapshot.row(node.address) for snapshot in snapshots)


def _silent(group: SimulatedGroup, epoch: int) -> list[str]:
    """Return the members that lack weight, or an included vote for a target after an epoch."""
    chain = group.nodes[0].chain
    signers = set()
    for tally in chain.head.state.finality.tallies:
        if tally.target.epoch > epoch:
            signers.update(chain.tree.voting_set(chain.head.root, tally).miners(tally.bits))
    staying = [node for node in group.nodes if not node.has_left]
    return [node.peer for node in staying if node.address not in signers or not node.weight()]
