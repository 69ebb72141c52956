"""Whether nodes level off under steady jobs, and how their files grow: the part ``--steady`` of `disk`.

Two equal networks run side by side, and only one gets jobs. The idle one gives the growth per block, and the
difference gives the growth per job. Each has a miner with the default pruning and one that is an archive.

A run lasts an hour, with a block in almost every second and a job every six seconds. Both rates are
least-squares fits to its second half, when the nodes prune states and the credit window is full.

A quantity levels off if its median in the last quarter exceeds that in the third by at most 1 % for memory,
or by 2 for descriptors and threads. A leak below about 6 kB a job in a node passes this test. Memory excludes
mapped files, which the kernel can drop.

The year is an extrapolation to a public network, which has at most one block in six seconds:

- No block is old enough to be pruned within the hour. With the default settings, `store` and `blocks.sqlite`
  therefore count for 20 days, and the lasting state of each job and all other files for the whole year.
- The rates are too high in two ways: the system contracts' ring buffers are still filling, and each epoch's
  votes and steps fall on 8 blocks instead of about 40.
- The year omits the lasting state that each epoch adds, the uploads, and the level at which `work` settles.
  The last two have quotas.
"""

from __future__ import annotations

import json
import math
import os
import sqlite3
import statistics
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from benchmarks.report import Table
from noria import Executor
from noria._core import Engine
from noria.account.wallet import Wallet
from noria.chain.pruning import STEP_RECORDS
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.parameters import mainnet_parameters
from noria.node.config import NodeConfig
from noria.node.devnet.layout import Network, NodeEntry
from noria.node.devnet.processes import running
from noria.node.storage.data_dir import STORE_FOLDER, store_path
from noria.primitives.keys import PrivateKey
from noria.primitives.times import DAY_SECONDS
from tests.cli.market_network import User
from tests.node.networks import QUICK, call, make_quick_network, started, wait_for_final
from tests.node.quiet import LAG_EPOCHS_MAX, cpu_seconds

KINDS: Final = ("pruned", "archive")
SAMPLES: Final = 120
MEMORY_RISE_MAX: Final = 0.01
COUNT_RISE_MAX: Final = 2
"""Descriptors and threads come and go with the few jobs that run at once."""
FINAL_SECONDS: Final = 300.0
YEAR_DAYS: Final = 365
DAILY_JOBS: Final = 10_000
BLOCKS_FILE: Final = "blocks.sqlite"


@dataclass(frozen=True, slots=True)
class Sample:
    """One node at one moment. `files` has the bytes of each file or folder."""

    blocks: int
    jobs: int
    lag_epochs: int
    resources: dict[str, int]
    files: dict[str, int]


Series = dict[str, list[Sample]]
"""The samples of a network's nodes, by kind."""


def make(folder: Path) -> Network:
    """Create a network with one miner of each kind."""
    network = make_quick_network(folder, len(KINDS))
    pruned, archive = map(network.config, network.nodes)
    pruned.write_text(pruned.read_text().replace("keep_blocks_days = 0\n", ""))
    archive.write_text(archive.read_text() + "archive = true\n")
    return network


def run_job(network: Network, number: int) -> None:
    """Run four calls on both miners, paid from a new wallet."""
    wallet = Wallet(PrivateKey.generate())
    with Executor(node=str(network.folder), wallet=wallet, progress=False, linger=0) as executor:
        results = [executor.submit(pow, number, exponent) for exponent in range(4)]
        assert [each.result() for each in results] == [number**exponent for exponent in range(4)]


def parent_processes() -> dict[int, int]:
    """Return the parent of each process."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            parents[int(path.parent.name)] = int(path.read_text().rpartition(")")[2].split()[1])
    return parents


def resources(pid: int) -> dict[str, int]:
    """Measure a node and its workers. Mapped files do not count as memory: the kernel can drop them."""
    found: Counter[str] = Counter()
    parents = parent_processes()
    waiting = [pid]
    while waiting:
        each = waiting.pop()
        process = Path(f"/proc/{each}")
        with suppress(FileNotFoundError, ProcessLookupError):
            status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
            kibibytes = sum(int(status.get(name, "0").split()[0]) for name in ("RssAnon", "VmSwap"))
            found["node's memory, KiB" if each == pid else "workers' memory, KiB"] += kibibytes
            found["descriptors"] += len(list((process / "fd").iterdir()))
            found["threads"] += int(status["Threads"])
        waiting += [child for child, parent in parents.items() if parent == each]
    return dict(found)


def file_bytes(path: Path) -> int:
    """Return a file's size. A database counts with the pages that still wait in its write-ahead log."""
    if not Path(f"{path}-wal").exists():
        return path.stat().st_size
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
        pragmas = ("page_count", "page_size")
        return math.prod(database.execute(f"PRAGMA {name}").fetchone()[0] for name in pragmas)


def files(folder: Path) -> dict[str, int]:
    """Return the bytes of each entry of a data folder, and of each entry of its ``jobs``."""
    sizes: Counter[str] = Counter()
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names if not name.endswith(("-wal", "-shm"))):
            parts = path.relative_to(folder).parts
            with suppress(FileNotFoundError):
                sizes["/".join(parts[: 2 if parts[0] == "jobs" else 1])] += file_bytes(path)
    return dict(sizes)


def sample(network: Network, node: NodeEntry, jobs: int) -> Sample:
    pid = running(network, node)
    assert pid is not None, f"{node.name} has stopped: {network.log(node).read_text()[-2000:]}"
    return Sample(
        blocks=int(call(node, "eth_blockNumber"), 16),
        jobs=jobs,
        lag_epochs=call(node, "noria_finality")["lagEpochs"],
        resources=resources(pid),
        files=files(network.node_folder(node)) | {"log": file_bytes(network.log(node))},
    )


def levelling(busy: Series) -> tuple[Table, list[str]]:
    """Compare the medians of the last two quarters. Return the table and the names of the rows that rise."""
    rows, rising = [], []
    for kind, samples in busy.items():
        size = len(samples) // 4
        for name in samples[-1].resources:
            values = [each.resources.get(name, 0) for each in samples]
            medians = [statistics.median(values[at * size : (at + 1) * size]) for at in range(4)]
            rise = medians[3] - medians[2]
            limit = MEMORY_RISE_MAX * medians[2] if "memory" in name else COUNT_RISE_MAX
            cells = (f"{median:,.0f}" for median in medians)
            rows.append((f"{kind}: {name}", *cells, f"{rise:+,.0f}", f"≤ {limit:,.0f}"))
            if rise > limit:
                rising.append(rows[-1][0])
    columns = ("", "first", "second", "third", "fourth", "last rise", "target")
    return Table("Under steady jobs: the median of each quarter of the run", columns, rows), rising


def slope(samples: Sequence[Sample], size: Callable[[Sample], float], count: str) -> float:
    """Fit the bytes per block or job to the second half, when pruning has begun and the window is full."""
    half = samples[len(samples) // 2 :]
    counts = [getattr(each, count) for each in half]
    return statistics.linear_regression(counts, [size(each) for each in half]).slope


def growth(idle: Sequence[Sample], busy: Sequence[Sample], name: str) -> tuple[float, float]:
    """Return the bytes that a file gains per block and per job."""
    per_block = slope(idle, lambda each: each.files.get(name, 0), "blocks")
    return per_block, slope(busy, lambda each: each.files.get(name, 0) - per_block * each.blocks, "jobs")


def state_bytes(network: Network) -> int:
    """Delete all history from the store of the stopped pruned node, and return the bytes that remain."""
    path = store_path(network.node_folder(network.nodes[0]))
    with closing(Engine(str(path), ChainSpec.load(network.spec).engine_json(), sync=False)) as engine:
        while not engine.prune(engine.head.number, engine.head.number, STEP_RECORDS):
            pass
        return engine.used_bytes()


def growth_tables(idle: Series, busy: Series, lasting_per_job: float) -> list[Table]:
    """Tabulate the files that grow, and extend their growth to a year of a public network."""
    names = sorted({name for samples in busy.values() for name in samples[-1].files})
    rates = {kind: {name: growth(idle[kind], busy[kind], name) for name in names} for kind in KINDS}
    cells = {name: [round(rate) for kind in KINDS for rate in rates[kind][name]] for name in names}
    rows = [(f"`{name}`", *(f"{rate:,}" for rate in row)) for name, row in cells.items() if any(row)]
    columns = ("", *(f"{kind}: per {unit}" for kind in KINDS for unit in ("block", "job")))

    public = mainnet_parameters()  # A public network has the same slots and the same lottery.
    daily_blocks = DAY_SECONDS / public.slot_seconds * public.win_numerator / public.win_denominator
    kept_days = NodeConfig().keep_blocks_days

    def year(kind: str, history_days: int, daily_jobs: int) -> str:
        total = lasting_per_job * daily_jobs * (YEAR_DAYS - history_days)
        for name, (per_block, per_job) in rates[kind].items():
            days = history_days if name in (STORE_FOLDER, BLOCKS_FILE) else YEAR_DAYS
            total += days * max(per_block * daily_blocks + per_job * daily_jobs, 0)
        return f"{total / 1e9:.1f}"

    settings = (
        (f"the default: blocks for {kept_days} days", "pruned", kept_days),
        ("`keep_blocks_days = 0`", "pruned", YEAR_DAYS),
        ("`archive = true`", "archive", YEAR_DAYS),
    )
    years = [(name, year(kind, days, 0), year(kind, days, DAILY_JOBS)) for name, kind, days in settings]
    return [
        Table("Growth of a miner's files, bytes", columns, rows),
        Table(
            f"A year at {daily_blocks:,.0f} blocks a day, GB",
            ("", "without jobs", f"{DAILY_JOBS:,} jobs a day"),
            years,
        ),
    ]


def watch(
    idle: Network, busy: Network, seconds: float, job_seconds: float
) -> tuple[Series, Series, list[Future[None]]]:
    """Start jobs at a fixed rate, and sample both networks. Print each sample, and each failure."""
    series: list[Series] = [{kind: [] for kind in KINDS} for _ in range(2)]
    jobs: list[Future[None]] = []
    moments = [(number * job_seconds, "job") for number in range(math.ceil(seconds / job_seconds))]
    moments += [((number + 1) * seconds / SAMPLES, "sample") for number in range(SAMPLES)]
    begun = time.monotonic()
    with ThreadPoolExecutor(8) as requesters:
        for moment, action in sorted(moments):
            time.sleep(max(begun + moment - time.monotonic(), 0))
            if action == "job":
                jobs.append(requesters.submit(run_job, busy, len(jobs)))
                jobs[-1].add_done_callback(lambda job: job.exception() and print(repr(job.exception())))
                continue
            finished = sum(job.done() and not job.exception() for job in jobs)
            for network, samples in zip((idle, busy), series, strict=True):
                for kind, node in zip(KINDS, network.nodes, strict=True):
                    samples[kind].append(sample(network, node, finished if network is busy else 0))
                    line = json.dumps(asdict(samples[kind][-1]))
                    print(f"{moment:.0f} s {network.folder.name} {kind} {line}", flush=True)
    return series[0], series[1], jobs


def measure_steady(folder: Path, seconds: float, job_seconds: float) -> tuple[list[Table], list[str]]:
    """Run both networks, and return the tables and their notes."""
    with started(lambda: make(folder / "idle")) as idle, started(lambda: make(folder / "busy")) as busy:
        environment = User(busy, folder / "requester").environment
        os.environ.update(environment)
        for network in (idle, busy):
            wait_for_final(network, 1, FINAL_SECONDS)
        pids = [running(network, node) or 0 for network in (idle, busy) for node in network.nodes]

        def spent() -> float:
            return sum(map(cpu_seconds, pids)) + sum(os.times()[:4])

        before = spent()
        idle_series, busy_series, jobs = watch(idle, busy, seconds, job_seconds)
        cores = (spent() - before) / seconds
    finished = sum(not job.exception() for job in jobs)
    lasting = (state_bytes(busy) - state_bytes(idle)) / finished
    journal = file_bytes(Path(environment["NORIA_JOBS"])) / len(jobs)
    table, missed = levelling(busy_series)
    lag = max(each.lag_epochs for samples in busy_series.values() for each in samples)
    if finished < len(jobs):
        missed.append(f"{len(jobs) - finished} jobs failed")
    if lag > LAG_EPOCHS_MAX:
        missed.append(f"finality was {lag} epochs behind")
    notes = [
        f"{seconds:,.0f} s, {busy_series['pruned'][-1].blocks:,} blocks and {finished:,} jobs, with epochs of"
        f" {QUICK.epoch_slots} s and a window of {QUICK.window_epochs} epochs. Each job has a new wallet and"
        f" four Python calls, which both miners run. A job leaves {lasting:,.0f} bytes in the state for ever,"
        f" and {journal:,.0f} in the requester's journal. The whole run took {cores:.0%} of a core.",
        f"Targets missed: {'; '.join(missed)}." if missed else "All targets met.",
    ]
    return [table, *growth_tables(idle_series, busy_series, lasting)], notes
