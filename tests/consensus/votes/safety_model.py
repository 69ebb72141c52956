"""A block tree with the real voting rules, and a seeded search for two final chains in it.

python -m tests.consensus.votes.safety_model --moving-weight --seconds 3600

With ``--old-rules``, the chain lacks the fork ``handover``, and moving weight finalises two chains.
"""

from __future__ import annotations

import argparse
import sys
import time
from dataclasses import dataclass, field
from random import Random

from noria.consensus.parameters import DEVNET
from noria.consensus.votes.finality import FinalityState, count_vote, enter_epoch, genesis_finality
from noria.consensus.votes.messages import AggregatedVote, Checkpoint, Vote
from noria.consensus.votes.voting import SigningRecord, WouldBeSlashable, due_tally, record_vote
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot, SnapshotRow
from noria.primitives.types import BlsSignature, Hash32
from tests.consensus.world import address, bls_key

EPOCH_SLOTS = DEVNET.epoch_slots
EPOCHS = min(12, DEVNET.leak_epochs)
"""The length of a random history. After LEAK epochs, branches may finalise apart by design."""


@dataclass(frozen=True)
class ModelBlock:
    root: Hash32
    parent: ModelBlock | None
    epoch: int
    state: FinalityState

    def line(self) -> list[Hash32]:
        found, block = [], self
        while True:
            found.append(block.root)
            if block.parent is None:
                return found
            block = block.parent


@dataclass
class Model:
    """A block tree and all signed votes."""

    byzantine: int
    honest: int
    weights: list[list[int]] = field(default_factory=list)
    """Each epoch's weights, with the honest voters first. The last ones stay. By default all are equal."""
    handover_epoch: int | None = 0
    blocks: list[ModelBlock] = field(default_factory=list)
    records: dict[int, SigningRecord] = field(default_factory=dict)
    cast: dict[Vote, int] = field(default_factory=dict)
    signed: dict[int, list[Vote]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        root = Hash32(bytes(32))
        self.blocks.append(ModelBlock(root, None, 0, genesis_finality(root)))
        miners = sorted(address(number) for number in range(self.byzantine + self.honest))
        self.snapshots = []
        for epoch, weights in enumerate(self.weights or [[1] * len(miners)]):
            pairs = zip(miners, weights, strict=True)
            rows = tuple(SnapshotRow(miner, bls_key(0), 0, 0, weight, weight) for miner, weight in pairs)
            self.snapshots.append(Snapshot(epoch, rows))

    def snapshot(self, epoch: int) -> Snapshot:
        return self.snapshots[min(epoch, len(self.snapshots) - 1)]

    def extend(self, parent: ModelBlock, ahead: int, seen: int) -> ModelBlock:
        """A block with all Byzantine votes that its chain can count, and those of the honest in `seen`."""
        epoch = parent.epoch + ahead
        state = enter_epoch(
            DEVNET, parent.state, parent.root, parent.epoch, epoch, handover_epoch=self.handover_epoch
        )
        byzantine_bits = ((1 << self.byzantine) - 1) << self.honest
        for tally in state.tallies:
            bits = byzantine_bits | (self.cast.get(tally.vote, 0) & seen)
            if bits:
                aggregate = AggregatedVote(tally.vote, bits, BlsSignature(bytes(96)))
                state = count_vote(state, aggregate, VotingSet(map(self.snapshot, tally.voting_epochs)))
        root = Hash32(len(self.blocks).to_bytes(32, "big"))
        block = ModelBlock(root, parent, epoch, state)
        self.blocks.append(block)
        return block

    def vote(self, voter: int, head: ModelBlock, ahead: int) -> bool:
        """An honest vote on a head, unless the record forbids it."""
        tally = due_tally(
            DEVNET,
            head.root,
            head.epoch * EPOCH_SLOTS,
            head.state,
            head.epoch + ahead,
            handover_epoch=self.handover_epoch,
        )
        if tally is None:
            return False
        try:
            self.records[voter] = record_vote(self.records.get(voter, SigningRecord()), tally.vote)
        except WouldBeSlashable:
            return False
        self.cast[tally.vote] = self.cast.get(tally.vote, 0) | 1 << voter
        self.signed.setdefault(voter, []).append(tally.vote)
        return True

    def describe(self) -> str:
        lines = [f"{self.honest} honest voters; weights by epoch: {self.weights}"]
        for number, block in enumerate(self.blocks[1:], 1):
            votes = {tally.target.epoch: f"{tally.bits:b}" for tally in block.state.tallies}
            lines.append(
                f"block {number} on {int.from_bytes(block.parent.root)}: votes by epoch {votes}, "
                f"final block {int.from_bytes(block.state.finalised.root)}"
            )
        return "\n".join(lines)

    def conflict(self) -> tuple[Checkpoint, Checkpoint] | None:
        """Two conflicting final checkpoints."""
        finals = {block.state.finalised for block in self.blocks}
        lines = {block.root: block.line() for block in self.blocks}
        for low in finals:
            for high in finals:
                if low.epoch <= high.epoch and low.root not in lines[high.root]:
                    return low, high
        return None


def random_weights(dice: Random, byzantine: int, honest: int) -> list[int]:
    """The weights of a snapshot, in which the Byzantine voters have as much as stays below a third."""
    weights = [dice.choice([10, 10, 10, 20, 70]) for _ in range(honest)]
    return weights + [(sum(weights) - 1) // (2 * byzantine) for _ in range(byzantine)]


def random_history(seed: int, *, moves_weight: bool, handover_epoch: int | None = 0) -> Model:
    """Let branches begin anywhere, voters change between them, and blocks include votes late or never."""
    dice = Random(seed)
    sizes = dice.choice([(0, 3), (0, 4), (1, 3), (2, 5)])
    weights = [random_weights(dice, *sizes)]
    for _ in range(EPOCHS if moves_weight else 0):
        weights.append(random_weights(dice, *sizes) if dice.random() < 0.5 else weights[-1])
    model = Model(*sizes, weights, handover_epoch)
    heads = [model.blocks[0]]
    sides = [0] * model.honest

    def extend_all(epoch: int) -> None:
        for side, head in enumerate(heads):
            seen = dice.choice([-1, -1, -1, 0, dice.getrandbits(model.honest)])
            heads[side] = model.extend(head, epoch - head.epoch, seen)

    for epoch in range(1, EPOCHS + 1):
        forks = len(heads) < 3 and dice.random() < 0.25
        if forks:
            heads.append(dice.choice(model.blocks[-4:]))
        if forks or dice.random() < 0.15:
            sides = [dice.randrange(len(heads)) for _ in sides]
        extend_all(epoch)
        for voter, side in enumerate(sides):
            if dice.random() < 0.95:
                model.vote(voter, heads[side], 0)
        extend_all(epoch)
    return model


def main() -> None:
    parser = argparse.ArgumentParser(description="Search for two final chains.")
    parser.add_argument("--moving-weight", action="store_true")
    parser.add_argument("--old-rules", action="store_true", help="leave out the fork handover")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    end = time.monotonic() + options.seconds
    seed = options.first_seed
    handover_epoch = None if options.old_rules else 0
    while time.monotonic() < end:
        model = random_history(seed, moves_weight=options.moving_weight, handover_epoch=handover_epoch)
        if model.conflict():
            sys.exit(f"{model.describe()}\nseed {seed} finalises two chains")
        seed += 1
    print(f"no conflict in seeds {options.first_seed} to {seed - 1}")


if __name__ == "__main__":
    main()
