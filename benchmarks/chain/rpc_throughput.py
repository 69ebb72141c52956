"""Transaction throughput over HTTP, and memory, of ``noria dev`` and anvil, measured one after the other.

python -m benchmarks.chain.rpc_throughput [--quick] [--only anvil] [--record]

Each transfer pays a new account, and anvil runs with `--prune-history`. The targets are the best rate of
anvil, and less than 400 MB of memory.

Before it sends the next batch, a connection waits until the previous one is either *mined* or only
*accepted*. In the second case, anvil's automine can fall behind and leave transactions unmined
(foundry#10122). Its interval mining does not, so compare with anvil's best result. With automine, `noria dev`
always mines before it answers.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Final

from benchmarks.baselines.peers import Node, PeerMissing, run_anvil, run_noria
from benchmarks.report import Table, publish
from benchmarks.rpc.submission import STALL_SECONDS, Traffic, measure


@dataclass(frozen=True, slots=True)
class MiningScenario:
    """A submission pattern and the mining options for both nodes."""

    name: str
    in_step: bool
    connections: Sequence[int]
    options: Sequence[str]


AUTOMINE: Final = ("--gas-limit", "36000000")
# With interval mining, the gas limit must not be the bottleneck.
INTERVAL: Final = ("--block-time", "0.5", "--gas-limit", "1000000000")
SCENARIOS: Final = (
    MiningScenario("automine, wait until mined", True, (1, 4), AUTOMINE),
    MiningScenario("automine, wait until accepted", False, (4,), AUTOMINE),
    MiningScenario("a block every 0.5 s, wait until accepted", False, (4,), INTERVAL),
)

Runner = Callable[[Sequence[str]], AbstractContextManager[Node]]


@dataclass(frozen=True, slots=True)
class Plan:
    """The size and duration of the measurements."""

    traffic: Traffic
    rounds: int


FULL: Final = Plan(Traffic(500, 100, 200), 3)
"""With 100,000 new accounts, even a small block would take anvil more than half of the interval."""
QUICK: Final = Plan(Traffic(100, 10, 100), 1)


@dataclass(slots=True)
class Results:
    """One node's results by measurement name; ``None`` if the node stalled."""

    transactions_per_second: dict[str, float | None] = field(default_factory=dict)
    memory_megabytes: dict[str, float | None] = field(default_factory=dict)


def run_pruned_anvil(options: Sequence[str]) -> AbstractContextManager[Node]:
    """Run anvil without its copies of old states, which cost it time and memory."""
    return run_anvil([*options, "--prune-history"])


def plural(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def measure_node(run_node: Runner, plan: Plan) -> Results:
    """Measure each scenario on a fresh node."""
    results = Results()
    for scenario in SCENARIOS:
        with run_node(scenario.options) as node:
            for connections in scenario.connections:
                name = f"{scenario.name}, {plural(connections, 'connection')}"
                rates: list[float | None] = []
                while len(rates) < plan.rounds and None not in rates:
                    label = f"{name}, round {len(rates) + 1}"
                    rates.append(measure(node, plan.traffic, connections, label, in_step=scenario.in_step))
                completed = [rate for rate in rates if rate is not None]
                rate = statistics.median(completed) if len(completed) == len(rates) else None
                results.transactions_per_second[name] = rate
                progress(node, name, rate)
                if rate is None:
                    break
            now, peak = node.memory_bytes()
            results.memory_megabytes[f"{scenario.name}: at the end"] = now / 1e6
            results.memory_megabytes[f"{scenario.name}: peak"] = peak / 1e6
    return results


def progress(node: Node, name: str, rate: float | None) -> None:
    print(f"{node.name}: {name}: {shown(rate)}/s", file=sys.stderr, flush=True)


def shown(value: float | None) -> str:
    return "stalled" if value is None else f"{value:,.0f}" if value >= 100 else f"{value:.1f}"


def comparison(title: str, measured: dict[str, dict[str, float | None]], *, ratio: bool = True) -> Table:
    """One row per measurement, one column per node."""
    nodes = list(measured)
    both = ratio and len(nodes) == 2
    rows = []
    for name in dict.fromkeys(name for node in nodes for name in measured[node]):
        values = [measured[node].get(name) for node in nodes]
        cells = [shown(value) for value in values]
        if both:
            first, second = values
            cells.append("-" if first is None or second is None else f"{first / second:.2f}")
        rows.append([name, *cells])
    return Table(title, ["", *nodes, *(["ratio"] if both else [])], rows)


def tables(measured: dict[str, Results]) -> list[Table]:
    return [
        comparison(
            "Signed transfers through HTTP until mined, transactions per second",
            {node: results.transactions_per_second for node, results in measured.items()},
        ),
        comparison(
            "Resident memory, MB",
            {node: results.memory_megabytes for node, results in measured.items()},
            ratio=False,
        ),
    ]


def notes(plan: Plan) -> list[str]:
    traffic = plan.traffic
    return [
        f"Each node ran alone, with `--quiet`. A round is {traffic.transactions:,} signed transfers from "
        f"{traffic.senders:,} senders in batches of {traffic.batch}; each result is the median of "
        f"{plural(plan.rounds, 'round')} on one node. The block gas limit is 36,000,000 with automine and "
        "1,000,000,000 with interval mining. Memory is read after "
        "each scenario. `stalled`: despite `evm_mine`, the node left transactions unmined and made no "
        f"progress for {STALL_SECONDS:.0f} s.",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run a short smoke test")
    parser.add_argument("--only", choices=["noria", "anvil"], help="measure one of the two")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    peers: dict[str, Runner] = {"noria": run_noria, "anvil": run_pruned_anvil}
    measured: dict[str, Results] = {}
    for name, run_node in peers.items():
        if arguments.only in (None, name):
            try:
                measured[name] = measure_node(run_node, plan)
            except PeerMissing as error:
                print(f"skipping {name}: {error}", file=sys.stderr)
    if not measured:
        raise SystemExit("nothing could be measured")
    publish("rpc_throughput", tables(measured), notes(plan), record=arguments.record)


if __name__ == "__main__":
    main()
