"""Fork choice: the head depends on known blocks and votes, not on their order (protocol 4.5, 4.7)."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.votes.messages import Checkpoint
from noria.primitives.errors import Error
from noria.primitives.types import ZERO_HASH, Hash32

KNOWN_EPOCHS: Final = 2
"""Epochs after which a chain that lacks a known justified checkpoint is abandoned (protocol 4.7)."""
LONG_STALL_EPOCHS: Final = 16
"""A chain that has had no finality for so many epochs is pardoned (protocol 4.5).

Vote leaders end most other stalls sooner. On the preset networks, at least 48 epochs then remain before an
honest miner can become inactive.
"""


class UnknownAncestor(Error, LookupError):
    """The requested ancestor is not among the known blocks."""


@dataclass(frozen=True, slots=True)
class BlockNode:
    """The fields of a valid block that fork choice needs.

    Parameters
    ----------
    root, parent_root, slot
        The block's root, and its parent and slot from the header.
    height
        Number of blocks since genesis.
    tie
        `noria.consensus.lottery.tie_break` of the block's lottery proof.
    justified, finalised
        The highest justified and the highest final checkpoint in the state after the block.
    """

    root: Hash32
    parent_root: Hash32
    slot: int
    height: int
    tie: Hash32
    justified: Checkpoint
    finalised: Checkpoint


Blocks = Mapping[Hash32, BlockNode]
"""Valid blocks by root: the final block and its known descendants."""


def genesis_node(genesis_root: Hash32) -> BlockNode:
    """Return genesis, the block of height 0 (protocol 4.7)."""
    checkpoint = Checkpoint(0, genesis_root)
    return BlockNode(genesis_root, ZERO_HASH, 0, 0, ZERO_HASH, checkpoint, checkpoint)


def ancestors(blocks: Blocks, root: Hash32) -> Iterator[BlockNode]:
    """Yield a block and then its known ancestors, newest first (protocol 4.7)."""
    node = blocks.get(root)
    while node is not None:
        yield node
        parent = blocks.get(node.parent_root)
        # Requiring a lower height ends the walk even if the mapping contains a cycle.
        node = parent if parent is not None and parent.height < node.height else None


def descends(blocks: Blocks, root: Hash32, ancestor: Hash32) -> bool:
    """Return whether a block is `ancestor` or its descendant; False if either is unknown (protocol 4.7)."""
    goal = blocks.get(ancestor)
    if goal is None:
        return False
    return any(
        node is goal for node in takewhile(lambda node: node.height >= goal.height, ancestors(blocks, root))
    )


def descendants(blocks: Blocks, root: Hash32) -> Iterator[BlockNode]:
    """Yield a block's known descendants, each after its parent (protocol 4.7)."""
    found = {root}
    for node in sorted(blocks.values(), key=lambda node: node.height):
        if node.parent_root in found and blocks[node.parent_root].height < node.height:
            found.add(node.root)
            yield node


def with_ancestors(blocks: Blocks, roots: Iterable[Hash32]) -> set[Hash32]:
    """Return some blocks and all their known ancestors, visiting each once (protocol 4.7)."""
    found: set[Hash32] = set()
    for root in roots:
        while root not in found and (node := blocks.get(root)) is not None:
            found.add(root)
            root = node.parent_root
    return found


def checkpoint(parameters: ChainParameters, blocks: Blocks, head: Hash32, epoch: int) -> Checkpoint:
    """Return an epoch's checkpoint on the chain that ends in a block (protocol 4.7).

    Raises
    ------
    UnknownAncestor
        If that block is older than all known blocks.
    """
    # No block is older than genesis, which is the checkpoint of epoch 0.
    boundary = max(first_slot(parameters, epoch), 1)
    for node in ancestors(blocks, head):
        if node.slot < boundary:
            return Checkpoint(epoch, node.root)
    raise UnknownAncestor(f"the checkpoint of epoch {epoch} below 0x{head.hex()} is not known")


def final_checkpoint(blocks: Blocks, current: Checkpoint) -> Checkpoint:
    """Return the highest known final checkpoint that descends from `current` (protocol 4.5, 4.7).

    Refuted blocks count here, because finality makes them viable again. A conflicting final checkpoint
    requires a faulty third of the weight and never replaces `current`.
    """
    best = current
    for node in blocks.values():
        found = node.finalised
        if (found.epoch, best.root) > (best.epoch, found.root) and descends(blocks, found.root, current.root):
            best = found
    return best


def unviable(
    blocks: Blocks, final: Checkpoint, refuted: Collection[Hash32], pending: Collection[Hash32] = ()
) -> frozenset[Hash32]:
    """Return the blocks that can be neither head nor vote target (protocol 4.5, 6).

    Parameters
    ----------
    blocks
        All known valid blocks.
    final
        The node's final checkpoint.
    refuted
        Blocks with a refuted certificate. Those at or below the final checkpoint stay valid for ever.
    pending
        Blocks that still wait for a local result, such as a verdict.
    """
    if not refuted and not pending:
        return frozenset()
    finalised = {node.root for node in ancestors(blocks, final.root)}
    found: set[Hash32] = set()
    for node in sorted(blocks.values(), key=lambda node: node.height):
        bad = node.root in refuted or node.root in pending or node.parent_root in found
        if bad and node.root not in finalised:
            found.add(node.root)
    return frozenset(found)


def highest_justified(
    blocks: Blocks, final: Checkpoint, excluded: Collection[Hash32], voted: Collection[Checkpoint] = ()
) -> Checkpoint:
    """Return the highest justified checkpoint that a viable block reports (protocol 4.7).

    Parameters
    ----------
    final
        The node's final checkpoint. The result is this checkpoint or a descendant.
    excluded
        Unviable blocks. Justifications that only they report do not count.
    voted
        Targets for which the node holds more than two thirds of the votes, while a block can still include
        these. A viable one counts as justified. Otherwise a longer branch that appears just after the vote
        would draw all nodes away, and its maker could draw them back later by including the honest votes.
    """
    reported = [node.justified for node in blocks.values() if node.root not in excluded]
    reported += [target for target in voted if target.root not in excluded]
    best = final
    for found in reported:
        if (found.epoch, best.root) > (best.epoch, found.root) and descends(blocks, found.root, final.root):
            best = found
    return best


def pardoned(
    blocks: Blocks,
    final: Checkpoint,
    epoch: int,
    flagged: Collection[Hash32],
    voted: Collection[Checkpoint] = (),
) -> frozenset[Hash32]:
    """Return the flagged blocks that stay viable, because miners could not vote otherwise (protocol 4.5).

    A miner may have voted from a checkpoint before it learnt that the justifying block has a false ancestor.
    It can never vote from an older one again. If no viable chain has caught up with that justification after
    `KNOWN_EPOCHS`, nodes return to the blocks that report the highest one with the fewest flagged ancestors.

    That may be a newer justification. If nodes returned to the old one, two flagged chains could take turns
    for ever: each would be justified again while the other's justification comes of age.

    Parameters
    ----------
    blocks, final
        See `unviable`.
    epoch
        The current epoch.
    flagged
        Blocks that are held, suspect or refuted.
    voted
        See `highest_justified`.

    Examples
    --------
    Only a2 reports that a1 is justified in epoch 1, and a1 is refuted.

    >>> start, justified = Checkpoint(0, b"g"), Checkpoint(1, b"a1")
    >>> nodes = [
    ...     genesis_node(b"g"),
    ...     BlockNode(b"a1", b"g", 15, 1, ZERO_HASH, start, start),
    ...     BlockNode(b"a2", b"a1", 21, 2, ZERO_HASH, justified, start),
    ... ]
    >>> blocks = {node.root: node for node in nodes}
    >>> [set(pardoned(blocks, start, epoch, {b"a1"})) for epoch in (2, 3)]
    [set(), {b'a1'}]
    """
    excluded = unviable(blocks, final, flagged)
    if not excluded:
        return frozenset()
    counts = {final.root: 0}
    for node in descendants(blocks, final.root):
        counts[node.root] = counts[node.parent_root] + (node.root in flagged)
    viable = counts.keys() - excluded
    # The final epoch itself does not count: a chain that has not justified it cannot offer it as a source.
    justified = [blocks[root].justified.epoch for root in viable]
    viable_epoch = max(justified + [target.epoch for target in voted if target.root in viable])
    reporters = [blocks[root] for root in counts if blocks[root].justified.epoch > viable_epoch]
    if all(node.justified.epoch + KNOWN_EPOCHS > epoch for node in reporters):
        return frozenset()
    ranks = {node.root: (-node.justified.epoch, counts[node.root]) for node in reporters}
    best = min(ranks.values())
    # Keep all equals, and let height decide. If one were chosen, a late equal could move the pardon.
    kept = with_ancestors(blocks, (root for root, rank in ranks.items() if rank == best))
    return frozenset(root for root in kept & excluded if root in flagged)


def pardoned_in_stall(
    parameters: ChainParameters, blocks: Blocks, flagged: Collection[Hash32]
) -> frozenset[Hash32]:
    """Return the flagged blocks that stay viable because their chain is in a long stall (protocol 4.5).

    A cartel chooses how long its units run, so it can time a mismatch or the end of a hold into every vote,
    where it splits the miners. No deadline would help, because nodes check at different speeds. A block that
    is made in a long stall is therefore pardoned, with all its ancestors. That depends neither on the clock
    nor on the node's final checkpoint, so the end of the stall does not revert the chain that has ended it.

    Parameters
    ----------
    blocks, flagged
        See `pardoned`.
    """
    if not flagged:
        return frozenset()
    stalled = (node.root for node in blocks.values() if was_made_in_stall(parameters, blocks, node))
    return frozenset(with_ancestors(blocks, stalled).intersection(flagged))


def was_made_in_stall(parameters: ChainParameters, blocks: Blocks, node: BlockNode) -> bool:
    """Return whether a block's chain was in a long stall when the block was made (protocol 4.5)."""
    # The parent's state counts, because the block itself may end the stall.
    parent = blocks.get(node.parent_root, node)
    return epoch_of(parameters, node.slot) - parent.finalised.epoch >= LONG_STALL_EPOCHS


def choose_head(
    blocks: Blocks,
    final: Checkpoint,
    epoch: int,
    refuted: Collection[Hash32] = (),
    pending: Collection[Hash32] = (),
    voted: Collection[Checkpoint] = (),
) -> Hash32:
    """Return the root of the head block (protocol 4.5, 4.7).

    Start at the highest justified checkpoint and consider only viable blocks. At each fork:

    1. Prefer the branch with the higher justified epoch. For this comparison, cap each epoch at the highest
       known justified epoch that is at least `KNOWN_EPOCHS` old.
    2. Then prefer the branch with the greater height.
    3. Then prefer the branch whose first block has the lower tie-break, and then the lower root.

    Rule 1 keeps finality going. A miner that has voted from a checkpoint cannot vote from an older one. It
    therefore cannot vote on a branch that lacks this justification. The cap delays the switch. Without it,
    the first block with new votes would revert every longer branch that is about to include them.

    Parameters
    ----------
    blocks, final, refuted, pending
        See `unviable`. Leave out the blocks that are `pardoned`.
    epoch
        The current epoch.
    voted
        See `highest_justified`.

    Raises
    ------
    UnknownAncestor
        If the final block is not in `blocks`.

    Examples
    --------
    Branch ``a1 - a2 - a3`` is longer than ``a1 - b2``, but only b2 has the votes that justify a1 in epoch 1.

    >>> start, justified = Checkpoint(0, b"g"), Checkpoint(1, b"a1")
    >>> nodes = [
    ...     genesis_node(b"g"),
    ...     BlockNode(b"a1", b"g", 15, 1, ZERO_HASH, start, start),
    ...     BlockNode(b"a2", b"a1", 16, 2, ZERO_HASH, start, start),
    ...     BlockNode(b"a3", b"a2", 17, 3, ZERO_HASH, start, start),
    ...     BlockNode(b"b2", b"a1", 21, 2, ZERO_HASH, justified, start),
    ... ]
    >>> blocks = {node.root: node for node in nodes}
    >>> choose_head(blocks, start, epoch=2)  # The justification is recent, so height decides.
    b'a3'
    >>> choose_head(blocks, start, epoch=3)  # It is two epochs old, and a3 still lacks it.
    b'b2'
    """
    if final.root not in blocks:
        raise UnknownAncestor(
            f"the final block 0x{final.root.hex()} is not among the {len(blocks)} known ones"
        )
    excluded = unviable(blocks, final, refuted, pending)
    children: dict[Hash32, list[BlockNode]] = {final.root: []}
    above = [blocks[final.root]]
    # Justifications also bind voters if they are unviable, or lie beside the highest justified checkpoint.
    binding = {blocks[final.root].justified.epoch}
    for node in descendants(blocks, final.root):
        binding.add(node.justified.epoch)
        if node.root not in excluded:
            children[node.parent_root].append(node)
            children[node.root] = []
            above.append(node)
    newest = max((known for known in binding if known + KNOWN_EPOCHS <= epoch), default=0)
    reach: dict[Hash32, tuple[int, int]] = {}
    for node in reversed(above):
        most = min(node.justified.epoch, newest), node.height
        for child in children[node.root]:
            most = max(most, reach[child.root])
        reach[node.root] = most
    head = highest_justified(blocks, final, excluded, voted).root
    while candidates := children.get(head):
        if len(candidates) == 1:
            head = candidates[0].root
            continue
        most = max(reach[node.root] for node in candidates)
        tied = [node for node in candidates if reach[node.root] == most]
        head = min(tied, key=lambda node: (node.tie, node.root)).root
    return head


def branches(blocks: Blocks, one: BlockNode, other: BlockNode) -> tuple[list[BlockNode], list[BlockNode]]:
    """Return the blocks of two chains above their common ancestor, newest first (protocol 4.7).

    The walk ends there, so its cost does not depend on the distance to the final block. Both blocks must
    descend from the final one.
    """
    ones: list[BlockNode] = []
    others: list[BlockNode] = []
    while one.root != other.root:
        if one.height >= other.height:
            ones.append(one)
            one = blocks[one.parent_root]
        else:
            others.append(other)
            other = blocks[other.parent_root]
    return ones, others


def head_after(
    blocks: Blocks, head: BlockNode, new: BlockNode, start_height: int, avoided: Container[Hash32]
) -> BlockNode | None:
    """Return the result of `choose_head` after one more block, or None if only that function can tell (4.7).

    The rules of `choose_head` rank the viable chains through the highest justified checkpoint, and `head`
    ends the best one so far. A block with its parent's checkpoints changes neither that checkpoint nor the
    rank of another chain, so it only has to be compared with `head`.

    Parameters
    ----------
    blocks, head
        The known blocks, and the head without `new`.
    new
        A block without children, which has its parent's justified checkpoint and is no voted target.
    start_height
        The height of the highest justified checkpoint's block.
    avoided
        The flagged blocks that are not pardoned.
    """
    if new.height < head.height:
        # Its parent has not won by its justification, or it would be the head.
        return head
    if new.justified.epoch != head.justified.epoch:
        return None
    gained, lost = branches(blocks, new, head)
    if head.height - len(lost) < start_height or any(node.root in avoided for node in gained):
        return head
    if new.height > head.height:
        return new
    return new if (gained[-1].tie, gained[-1].root) < (lost[-1].tie, lost[-1].root) else head


def snapshot_block(parameters: ChainParameters, blocks: Blocks, head: Hash32, epoch: int) -> Hash32:
    """Return the block on `head`'s chain whose state gives an epoch's snapshot (protocol 4.3).

    This is the last block before epoch ``epoch - 1``. Epochs 0 and 1 use genesis.

    Raises
    ------
    UnknownAncestor
        If that block is older than all known blocks.
    """
    return checkpoint(parameters, blocks, head, max(epoch - 1, 0)).root
