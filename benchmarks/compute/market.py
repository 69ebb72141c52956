"""Latency and throughput of a local market, compared with a process pool and Dask.

    python -m benchmarks.compute.market [--quick] [--record] [--only latency|peers|long|up|start|second|cpu]

The network has two miners with one worker each, so all executors use the same two cores. The process pool
runs on the optimised interpreter of `make cpython`, and neither sandboxes functions nor verifies results.

- `latency`: The rate of `map` comes from one run, and varies by a factor of two.
- `peers`: The sides alternate for three rounds. The ratio of `LocalExecutor` to the pool is the cost of the
  sandbox, and no job can be faster than that.
- `cpu`: Each process's CPU clock is read while a job runs trivial units with two replicas. Between the
  rounds, two processes run the same call in a tight loop, with no pool, node or client. That is the floor.
- `up`: A new user starts four nodes and runs a script, with this code and with release 0.6.0. It needs the
  repository's history, and runs only if it is named.
- `start`: Each script starts at a random point of a slot, and submits one trivial call to two replicas. The
  import loads no code for jobs or the network, so the table also shows what the first `Executor` adds.
- `second`: Noria's script adopts the lingering job of the round before, and Dask's connects to a running
  cluster. The times include the interpreter's start and all imports.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor as AnyExecutor
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from benchmarks.baselines.dask_peer import stay_local
from benchmarks.baselines.peers import CPYTHON, ROOT
from benchmarks.first_result import measure_imports, measure_new_networks, measure_scripts
from benchmarks.second_script import measure_second_script
from benchmarks.targets import alternate
from benchmarks.tasks import timed, trivial
from noria import Executor, LocalExecutor
from noria.primitives.amounts import format_amount

WORKERS: Final = 2
TURNS: Final = 300_000
"""The length of a task's loop. It is fixed, because a trial on a busy machine would shorten the tasks."""
TASKS: Final = 400
ROUNDS: Final = 3
LONG_UNITS: Final = 10_000


def run(*arguments: str) -> None:
    subprocess.run(
        [sys.executable, "-m", "noria.cli.main", *arguments], check=True, stderr=subprocess.DEVNULL
    )


@contextmanager
def network(nodes: int, *options: str) -> Iterator[str]:
    """Run a local network and yield its folder, which clients pass as ``node``."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = str(Path(temporary) / "network")
        try:
            run("network", "up", "--nodes", str(nodes), "--dir", folder, *options)
            yield folder
        finally:
            run("network", "down", "--dir", folder)


def measure_latency(calls: int) -> list[tuple[str, str, str]]:
    print("latency, throughput", file=sys.stderr)
    with network(WORKERS) as folder:
        with Executor("20 NOR", node=folder, replicas=2, miners=WORKERS, progress=False) as executor:
            for number in range(20):
                executor.submit(trivial, number).result()
            alone = []
            for number in range(calls // 4):
                begin = time.perf_counter()
                assert executor.submit(trivial, number).result() == number + 1
                alone.append(time.perf_counter() - begin)
        rates = {}
        for replicas in (1, 2):
            with Executor(
                "20 NOR", node=folder, replicas=replicas, miners=WORKERS, progress=False
            ) as executor:
                list(executor.map(trivial, range(20), chunksize=1))
                begin = time.perf_counter()
                assert sum(executor.map(trivial, range(calls), chunksize=1)) == sum(range(1, calls + 1))
                rates[replicas] = calls / (time.perf_counter() - begin)
        with Executor("20 NOR", node=folder, replicas=2, miners=WORKERS, progress=False) as executor:
            list(executor.map(trivial, range(20)))
            begin = time.perf_counter()
            assert sum(executor.map(trivial, range(50 * calls))) == sum(range(1, 50 * calls + 1))
            joined = 50 * calls / (time.perf_counter() - begin)
    return [
        (
            "round trip of a trivial unit, 2 replicas, median",
            f"{statistics.median(alone) * 1000:.0f} ms",
            "≤ 40 ms",
        ),
        ("trivial units per second, 1 replica", f"{rates[1]:,.0f}", "≥ 100"),
        ("trivial units per second, 2 replicas", f"{rates[2]:,.0f}", "≥ 500"),
        ("`map` with automatic chunking, calls per second", f"{joined:,.0f}", ""),
    ]


def pool_seconds(tasks: int, workers: int = WORKERS) -> float:
    if not CPYTHON.exists():
        raise SystemExit(f"{CPYTHON} is missing: run `make cpython`")
    command = [CPYTHON, "-m", "benchmarks.tasks", *map(str, (workers, TURNS, tasks))]
    return float(subprocess.check_output(command, cwd=ROOT, timeout=600))


def measure_peers(tasks: int) -> list[tuple[str, str, str, str]]:
    def on_noria(make: Callable[..., AnyExecutor], **options: int) -> float:
        with make(progress=False, **options) as executor:
            return timed(executor, TURNS, tasks, chunksize=1)

    with network(WORKERS) as folder:
        job = partial(Executor, "50 NOR", node=folder, miners=WORKERS)
        sides = {
            "LocalExecutor": partial(on_noria, partial(LocalExecutor, WORKERS)),
            "Executor, 1 replica": partial(on_noria, job, replicas=1),
            "Executor, 2 replicas": partial(on_noria, job, replicas=2),
            "ProcessPoolExecutor": partial(pool_seconds, tasks),
        }
        seconds = list(map(statistics.median, alternate(ROUNDS, *sides.values())))
    local, *_, pool = seconds
    targets = {"Executor, 1 replica": "≥ 85 %", "Executor, 2 replicas": "≥ 40 %"}
    return [
        (
            name,
            f"{value:.1f}",
            f"{100 * local / value:.0f} % {targets.get(name, '')}".strip(),
            f"{value / pool:.2f} ×" + " ≤ 1.5 ×" * (name == "Executor, 1 replica"),
        )
        for name, value in zip(sides, seconds, strict=True)
    ]


def resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def measure_long(units: int) -> list[tuple[str, str, str]]:
    """Measure memory growth, slowdown and payment in a long job."""
    tenth = units // 10
    with network(WORKERS) as folder:
        before = peak = resident_bytes()
        stop = threading.Event()

        def watch() -> None:
            nonlocal peak
            while not stop.wait(0.1):
                peak = max(peak, resident_bytes())

        watcher = threading.Thread(target=watch)
        watcher.start()
        marks = []
        try:
            with Executor("50 NOR", node=folder, replicas=2, miners=WORKERS, progress=False) as executor:
                for count, value in enumerate(executor.map(trivial, range(units), chunksize=1)):
                    assert value == count + 1
                    if count % tenth == 0:
                        marks.append(time.perf_counter())
                marks.append(time.perf_counter())
        finally:
            stop.set()
            watcher.join()
        view = executor.stats()
        owed = int(view.spent)
        paid = paid_wei(folder, view.job or 0, owed)
    first, last = marks[2] - marks[1], marks[-1] - marks[-2]
    return [
        (f"{units:,} units, 2 replicas", f"{marks[-1] - marks[0]:.0f} s", ""),
        ("second tenth, last tenth", f"{first:.1f} s, {last:.1f} s", "no slower"),
        ("client's peak memory", f"{peak / 2**20:.0f} MiB ({before / 2**20:.0f} at the start)", "≤ 300 MB"),
        ("owed", f"{owed} wei", format_amount(owed)),
        ("paid on chain", f"{paid} wei", "the amount owed"),
    ]


def paid_wei(folder: str, job: int, owed: int, limit_seconds: float = 120.0) -> int:
    """Wait until the chain has paid ``owed`` or the time limit passes, and return the amount paid."""
    from noria.account.providers.endpoint import Endpoint
    from noria.account.providers.local_network import find_nodes
    from noria.bindings.market.events import PAID_TOPIC, job_topic

    node = Endpoint(find_nodes(folder)[0])
    topics = ["0x" + PAID_TOPIC.hex(), "0x" + job_topic(job).hex()]
    end = time.monotonic() + limit_seconds
    while True:
        logs = node.call("eth_getLogs", {"fromBlock": "earliest", "toBlock": "latest", "topics": topics})
        paid = sum(int(log["data"][-64:], 16) for log in logs)
        if paid >= owed or time.monotonic() > end:
            return paid
        time.sleep(1)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run a short smoke test")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--only", choices=("latency", "peers", "long", "up", "start", "second", "cpu"))
    arguments = parser.parse_args()
    from benchmarks.report import Table, publish

    if arguments.only == "up":
        publish("market-up", [measure_new_networks(1 if arguments.quick else 5)], [], record=arguments.record)
        return
    if arguments.only in (None, "start"):
        imports = measure_imports(1 if arguments.quick else 10)
        with network(4) as folder:
            scripts = measure_scripts(Path(folder), 1 if arguments.quick else 5)
        publish("market-start", [imports, scripts], [], record=arguments.record)
        if arguments.only:
            return
    if arguments.only == "second" or (arguments.only is None and find_spec("distributed")):
        with network(4) as folder:
            second = measure_second_script(Path(folder), 1 if arguments.quick else 10)
        publish("market-second", [second], [], record=arguments.record)
        if arguments.only:
            return
    share = 20 if arguments.quick else 1
    if arguments.only in (None, "cpu"):
        from benchmarks.unit_costs import measure_costs

        with network(WORKERS) as folder:
            costs = measure_costs(folder, 1_000 // share, 1 if arguments.quick else 5)
        publish("market-cpu", [costs], [], record=arguments.record)
        if arguments.only:
            return
    tables = []
    if arguments.only in (None, "latency"):
        tables.append(
            Table("Latency and throughput", ["", "measured", "target"], measure_latency(1_000 // share))
        )
    if arguments.only in (None, "peers"):
        tasks = TASKS // share
        tables.append(
            Table(
                f"{tasks} tasks of {TURNS:,} turns, {WORKERS} workers or miners",
                ["", "seconds", "speed relative to LocalExecutor", "time relative to the pool"],
                measure_peers(tasks),
            )
        )
    if arguments.only in (None, "long"):
        tables.append(Table("A long job", ["", "measured", "target"], measure_long(LONG_UNITS // share)))
    publish(
        "market",
        tables,
        ["The nodes produce and validate blocks on the same cores."],
        record=arguments.record and arguments.only is None,
    )


if __name__ == "__main__":
    main()
elif __name__ == "__mp_main__" and find_spec("distributed"):
    stay_local()
