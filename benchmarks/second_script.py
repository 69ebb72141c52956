"""A script that adopts a lingering job, compared with a new Dask client on a running cluster."""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.baselines.dask_peer import local_client
from benchmarks.report import Table
from benchmarks.targets import stays_within

RATIO_MAX: Final = 1.5
NORIA: Final = """
import sys

from noria import Executor

def double(number):
    return 2 * number

with Executor("1 NOR", node=sys.argv[1], linger=600) as executor:
    print(executor.submit(double, 21).result(), executor.job.id, flush=True)
"""
DASK: Final = """
import sys

from distributed import Client

def double(number):
    return 2 * number

with Client(sys.argv[1]) as client:
    print(client.submit(double, 21).result(), None, flush=True)
"""


class Run(NamedTuple):
    """A script's seconds until its first result and until its end, and its job."""

    result: float
    end: float
    job: str


def run_script(folder: Path, source: str, address: str) -> Run:
    file = folder / "second.py"
    file.write_text(source)
    environment = os.environ | {"NORIA_WALLET": str(folder / "wallet"), "NORIA_JOBS": str(folder / "jobs")}
    command = [sys.executable, str(file), address]
    begin = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        assert process.stdout is not None
        result, job = process.stdout.readline().split()
        seconds = time.perf_counter() - begin
    assert result == "42", result
    return Run(seconds, time.perf_counter() - begin, job)


def measure_second_script(network: Path, rounds: int) -> Table:
    """Time both scripts in turns, after a first run of each."""
    ours: list[Run] = []
    theirs: list[Run] = []
    with local_client(2) as client:
        for _ in range(1 + rounds):
            ours.append(run_script(network.parent, NORIA, str(network)))
            theirs.append(run_script(network.parent, DASK, client.cluster.scheduler_address))
    is_met = stays_within(*([run.result for run in runs[1:]] for runs in (ours, theirs)), RATIO_MAX)
    verdict = {True: "met", False: "missed", None: "missed in some rounds"}[is_met]
    rows = []
    for name, field, target in (
        ("the first result", "result", f"≤ {RATIO_MAX} ×: {verdict}"),
        ("its end", "end", ""),
    ):
        noria = statistics.median(getattr(run, field) for run in ours[1:])
        dask = statistics.median(getattr(run, field) for run in theirs[1:])
        rows.append((name, f"{noria:.2f} s", f"{dask:.2f} s", f"{noria / dask:.2f} ×", target))
    adopted = len(ours) - len({run.job for run in ours})
    return Table(
        f"A second script on 4 nodes, medians of {rounds} rounds, of which {adopted} adopted a job",
        ["from its start to", "Noria", "Dask", "relative to Dask", "target"],
        rows,
    )
