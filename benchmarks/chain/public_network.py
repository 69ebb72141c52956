"""Simulate 90 days of a public network, with miners that come and go."""

from __future__ import annotations

import argparse
import time

from benchmarks.report import Table, publish
from tests.consensus.epoch_simulation import (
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
    parser.add_argument("--record", action="store_true", help="write the results to docs/benchmarks")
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
