"""Who votes on a checkpoint, and how many votes suffice (protocol 4.7).

Weight moves, and a branch learns of finality only from the votes that it includes. If each branch asked just
the snapshot of its own final epoch, two branches could ask different miners, and both could finalise.

Under the fork ``handover``, each checkpoint therefore inherits a pair of snapshots from its source, and a
link from it needs a quorum in both. If two branches part at a checkpoint m with the pair (X, Y), each asks
(X, Y) or (Y, m) until it has finalised a later checkpoint. Both need two thirds of Y, so only one succeeds.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction

from noria.consensus.bitfield import positions_of
from noria.consensus.parameters import ChainParameters
from noria.consensus.weight import Snapshot, SnapshotRow
from noria.primitives.types import Address


@dataclass(frozen=True, slots=True)
class Pair:
    """The epochs of the two snapshots that vote on the links from a checkpoint. The rear is never newer."""

    rear: int
    front: int


def inherited_pair(pair: Pair, source_epoch: int, target_epoch: int) -> Pair:
    """Return a target's pair, given its source's. Only a finalising link advances it (protocol 4.7).

    Examples
    --------
    >>> inherited_pair(Pair(3, 4), 5, 6), inherited_pair(Pair(3, 4), 5, 7)
    (Pair(rear=4, front=5), Pair(rear=3, front=4))
    """
    return Pair(pair.front, source_epoch) if source_epoch + 1 == target_epoch else pair


def live_epochs(parameters: ChainParameters, pair: Pair, target_epoch: int) -> tuple[int, ...]:
    """Return a pair's distinct epochs that are at most ``LEAK`` before a target, oldest first (4.7)."""
    epochs = sorted({pair.rear, pair.front})
    return tuple(epoch for epoch in epochs if target_epoch - epoch <= parameters.leak_epochs)


class VotingSet:
    """The miners of the one or two snapshots that a tally asks (protocol 4.7).

    It has no total weight, because the weights of different snapshots must never be added.

    Attributes
    ----------
    snapshots
        The snapshots, oldest first.
    epoch
        The epoch of the newest one.
    rows
        One row for each miner, in ascending order of address. Vote bitfields use this order. Only a row's
        address and key hold for all snapshots.
    """

    def __init__(self, snapshots: Iterable[Snapshot]) -> None:
        self.snapshots = tuple(snapshots)
        self.epoch = self.snapshots[-1].epoch
        rows = {row.miner: row for snapshot in self.snapshots for row in snapshot.rows}
        self.rows = tuple(rows[miner] for miner in sorted(rows))
        self._positions = {row.miner: position for position, row in enumerate(self.rows)}

    def __eq__(self, other: object) -> bool:
        """Return whether both sets consist of the same snapshots."""
        return isinstance(other, VotingSet) and self.snapshots == other.snapshots

    def __hash__(self) -> int:
        """Return the hash of the snapshots."""
        return hash(self.snapshots)

    def position(self, miner: Address) -> int | None:
        """Return a miner's index in vote bitfields, or `None` if it is not a voter."""
        return self._positions.get(miner)

    def row(self, miner: Address) -> SnapshotRow | None:
        """Return a miner's row, or `None` if it is not a voter."""
        position = self._positions.get(miner)
        return None if position is None else self.rows[position]

    def weights(self, miners: Collection[Address]) -> list[int]:
        """Return the weight of some distinct miners in each snapshot."""
        return [sum(row.weight for row in map(snapshot.row, miners) if row) for snapshot in self.snapshots]

    def is_quorum(self, weights: Sequence[int]) -> bool:
        """Return whether a result of `weights` exceeds two thirds of every snapshot."""
        parts = zip(weights, self.snapshots, strict=True)
        return all(3 * weight > 2 * snapshot.total_weight for weight, snapshot in parts)

    def has_quorum(self, bits: int) -> bool:
        """Return whether the miners of a bitfield justify a target."""
        return self.is_quorum(self.weights(self.miners(bits)))

    def share(self, bits: int) -> Fraction:
        """Return the smallest share that the miners of a bitfield have in any snapshot."""
        parts = zip(self.weights(self.miners(bits)), self.snapshots, strict=True)
        return min(Fraction(weight, snapshot.total_weight or 1) for weight, snapshot in parts)

    def miners(self, bits: int) -> list[Address]:
        """Return the miners of a bitfield."""
        return [self.rows[position].miner for position in positions_of(bits) if position < len(self.rows)]
