"""Applies the rules of fork choice to a node's blocks, votes and verdicts (protocol 4.5, 4.7).

The rules apply in this order:

1. The branches that the majority has deserted are left out, also for finality.
2. Flagged blocks and their descendants are unviable, unless they are pardoned.
3. `noria.consensus.fork_choice.choose_head` chooses among the rest.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection

import structlog

from noria.chain.blocks.tree import BlockTree, KnownBlock
from noria.consensus.fork_choice import Blocks, choose_head, descendants, pardoned, pardoned_in_stall
from noria.consensus.majority import deserted, has_majority, may_be_deserted
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.validity import ChainRules
from noria.consensus.vote_leader import ForkChoiceView
from noria.consensus.votes import Checkpoint
from noria.consensus.weight import Snapshot
from noria.primitives.types import Hash32

_log = structlog.get_logger(__name__)


class HeadSelector:
    """Chooses the head. Belongs to the chain's event loop; the coroutines need the chain's lock.

    Parameters
    ----------
    rules, tree
        The chain's rules and its known blocks.
    thread
        Calls a function off the event loop.

    Attributes
    ----------
    voted
        Targets for which the node's pool holds more than two thirds of the votes.
    pardoned
        The flagged blocks that the latest choice of the head has treated as viable.
    """

    def __init__(
        self,
        rules: ChainRules,
        tree: BlockTree,
        thread: Callable[[Callable[[], frozenset[Hash32]]], Awaitable[frozenset[Hash32]]],
    ) -> None:
        self._rules = rules
        self._parameters = rules.parameters
        self._tree = tree
        self._thread = thread
        self.voted: set[Checkpoint] = set()
        self.pardoned: frozenset[Hash32] = frozenset()
        self._deserted: frozenset[Hash32] = frozenset()
        self._deserted_for: tuple[Checkpoint, Hash32] | None = None
        self._majorities: dict[Hash32, int] = {}
        self._majorities_since: Checkpoint | None = None

    async def attended(self) -> Blocks:
        """Return the known blocks, except for those that the majority has deserted."""
        blocks = self._tree.nodes
        epoch = epoch_of(self._parameters, max(node.slot for node in blocks.values()))
        if not may_be_deserted(self._parameters, self._tree.final, epoch):
            self._deserted = frozenset()
            self._deserted_for = None
            self._majorities = {}
            self._majorities_since = None
            return blocks
        # A miner asks twice in every slot, and a stall can leave tens of thousands of blocks in the tree.
        state = self._tree.final, next(reversed(blocks))
        if state != self._deserted_for:
            found = await self._thread(lambda: self._find_deserted(epoch))
            for root in found - self._deserted:
                if blocks[root].finalised.epoch > self._tree.final.epoch:
                    _log.warning("minority_finality_ignored", block=root.hex(), slot=blocks[root].slot)
                    break
            self._deserted = found
            self._deserted_for = state
        if not self._deserted:
            return blocks
        return {root: node for root, node in blocks.items() if root not in self._deserted}

    def view(self, flagged: Collection[Hash32]) -> ForkChoiceView:
        """Return a copy of what fork choice now sees, with the desertions and pardons of its latest run."""
        blocks = {root: node for root, node in self._tree.nodes.items() if root not in self._deserted}
        return ForkChoiceView(blocks, frozenset(flagged) - self.pardoned, frozenset(self.voted))

    async def choose(
        self, epoch: int, flagged: Collection[Hash32], before_slot: int | None = None
    ) -> KnownBlock:
        """Return the head.

        Parameters
        ----------
        epoch
            The current epoch.
        flagged
            Blocks that are held, suspect or refuted.
        before_slot
            If given, blocks of this slot and later ones are left out.
        """
        blocks = await self.attended()
        final = self._tree.final
        if before_slot is not None:
            blocks = {root: node for root, node in blocks.items() if node.slot < before_slot}
        # A block can include the votes of its own epoch and of the previous one.
        self.voted = {target for target in self.voted if target.epoch >= epoch - 1}
        pardons = self._pardons(blocks, epoch, set(flagged))
        if before_slot is None:
            for root in sorted(pardons - self.pardoned):
                _log.warning(
                    "block_pardoned",
                    block=root.hex(),
                    reason="its certificate may be false, but finality might not return without it",
                )
            self.pardoned = pardons
        head = self._tree.get(choose_head(blocks, final, epoch, set(flagged) - pardons, voted=self.voted))
        assert head is not None
        return head

    def _pardons(self, blocks: Blocks, epoch: int, flagged: set[Hash32]) -> frozenset[Hash32]:
        in_stall: frozenset[Hash32] = frozenset()
        # Before the fork, nodes of release 0.4.0 may take part. They would finalise another chain.
        if self._rules.has_defences(first_slot(self._parameters, epoch)):
            in_stall = pardoned_in_stall(self._parameters, blocks, flagged)
        return in_stall | pardoned(blocks, self._tree.final, epoch, flagged - in_stall, self.voted)

    def _find_deserted(self, epoch: int) -> frozenset[Hash32]:
        """Count the votes of the blocks that are new since the last call. Reads contracts."""
        tree = self._tree
        final = tree.final
        trusted = tree.snapshot(final.root, final.epoch)
        if trusted is None:
            return frozenset()
        if self._majorities_since != final:
            self._majorities = {final.root: final.epoch}
            self._majorities_since = final
        for node in descendants(tree.nodes, final.root):
            if node.root not in self._majorities:
                self._majorities[node.root] = self._last_majority(node.root, node.parent_root, trusted)
        return deserted(self._parameters, tree.nodes, final, epoch, self._majorities)

    def _last_majority(self, root: Hash32, parent_root: Hash32, trusted: Snapshot) -> int:
        known = self._tree.get(root)
        parent = self._tree.get(parent_root)
        assert known is not None
        assert parent is not None
        last = self._majorities[parent_root]
        for tally in known.state.finality.tallies:
            if tally.target.epoch > last and tally.bits and tally not in parent.state.finality.tallies:
                voting_set = self._tree.snapshot(root, tally.voting_epoch)
                if voting_set is not None and has_majority(tally, voting_set, trusted):
                    last = tally.target.epoch
        return last
