"""What a miner may sign after an absence (protocol 4.7, invariant 6).

A signing record cannot tell that it comes from a backup, nor a process that its machine was restored from a
snapshot. After a start or a gap in its slots, the key may thus have signed messages that the record lacks.

1. The miner skips every block and vote that was already due, so it signs none of them twice.
2. Its next vote surrounds a forgotten one only if that had a higher source. None is above `latest_source`.
3. An older source needs *witnesses* with more than half of the other miners' weight. Each has signed a later
   block or vote that shows no higher justified checkpoint.

Half is the right share for a miner with up to a third of the weight. Its witnesses then hold more than a
third, so one of them took part in every justification. And if they are away, its vote could justify nothing.
A forgotten justification may share just one snapshot with the voting set, so each snapshot needs witnesses.

In a group, a mere majority can finalise after ``LEAK`` (`noria.chain.group.consent`), and those witnesses may
all lie outside it. A miner that has certainly lost votes therefore also needs `rules_out_majority`. Others
do not, or no majority could resume after a restart.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from noria.consensus.fork_choice import Blocks
from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import epoch_of, vote_slot
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.voting import SigningRecord, fallback_record, latest_source
from noria.consensus.weight import Snapshot
from noria.primitives.types import Address

GAP_SLOTS: Final = 4
"""Missed slots that count as an absence. A busy machine misses fewer, and restoring one takes longer."""


class MinerAbsence:
    """A miner's latest absence, and what it has learnt since. Nothing is stored, as each start is an absence.

    Attributes
    ----------
    last_slot
        The last slot in which the key may have signed something that the record lacks.
    first_epoch
        The first epoch for which it has certainly cast no such vote.
    is_vouched_for
        Whether the owner has declared that the key signed nothing during this absence.
    """

    def __init__(self, parameters: ChainParameters, miner: Address) -> None:
        self._parameters = parameters
        self._miner = miner
        self._noticed_slot: int | None = None
        self._witnesses: dict[Address, int] = {}
        self.last_slot = 0
        self.first_epoch = 0
        self.is_vouched_for = False

    def notice(self, slot: int, first_recorded_epoch: int = 0) -> None:
        """Note the current slot, and where the record begins. Call it in each slot, and before signing."""
        if self._noticed_slot is None or slot - self._noticed_slot > GAP_SLOTS:
            self.last_slot = slot
        # A clock that was ahead must not hold the miner once it has been corrected.
        self.last_slot = min(self.last_slot, slot)
        self._noticed_slot = slot
        epoch = epoch_of(self._parameters, self.last_slot)
        was_due = self.last_slot >= vote_slot(self._parameters, epoch)
        first_epoch = max(epoch + 1 if was_due else epoch, first_recorded_epoch)
        if first_epoch != self.first_epoch:
            self.first_epoch = first_epoch
            self.is_vouched_for = False
            self.forget_witnesses()

    def may_hide_votes(self, record: SigningRecord) -> bool:
        """Return whether the key may have voted after the record's last vote."""
        voted_epoch = 0 if record.vote is None else record.vote.target.epoch
        return voted_epoch + 1 < self.first_epoch

    def cautious_record(self, record: SigningRecord, blocks: Blocks, final: Checkpoint) -> SigningRecord:
        """Return the record with the highest known source that a forgotten vote can have."""
        lowest_source = fallback_record(blocks, final, self.first_epoch).source_epoch
        return replace(record, source_epoch=max(record.source_epoch, lowest_source))

    def hear(self, miner: Address, epoch: int, justified_epoch: int) -> None:
        """Note the justified checkpoint in a miner's verified block or vote of an epoch."""
        # From this epoch on, every forgotten source is old enough to bind the signer's fork choice.
        if epoch >= self.first_epoch and miner != self._miner:
            self._witnesses[miner] = max(justified_epoch, self._witnesses.get(miner, 0))

    def forget_witnesses(self) -> None:
        """Discard what `hear` has noted."""
        self._witnesses.clear()

    def allows_source(self, source_epoch: int, *snapshots: Snapshot) -> bool:
        """Return whether a source is recent, or witnesses or the owner say that no higher one was used."""
        if source_epoch >= latest_source(self.first_epoch) or self.is_vouched_for:
            return True
        # A snapshot in which the miner is alone has no witness to wait for.
        shared = [snapshot for snapshot in snapshots if self.weight_of_others(snapshot)]
        for snapshot in shared:
            if 2 * self._agreeing_weight(source_epoch, snapshot) <= self.weight_of_others(snapshot):
                return False
        return bool(shared)

    def rules_out_majority(self, source_epoch: int, snapshot: Snapshot) -> bool:
        """Return whether each majority of a snapshot includes a witness, unless it is the miner alone.

        Witnesses with half of the whole weight meet every majority. If the miner itself has more than half,
        only all the others do. The snapshot need not list the miner, which may have joined a majority later.
        """
        weight = self._agreeing_weight(source_epoch, snapshot)
        return 2 * weight >= snapshot.total_weight or weight == self.weight_of_others(snapshot)

    def _agreeing_weight(self, source_epoch: int, snapshot: Snapshot) -> int:
        agreeing = {miner for miner, justified in self._witnesses.items() if justified <= source_epoch}
        return sum(row.weight for row in snapshot.rows if row.miner in agreeing)

    def weight_of_others(self, snapshot: Snapshot) -> int:
        """Return the weight of all possible witnesses in a snapshot."""
        own = snapshot.row(self._miner)
        return snapshot.total_weight - (0 if own is None else own.weight)
