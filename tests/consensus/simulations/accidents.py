"""Honest miners' accidents in the consensus simulation: restarts, backups, snapshots and late peers.

No key ever runs twice at once, so no key may send conflicting messages, and finality must return without any
owner's word. Half of the chains begin with the fork ``handover``, and a quarter cross it during the storm.
To search the seeds 1 to 2,000:

    python -m tests.consensus.simulations.accidents 1 2000 [--unguarded]
"""

import argparse
import time
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from itertools import combinations
from random import Random
from unittest import mock

from noria.consensus.parameters import DEVNET
from noria.consensus.slashing import slashable
from noria.consensus.votes.absence import GAP_SLOTS, MinerAbsence
from tests.consensus.simulations.simulated_node import Node
from tests.consensus.simulations.simulation import (
    SLOT_MILLISECONDS,
    Diverged,
    Partition,
    Plan,
    Simulation,
    Weather,
)

EPOCH = 8
PARAMETERS = replace(DEVNET, epoch_slots=EPOCH)
STORM_EPOCHS = 14
CALM_EPOCHS_MAX = 30


@dataclass(frozen=True)
class Accident:
    """A node is away from one slot to another, and finds its peers only in a third."""

    node: int
    leaves: int
    returns: int
    connects: int
    keeps_memory: bool
    """Whether it is a virtual machine that goes on, instead of a process that starts."""
    copied: int | None
    """The slot of the backup or snapshot from which it returns."""


def draw_accidents(random: Random, nodes: int) -> list[Accident]:
    """Draw accidents that hit one node, several or all. Those of different nodes overlap."""
    accidents = []
    returned = dict.fromkeys(range(nodes), 0)
    for leaves in sorted(random.sample(range(EPOCH, (STORM_EPOCHS - 3) * EPOCH), random.randint(2, 6))):
        for node in random.sample(range(nodes), random.choice([1, 1, 1, 2, nodes])):
            if returned[node] >= leaves:
                continue
            keeps_memory = random.random() < 0.4
            age = random.choice([None, random.randrange(EPOCH), random.randrange(leaves)])
            away = random.choice([0, 2, random.randrange(3 * EPOCH)])
            if keeps_memory and age is not None:
                away = max(away, GAP_SLOTS + 1 - age)
            returns = returned[node] = leaves + away
            connects = min(returns + random.choice([0, random.randrange(4 * EPOCH)]), STORM_EPOCHS * EPOCH)
            copied = None if age is None else leaves - age
            accidents.append(Accident(node, leaves, returns, connects, keeps_memory, copied))
    return accidents


def copied_state(value):
    """Copy what a node changes, and share its immutable blocks and votes."""
    if isinstance(value, dict):
        return {key: copied_state(each) for key, each in value.items()}
    if isinstance(value, MinerAbsence):
        absence = copy(value)
        vars(absence).update(copied_state(vars(value)))
        return absence
    return copy(value) if isinstance(value, set | list) else value


class AccidentStorm(Simulation):
    """The simulation of one seed's accidents. No miner has more than a third of the weight."""

    def __init__(self, seed: int) -> None:
        random = Random(seed)
        nodes = random.choice([3, 4, 4, 4, 5])
        self.accidents = draw_accidents(random, nodes)
        late = tuple(
            Partition(each.returns, each.connects, (frozenset(range(nodes)) - {each.node},))
            for each in self.accidents
        )
        weather = Weather(loss=random.choice([0, 0.1]), partitions=late)
        epochs = STORM_EPOCHS + CALM_EPOCHS_MAX
        fork = random.choice([0, 0, random.randrange(STORM_EPOCHS * EPOCH), None])
        super().__init__(
            Plan(nodes, epochs, seed, weather, parameters=PARAMETERS, drawn=0, handover_slot=fork)
        )
        self.restores = 0
        self._copies = {}
        self._restored: Node | None = None
        for each in self.accidents:
            if each.copied is not None:
                self.after(each.copied * SLOT_MILLISECONDS - 100, partial(self._copy, each))
            self.after(each.leaves * SLOT_MILLISECONDS + random.randrange(400), self.nodes[each.node].stop)
            self.after(each.returns * SLOT_MILLISECONDS + 400, partial(self._return, each))

    def _copy(self, accident: Accident) -> None:
        self._copies[accident] = copied_state(vars(self.nodes[accident.node]))

    def _return(self, accident: Accident) -> None:
        node = self.nodes[accident.node]
        if accident.copied is not None and self._may_restore(node):
            vars(node).update(self._copies[accident])
            self._restored = node
            self.restores += 1
        if accident.keeps_memory:
            node.running = True
        else:
            node.start()
        node.begin_slot()

    def _may_restore(self, node: Node) -> bool:
        """Witnesses must remember, so a restore waits until the last restored miner has voted again."""
        last = self._restored
        return last in (None, node) or not last.absence.may_hide_votes(last.record)

    def has_recovered(self) -> bool:
        return all(min(node.final.epoch, node.record.source_epoch) >= STORM_EPOCHS for node in self.nodes)

    def faults(self) -> list[str]:
        """Run the storm, and return the broken invariants."""
        try:
            self.run(until=self.has_recovered)
        except Diverged:
            return ["final checkpoints conflict"]
        found = ["an honest miner is slashed"] if self.slashed() else []
        for miner, votes in self.heard_votes.items():
            if any(slashable(*pair) for pair in combinations(votes, 2)):
                found.append(f"0x{miner.hex()} has sent conflicting votes")
        if max(self.signed_blocks.values()) > 1:
            found.append("a node has signed twice for a slot")
        if not found and not self.has_recovered():
            found.append("finality or a miner's votes have not returned")
        return found


def _notice_nothing(absence: MinerAbsence, slot: int) -> None:
    pass


def unguarded():
    """Let miners trust their records, as if they had never been away."""
    return mock.patch.object(MinerAbsence, "notice", _notice_nothing)


def main() -> int:
    parser = argparse.ArgumentParser(description="Search for accidents that cost an honest miner its bond.")
    parser.add_argument("first", type=int)
    parser.add_argument("last", type=int)
    parser.add_argument("--unguarded", action="store_true", help=unguarded.__doc__)
    options = parser.parse_args()
    if options.unguarded:
        unguarded().start()
    seeds = range(options.first, options.last + 1)
    failed = restores = 0
    begun = time.process_time()
    for seed in seeds:
        storm = AccidentStorm(seed)
        if faults := storm.faults():
            failed += 1
            print(f"seed {seed}: {'; '.join(faults)}", flush=True)
        restores += storm.restores
    seconds = (time.process_time() - begun) / len(seeds)
    print(f"{failed} of {len(seeds)} seeds failed; {restores} restores; {seconds:.2f} CPU seconds a seed")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
