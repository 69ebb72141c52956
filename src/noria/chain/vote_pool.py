"""A bounded pool of verified votes that await inclusion in a block (protocol 4.7)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Final

from noria.consensus.signatures import SignatureScheme
from noria.consensus.votes.finality import FinalityState, Tally
from noria.consensus.votes.messages import (
    AGGREGATES_MAX,
    AggregatedVote,
    SignedVote,
    Vote,
    aggregate_votes,
)
from noria.consensus.votes.voting_sets import VotingSet
from noria.primitives.types import Address

VOTES_MAX: Final = 64
"""Maximum number of (source, target) pairs. A voter can name any pair; a chain counts one per target epoch.
"""


@dataclass(slots=True)
class _WeighedVotes:
    """The weight of a group's first `count` voters in each snapshot of a voting set."""

    voting_set: VotingSet
    weights: list[int]
    count: int = 0


class VotePool:
    """Verified votes, grouped by source and target."""

    def __init__(self) -> None:
        self._votes: dict[Vote, dict[Address, SignedVote]] = {}
        self._counting: set[Vote] = set()
        self._weighed: dict[Vote, _WeighedVotes] = {}

    def __len__(self) -> int:
        """Return the number of votes."""
        return sum(map(len, self._votes.values()))

    def has(self, vote: SignedVote) -> bool:
        """Return whether the pool contains a vote."""
        return vote.miner in self._votes.get(vote.vote, ())

    def signers(self, vote: Vote) -> set[Address]:
        """Return the miners that have cast a vote. Any thread may call this."""
        return set(self._votes.get(vote, ()))

    def voters_since(self, epoch: int) -> set[Address]:
        """Return the miners with any vote for an epoch or a later one. Any thread may call this."""
        recent = [vote for vote in list(self._votes) if vote.target.epoch >= epoch]
        return {miner for vote in recent for miner in self.signers(vote)}

    def add(self, vote: SignedVote, *, counts: bool) -> None:
        """Add a verified vote.

        A full pool evicts one group of votes. It prefers to keep groups that count, then groups with more
        voters, then newer groups, which may still gain voters.

        Parameters
        ----------
        vote
            A vote whose signature the caller has verified.
        counts
            Whether the canonical chain counts this source and target.
        """
        self._votes.setdefault(vote.vote, {})[vote.miner] = vote
        if counts:
            self._counting.add(vote.vote)
        while len(self._votes) > VOTES_MAX:
            self._forget(min(self._votes, key=lambda it: (it in self._counting, len(self._votes[it]))))

    def protect(self, vote: Vote) -> None:
        """Keep a vote like one that counts, because miners may cast it before their heads change."""
        self._counting.add(vote)

    def justifies(self, vote: Vote, voting_set: VotingSet) -> bool:
        """Return whether the pool holds this vote from a quorum of a voting set."""
        signers = self._votes.get(vote)
        if signers is None:
            return False
        weighed = self._weighed.get(vote)
        if weighed is None or weighed.voting_set is not voting_set:
            weighed = self._weighed[vote] = _WeighedVotes(voting_set, voting_set.weights(()))
        # Weighing all signers after each vote would take quadratic time.
        new = list(islice(reversed(signers), len(signers) - weighed.count))
        for index, weight in enumerate(voting_set.weights(new)):
            weighed.weights[index] += weight
        weighed.count = len(signers)
        return voting_set.is_quorum(weighed.weights)

    def prune(self, first_epoch: int) -> None:
        """Remove the votes for targets before an epoch."""
        for vote in [vote for vote in self._votes if vote.target.epoch < first_epoch]:
            self._forget(vote)

    def _forget(self, vote: Vote) -> None:
        del self._votes[vote]
        self._weighed.pop(vote, None)
        self._counting.discard(vote)

    def select(
        self,
        scheme: SignatureScheme,
        finality: FinalityState,
        voting_set_of: Callable[[Tally], VotingSet],
        may_vote: Callable[[Address], bool],
    ) -> tuple[AggregatedVote, ...]:
        """Return the aggregated votes for a new block.

        Parameters
        ----------
        scheme
            Aggregates the voters' signatures.
        finality
            The finality state at the start of the block, after entering its epoch.
        voting_set_of
            Returns a tally's voters on the block's chain.
        may_vote
            Returns whether a miner is out of jail in the state after the parent.
        """
        chosen: list[AggregatedVote] = []
        for tally in finality.tallies:
            voting_set = voting_set_of(tally)
            new = []
            # Copy the items: the event loop may add votes while this thread iterates.
            for miner, vote in list(self._votes.get(tally.vote, {}).items()):
                position = voting_set.position(miner)
                if position is not None and not tally.bits >> position & 1 and may_vote(miner):
                    new.append(vote)
            if new:
                chosen += aggregate_votes(scheme, voting_set, new)
        return tuple(chosen[-AGGREGATES_MAX:])
