"""The price of a job with audits, beside one and two replicas, on four miners.

python -m benchmarks.compute.audits [--quick] [--record]
"""

from __future__ import annotations

import argparse
from typing import Final

from benchmarks.compute.executor import trivial
from benchmarks.compute.market import network
from benchmarks.report import Table, publish
from noria import Executor

MINERS: Final = 4
TARGET: Final = 1.07
POLICIES: Final = (("one replica", 1, 0.0), ("one replica, 5 % audits", 1, 0.05), ("two replicas", 2, 0.0))


def measure(folder: str, units: int, replicas: int, audit: float) -> tuple[int, int, int]:
    """Run a job; return its price in wei after a tenth of the units and at the end, and its audits."""
    with Executor("100 NOR", node=folder, replicas=replicas, audit=audit, progress=False) as executor:
        spent = []
        for numbers in (range(units // 10), range(units // 10, units)):
            assert list(executor.map(trivial, numbers, chunksize=1)) == [trivial(each) for each in numbers]
            spent.append(int(executor.stats().spent))
    view = executor.stats()
    assert sum(assignment.done > 0 for assignment in view.places) == MINERS
    return spent[0], int(view.spent), view.audited


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run fewer units")
    parser.add_argument("--record", action="store_true", help="write the results to docs/benchmarks")
    arguments = parser.parse_args()
    units = 1_000 if arguments.quick else 8_000
    with network(MINERS) as folder:
        measured = [measure(folder, units, replicas, audit) for _, replicas, audit in POLICIES]
    early, total, _ = measured[0]
    rows = [
        (name, f"{audits:,}", f"{spent / 1e18:.4f}", f"{spent / total:.3f}", f"{first / early:.3f}")
        for (name, _, _), (first, spent, audits) in zip(POLICIES, measured, strict=True)
    ]
    columns = ("", "audits", "NOR", "relative price", f"after the first {units // 10:,} units")
    outcome = "met" if measured[1][1] <= TARGET * total else "missed"
    notes = [f"The target for audits, a relative price of at most {TARGET}, is {outcome}."]
    publish(
        "audits", [Table(f"{units:,} units on four miners", columns, rows)], notes, record=arguments.record
    )


if __name__ == "__main__":
    main()
