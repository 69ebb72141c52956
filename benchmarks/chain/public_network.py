"""Simulate 90 days of a public network, with miners that come and go.

The simulator steps by epochs, on one chain. It has no forks, delays, slashes or court; other simulations
cover those. Miners that return therefore always join the chain that the others have finalised, which real
nodes do not always. The demand is assumed: 40 busy cores cost 6,900 NOR a day, more than four faucets give to
wallets. Without customers, grants earn every block.

Snapshots, voting sets, finality and inactivity use the product's code, on tallies in memory. So does the
lottery, with random proofs, in two slots of each epoch after day 60. The rest is a model:

- An epoch has a block before and after its votes with the exact chance that the running weight gives.
- A running miner sends its votes, its registration and `wake`, and the next block includes them.
- Customers keep a number of cores busy at the floor price, spread over the running miners by capacity.
- On average, a founder is away for six hours after 15 days, and a stranger for one day after two.

Twelve strangers register within ten days, and a hundred within 60. Each has the bond that a faucet gives. In
the disasters, these miners are away on these days:

- 15 to 18: Two founders.
- 35 to 37: All founders.
- 50 to 52: Everybody.
- from 65: One founder, for good.
- 75 to 80: All strangers.

The hostile miners hire themselves, never vote, and stay active with `wake`. All other miners stay online in
that run. After a day without finality, the founders keep 20 of their own cores busy for the rest of the run;
without that, finality does not return (`tests/consensus/simulations/test_epoch_simulation.py`). All of that
run's work is thus bought by its miners.

A stall is the time in which the final checkpoint is more than four epochs old. A stall on day 90 gets three
more days to end.
"""

from __future__ import annotations

import argparse
import time

from benchmarks.report import Table, publish
from tests.consensus.simulations.epoch_simulation import (
    CROWD,
    DISASTERS,
    HOSTILE,
    REAL,
    SHORT,
    STEADY,
    EpochSimulation,
    Outcome,
)

SCENARIOS = (STEADY, DISASTERS, CROWD, HOSTILE)
COLUMNS = ("", "stalls", "longest, hours", "final at the end", "sampled blocks", "by work", "by strangers")


def row(name: str, outcome: Outcome) -> list[str]:
    return [
        name,
        str(len(outcome.stalls) + bool(outcome.open_stall_days)),
        f"{24 * outcome.longest_stall_days:.1f}",
        "no" if outcome.open_stall_days else "yes",
        f"{outcome.blocks:,}",
        f"{100 * outcome.work_blocks / outcome.blocks:.0f} %",
        f"{100 * outcome.stranger_blocks / outcome.blocks:.0f} %",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="chooses the miners' hours and the lottery")
    parser.add_argument("--quick", action="store_true", help="let twelve epochs stand for a day")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    pace = SHORT if options.quick else REAL
    outcomes = {each.name: EpochSimulation(each, pace, options.seed).run() for each in SCENARIOS}
    missed = [
        name for name, each in outcomes.items() if each.open_stall_days or 2 * each.work_blocks <= each.blocks
    ]
    stalls = outcomes[DISASTERS.name].stalls
    listed = ", ".join(f"day {start:.1f} for {24 * (end - start):.1f} h" for start, end in stalls)
    notes = [
        f"With disasters, finality stalled on {listed}.",
        f"The seed was {options.seed}, and the run took {time.process_time():.0f} s of processor time.",
        f"Targets missed: {'; '.join(missed)}." if missed else "All targets met.",
    ]
    table = Table(
        "Finality in 90 days, and the blocks after day 60", COLUMNS, [row(*each) for each in outcomes.items()]
    )
    publish("public_network", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
