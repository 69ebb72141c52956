"""Total overhead of mining: a fully loaded miner, compared with the same units on the bare engine.

    python -m benchmarks.compute.overhead [--quick] [--record]

The bare side runs each unit in a fresh instance without fuel, limits or NaN canonicalisation. The miner runs
the same units in its worker pool and builds receipts, batches and commit transactions. Its node, one of four,
proposes blocks, votes and checks certificates at the normal rate.

Times are the CPU time of whole process trees. Cores can differ in speed, so both sides alternate on one core,
and the nodes use the others.

If a single-core miner spends a share n on its node and a unit costs p times the bare time, the miner does (1
- n) / p of the bare work. The overhead is p / (1 - n) - 1, with p as the geometric mean over the kernels.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from benchmarks.baselines.peers import ROOT
from benchmarks.compute.fuel_calibration import BUILD, PROGRAM_SECONDS
from benchmarks.kernels.build import UNITS
from benchmarks.report import Table, publish
from benchmarks.runtime_workloads import WORKLOADS
from noria.chain.certificates.work_archive import WorkArchive, archived_unit
from noria.cli.network.commands import node_status
from noria.execution.spec.parameters import DEVNET
from noria.functions.captured import capture
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.layout import Network, NodeEntry
from noria.node.devnet.processes import running, start_nodes, stop_nodes
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32
from noria.work.folders import compiled_folder
from noria.work.runtimes import install
from noria.work.units.batches import build_batch
from noria.work.units.ids import ProgramId, blob_id, program_id, unit_id
from noria.work.units.receipts import Receipt, Status
from noria.work.workers import Outcome, ProgramSource, WorkerPool

KERNELS: Final = (
    "matmul scalar", "matmul simd", "mandelbrot", "sha256", "quicksort", "fib", "path tracer",
)  # fmt: skip
FUEL: Final = 10**12
BATCH: Final = 64
"""Receipts per batch."""
COMMIT_BYTES: Final = 420
"""Calldata size of the transaction that commits a batch."""
TARGET: Final = 0.05
RUNS_MAX: Final = 255
"""Most kernel runs per unit; the input stores the count in one byte."""
FINAL_SECONDS: Final = 300.0
PYTHON_ROUNDS: Final = 3


def processor_seconds(pid: int) -> float:
    """Return a process's CPU time, including threads that have exited."""
    with suppress(OSError):
        # Linux derives the id of a process's CPU clock from its pid.
        return time.clock_gettime(~pid << 3 | 2)
    return 0.0


def children(pid: int) -> list[int]:
    """Return all descendants of a process."""
    found: list[int] = []
    with suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            for child in map(int, (task / "children").read_text().split()):
                found += [child, *children(child)]
    return found


# ---------------------------------------------------------------- bare


class BareEngine:
    """A subprocess that runs the engine without instrumentation."""

    def __init__(self, module: Path = UNITS) -> None:
        subprocess.run([*BUILD, "--quiet"], cwd=ROOT, check=True, timeout=PROGRAM_SECONDS)
        program = ROOT / "target" / "release" / "examples" / "bare"
        self._process = subprocess.Popen(
            [program, module], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def run(self, data: bytes) -> tuple[bytes, float]:
        """Run a unit; return its output and the processor time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(data.hex() + "\n")
        self._process.stdin.flush()
        output, nanoseconds = self._process.stdout.readline().split()
        return bytes.fromhex(output), int(nanoseconds) / 1e9

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.communicate("")


# ---------------------------------------------------------------- the miner


@dataclass(frozen=True, slots=True)
class PoolTimes:
    """CPU seconds that the worker and the miner's main process spent on units."""

    worker: float
    miner: float
    outcomes: list[Outcome]


def pooled(pool: WorkerPool, source: ProgramSource, inputs: Sequence[bytes]) -> PoolTimes:
    """Run units in a pool that has one worker."""
    (worker,) = pool.process_ids()
    tree = [worker, *children(worker)]
    before, own = sum(map(processor_seconds, tree)), time.process_time()
    outcomes = [pool.submit(source, data, FUEL).result() for data in inputs]
    return PoolTimes(sum(map(processor_seconds, tree)) - before, time.process_time() - own, outcomes)


@dataclass(frozen=True, slots=True)
class Bookkeeping:
    """CPU seconds per unit for receipts and batches."""

    receipts: float
    batches: float


def bookkeeping(folder: Path, program: ProgramId, inputs: Sequence[bytes], output: bytes) -> Bookkeeping:
    """Time the hashing and signing of receipts, and the building, archiving and committing of batches."""
    from eth_account import Account

    key = PrivateKey(b"\x01" * 32)
    miner, root = Address(key.address), Hash32(b"\x07" * 32)
    work = WorkArchive(folder)
    receipts_seconds = batches_seconds = 0.0
    for start in range(0, len(inputs) - BATCH + 1, BATCH):
        part = inputs[start : start + BATCH]
        begun = time.process_time()
        receipts = []
        for index, data in enumerate(part, start):
            receipt = Receipt(
                genesis_root=root, job=1, k=0, miner=miner, index=index,
                unit_id=unit_id(program, blob_id(data), FUEL), output_id=blob_id(output),
                status=Status.OK, fuel=10**9, weight=10**9,
            )  # fmt: skip
            key.sign(receipt.leaf().hash)
            receipts.append(receipt)
        middle = time.process_time()
        batch = build_batch(receipts)
        work.keep(batch, [archived_unit(program, data, FUEL) for data in part], [(data,) for data in part])
        Account.sign_transaction(
            {
                "type": 2, "chainId": 1, "nonce": start, "to": "0x" + "00" * 20, "value": 0, "gas": 10**6,
                "maxFeePerGas": 10**9, "maxPriorityFeePerGas": 1, "data": bytes(COMMIT_BYTES),
            },
            key.secret,
        )  # fmt: skip
        receipts_seconds += middle - begun
        batches_seconds += time.process_time() - middle
    count = len(inputs) // BATCH * BATCH
    return Bookkeeping(receipts_seconds / count, batches_seconds / count)


# ---------------------------------------------------------------- the node


@dataclass(frozen=True, slots=True)
class NodeShare:
    """The shares of one core used by a node's process and by its certificate workers."""

    process: float
    workers: float
    blocks: int
    """Blocks added during the measurement."""
    seconds: float


class NodeMonitor:
    """Samples the CPU usage of a running node."""

    def __init__(self, network: Network, node: NodeEntry) -> None:
        self._network, self._node = network, node
        self._pid = running(network, node) or 0
        self._begun = self._sample()

    def _sample(self) -> tuple[float, float, float, int]:
        below = sum(map(processor_seconds, children(self._pid)))
        height = node_status(self._network, self._node)["head_height"] or 0
        return time.monotonic(), processor_seconds(self._pid), below, height

    def share(self) -> NodeShare:
        """Return the usage since the previous sample."""
        before, self._begun = self._begun, self._sample()
        now = self._begun
        seconds = now[0] - before[0]
        return NodeShare(
            (now[1] - before[1]) / seconds, (now[2] - before[2]) / seconds, now[3] - before[3], seconds
        )


def await_finality(network: Network) -> None:
    """Wait until every node has finalised an epoch, so that the network is in a steady state."""
    end = time.monotonic() + FINAL_SECONDS
    while any((node_status(network, node)["finalized_epoch"] or 0) < 1 for node in network.nodes):
        if time.monotonic() > end:
            raise SystemExit(
                f"the network has finalised nothing in {FINAL_SECONDS:g} s: see {network.folder}"
            )
        time.sleep(0.5)


# ---------------------------------------------------------------- measuring


def runs_per_unit(bare: BareEngine, kernel: int, unit_seconds: float) -> int:
    """Return the number of kernel runs that take about ``unit_seconds``."""
    once = min(bare.run(bytes([kernel, 1]))[1] for _ in range(3))
    return max(1, min(RUNS_MAX, round(unit_seconds / once)))


@dataclass(slots=True)
class Kernel:
    """A kernel's input and its CPU seconds in each round."""

    name: str
    data: bytes
    bare: list[float]
    worker: list[float]
    miner: list[float]

    def mined(self) -> list[float]:
        """Return the miner's whole time in each round."""
        return [worker + miner for worker, miner in zip(self.worker, self.miner, strict=True)]

    def ratios(self) -> list[float]:
        """Return the miner's time divided by the bare time in each round."""
        return [mined / bare for mined, bare in zip(self.mined(), self.bare, strict=True)]

    def row(self) -> tuple[str, ...]:
        """Return the name, both median times, and the overhead with its range."""
        times = (f"{statistics.median(each) * 1e3:.1f} ms" for each in (self.bare, self.mined()))
        return self.name, *times, *spread([ratio - 1 for ratio in self.ratios()], percent)


def measured_round(bare: BareEngine, pool: WorkerPool, source: ProgramSource, kernels: list[Kernel]) -> None:
    """Run one unit of each kernel on each side, alternating between the sides."""
    for kernel in kernels:
        output, seconds = bare.run(kernel.data)
        spent = pooled(pool, source, [kernel.data])
        if spent.outcomes[0].output != output:
            raise SystemExit(f"{kernel.name} gave different numbers with and without rules")
        kernel.bare.append(seconds)
        kernel.worker.append(spent.worker)
        kernel.miner.append(spent.miner)


def python_rows(pool: WorkerPool, rounds: int, node_share: float) -> list[tuple[str, ...]]:
    """Compare Python workloads in the pool with the same runtime on the bare engine."""
    runtime = install()
    source = ProgramSource(runtime.program_id, runtime.path)
    workloads = [
        Kernel(function.__name__, capture(function).call((argument,), {}).archive, [], [], [])
        for function, argument in WORKLOADS
    ]
    pool.submit(source, workloads[0].data, FUEL).result()
    with BareEngine(runtime.path) as bare:
        for _ in range(rounds):
            measured_round(bare, pool, source, workloads)
    mean = statistics.geometric_mean(statistics.median(each.ratios()) for each in workloads)
    return [
        *(each.row() for each in workloads),
        ("geometric mean", "", "", percent(mean - 1), ""),
        ("**total with the node, one core**", "", "", percent(mean / (1 - node_share) - 1), ""),
    ]


def percent(share: float) -> str:
    """Format a share as a signed percentage."""
    return f"{share * 100:+.2f} %"


def spread(values: Sequence[float], show: Callable[[float], str]) -> tuple[str, str]:
    """Format the median and the range."""
    return show(statistics.median(values)), f"{show(min(values))} to {show(max(values))}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--unit-seconds", type=float, default=0.5, help="approximate time per bare unit")
    parser.add_argument("--node-seconds", type=float, default=120.0, help="minimum time to monitor the node")
    parser.add_argument("--quick", action="store_true", help="run a short smoke test")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    rounds, unit_seconds, node_seconds = options.rounds, options.unit_seconds, options.node_seconds
    if options.quick:
        rounds, unit_seconds, node_seconds = 2, 0.05, 5.0
    with tempfile.TemporaryDirectory() as folder:
        network = make_network(
            Path(folder) / "network", NetworkPlan(nodes=4, units=16 if options.quick else 64)
        )
        units_core, *others = sorted(os.sched_getaffinity(0), reverse=True)
        try:
            os.sched_setaffinity(0, others or [units_core])
            start_nodes(network, network.nodes)
            # Processes started after this call inherit the core.
            os.sched_setaffinity(0, [units_core])
            with BareEngine() as bare, WorkerPool(1, cache=compiled_folder()) as pool:
                tables, notes = measure(bare, pool, network, Path(folder), rounds, unit_seconds, node_seconds)
        finally:
            stop_nodes(network, network.nodes)
    publish("overhead", tables, notes, record=options.record)


def measure(
    bare: BareEngine,
    pool: WorkerPool,
    network: Network,
    folder: Path,
    rounds: int,
    unit_seconds: float,
    node_seconds: float,
) -> tuple[list[Table], list[str]]:
    """Measure everything while the network runs."""
    module = UNITS.read_bytes()
    program = program_id(module)
    source = ProgramSource(program, UNITS)
    pool.submit(source, bytes([0, 1]), FUEL).result()
    kernels = [
        Kernel(name, bytes([number, runs_per_unit(bare, number, unit_seconds)]), [], [], [])
        for number, name in enumerate(KERNELS)
    ]
    await_finality(network)
    monitor = NodeMonitor(network, network.nodes[0])
    begun = time.monotonic()
    shares: list[NodeShare] = []
    for _ in range(rounds):
        measured_round(bare, pool, source, kernels)
        shares.append(monitor.share())
    if (left := node_seconds - (time.monotonic() - begun)) > 0:
        time.sleep(left)
        shares.append(monitor.share())
    seconds = sum(share.seconds for share in shares)
    node = NodeShare(
        sum(share.process * share.seconds for share in shares) / seconds,
        sum(share.workers * share.seconds for share in shares) / seconds,
        sum(share.blocks for share in shares),
        seconds,
    )
    inputs = [
        kernels[number % len(kernels)].data + bytes([number >> 8, number & 255]) for number in range(512)
    ]
    books = bookkeeping(folder / "work", program, inputs, bytes(8))

    plain = [sum(kernel.bare[number] for kernel in kernels) for number in range(rounds)]
    rules = [
        statistics.geometric_mean(kernel.worker[number] / kernel.bare[number] for kernel in kernels) - 1
        for number in range(rounds)
    ]
    handing = [sum(kernel.miner[number] for kernel in kernels) / plain[number] for number in range(rounds)]
    quiet = statistics.geometric_mean(min(kernel.worker) / min(kernel.bare) for kernel in kernels) - 1
    mean = statistics.median(plain) / len(kernels)
    receipts, batches = books.receipts / mean, books.batches / mean
    work = [1 + r + h + receipts + batches for r, h in zip(rules, handing, strict=True)]
    taken = node.process + node.workers
    allowed = node.process + max(node.workers, DEVNET.verify_share_percent / 100)
    total = [p / (1 - taken) - 1 for p in work]
    worst = [p / (1 - allowed) - 1 for p in work]
    alone = [p - 1 for p in work]
    best = (1 + quiet + statistics.median(handing) + receipts + batches) / (1 - taken) - 1
    breakdown = [
        ("rules: fuel, stack, NaN, instance, worker process", *spread(rules, percent)),
        ("communication with the worker", *spread(handing, percent)),
        ("receipts: ids, hashes, signatures", percent(receipts), f"{books.receipts * 1e6:.0f} µs per unit"),
        (
            "batches: tree, archive, transaction",
            percent(batches),
            f"{books.batches * 1e6:.0f} µs per unit",
        ),
        ("subtotal for units", *spread(alone, percent)),
        ("node: blocks, votes, gossip", f"{node.process * 100:.2f} % of a core", ""),
        ("node: certificate checks", f"{node.workers * 100:.2f} % of a core", ""),
        ("**total, one core**", *spread(total, percent)),
        ("total, using each kernel's best time on each side", percent(best), ""),
        ("total, if certificate checks used all of VERIFY_SHARE", *spread(worst, percent)),
    ]
    verdicts = {
        name: "met" if found <= TARGET else "missed"
        for name, found in (("least", best), ("median", statistics.median(total)))
    }
    tables = [
        Table(
            "C kernels: time per unit on the bare engine and in a miner's pool",
            ("kernel", "bare", "miner", "overhead", "range"),
            [kernel.row() for kernel in kernels],
        ),
        Table(
            "C kernels: overhead by component, relative to the bare time",
            ("part", "median", "range"),
            breakdown,
        ),
        Table(
            "Python: time per unit on the bare engine and in a miner's pool",
            ("workload", "bare", "miner", "overhead", "range"),
            python_rows(pool, min(rounds, PYTHON_ROUNDS), taken),
        ),
    ]
    notes = [
        f"CPU time over {rounds} alternating rounds ({min(rounds, PYTHON_ROUNDS)} for Python), with both "
        f"sides on one core and the network on the others. A bare C unit takes about {unit_seconds:g} s; "
        "fixed costs matter more for shorter units. "
        f"The node was monitored for {node.seconds:.0f} s, in which the chain grew by {node.blocks} blocks; "
        f"VERIFY_SHARE is {DEVNET.verify_share_percent} % of a core here. On a larger machine, divide the "
        "node's share by the number of cores.",
        f"Target: at most {TARGET:.0%} in total. For C it is "
        f"{verdicts['median']} by the medians and {verdicts['least']} by the best times. Best times "
        "approximate an idle machine; medians include the effects of other load, such as cache misses.",
    ]
    return tables, notes


if __name__ == "__main__":
    main()
