"""A miner's wait for the vote leader, in one epoch of a stall (protocol 4.7)."""

from __future__ import annotations

from collections import deque

from noria.chain.blocks.tree import KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.lottery import eta_for
from noria.consensus.slots import vote_slot
from noria.consensus.validity import finality_in
from noria.consensus.votes.messages import SignedVote, Vote
from noria.consensus.votes.vote_leader import (
    FREEZE_SLOTS,
    STALLED_EPOCHS,
    ForkChoiceView,
    leader_deadline,
    may_follow,
    vote_leader,
)
from noria.primitives.types import Address


async def find_leader(chain: ConsensusChain, epoch: int) -> Address | None:
    """Return an epoch's vote leader, or `None` if finality is not stalled."""
    final = chain.tree.final
    known = chain.tree.get(final.root)
    if known is None or epoch - final.epoch < STALLED_EPOCHS:
        return None
    snapshot = await chain.importer.thread(chain.tree.snapshot, final.root, final.epoch)
    if snapshot is None or not snapshot.total_weight:
        return None
    return vote_leader(snapshot, eta_for(known.state.randomness, final.epoch), epoch)


class LeaderRound:
    """Keeps the leader's vote, and the node's view from just before it. Belongs to the chain's event loop.

    The view moves on until the vote arrives. If it were frozen at a fixed slot, a faulty leader could vote
    late, and set its newest blocks against an honest chain that has stopped growing.
    """

    def __init__(self, chain: ConsensusChain, epoch: int, leader: Address) -> None:
        self._chain = chain
        self.epoch = epoch
        self.leader = leader
        self._vote: Vote | None = None
        self._first_slot = vote_slot(chain.rules.parameters, epoch)
        self._heard_slot = self._viewed_slot = self._refused_slot = 0
        self._views: deque[ForkChoiceView] = deque(maxlen=FREEZE_SLOTS + 1)

    def hear(self, vote: SignedVote) -> bool:
        """Keep a verified vote if it is the leader's first of this epoch, and return whether it is."""
        if self._vote is not None or (vote.miner, vote.vote.target.epoch) != (self.leader, self.epoch):
            return False
        self._vote = vote.vote
        self._heard_slot = max(self._chain.slot, self._first_slot)
        return True

    async def block_to_vote_on(self, slot: int, lowest_source: int) -> KnownBlock | None:
        """Return the leader's target or the head, or `None` to wait. Call it in every slot.

        Parameters
        ----------
        slot
            The current slot.
        lowest_source
            The lowest source epoch that the miner may sign.
        """
        chain = self._chain
        parameters = chain.rules.parameters
        if slot < self._first_slot - FREEZE_SLOTS:
            return None
        # During an import, the tree holds blocks that the checker has not seen yet.
        async with chain.lock:
            now = chain.selector.view(chain.flagged)
        is_frozen = self._vote is not None and slot > self._heard_slot
        if not self._views or (slot > self._viewed_slot and not is_frozen):
            self._views.append(now)
            self._viewed_slot = slot
        vote = self._vote
        if vote is not None and vote.source.epoch >= lowest_source:
            if self._vote_on(chain.head) == vote:
                return chain.head
            if await self._may_follow(vote, slot, now):
                target = chain.tree.get(vote.target.root)
                if target is not None and self._vote_on(target) == vote:
                    return target
        return chain.head if slot >= leader_deadline(parameters, self.epoch) else None

    async def _may_follow(self, vote: Vote, slot: int, now: ForkChoiceView) -> bool:
        """Judge the leader's vote. After a long stall that is slow, so a refusal holds for its slot."""
        if slot == self._refused_slot:
            return False
        chain = self._chain
        about = (chain.rules.parameters, chain.tree.final, vote.target, self._heard_slot)
        if await chain.importer.thread(may_follow, *about, self._views[0], now):
            return True
        self._refused_slot = slot
        return False

    def _vote_on(self, block: KnownBlock) -> Vote | None:
        tallies = finality_in(self._chain.rules, block.state, self.epoch).tallies
        return tallies[-1].vote if tallies else None
