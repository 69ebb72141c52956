"""HTTP throughput and memory of ``noria dev`` and anvil, measured one after the other.

python -m benchmarks.rpc_throughput [--quick] [--only anvil] [--record]
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import repeat
from typing import Final

from benchmarks.client import encode, hexed, mined, nonces, request
from benchmarks.load import calibrate, http_post, run_load
from benchmarks.peers import CHAIN_ID, Node, PeerMissing, run_anvil, run_noria
from benchmarks.report import Table, publish
from benchmarks.submission import STALL_SECONDS, Traffic, measure
from benchmarks.traffic import (
    BALANCE_OF_SELECTOR,
    DEV_KEY,
    address,
    created_address,
    erc20,
    sign_fee_market,
    word,
)

SUPPLY: Final = 10**24
CALLS_PER_BATCH: Final = 100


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
    call_connections: Sequence[int]
    call_seconds: float


FULL: Final = Plan(Traffic(1000, 20, 200), 3, (1, 4, 16, 64), 5.0)
QUICK: Final = Plan(Traffic(100, 10, 100), 1, (1, 16), 1.0)


@dataclass(slots=True)
class Results:
    """One node's results by measurement name; ``None`` if the node stalled."""

    transactions_per_second: dict[str, float | None] = field(default_factory=dict)
    calls_per_second: dict[str, float | None] = field(default_factory=dict)
    call_milliseconds: dict[str, float | None] = field(default_factory=dict)
    memory_megabytes: dict[str, float | None] = field(default_factory=dict)


def plural(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def deploy_token(node: Node) -> bytes:
    owner = address(DEV_KEY)
    (nonce,) = nonces(node, [owner])
    code = erc20().init_code + word(SUPPLY)
    mined(
        node,
        sign_fee_market(DEV_KEY, chain_id=CHAIN_ID, nonce=nonce, to=None, data=code, gas_limit=3_000_000),
    )
    return created_address(owner, nonce)


def measure_calls(node: Node, plan: Plan, results: Results) -> None:
    """``eth_call`` of the token's ``balanceOf``, one by one and in batches."""
    data = BALANCE_OF_SELECTOR + word(address(DEV_KEY))
    call = {"to": hexed(deploy_token(node)), "data": hexed(data)}
    balance = word(SUPPLY).hex().encode()
    single = http_post(encode(request("eth_call", call, "latest")))
    batch = http_post(encode([request("eth_call", call, "latest", id=i) for i in range(CALLS_PER_BATCH)]))
    runs = [(single, 1, connections) for connections in plan.call_connections]
    runs += [(batch, CALLS_PER_BATCH, connections) for connections in (1, 4)]
    for body, calls, connections in runs:
        load = run_load(
            (node.host, node.port),
            [repeat(body)] * connections,
            lambda answer, calls=calls: answer.count(balance) == calls,  # type: ignore[misc]
            seconds=plan.call_seconds,
        )
        name = plural(connections, "connection") + ("" if calls == 1 else f", batches of {calls}")
        results.calls_per_second[name] = load.rate * calls
        results.call_milliseconds[name] = load.percentile_milliseconds(99)
        progress(node, f"eth_call, {name}", load.rate * calls)


def measure_node(run_node: Runner, plan: Plan) -> Results:
    """Measure each scenario on a fresh node, and ``eth_call`` on the last one."""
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
            if scenario is SCENARIOS[-1]:
                measure_calls(node, plan, results)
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
            "eth_call of an ERC-20's balanceOf, calls per second",
            {node: results.calls_per_second for node, results in measured.items()},
        ),
        comparison(
            "eth_call latency, 99th percentile, ms",
            {node: results.call_milliseconds for node, results in measured.items()},
            ratio=False,
        ),
        comparison(
            "Resident memory, MB",
            {node: results.memory_megabytes for node, results in measured.items()},
            ratio=False,
        ),
    ]


def notes(plan: Plan) -> list[str]:
    limit = calibrate(16, http_post(b" " * 150), b" " * 110, 1.0 if plan is QUICK else 3.0)
    traffic = plan.traffic
    return [
        f"Each node ran alone, with `--quiet`. A round is {traffic.transactions:,} signed transfers from "
        f"{traffic.senders:,} senders in batches of {traffic.batch}; each result is the median of "
        f"{plural(plan.rounds, 'round')} on one node. The block gas limit is 36,000,000 with automine and "
        "1,000,000,000 with interval mining. Calls run after the last scenario, and memory is read after "
        "each scenario. `stalled`: despite `evm_mine`, the node left transactions unmined and made no "
        f"progress for {STALL_SECONDS:.0f} s.",
        "The load generator shares the machine with the node; against a server that responds immediately "
        f"it reaches {limit.rate:,.0f} requests per second on 16 connections.",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run a short smoke test")
    parser.add_argument("--only", choices=["noria", "anvil"], help="measure one of the two")
    parser.add_argument("--record", action="store_true", help="write the tables to docs/benchmarks.md")
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    peers: dict[str, Runner] = {"noria": run_noria, "anvil": run_anvil}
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
