"""Native calls on agents that Slurm has started, compared with dask-jobqueue on the same Slurm.

python -m benchmarks.compute.cluster [--quick] [--record]

It needs `apt install slurmctld slurmd slurm-client munge bubblewrap`, and starts a private cluster.

Each side gets two jobs of eight cores.

The tasks sleep for one second, because two real cores serve the whole cluster. So the figures show how well
each side keeps its workers busy, over loopback; 25 s is the least possible time. They say nothing about a
real network or a queue's waiting time.

The clock starts once all 16 workers of a side have run a task at the same time. Noria's calls are paid, with
one replica, and each worker is a jail. Dask has its default mix of processes and threads. The table gives the
median of three alternating rounds.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import PeerMissing
from benchmarks.compute.market import network
from benchmarks.compute.native import LIMIT_SECONDS, Timed, compare, need_modules
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.targets import target_table, verdict
from noria import NativeExecutor
from noria.operate.miner.agents import fleet_folder
from tests.cluster.jobqueue.slurm import missing, private_slurm
from tests.cluster.jobqueue.tables import table

JOBS: Final = 2
CORES: Final = 8
WORKERS: Final = JOBS * CORES
MEMORY: Final = "8 GiB"

Map = Callable[[range], list[tuple[int, float]]]


def task(number: int) -> tuple[int, float]:
    begin = time.time()
    time.sleep(1)
    return number, begin


@contextmanager
def agents() -> Iterator[Map]:
    file = Path("batch.toml").absolute()
    file.write_text(table(cores=CORES, memory=MEMORY, jobs_max=JOBS, native=True, wait="0s"))
    options = ("--agents", "0", "--agents-host", "127.0.0.1", "--agents-only", "--batch", str(file))
    with (
        network(1, "--native", "--units", "1", *options) as node,
        NativeExecutor(
            "500 NOR", node=node, miners=1, memory="512 MiB", time_limit=60, progress=False
        ) as executor,
    ):
        yield lambda numbers: list(executor.map(task, numbers, timeout=LIMIT_SECONDS))
        status = json.loads((fleet_folder(Path(node)) / "status.json").read_bytes())
        units = [agent["units"] for agent in status["agents"]]
        print(f"calls by agent: {units}", file=sys.stderr)
        if status["ownCores"] or len(units) != JOBS or not all(units):
            raise RuntimeError(f"the calls have not run on the batch jobs: {status}")


@contextmanager
def dask_workers() -> Iterator[Map]:
    from dask_jobqueue import SLURMCluster
    from distributed import Client

    cluster = SLURMCluster(
        cores=CORES,
        memory=MEMORY,
        scheduler_options={"host": "127.0.0.1", "dashboard": False, "dashboard_address": "127.0.0.1:0"},
        worker_extra_args=["--host", "127.0.0.1", "--no-dashboard", "--dashboard-address", "127.0.0.1:0"],
    )
    with cluster, Client(cluster) as client:
        cluster.scale(jobs=JOBS)
        yield lambda numbers: client.gather(client.map(task, numbers, pure=False))


def warm_up(run: Map) -> None:
    """Send work until all workers have run a task at the same time."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while time.monotonic() < deadline:
        starts = sorted(begin for _, begin in run(range(3 * WORKERS)))
        if any(last - first < 1 for first, last in zip(starts, starts[WORKERS - 1 :], strict=False)):
            return
    raise TimeoutError(f"fewer than {WORKERS} workers have started")


def timed(name: str, run: Map, tasks: int) -> Timed:
    begin = time.perf_counter()
    results = run(range(tasks))
    seconds = time.perf_counter() - begin
    print(f"{name}: {seconds:.2f} s", file=sys.stderr)
    return seconds, [number for number, _ in results]


def measure(tasks: int, rounds: int) -> list[float]:
    need_modules("dask_jobqueue", package="dask-jobqueue")
    if problem := missing():
        raise PeerMissing(problem)
    with ExitStack() as stack:
        home = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
        stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.enter_context(private_slurm())
        sides = []
        for name, start in (("Noria", agents), ("dask-jobqueue", dask_workers)):
            run = stack.enter_context(start())
            warm_up(run)
            sides.append(partial(timed, name, run, tasks))
        return compare(rounds, *sides)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="80 tasks and one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    tasks = 80 if options.quick else 400
    try:
        ours, theirs = measure(tasks, 1 if options.quick else 3)
    except PeerMissing as problem:
        print(f"skipped: {problem}")
        return
    rows = [row(f"{tasks} tasks of 1 s on {WORKERS} cores", ours, "dask-jobqueue", theirs, "s", 1.15)]
    publish(
        "cluster", [target_table("Native calls through Slurm", rows)], [verdict(rows)], record=options.record
    )


if __name__ == "__main__":
    main()
