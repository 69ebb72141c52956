"""What the main chain's gas allows its children: payments on both kinds of child, and oracle requests.

    python -m benchmarks.children.child_capacity [--quick | --record]

`simulated_children.py` has the method. No figure is a measured throughput, or depends on the machine's speed.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from benchmarks.children.child_chains import rate_row
from benchmarks.children.simulated_children import (
    GAS_PER_SECOND,
    KEPT,
    MAIN_RATE,
    ORDINARY,
    Cost,
    Demand,
    simulate,
)
from benchmarks.report import Table, publish
from benchmarks.targets import Row, target_table, verdict
from noria.childchain.hub.limits import RATE_MAX
from noria.primitives.times import DAY_SECONDS
from tests.contracts.portal.world import World, letter_of

GAS_TARGET: Final = 5_000
KEPT_FACTOR_TARGET: Final = 50
KEPT_SHARE_TARGET: Final = 0.05
DEMANDS: Final = (Demand(1, 600), ORDINARY, Demand(500, 60), ORDINARY._replace(is_kept=True), KEPT)
QUICK_SECONDS: Final = 6


def cost_table(costs: dict[Demand, Cost]) -> Table:
    rows = [
        (
            f"{demand.children} {'kept' if demand.is_kept else 'ordinary'}, {demand.rate}/s each",
            f"{cost.gas:,.0f}",
            f"{cost.gas - cost.compressible_gas:,.0f}",
            f"{cost.stored_bytes:.1f}",
            f"{cost.work:,.0f}",
        )
        for demand, cost in costs.items()
    ]
    columns = ("children", "gas", "with zlib, calculated", "bytes kept for ever", "the hub's work")
    return Table("What a payment costs the main chain", columns, rows)


def disk_row(rate: float, cost: Cost) -> Row:
    yearly = f"{rate * cost.stored_bytes * 365 * DAY_SECONDS / 1e9:,.0f} GB a year"
    return Row("their history on each main-chain node", yearly, "", "", "", "", True)


def share_row(name: str, share: float, target: float) -> Row:
    return Row(name, f"{share:.1%}", "", "", "", f"≤ {target:.0%}", share <= target)


def ordinary_rows(cost: Cost) -> Iterator[Row]:
    name = f"gas of an ordinary child's payment at {ORDINARY.rate}/s"
    yield Row(name, f"{cost.gas:,.0f}", "", "", "", f"≤ {GAS_TARGET:,}", cost.gas <= GAS_TARGET)
    rate = GAS_PER_SECOND / cost.gas
    yield rate_row("all such children, with the whole gas target", rate, "the main chain", MAIN_RATE, None)
    yield disk_row(rate, cost)


def kept_rows(cost: Cost) -> Iterator[Row]:
    rate = KEPT.children * KEPT.rate
    yield rate_row(f"{KEPT.children} kept children", rate, "the main chain", MAIN_RATE, KEPT_FACTOR_TARGET)
    yield share_row("their share of the gas target", rate * cost.gas / GAS_PER_SECOND, KEPT_SHARE_TARGET)
    # A child's saved allowance would hide an excess for much longer than the simulation runs.
    yield share_row("their share of the hub's limit on work", KEPT.rate * cost.work / RATE_MAX, 1)
    yield disk_row(rate, cost)


def request_row(reporters: int) -> Row:
    with tempfile.TemporaryDirectory() as folder, World(Path(folder), seats=reporters) as world:
        child = world.start()
        client = child.install("client")
        # The second round finds the contracts in use.
        for _ in range(2):
            relayed = world.relay(child, child.request(client, world.source))
            gas = world.gas_used
            answer = letter_of(world.reply(relayed.hub_id))
            gas += world.gas_used
            world.deliver(answer)
            gas += world.gas_used
    name = f"oracle requests of all children, {reporters} reporters"
    return Row(name, f"{GAS_PER_SECOND / gas:.1f}/s", "one request", f"{gas:,} gas", "", "", True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--quick", action="store_true", help="simulate too briefly to fill the batches")
    choice.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    costs = {
        each: simulate(each._replace(seconds=QUICK_SECONDS) if options.quick else each) for each in DEMANDS
    }
    rows = [*ordinary_rows(costs[ORDINARY]), *kept_rows(costs[KEPT]), request_row(4), request_row(31)]
    notes = [
        "The rates are only calculated. Real operators execute independent payments in simulated time, and "
        "the gas is that of their commits and finalisations on the real contracts. They take a new anchor "
        "each minute, which ends a batch. Four of five keepers sign, without executing.",
        "Compression is not implemented: its column prices the compressed blocks, and omits decompression. "
        "A request's gas is that of its relay, its answer and the forwarding, without a share of a commit.",
        verdict(rows),
    ]
    tables = [cost_table(costs), target_table("Capacity, calculated from gas", rows)]
    publish("child_capacity", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
