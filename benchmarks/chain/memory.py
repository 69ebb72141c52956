"""What a node's memory gains with each job, and where that stops.

    python -m benchmarks.chain.memory [--jobs 720] [--job-seconds 2] [--quick] [--record]

Two miners run the same jobs. One has small caches, so whatever it still gains late in the run is suspect.
The other has the default limits, and gives the size of each cache's entries.

After every 60 jobs, each node counts the bytes in use in Python's allocator, `malloc`, SQLite and its own
tables. The counting itself adds several MiB of resident memory. Three parts still grow with small caches, and
stop later:

- LMDB's spare pages: At the size of the largest write. In a separate run of 20,000 small blocks with pruning,
  it stayed at 2 MiB from block 9,000 on.
- The results of view calls: At 4,096 results or 16 MiB.
- The scores of past peers: At 4,096 peers; gossip's own scores expire after 30 minutes.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from benchmarks.baselines.peers import ROOT
from benchmarks.chain.memory_census import LIMITS
from benchmarks.chain.steady_jobs import FINAL_SECONDS, resources, run_job
from benchmarks.report import Table, publish
from noria.node.devnet.layout import Network, NodeEntry
from noria.node.devnet.processes import running, stop_nodes, write_pid_file
from noria.node.logs import configure_logging
from tests.cli.market_network import User
from tests.node.networks import call, make_quick_network, wait_for, wait_for_final

KINDS: Final = ("small caches", "default")
ROUNDS: Final = 12
PARTS: Final = {
    "python": "Python's small objects",
    "sqlite": "SQLite",
    "other": "the rest of `malloc`, with Rust",
    "used": "all in use",
    "resident": "resident, without mapped files",
}
SQLITE_CACHE_BYTES: Final = 2_000 * 1_024
Census = dict[str, Any]


@contextmanager
def counted_network(folder: Path) -> Iterator[Network]:
    """Run one miner of each kind."""
    network = make_quick_network(folder, len(KINDS))
    try:
        for kind, node in zip(KINDS, network.nodes, strict=True):
            code = (
                f"import sys; sys.path.append({str(ROOT)!r}); from benchmarks.chain import memory_census;"
                f"memory_census.run_node('census.json', {kind != 'default'})"
            )
            command = [sys.executable, "-c", code, "node", "--config", network.config(node)]
            with network.log(node).open("a") as log:
                process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
            write_pid_file(network.pid_file(node), process.pid)
        wait_for_final(network, 1, FINAL_SECONDS)
        yield network
    finally:
        stop_nodes(network, network.nodes)


def take_census(network: Network, node: NodeEntry, jobs: int) -> Census:
    pid = running(network, node)
    assert pid is not None, f"{node.name} has stopped: {network.log(node).read_text()[-2000:]}"
    resident = resources(pid)["node's memory, KiB"] * 1_024
    path = network.folder / "census.json"
    path.unlink(missing_ok=True)
    os.kill(pid, signal.SIGUSR1)
    found = wait_for("the census", lambda: json.loads(path.read_text()), FINAL_SECONDS)
    counts = re.findall(r"bytes in allocated blocks += +([\d,]+)", network.log(node).read_text())
    python = int(counts[-1].replace(",", ""))
    return found | {
        "jobs": jobs,
        "blocks": int(call(node, "eth_blockNumber"), 16),
        "python": python,
        "other": found["malloc"] - found["sqlite"],
        "used": found["malloc"] + python,
        "resident": resident,
    }


def watch(network: Network, jobs: int, job_seconds: float) -> dict[str, list[Census]]:
    """Run the jobs in rounds, and count between them, when no requester is connected. Print each census."""
    series: dict[str, list[Census]] = {kind: [] for kind in KINDS}
    futures = []
    for _ in range(ROUNDS):
        with ThreadPoolExecutor(8) as requesters:
            for _ in range(jobs // ROUNDS):
                futures.append(requesters.submit(run_job, network, len(futures)))
                time.sleep(job_seconds)
        finished = sum(not each.exception() for each in futures)
        for kind, node in zip(KINDS, network.nodes, strict=True):
            series[kind].append(take_census(network, node, finished))
            print(kind, json.dumps(series[kind][-1]), flush=True)
    return series


def growth(series: dict[str, list[Census]]) -> Table:
    """Fit each part to the second half, when the credit window and the quickly filling tables are full."""
    rows = []
    for part, name in PARTS.items():
        row = [name]
        for samples in series.values():
            half = samples[ROUNDS // 2 - 1 :]
            fit = statistics.linear_regression([each["jobs"] for each in half], [each[part] for each in half])
            row += [f"{samples[-1][part] / 2**20:.1f}", f"{round(fit.slope):,}"]
        rows.append(row)
    columns = ("", *(f"{kind}: {unit}" for kind in KINDS for unit in ("MiB", "bytes a job")))
    return Table("Memory at the end, and its growth in the second half", columns, rows)


def full_caches(last: Census) -> Table:
    """Extend each slow cache to its limit."""
    caches = [("SQLite's connections", SQLITE_CACHE_BYTES, last["connections"])]
    for name, (module, constant) in LIMITS.items():
        entry_bytes = last["sizes"][name] // max(last["entries"][name], 1)
        caches.append((f"`{name}`", entry_bytes, getattr(module, constant)))
    rows = [(name, f"{size:,}", f"{count:,}", f"{size * count / 2**20:.1f}") for name, size, count in caches]
    total = sum(size * count for _, size, count in caches)
    rows.append(("all", "", "", f"{total / 2**20:.1f}"))
    return Table("The slow caches when they are full", ("", "bytes each", "limit", "MiB"), rows)


def report(series: dict[str, list[Census]], *, record: bool) -> None:
    last = series["default"][-1]
    note = (
        f"{last['jobs']:,} finished jobs and {last['blocks']:,} blocks. Each job has a new wallet, a new peer"
        " id and four Python calls, which both miners run. The growth per job includes that of its blocks."
    )
    publish("memory", [growth(series), full_caches(last)], [note], record=record)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--jobs", type=int, default=720)
    parser.add_argument("--job-seconds", type=float, default=2.0, help="the time between two jobs")
    parser.add_argument("--quick", action="store_true", help="24 jobs, which fill no cache")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    if options.jobs < ROUNDS:
        parser.error(f"--jobs must be at least {ROUNDS}")
    configure_logging("error")
    with tempfile.TemporaryDirectory() as temporary, counted_network(Path(temporary, "network")) as network:
        os.environ.update(User(network, Path(temporary, "requester")).environment)
        series = watch(network, 2 * ROUNDS if options.quick else options.jobs, options.job_seconds)
    report(series, record=options.record)


if __name__ == "__main__":
    main()
