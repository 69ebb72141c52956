"""Many short calls on a local network, compared with Dask.

python -m benchmarks.compute.short_calls [--quick] [--record] [--only ROW ...] [--rounds N] [--replicas N ...]

It needs `pip install distributed` and `apt install bubblewrap`.

Noria hires two miners, and Dask has a `LocalCluster` of two processes with one thread each. Both are warm
before a clock starts. The sides take turns, their results are checked, and a row gives the medians of five
rounds. The targets against Dask hold for one replica.

- `generations`: Native calls use the stated CPU time, on miners with one core each. A first map has a new
  function, whose duration the executor does not know. A later map repeats a function 15 times, as a sampler
  does.
- `map`, `science`: Each call adds one to a number. Noria gets no chunk size, and Dask gets pickled groups of
  4,096 calls.
- `submits`: The same calls, with one `submit` each.
- `files`, `sandbox-files`: Each call of a map reads a new file of 4 KiB. Dask has no files, so its client
  reads them and sends the bytes.
"""

from __future__ import annotations

import pickle
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final

from benchmarks.baselines.dask_peer import stay_local
from benchmarks.baselines.peers import ROOT
from benchmarks.compute.market import network
from benchmarks.compute.native import MINERS, Timed, compare, need_modules
from benchmarks.compute.workloads import row
from benchmarks.networks.transfers import (
    SMALL_FILE_BYTES,
    Contest,
    OnDask,
    OnNoria,
    Run,
    Work,
    run_program,
    sandbox_job,
    write_small_files,
)
from benchmarks.targets import Row

RATIO_MAX: Final = 1.15
CALLS: Final = 200
MILLISECONDS: Final = 35
GENERATIONS: Final = ((16, 35), (16, 1), (200, 1))
"""The calls and milliseconds of maps that a sampler or a genetic algorithm sends one after another."""
END_SECONDS: Final = 120
GROUP_CALLS: Final = 4096
"""Dask's map makes a task of each call, so it gets groups of the largest size that Noria forms by itself."""
TENFOLD_RATIO_MAX: Final = 11
RELEASED_FUEL: Final = 2_900_000
"""The fuel of a trivial call of a scientific map in release 0.5.0."""

SCRIPT: Final = """
import sys, time

def work(x, milliseconds):
    end = time.thread_time() + milliseconds / 1000
    while time.thread_time() < end:
        pass
    return x * x

def serve(run_map):
    for line in sys.stdin:
        calls, milliseconds, is_new = map(int, line.split())
        # No executor knows how long the calls of a new function take.
        source = f"lambda x: work(x, {milliseconds}) + 0 * {time.monotonic_ns() if is_new else 0}"
        function = eval(source)
        begin = time.perf_counter()
        results = run_map(function, range(calls))
        print(time.perf_counter() - begin, hash(tuple(results)), flush=True)
"""
NORIA: Final = """
import noria

with noria.NativeExecutor("500 NOR", node=sys.argv[1], progress=False) as executor:
    while sum(place.done > 0 for place in executor.stats().places) < int(sys.argv[2]):
        list(executor.map(work, range(8), [35] * 8, chunksize=1, timeout=120))
    serve(lambda function, items: list(executor.map(function, items, timeout=120)))
"""
DASK: Final = f"""
sys.path.append({str(ROOT)!r})
from benchmarks.baselines.dask_peer import local_client, stay_local

stay_local()

if __name__ == "__main__":
    with local_client(int(sys.argv[2])) as client:
        serve(lambda function, items: client.gather(client.map(function, items, pure=False)))
"""

TimeMap = Callable[[int, int, bool], Timed]
"""Times a map, given its calls, their milliseconds, and whether its function is new."""


@contextmanager
def client(script: Path, source: str, node: str) -> Iterator[TimeMap]:
    """Run a client as a script of its own, which keeps its job or cluster between the rounds."""
    script.write_text(SCRIPT + source)
    command = [sys.executable, script.name, node, str(MINERS)]
    with subprocess.Popen(
        command, cwd=script.parent, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def time_map(calls: int, milliseconds: int, is_new: bool) -> Timed:
            print(calls, milliseconds, int(is_new), file=process.stdin, flush=True)
            if not (answer := process.stdout.readline()):
                raise SystemExit(f"{script.name} has failed: see the error above")
            seconds, digest = answer.split()
            return float(seconds), digest

        try:
            time_map(8 * MINERS, MILLISECONDS, True)
            yield time_map
            process.communicate(timeout=END_SECONDS)
        finally:
            process.kill()


def measure_generations(run: Run) -> list[Row]:
    need_modules("distributed", package="distributed")
    with ExitStack() as stack:
        node = stack.enter_context(network(MINERS, "--native", "--units", "1"))
        sides = [
            stack.enter_context(client(Path.cwd() / name, source, node))
            for name, source in (("on_noria.py", NORIA), ("on_dask.py", DASK))
        ]

        def measure(rounds: int, calls: int, milliseconds: int, *, is_new: bool) -> list[float]:
            return compare(rounds, *(partial(side, calls, milliseconds, is_new) for side in sides))

        ours, theirs = measure(run.rounds, CALLS, MILLISECONDS, is_new=True)
        title = f"a first map of {CALLS} calls of {MILLISECONDS} ms"
        rows = [row(title, ours, "`dask.distributed`", theirs, "s", RATIO_MAX)]
        for calls, milliseconds in GENERATIONS:
            measure(1, calls, milliseconds, is_new=False)
            ours, theirs = measure(3 * run.rounds, calls, milliseconds, is_new=False)
            title = f"a later map of {calls} calls of {milliseconds} ms"
            shown = row(title, 1000 * ours, "`dask.distributed`", 1000 * theirs, "ms", RATIO_MAX)
            rows.append(shown._replace(target="", is_met=True))
    return rows


# ---------------------------------------------------------------- trivial calls


def increment(number):
    return number + 1


def increment_all(numbers):
    return pickle.dumps(list(map(increment, pickle.loads(numbers))))


def length(file):
    return len(file if isinstance(file, bytes) else file.read_bytes())


def new_numbers(count: int) -> range:
    """Return arguments whose results no miner has kept."""
    first = secrets.randbits(30)
    return range(first, first + count)


def trivial_map(side: OnNoria | OnDask, count: int, function: Callable = increment) -> Work:
    numbers = new_numbers(count)

    def work() -> int:
        if isinstance(side, OnNoria):
            return sum(side.map(function, numbers))
        groups = [pickle.dumps(list(numbers[at : at + GROUP_CALLS])) for at in range(0, count, GROUP_CALLS)]
        return sum(sum(pickle.loads(group)) for group in side.map(increment_all, groups))

    return work, sum(numbers) + count


def first_map(side: OnNoria | OnDask, count: int) -> Work:
    """Map a function that no executor has measured. The sandbox needs its source in a file."""
    name = f"increment_{secrets.token_hex(8)}"
    path = Path(f"{name}.py").absolute()
    path.write_text(f"def {name}(number):\n    return number + 1\n")
    spec = spec_from_file_location(name, path)
    module = sys.modules[name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    return trivial_map(side, count, getattr(module, name))


def submits(side: OnNoria | OnDask, count: int) -> Work:
    numbers = new_numbers(count)
    return lambda: sum(side.submit_each(increment, list(zip(numbers)))), sum(numbers) + count


def file_each(side: OnNoria | OnDask, count: int) -> Work:
    paths = sorted(write_small_files(count).iterdir())

    def work() -> list:
        return side.map(length, paths if isinstance(side, OnNoria) else list(map(Path.read_bytes, paths)))

    return work, [SMALL_FILE_BYTES] * count


def measure_map(run: Run) -> list[Row]:
    contest = Contest("a sandbox map of {:,} trivial calls", trivial_map, 100_000, 6, sandbox_job)
    size = run.size(contest.size)
    rows = []
    for job, replicas in contest.warm_jobs(run):
        rows.append(contest.beside_dask(run, job, replicas))
        maps = (partial(contest.time, OnNoria(job), calls) for calls in (size, size // 10))
        whole, tenth = compare(run.rounds, *maps)
        name = f"growth of {contest.name(size, replicas)}"
        rows.append(row(name, 1000 * whole, f"{size // 10:,} calls", 1000 * tenth, "ms", TENFOLD_RATIO_MAX))
    return rows


def measure_science(run: Run) -> list[Row]:
    open_job = partial(sandbox_job, runtime="python-science")
    contest = Contest("a scientific map of {:,} trivial calls", trivial_map, 5000, 6, open_job)
    first = Contest("a function's first scientific map of {:,} trivial calls", first_map, 5000, 8, open_job)
    size = run.size(contest.size)
    rows = []
    for job, replicas in contest.warm_jobs(run):
        before = job.stats().fuel
        rows.append(contest.beside_dask(run, job, replicas))
        fuel = (job.stats().fuel - before) / (run.rounds * size)
        name = f"fuel per call of {contest.name(size, replicas)}"
        rows.append(row(name, fuel / 1e6, "release 0.5.0", RELEASED_FUEL / 1e6, "million", 0.1))
        rows.append(first.beside_dask(run, job, replicas))
    return rows


ROWS: Final[dict[str, Callable[[Run], list[Row]]]] = {
    "generations": measure_generations,
    "map": measure_map,
    "science": measure_science,
    "submits": Contest("{:,} native submits", submits, 500, 0.9),
    "files": Contest("{:,} native calls with one small file each", file_each, 200, 1.5),
    "sandbox-files": Contest("{:,} verified calls with one small file each", file_each, 200, 4, sandbox_job),
}
"""The first has a network and a cluster of its own, which end before the shared ones start."""

if __name__ == "__main__":
    run_program("short_calls", "Short calls", __doc__, ROWS)
elif __name__ == "__mp_main__" and find_spec("distributed"):
    stay_local()
