"""Latency and throughput of a local market, compared with Dask, Ray and a process pool.

    python -m benchmarks.compute.market [--quick] [--record] [--only latency|peers|long|start|second|cpu]

The network has two miners with one worker each, so all executors use the same two cores. Dask and Ray neither
sandbox functions nor verify results. `make bench` installs them; the benchmark skips them if they are
missing.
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
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from benchmarks.compute.executor import trivial, work
from benchmarks.first_result import measure_imports, measure_scripts, start_script
from benchmarks.second_script import measure_second_script
from noria import Executor, LocalExecutor
from noria.primitives.amounts import format_amount

WORKERS: Final = 2
MILLISECONDS: Final = 100
TASKS: Final = 400
ROUNDS: Final = 3
COMPARED: Final = ("LocalExecutor", "Executor, 1 replica", "Ray")
"""These run in every round, in alternating order. The others run once."""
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


def first_result_seconds() -> float:
    """Time the first verified result, from `noria network up`."""
    begin = time.perf_counter()
    with network(4) as folder, ExitStack() as scripts:
        start_script(Path(folder), "new", scripts)
        return time.perf_counter() - begin


def measure_latency(calls: int) -> list[tuple[str, str, str]]:
    print("network up, first result", file=sys.stderr)
    total = first_result_seconds()
    print("latency, throughput", file=sys.stderr)
    with network(WORKERS) as folder:
        with Executor("20 NOR", node=folder, replicas=2, miners=WORKERS, progress=False) as executor:
            first = time.perf_counter()
            executor.submit(trivial, 1).result()
            first = time.perf_counter() - first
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
        ("`network up` (4 nodes) to the first verified result", f"{total:.1f} s", "≤ 20 s"),
        ("opening a job to its first result", f"{first:.1f} s", "≤ 5 blocks"),
        (
            "round trip of a trivial unit, 2 replicas, median",
            f"{statistics.median(alone) * 1000:.0f} ms",
            "≤ 40 ms",
        ),
        ("trivial units per second, 1 replica", f"{rates[1]:,.0f}", "≥ 100"),
        ("trivial units per second, 2 replicas", f"{rates[2]:,.0f}", "≥ 500"),
        ("`map` with automatic chunking, calls per second", f"{joined:,.0f}", ""),
    ]


def turns_for(milliseconds: float) -> int:
    """Return the number of `work` iterations that take the given time in the sandbox."""
    trial = 20_000
    with LocalExecutor(1, progress=False) as executor:
        executor.submit(work, 1, 1).result()
        nothing = min(_seconds(executor, 1) for _ in range(5))
        seconds = min(_seconds(executor, trial) for _ in range(5)) - nothing
    return max(1, round(trial * milliseconds / 1000 / seconds))


def _seconds(executor: LocalExecutor, turns: int) -> float:
    future = executor.submit(work, turns, 1)
    future.result()
    return future.seconds


@contextmanager
def dask() -> Iterator[AnyExecutor]:
    from distributed import Client, LocalCluster

    with (
        LocalCluster(n_workers=WORKERS, threads_per_worker=1, dashboard_address=None) as cluster,
        Client(cluster) as client,
    ):
        yield client.get_executor()


class _Ray:
    """An adapter that gives Ray an executor's `map` method."""

    def map(self, function: Callable[..., Any], items: Any, chunksize: int = 1) -> list[Any]:
        import ray

        remote = ray.remote(function.func if isinstance(function, partial) else function)
        first = function.args if isinstance(function, partial) else ()
        found: list[Any] = ray.get([remote.remote(*first, item) for item in items])
        return found


@contextmanager
def ray_executor() -> Iterator[Any]:
    import ray

    ray.init(num_cpus=WORKERS, include_dashboard=False, log_to_driver=False, logging_level="error")
    try:
        yield _Ray()
    finally:
        ray.shutdown()


def timed(executor: Any, turns: int, tasks: int) -> float:
    """Time the tasks after a warm-up."""
    list(executor.map(partial(work, 1), range(4 * WORKERS), chunksize=1))
    begin = time.perf_counter()
    results = list(executor.map(partial(work, turns), range(tasks), chunksize=1))
    seconds = time.perf_counter() - begin
    assert results[:2] == [work(turns, 0), work(turns, 1)]
    assert len(results) == tasks
    return seconds


def measure_peers(tasks: int) -> list[tuple[str, str, str, str]]:
    turns = turns_for(MILLISECONDS)
    with network(WORKERS) as folder:
        makers: dict[str, Callable[[], Any]] = {
            "LocalExecutor": lambda: LocalExecutor(WORKERS, progress=False),
            "Executor, 1 replica": lambda: Executor(
                "50 NOR", node=folder, replicas=1, miners=WORKERS, progress=False
            ),
            "Executor, 2 replicas": lambda: Executor(
                "50 NOR", node=folder, replicas=2, miners=WORKERS, progress=False
            ),
            "ProcessPoolExecutor": lambda: ProcessPoolExecutor(WORKERS),
        }
        if find_spec("distributed"):
            makers["Dask distributed"] = dask
        if find_spec("ray"):
            makers["Ray"] = ray_executor
        rounds: dict[str, list[float]] = {name: [] for name in makers}
        for number in range(ROUNDS):
            names = [name for name in makers if not number or name in COMPARED]
            for name in reversed(names) if number % 2 else names:
                print(f"{tasks} tasks: {name}", file=sys.stderr)
                with makers[name]() as executor:
                    rounds[name].append(timed(executor, turns, tasks))
    seconds = {name: statistics.median(times) for name, times in rounds.items()}
    local, ray = seconds["LocalExecutor"], seconds.get("Ray")
    targets = {"Executor, 1 replica": "≥ 85 %", "Executor, 2 replicas": "≥ 40 %"}
    return [
        (
            name,
            f"{value:.1f}",
            f"{100 * local / value:.0f} % {targets.get(name, '')}".strip(),
            f"{value / ray:.2f} ×" + " ≤ 1.5 ×" * (name == "Executor, 1 replica") if ray else "",
        )
        for name, value in seconds.items()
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
    from noria.bindings.market.events import PAID_TOPIC, job_topic
    from noria.client.providers.endpoint import Endpoint
    from noria.client.providers.local_network import find_nodes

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
    parser.add_argument("--record", action="store_true", help="write the tables to docs/benchmarks")
    parser.add_argument("--only", choices=("latency", "peers", "long", "start", "second", "cpu"))
    arguments = parser.parse_args()
    from benchmarks.report import Table, publish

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
                f"{tasks} tasks of {MILLISECONDS} ms in the sandbox, {WORKERS} workers or miners",
                ["", "seconds", "speed relative to LocalExecutor", "time relative to Ray"],
                measure_peers(tasks),
            )
        )
    if arguments.only in (None, "long"):
        tables.append(Table("A long job", ["", "measured", "target"], measure_long(LONG_UNITS // share)))
    publish(
        "market",
        tables,
        [
            "The nodes produce and validate blocks on the same cores. A task that takes 100 ms in the "
            "sandbox is faster in the process pool, Dask and Ray, which run it natively without metering "
            "or verification."
        ],
        record=arguments.record and arguments.only is None,
    )


if __name__ == "__main__":
    main()
