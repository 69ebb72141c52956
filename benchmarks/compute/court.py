"""The court's gas, and a simulation of juries and liars among 1,000 miners beside the exact formulas.

The contract has a development network's amounts. No result depends on the machine.

The simulation has 1,000 miners, and the exact formulas' values are in brackets. Juries come from a model of
the draw, which a test compares with the contract seat by seat. The honest miners have unequal capacities, and
the attacker's accounts are additional. The table on framing assumes ten juries. An attacker that also has
weight can choose among far more.

A liar gets 10,000 units at 0.004 NOR, and lies in random ones until it is caught. The client audits 5 %,
and 100 of the miners confirm every lie. Each caught liar is assumed to be convicted. Its loss omits the
refund, which costs it twice the assignment's pay.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np

from benchmarks.report import Table, publish
from noria.bindings.court.values import CONVICTIONS_MAX, DRAW_GAS, SEAT_GAS, SEATS
from noria.bindings.court.views import read_deposit
from noria.market.requester.verification.audits import audit_probability
from noria.primitives.types import NOR
from tests.contracts import court_crowds as crowds
from tests.contracts.court import COVER, FIXED, FUEL_LIMIT, TRUE, Court

MINERS: Final = 1_000
ACCOMPLICES: Final = 100
UNITS: Final = 10_000
UNIT_NOR: Final = 0.004
AUDIT: Final = 0.05
CORRUPT_SHARES: Final = (0.2, 0.3, 0.33, 0.4)


def gas_table(folder: Path, miners: int) -> Table:
    """Measure the costliest case."""
    gas = crowds.measure_gas(folder, miners)
    targets = {"ask": 5_000_000, "draw": DRAW_GAS}
    rows = [(f"`{call}`", len(used), max(used), targets.get(call)) for call, used in gas.items()]
    rows += [
        ("one juror", 3, sum(max(gas[call]) for call in ("seal", "reveal", "claim")), SEAT_GAS),
        ("the whole case", sum(map(len, gas.values())), sum(map(sum, gas.values())), 40_000_000),
    ]
    return Table(
        f"A case with 120 KiB of input and 127 different jurors among {miners:,} miners",
        ("", "transactions", "highest gas", "target"),
        [(name, str(count), f"{used:,}", f"{most:,}" if most else "") for name, count, used, most in rows],
    )


def jury_table(juries: int) -> tuple[Table, float]:
    """Draw juries; return the table and the largest deviation from the binomial distribution."""
    total, rows, worst = 10**12, [], 0.0
    targets = np.empty((juries, SEATS), dtype=np.int64)
    for case in range(juries):
        targets[case] = crowds.seat_targets(bytes(32), case + 1, total)
    for share in CORRUPT_SHARES:
        for accounts in 1, 1_000:
            corrupt, tenth = crowds.count_failures(targets, total, share, 0.1, accounts)
            _, fifth = crowds.count_failures(targets, total, share, 0.2, accounts)
            row = [f"{100 * share:.0f} %", f"{accounts:,}"]
            for count, offline in (corrupt, 0), (tenth, 0.1), (fifth, 0.2):
                chance = crowds.majority_chance(share + (1 - share) * offline)
                worst = max(worst, crowds.deviations(count, juries, chance))
                row.append(f"{count / juries:.2g} ({chance:.2g})")
            rows.append(row)
    columns = "attacker's capacity", "accounts", "false result", "no result, 10 % offline", "20 % offline"
    return Table(f"Share of {juries:,} juries", columns, rows), worst


def simulate_liars(jobs: int, lies: int, auditors: int, record: int) -> tuple[float, float]:
    """Return the share of liars that are caught, and their mean gain until then in NOR.

    Each liar starts with `record` confirmed units, and shares its job with `auditors` drawn miners.
    """
    rng = np.random.default_rng(lies)
    chances = np.array([audit_probability(AUDIT, record + each) for each in range(UNITS + 1)])
    covered = rng.hypergeometric(ACCOMPLICES, MINERS - ACCOMPLICES, auditors, jobs) / auditors
    units, untold, caught, told = np.full(jobs, UNITS), np.full(jobs, lies), 0, 0
    # Each round takes all remaining liars to their next audit.
    for chance in chances:
        unaudited = np.minimum(rng.geometric(chance, len(units)) - 1, units)
        unseen = rng.hypergeometric(untold, units - untold, unaudited)
        is_lie = rng.random(len(units)) * (units - unaudited) < untold - unseen
        is_caught = is_lie & (rng.random(len(units)) >= covered)
        units, untold = units - unaudited - 1, untold - unseen - is_lie
        caught, told = caught + is_caught.sum(), told + unseen.sum() + is_lie.sum()
        goes_on = ~is_caught & (untold > 0)
        units, untold, covered = units[goes_on], untold[goes_on], covered[goes_on]
    return caught / jobs, told / jobs * UNIT_NOR


def liar_tables(court: Court, jobs: int) -> list[Table]:
    """Simulate liars. Their penalties come from convictions by the contract."""
    unit = court.decide(replace(TRUE, fuel=FUEL_LIMIT))
    first, fixed = (court.convict(court.hire(0), 0, unit).penalty / NOR for _ in range(2))
    noticed, ideal, small = AUDIT * (1 - ACCOMPLICES / MINERS), [], []
    for lies in 1, 10, 100, 1_000:
        share, chance = f"{100 * lies / UNITS:g} %", 1 - (1 - noticed) ** lies
        caught, gain = simulate_liars(jobs, lies, MINERS, record=100)
        ideal.append(
            (
                share,
                f"{100 * caught:.1f} ({100 * chance:.1f})",
                f"{gain:.3f} ({chance / noticed * UNIT_NOR:.3f})",
                f"{caught * fixed:.1f} ({chance * FIXED / NOR:.1f})",
            )
        )
        caught, gain = simulate_liars(jobs, lies, 3, record=0)
        small.append((share, f"{100 * caught:.1f}", f"{gain:.3f}", f"{caught * first:.1f}"))
    columns = "share of lies", "caught, %", "mean gain, NOR", "mean loss, NOR"
    return [
        Table("Liars: any miner audits, and only the fixed penalty counts", columns, ideal),
        Table(
            "Liars: jobs of four miners, with the first ten units audited and the jury's costs",
            columns,
            small,
        ),
    ]


def framing_table(court: Court) -> Table:
    """Compare the price of a case with the expected gain from a corrupt jury."""
    prize = CONVICTIONS_MAX * (FIXED // 2 + COVER) / NOR
    # The attacker sends the draw and earns its own seats' fees.
    fees = [(court.read(read_deposit, fuel, 0) - DRAW_GAS * 10**9) / NOR for fuel in (FUEL_LIMIT, 0)]
    rows = [
        [
            f"{100 * share:.0f} %",
            f"{prize * (1 - (1 - crowds.majority_chance(share)) ** 10):.3f}",
            *(f"{(1 - share) * fee:.3f}" for fee in fees),
        ]
        for share in CORRUPT_SHARES
    ]
    columns = "attacker's capacity", "expected gain", "cost with the largest unit", "with the smallest"
    return Table("One attempt to frame miners, with a choice of ten juries (computed), NOR", columns, rows)


def main() -> None:
    """Run both benchmarks."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="fewer miners, juries and jobs")
    parser.add_argument("--record", action="store_true", help="write the results into benchmarks/results")
    options = parser.parse_args()
    miners, juries, jobs = (8_192, 2_000, 2_000) if options.quick else (65_536, 100_000, 50_000)
    with tempfile.TemporaryDirectory() as folder:
        publish("court-gas", [gas_table(Path(folder, "gas"), miners)], [], record=options.record)
        drawn, worst = jury_table(juries)
        with closing(Court.start(Path(folder, "liars"))) as court:
            tables = [drawn, framing_table(court), *liar_tables(court, jobs)]
    note = (
        f"The juries differ from the formula by at most {worst:.1f} standard deviations (target: 4)."
        f" Each row of liars covers {jobs:,} jobs."
    )
    publish("court-simulation", tables, [note], record=options.record)


if __name__ == "__main__":
    main()
