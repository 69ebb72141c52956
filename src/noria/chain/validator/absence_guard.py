"""Applies the rules of `noria.consensus.votes.absence` to a running miner (protocol 4.7)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria.chain.blocks.tree import BlockView, KnownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.group.consent import pair_epochs
from noria.chain.validator.owner_word import WORD_COMMAND
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.blocks import Block
from noria.consensus.slots import epoch_of
from noria.consensus.validity import snapshot_of, voting_set_of
from noria.consensus.votes.absence import MinerAbsence
from noria.consensus.votes.finality import Tally
from noria.consensus.votes.messages import SignedVote
from noria.consensus.votes.voting import SigningRecord
from noria.primitives.types import Address

BRANCH_WAIT_EPOCHS: Final = 2
"""Epochs that a chain's only miner waits for other branches if its signing record is new."""
SYNC_WAIT_EPOCHS: Final = 4
"""How long a group's miner waits for the next block from its absence: twice the backoff of a failed sync."""
NO_WITNESSES: Final = (
    "this miner was away and has not heard from most other miners since, so it does not vote: start or"
    " reconnect them, and it resumes by itself; if they stay away, and it was not restored from a backup or"
    f" a snapshot, run {WORD_COMMAND}"
)
RESTORED: Final = (
    "this miner was away and its signing record is new or a copy, so it may have forgotten blocks that it has"
    " finalised with absent machines. It does not vote: start or reconnect them, and it resumes by itself;"
    f" run {WORD_COMMAND} only if they never return, or if nothing was restored: moving the folder, chown,"
    " chmod and hard links also make the record look like a copy"
)


class AbsenceGuard:
    """The guard that keeps a miner from contradicting votes that its record may lack.

    It belongs to the chain's event loop. It holds only votes: blocks make miners each other's witnesses.

    Parameters
    ----------
    chain, miner, protection
        The miner's chain, account and signing record.
    is_synced
        Returns whether the node has the head of every peer.
    """

    def __init__(
        self,
        chain: ConsensusChain,
        miner: Address,
        protection: SlashingProtection,
        is_synced: Callable[[], bool],
    ) -> None:
        self._chain = chain
        self._protection = protection
        self._is_synced = is_synced
        self._absence = MinerAbsence(chain.rules.parameters, miner)
        self._is_started = False
        self._refused_epoch: int | None = None
        self._fetched_slot = 0
        chain.listeners.append(self)

    def start(self) -> None:
        """End the absence before the node's start. From now on, call `absence` in every slot."""
        self._is_started = True
        self.absence()

    def absence(self) -> MinerAbsence:
        """Read the clock, and return the latest absence. A machine can be restored during any ``await``."""
        slot = self._chain.slot if self._is_started else 0
        self._absence.notice(slot, self._protection.first_vote_epoch)
        return self._absence

    def is_in_doubt(self) -> bool:
        """Return whether the key may have voted after the record's last vote."""
        return self.absence().may_hide_votes(self._protection.record)

    def record(self) -> SigningRecord:
        """Return the signing record or, while it may lack votes, a cautious estimate."""
        chain = self._chain
        if not self.is_in_doubt():
            return self._protection.record
        # Deserted branches are left out, or a minority's private justification would silence the miner.
        blocks = chain.selector.view(()).blocks
        return self._absence.cautious_record(self._protection.record, blocks, chain.tree.final)

    async def allows(self, tally: Tally, view: BlockView) -> bool:
        """Return whether the miner may cast a vote that `record` permits."""
        epoch = tally.target.epoch
        if self.is_in_doubt() and not await self._allows_source(tally, view):
            self._refused_epoch = self._refused_epoch or epoch
            return False
        self._refused_epoch = None
        return epoch >= self.absence().first_epoch

    async def _allows_source(self, tally: Tally, view: BlockView) -> bool:
        chain = self._chain
        absence = self._absence
        if absence.allows_source(tally.source.epoch):
            return True
        if chain.rules.is_group and self._is_catching_up():
            return False
        if self._is_restored and not await self._rules_out_forgotten_finality(tally, view):
            return False
        voting_set = await chain.importer.thread(voting_set_of, view, tally)
        if absence.allows_source(tally.source.epoch, *voting_set.snapshots):
            return True
        if any(map(absence.weight_of_others, voting_set.snapshots)):
            return False
        # A miner that stays cut off becomes the only voter of its own branch, but not of the final epoch.
        final_set = await chain.importer.thread(snapshot_of, view, chain.tree.final.epoch)
        if absence.weight_of_others(final_set):
            # A pair can be older than the final epoch. The miners that have joined since are then witnesses.
            asks_pair = tally.pair is not None and tally.voting_epoch == tally.pair.front
            # In a group, those that have left since keep voting too.
            return (asks_pair or chain.rules.is_group) and absence.allows_source(
                tally.source.epoch, final_set
            )
        protection = self._protection
        if protection.is_new and tally.target.epoch < protection.first_vote_epoch + BRANCH_WAIT_EPOCHS:
            return False
        return self._is_synced()

    @property
    def _is_restored(self) -> bool:
        return self._chain.rules.is_group and self._protection.is_new

    async def _rules_out_forgotten_finality(self, tally: Tally, view: BlockView) -> bool:
        """Return whether witnesses would know if the miner had finalised another branch from this source.

        Such a branch needed a majority of the source's pair, whether or not that has expired here.
        """
        for epoch in pair_epochs(tally, view.block.finality.finalised.epoch):
            snapshot = await self._chain.importer.thread(view.snapshot, epoch)
            if snapshot is None or not self._absence.rules_out_majority(tally.source.epoch, snapshot):
                return False
        return True

    def _is_catching_up(self) -> bool:
        """Members that wake together are each other's witnesses, but a peer may have a better branch.

        Any stranger can claim a branch, so the wait lasts only while its blocks arrive.
        """
        if self._is_synced():
            return False
        chain = self._chain
        # The wait begins with an absence's first claim, because the link may return long after the miner.
        if self._fetched_slot < self._absence.last_slot:
            self._fetched_slot = chain.slot
        return chain.slot - self._fetched_slot < SYNC_WAIT_EPOCHS * chain.rules.parameters.epoch_slots

    def problem(self) -> str | None:
        """Explain the wait for witnesses once it has cost a vote. A shorter wait follows every halt."""
        if self._refused_epoch is None or self._absence.is_vouched_for:
            return None
        # The advice to vouch for the miner would be wrong while the others' blocks are on their way.
        if self._chain.rules.is_group and self._is_catching_up():
            return None
        epoch = epoch_of(self._chain.rules.parameters, self._chain.slot)
        if epoch <= self._refused_epoch:
            return None
        return RESTORED if self._is_restored else NO_WITNESSES

    # ------------------------------------------------------------ listeners

    def hear(self, vote: SignedVote) -> None:
        """Count the signer of a verified vote as a witness."""
        if self._is_started and self.is_in_doubt():
            self._absence.hear(vote.miner, vote.vote.target.epoch, vote.vote.source.epoch)

    def imported(self, block: Block, known: KnownBlock) -> None:
        """Count a block's proposer as a witness."""
        if self.is_in_doubt():
            epoch = epoch_of(self._chain.rules.parameters, known.node.slot)
            self._absence.hear(known.proposer, epoch, known.node.justified.epoch)
            if known.node.slot <= self._absence.last_slot:
                self._fetched_slot = self._chain.slot

    def forwardable(self, block: Block) -> None:
        """Do nothing: only imported blocks count."""

    def finalised(self, final: KnownBlock) -> None:
        """Start afresh, so that a miner that never votes neither collects witnesses nor stays reported."""
        self._absence.forget_witnesses()
        self._refused_epoch = None
