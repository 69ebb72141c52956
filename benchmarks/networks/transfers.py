"""Large values and files on loopback, compared with Dask and scp.

python -m benchmarks.networks.transfers [--quick] [--record] [--only ROW ...] [--rounds N] [--replicas N ...]

The rows need `pip install distributed` and `apt install bubblewrap openssh-client openssh-server`.

Noria and its baseline take turns, with new data in each round, and all results are checked. Times are wall
times in an open, warm job. Against Dask, a job hires two miners, and the targets hold for one replica. Dask
has two workers with one thread each, and no encryption.

- `argument-memory`, `result-memory`: A new client sends or gets one array of random floats. The figure is the
  rise of the peak resident memory. The client's includes the array itself. The node's excludes the call's
  jail.
- `chain`: One miner gets file after file for two epochs, while each node is polled every 50 ms. A block is
  late if a node shows it only after its slot, or if its miner gives the slot up. A vote is late if it misses
  its epoch.
- `file`: A native call gets a file of random bytes. The clock includes the hashing and the miner's copy for
  the jail. That of `scp` includes the login.
- `shared`: The array holds random floats. Dask scatters it directly to its workers.
- `results`: Each call returns an array of consecutive floats.
- `folder`, `sandbox-folder`: One call reads files of 4 KiB. Dask has no files, so its client reads them and
  sends their bytes.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, chdir
from dataclasses import dataclass
from functools import cached_property, partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import numpy as np

from benchmarks.baselines.dask_peer import local_client, stay_local
from benchmarks.baselines.peers import PeerMissing, running
from benchmarks.chain_watch import ask, watching
from benchmarks.compute.market import network
from benchmarks.compute.native import (
    BUDGET,
    LIMIT_SECONDS,
    SCP_TARGET,
    Timed,
    compare,
    need_modules,
    need_program,
    new_process,
    output_of,
    scp_seconds,
    sshd_command,
)
from benchmarks.compute.workloads import row
from benchmarks.kept_rows import KeptRows
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria import Executor, NativeExecutor
from noria.execution.spec.parameters import DEVNET
from noria.node.devnet import processes
from noria.node.devnet.layout import load_network
from noria.primitives.errors import Error

MB: Final = 10**6
MIB: Final = 1 << 20
WORKERS: Final = 2
CALLS: Final = 16
SMALL_FILE_BYTES: Final = 4096
NODE_MEBIBYTES_MAX: Final = 200

Work = tuple[Callable[[], object], object]
"""What the clock times, and its right result."""


@dataclass(frozen=True)
class Run:
    """The sizes of one run, and the network and the Dask cluster that its rows share."""

    is_quick: bool
    rounds: int
    replicas: Sequence[int]
    stack: ExitStack
    network_options: Sequence[str]

    def size(self, full: int) -> int:
        return full // 10 if self.is_quick else full

    @cached_property
    def node(self) -> str:
        return self.stack.enter_context(network(3, "--native", *self.network_options))

    @cached_property
    def dask(self) -> Any:
        need_modules("distributed", package="distributed")
        return self.stack.enter_context(local_client(WORKERS))


def native_job(node: str, memory: str = "1 GiB", **options: Any) -> NativeExecutor:
    return NativeExecutor(BUDGET, node=node, time_limit="10m", memory=memory, progress=False, **options)


def sandbox_job(node: str, **options: Any) -> Executor:
    return Executor("50 NOR", node=node, progress=False, **options)


# ---------------------------------------------------------------- the calls


def pick(array, index=-1):
    return float(array[index])


def count_from(start, size):
    return np.arange(start, start + size // 8, dtype=float)


def random_array(size, seed=None):
    return np.random.default_rng(seed).random(size // 8)


def total(array):
    return float(array.sum())


def length_of_all(files):
    return sum(
        map(len, files if isinstance(files, list) else (path.read_bytes() for path in files.iterdir()))
    )


# ---------------------------------------------------------------- beside Dask


class OnNoria:
    """The ordinary calls of an executor."""

    def __init__(self, executor: Executor | NativeExecutor) -> None:
        self._executor = executor

    def send(self, value: Any, **_: bool) -> Any:
        return value

    def files(self, folder: Path) -> Any:
        return folder

    def map(self, function: Callable, *lists: Sequence) -> list:
        return list(self._executor.map(function, *lists, timeout=LIMIT_SECONDS))

    def submit_each(self, function: Callable, calls: Sequence[tuple]) -> list:
        futures = [self._executor.submit(function, *call) for call in calls]
        return [future.result(LIMIT_SECONDS) for future in futures]


class OnDask:
    """Dask's fastest ways: values go directly to the workers, unhashed, and files as one list of bytes."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def send(self, value: Any, **options: bool) -> Any:
        return self._client.scatter(value, hash=False, direct=True, **options)

    def files(self, folder: Path) -> Any:
        return [path.read_bytes() for path in folder.iterdir()]

    def map(self, function: Callable, *lists: Sequence) -> list:
        return self._client.gather(self._client.map(function, *lists, pure=False))

    def submit_each(self, function: Callable, calls: Sequence[tuple]) -> list:
        return self._client.gather([self._client.submit(function, *call, pure=False) for call in calls])


def arguments(side: OnNoria | OnDask, megabytes: int) -> Work:
    """A case of the main results, which `benchmarks.figure_rounds` times."""
    arrays = [random_array(megabytes * MB) for _ in range(CALLS)]
    return lambda: side.map(pick, side.send(arrays)), list(map(pick, arrays))


def results(side: OnNoria | OnDask, megabytes: int) -> Work:
    size = megabytes * MB
    starts = np.random.default_rng().integers(1 << 40, size=CALLS).tolist()
    right = [start + size // 8 - 1 for start in starts]
    return lambda: list(map(pick, side.map(count_from, starts, [size] * CALLS))), right


def shared(side: OnNoria | OnDask, megabytes: int) -> Work:
    array = random_array(megabytes * MB)

    def work() -> list:
        sent = side.send(array, broadcast=True)
        return side.submit_each(pick, [(sent, index) for index in range(CALLS)])

    return work, array[:CALLS].tolist()


def write_small_files(count: int) -> Path:
    folder = Path(f"files-{os.urandom(4).hex()}")
    folder.mkdir()
    for number in range(count):
        (folder / f"{number}.bin").write_bytes(os.urandom(SMALL_FILE_BYTES))
    return folder


def small_files(side: OnNoria | OnDask, count: int) -> Work:
    folder = write_small_files(count)
    return lambda: side.submit_each(length_of_all, [(side.files(folder),)]), [count * SMALL_FILE_BYTES]


@dataclass(frozen=True)
class Contest:
    """A row beside Dask. Its target holds for one replica."""

    title: str
    prepare: Callable[[Any, int], Work]
    size: int
    target: float
    open_job: Callable[..., Any] = native_job

    def __call__(self, run: Run) -> list[Row]:
        return [self.beside_dask(run, job, replicas) for job, replicas in self.warm_jobs(run)]

    def warm_jobs(self, run: Run) -> Iterator[tuple[Any, int]]:
        """Yield an open job for each number of replicas."""
        # One job at a time, because a second one's calls would take the places of the first one's warm jails.
        for replicas in run.replicas:
            with self.open_job(run.node, miners=WORKERS, replicas=replicas) as job:
                for side in OnDask(run.dask), OnNoria(job):
                    side.submit_each(abs, [(number,) for number in range(CALLS)])
                    self.time(side, 1)
                yield job, replicas

    def beside_dask(self, run: Run, job: Any, replicas: int) -> Row:
        size = run.size(self.size)
        sides = OnDask(run.dask), OnNoria(job)
        theirs, seconds = compare(run.rounds, *(partial(self.time, side, size) for side in sides))
        target = self.target if replicas == 1 else None
        baseline = f"Dask, median of {run.rounds}"
        return row(self.name(size, replicas), 1000 * seconds, baseline, 1000 * theirs, "ms", target)

    def name(self, size: int, replicas: int) -> str:
        return f"{self.title.format(size)}, {'one replica' if replicas == 1 else 'two replicas'}"

    def time(self, side: OnNoria | OnDask, size: int) -> Timed:
        return seconds_of(self.prepare, side, size), None


def seconds_of(prepare: Callable[[Any, int], Work], side: OnNoria | OnDask, size: int) -> float:
    work, right = prepare(side, size)
    begin = time.perf_counter()
    result = work()
    seconds = time.perf_counter() - begin
    assert result == right, f"{type(side).__name__} gave a wrong result"
    return seconds


# ---------------------------------------------------------------- a large file


def write_new_file(megabytes: int) -> Path:
    """Write random bytes, of which no miner has a part. They are on the disk before any clock starts."""
    path = Path("large.bin")
    bits = np.random.SFC64()
    with path.open("wb") as file:
        file.writelines(bits.random_raw(MB // 8) for _ in range(megabytes))
        os.fsync(file.fileno())
    return path


def measure_file(run: Run) -> list[Row]:
    sshd = need_program("sshd", "openssh-server")
    megabytes = run.size(1000)
    path = write_new_file(megabytes)

    def check(checksum: bytes) -> None:
        assert checksum.split()[:2] == output_of("cksum", path).split()[:2], "the copy differs"

    def to_miner() -> Timed:
        write_new_file(megabytes)
        with native_job(run.node, miners=1, replicas=1) as job:
            job.submit_command(["true"]).result(LIMIT_SECONDS)
            begin = time.perf_counter()
            job.submit_command(["test", "-s", path]).result(LIMIT_SECONDS)
            seconds = time.perf_counter() - begin
            check(job.submit_command(["cksum", path]).result(LIMIT_SECONDS))
        return seconds, None

    def with_scp() -> Timed:
        copy = server.log.with_name("copy")
        seconds = scp_seconds(server, path, copy)
        check(output_of("cksum", copy))
        copy.unlink()
        return seconds, None

    with running("sshd", partial(sshd_command, sshd)) as server:
        ours, theirs = compare(run.rounds, to_miner, with_scp)
    name = f"a file of {megabytes:,} MB to one miner"
    return [row(name, ours, f"`scp`, median of {run.rounds}", theirs, "s", SCP_TARGET)]


# ---------------------------------------------------------------- memory


def peak_bytes(pid: int) -> int:
    (kibibytes,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(kibibytes) * 1024


def reset_peak(pid: int) -> int:
    """Lower a process's peak to its present memory, and return that."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return peak_bytes(pid)


def added_memory(node: str, size: int, kind: str) -> list[int]:
    """Move one array, and return by how much the peaks of this process and of each node have risen."""
    layout = load_network(Path(node))
    pids = [os.getpid(), *(processes.running(layout, each) for each in layout.nodes)]
    seed = int.from_bytes(os.urandom(4))
    with native_job(node, "3 GiB", miners=1, replicas=1) as job:
        job.submit(total, random_array(8)).result(LIMIT_SECONDS)
        before = list(map(reset_peak, pids))
        if kind == "argument":
            found = job.submit(total, random_array(size, seed)).result(LIMIT_SECONDS)
        else:
            found = total(job.submit(random_array, size, seed).result(LIMIT_SECONDS))
        added = [peak_bytes(pid) - first for pid, first in zip(pids, before, strict=True)]
    assert found == total(random_array(size, seed)), "the array has changed"
    return added


def measure_memory(kind: str, run: Run) -> list[Row]:
    megabytes = run.size(1000)
    with new_process() as process:
        client, *nodes = process.submit(added_memory, run.node, megabytes * MB, kind).result(LIMIT_SECONDS)
    name = f"memory that a native {kind} of {megabytes:,} MB adds to"
    node, most = max(nodes) / MIB, NODE_MEBIBYTES_MAX
    return [
        row(f"{name} the client", client / MB, "its size", megabytes, "MB", 2),
        Row(f"{name} a node", f"{node:.0f} MiB", "", "", "", f"< {most} MiB", node < most),
    ]


# ---------------------------------------------------------------- blocks and votes


def measure_chain(run: Run) -> list[Row]:
    nodes = load_network(Path(run.node)).nodes
    slots = DEVNET.epoch_slots

    def slots_lost() -> int:
        return sum(ask(node, "noria_status")["miner"]["slotsLost"] for node in nodes)

    with native_job(run.node, miners=1, replicas=1) as job:
        job.submit_command(["true"]).result(LIMIT_SECONDS)
        path = write_new_file(run.size(1000))
        # The idle time is at least half an epoch, and the transfers begin just before the next one.
        first = (ask(nodes[0], "noria_slot") + slots // 2) // slots + 1
        epochs = range(first, first + (1 if run.is_quick else 2))
        with watching(nodes) as idle:
            time.sleep((first * slots - 2 - ask(nodes[0], "noria_slot")) * DEVNET.slot_seconds)
        lost_before = slots_lost()
        with watching(nodes) as busy:
            job.submit_command(["test", "-s", path]).result(LIMIT_SECONDS)
            while ask(nodes[0], "noria_epoch") < epochs.stop:
                job.submit_command(["test", "-s", write_new_file(run.size(1000))]).result(LIMIT_SECONDS)
        lost = slots_lost() - lost_before
    latest, limit = max(busy.block_delays), DEVNET.slot_seconds
    name = f"the latest of {len(busy.block_delays)} arrivals of blocks during uploads"
    calm = f"{max(idle.block_delays):.2f} s"
    votes = [slot % slots + 1 for slot in busy.vote_slots if slot // slots in epochs]
    due = len(nodes) * len(epochs)
    cast = f"{len(votes)} of {due}, by slot {max(votes, default=slots)} of {slots}"
    return [
        Row(name, f"{latest:.2f} s", "idle", calm, "", f"< {limit} s", latest < limit),
        Row("won slots without a block during uploads", str(lost), "", "", "", "none", not lost),
        Row("votes within their epoch during uploads", cast, "", "", "", "all", len(votes) == due),
    ]


ROWS: Final[dict[str, Callable[[Run], list[Row]]]] = {
    "argument-memory": partial(measure_memory, "argument"),
    "result-memory": partial(measure_memory, "result"),
    "chain": measure_chain,
    "file": measure_file,
    "results": Contest("16 native results of {} MB", results, 10, 6),
    "shared": Contest("16 native calls that share {} MB", shared, 20, 5),
    "folder": Contest("a folder of {:,} small files, native", small_files, 1000, 8),
    "sandbox-folder": Contest("a folder of {:,} small files, sandbox", small_files, 1000, 8, sandbox_job),
}
"""Memory comes first, because a node would reuse what earlier rows have freed. Dask starts last."""


def run_program(
    section: str, title: str, usage: str, measures: Mapping[str, Callable[[Run], list[Row]]]
) -> None:
    """Measure and publish the rows that the command line chooses."""
    parser = argparse.ArgumentParser(description=usage, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="a tenth of the sizes, and one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--only", nargs="*", choices=measures, default=list(measures), help="measure these")
    parser.add_argument("--rounds", type=int, help="the default is five")
    parser.add_argument("--replicas", nargs="+", type=int, choices=(1, 2), default=(1, 2))
    parser.add_argument("--keep", type=Path, help="a file that collects the rows of several runs")
    options = parser.parse_args()
    # The nodes are daemons, so they end only if the stack unwinds.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    kept = KeptRows(options.keep)
    with ExitStack() as stack:
        rounds = options.rounds or (1 if options.quick else 5)
        network_options = ["--science"] if "science" in options.only else []
        run = Run(options.quick, rounds, options.replicas, stack, network_options)
        home = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, NORIA_NICENESS="0")
        stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        for name in (name for name in measures if name in options.only):
            begin = time.monotonic()
            try:
                need_program("bwrap", "bubblewrap")
                kept.add(name, measures[name](run))
            except PeerMissing as problem:
                print(f"{name} skipped: {problem}")
            except Error as error:
                print(f"{name} failed: {error!r}", file=sys.stderr)
                kept.add(name, [Row(f"`{name}`", "failed", "", "", "", "", False)])
            print(f"{name} took {time.monotonic() - begin:.0f} s", file=sys.stderr)
    if rows := [Row(*cells) for cells in kept.of(measures)]:
        publish(section, [target_table(title, rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    run_program("transfers", "Transfers on loopback", __doc__, ROWS)
elif __name__ == "__mp_main__" and find_spec("distributed"):
    stay_local()
