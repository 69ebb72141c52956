"""A bounded pool of verified votes that await inclusion in a block (protocol 4.7)."""

from __future__ import annotations

from collections.abc import Callable
from fractions import Fraction
from typing import Final

from noria.consensus.finality import FinalityState
from noria.consensus.signatures import SignatureScheme
from noria.consensus.votes import (
    AGGREGATES_MAX,
    AggregatedVote,
    SignedVote,
    Vote,
    aggregate_votes,
)
from noria.consensus.weight import Snapshot
from noria.primitives.types import Address

VOTES_MAX: Final = 64
"""Maximum number of (source, target) pairs. A voter can name any pair; a chain counts one per target epoch.
"""


class VotePool:
    """Verified votes, grouped by source and target."""

    def __init__(self) -> None:
        self._votes: dict[Vote, dict[Address, SignedVote]] = {}
        self._counting: set[Vote] = set()
        self._shares: dict[Vote, Fraction] = {}

    def __len__(self) -> int:
        """Return the number of votes."""
        return sum(map(len, self._votes.values()))

    def has(self, vote: SignedVote) -> bool:
        """Return whether the pool contains a vote."""
        return vote.miner in self._votes.get(vote.vote, ())

    def add(self, vote: SignedVote, *, counts: bool, share: Fraction = Fraction(0)) -> None:
        """Add a verified vote.

        A full pool evicts one group of votes. It prefers to keep groups that count, then groups with more
        voters, then newer groups, which may still gain voters.

        Parameters
        ----------
        vote
            A vote whose signature the caller has verified.
        counts
            Whether the canonical chain counts this source and target.
        share
            The voter's share of the canonical chain's voting set.
        """
        if not self.has(vote):
            self._shares[vote.vote] = self._shares.get(vote.vote, 0) + share
        self._votes.setdefault(vote.vote, {})[vote.miner] = vote
        if counts:
            self._counting.add(vote.vote)
        while len(self._votes) > VOTES_MAX:
            self._forget(min(self._votes, key=lambda it: (it in self._counting, len(self._votes[it]))))

    def protect(self, vote: Vote) -> None:
        """Keep a vote like one that counts, because miners may cast it before their heads change."""
        self._counting.add(vote)

    def justifies(self, vote: Vote) -> bool:
        """Return whether the pool holds this vote from more than two thirds of the weight."""
        return 3 * self._shares.get(vote, 0) > 2

    def prune(self, first_epoch: int) -> None:
        """Remove the votes for targets before an epoch."""
        for vote in [vote for vote in self._votes if vote.target.epoch < first_epoch]:
            self._forget(vote)

    def _forget(self, vote: Vote) -> None:
        del self._votes[vote], self._shares[vote]
        self._counting.discard(vote)

    def select(
        self,
        scheme: SignatureScheme,
        finality: FinalityState,
        snapshot: Callable[[int], Snapshot],
        may_vote: Callable[[Address], bool],
    ) -> tuple[AggregatedVote, ...]:
        """Return the aggregated votes for a new block.

        Parameters
        ----------
        scheme
            Aggregates the voters' signatures.
        finality
            The finality state at the start of the block, after entering its epoch.
        snapshot
            Returns an epoch's snapshot on the block's chain.
        may_vote
            Returns whether a miner is out of jail in the state after the parent.
        """
        chosen: list[AggregatedVote] = []
        for tally in finality.tallies:
            voting_set = snapshot(tally.voting_epoch)
            new = []
            # Copy the items: the event loop may add votes while this thread iterates.
            for miner, vote in list(self._votes.get(tally.vote, {}).items()):
                position = voting_set.position(miner)
                if position is not None and not tally.bits >> position & 1 and may_vote(miner):
                    new.append(vote)
            if new:
                chosen += aggregate_votes(scheme, voting_set, new)
        return tuple(chosen[-AGGREGATES_MAX:])
