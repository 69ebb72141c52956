"""The time of a contract developer's test suite on ``noria dev`` and on anvil, in alternating runs.

python -m benchmarks.chain.dev_suite [--quick] [--record]

It needs `make contract-tools`. Single runs vary by about 20 %.

Against a server that only replays recorded answers, the viem suite takes 1.4 s and the Hardhat suite 1.3 s
(medians of five runs). The client therefore causes two thirds of the time, and a suite becomes 10 % faster
only if the node saves about 30 %.

A gas estimate needs the pending block's state, so a send builds two blocks, each with a state root and the
call to `Consensus`. The Hardhat suite's 302 pending blocks take about 0.05 s. Without them, most of the
difference would remain.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import Node, PeerMissing, run_anvil, run_noria
from benchmarks.report import Table, publish
from benchmarks.rpc.client import result
from benchmarks.rpc.tools import CHAIN_OPTIONS, Project

TESTS: Final = 100
BLOCKS: Final = 1_000
TARGET: Final = 1.0
"""The highest ratio of the times."""


def suite_seconds(project: Project, file: str, node: Node) -> float:
    report = project.test(file, node.url)
    if len(report.passed) != TESTS:
        raise SystemExit(f"{file} fails on {node.name}:\n{report.text[:3_000]}")
    return report.seconds


def mining_seconds(node: Node) -> float:
    began = time.perf_counter()
    result(node, "anvil_mine", hex(BLOCKS))
    return time.perf_counter() - began


def row(name: str, measure: Callable[[Node], float], rounds: int) -> list[str]:
    times: dict[str, list[float]] = {"noria": [], "anvil": []}
    for _ in range(rounds):
        for run_node in (run_noria, run_anvil):
            with run_node(CHAIN_OPTIONS) as node:
                times[node.name].append(measure(node))
            print(f"{node.name}: {name}: {times[node.name][-1]:.2f} s", file=sys.stderr, flush=True)
    ours, theirs = map(statistics.median, times.values())
    verdict = "met" if ours <= TARGET * theirs else "**missed**"
    return [name, f"{ours:.2f}", f"{theirs:.2f}", f"{ours / theirs:.2f}", f"≤ {TARGET}: {verdict}"]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run each suite once")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    arguments = parser.parse_args()
    rounds = 1 if arguments.quick else 11
    with tempfile.TemporaryDirectory() as folder:
        try:
            project = Project.create(Path(folder))
        except PeerMissing as missing:
            print(f"skipping: {missing}", file=sys.stderr)
            return
        rows = [
            row(f"{TESTS} tests with viem", partial(suite_seconds, project, "suite/viem.js"), rounds),
            row(f"{TESTS} tests with Hardhat", partial(suite_seconds, project, "suite/hardhat.js"), rounds),
            row(f"`anvil_mine` of {BLOCKS:,} blocks", mining_seconds, min(rounds, 3)),
        ]
    note = (
        f"Medians of {rounds} runs, at most 3 for mining, each on a new node. A test starts from a "
        "snapshot, sends two transactions, provokes a revert, sets a balance and advances the time. The "
        "times are those that Node's test runner reports."
    )
    table = Table("Seconds", ["", "noria", "anvil", "ratio", "target"], rows)
    publish("dev_suite", [table], [note], record=arguments.record)


if __name__ == "__main__":
    main()
