"""Where two cores spend their time on trivial units with two replicas, and what the engine alone needs."""

from __future__ import annotations

import multiprocessing
import os
import statistics
import threading
import time
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from typing import Final

from benchmarks.compute.overhead import children, processor_seconds
from benchmarks.report import Table
from benchmarks.tasks import trivial
from noria import Executor, Sandbox, Status
from noria.functions.captured import capture
from noria.node.devnet.layout import load_network
from noria.node.devnet.processes import running
from noria.primitives.types import FUEL_MAX
from noria.work.folders import compiled_folder
from noria.work.pool.process import STACK_BYTES
from noria.work.runtimes import pinned

REPLICAS: Final = 2
TARGET_RATE: Final = 500
WARM_UP_UNITS: Final = 20


def engine_seconds(units: int) -> float:
    """Return the CPU time of trivial units in a tight loop, on a stack like a worker's."""
    program = Sandbox(compiled_folder()).load_cached(pinned("python").program_id)
    assert program is not None
    archive = b"".join(capture(trivial).call((1,)).pieces)

    def loop(count: int) -> float:
        begin = time.process_time()
        for _ in range(count):
            assert program.run(archive, FUEL_MAX).status == Status.OK
            program.clean_up()
        return time.process_time() - begin

    threading.stack_size(STACK_BYTES)
    with ThreadPoolExecutor(1) as thread:
        return list(thread.map(loop, (WARM_UP_UNITS, units)))[-1]


def spent_seconds(nodes: list[int]) -> dict[str, float]:
    """Read the clock of each row."""
    idle, disk = map(int, Path("/proc/stat").read_text().split()[4:6])
    return {
        "the miners' workers": sum(processor_seconds(pid) for node in nodes for pid in children(node)),
        "the nodes": sum(map(processor_seconds, nodes)),
        "the client": time.process_time(),
        "idle": (idle + disk) / os.sysconf("SC_CLK_TCK"),
        "all cores, with other programs": time.perf_counter() * (os.cpu_count() or 1),
    }


def measure_costs(folder: str, units: int, rounds: int) -> Table:
    """Run a job's maps and the bare engine in turns."""
    network = load_network(Path(folder))
    nodes = [pid for node in network.nodes if (pid := running(network, node))]
    seconds: dict[str, list[float]] = defaultdict(list)
    with (
        ProcessPoolExecutor(REPLICAS, multiprocessing.get_context("spawn")) as engines,
        Executor("20 NOR", node=folder, replicas=REPLICAS, miners=REPLICAS, progress=False) as executor,
    ):
        list(executor.map(trivial, range(WARM_UP_UNITS), chunksize=1))
        for _ in range(rounds):
            before = spent_seconds(nodes)
            assert sum(executor.map(trivial, range(units), chunksize=1)) == sum(range(1, units + 1))
            for name, after in spent_seconds(nodes).items():
                seconds[name].append(after - before[name])
            floor = sum(engines.map(engine_seconds, [units] * REPLICAS))
            seconds["floor: both replicas in the engine alone"].append(floor)
    allowed = (os.cpu_count() or 1) / TARGET_RATE
    medians = {name: statistics.median(times) / units for name, times in seconds.items()}
    return Table(
        f"CPU time per trivial unit with {REPLICAS} replicas, {rounds} rounds of {units:,}",
        ["", "median", f"share of what {TARGET_RATE} units per second allow"],
        [(name, f"{each * 1000:.2f} ms", f"{100 * each / allowed:.0f} %") for name, each in medians.items()],
    )
