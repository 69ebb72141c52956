"""Task graphs, returned models and large files, compared with scikit-learn, pandas, nginx and Lithops.

python -m benchmarks.compute.workloads [--quick] [--record] [--only ROW ...] [--lithops PYTHON]

The row `upload` needs nginx and curl (`apt install nginx curl`). `make bench` installs Lithops.

Noria and its baseline take turns. The local network has two miners with one worker each.

- `predict`: A model that a call has fitted predicts through its `Remote`. The baseline is the same model,
  fitted natively. A linear model's row shows mostly fixed costs.
- `read`: pandas reads six numeric columns. Noria's CPU time includes hashing the file and starting the
  worker.
- `tree`: Trivial calls add up 500 numbers in pairs. The baseline calls `result()` and submits the values.
- `upload`: A new process opens a job and then times one call with a `Path`, including the hashing. curl sends
  the file to nginx on loopback. It neither encrypts nor hashes, so the times have no target; `transfers.py`
  compares with `scp`. The client's memory must not grow with the file; its target allows a fifth for noise.
- `calls`: Each call reads two columns of the whole file, in one round. Noria's time includes the upload to
  both miners. Lithops runs two processes on localhost, which read the file from disk and verify nothing.

The baselines use the installed pandas, and the sandbox has 3.0.6. To compare equal versions, install that
one.
"""

from __future__ import annotations

import argparse
import inspect
import json
import multiprocessing
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, chdir
from dataclasses import dataclass
from functools import cached_property, partial
from importlib.metadata import version
from operator import add
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.baselines.peers import PeerMissing, running
from benchmarks.compute.market import network
from benchmarks.report import publish
from benchmarks.targets import Row, alternate, take_turns, target_table, verdict
from noria import CallRetried, Executor, LocalExecutor
from noria.primitives.types import Address
from noria.work.runtimes import SCIENCE, RuntimeProblem, installed

WORKERS: Final = 2
LIMIT_SECONDS: Final = 900.0
NGINX: Final = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off; client_max_body_size 0;
    client_body_temp_path body; proxy_temp_path body; fastcgi_temp_path body;
    uwsgi_temp_path body; scgi_temp_path body;
    server {{ listen 127.0.0.1:{port}; root .; dav_methods PUT; }}
}}
"""
LITHOPS: Final = """
import json, sys, time
from importlib.metadata import version
import lithops

{function}
config = {{
    "lithops": {{"backend": "localhost", "storage": "localhost", "log_level": None, "data_cleaner": False}},
    "localhost": {{"runtime": sys.executable, "worker_processes": {workers}}},
}}
with lithops.FunctionExecutor(config=config) as executor:
    executor.get_result(executor.map(lambda n: n, range({workers})), show_progressbar=False)
    begin = time.perf_counter()
    futures = executor.map(busiest, [({path!r}, hour) for hour in range({calls})])
    results = executor.get_result(futures, show_progressbar=False)
    print(json.dumps([time.perf_counter() - begin, results, version("pandas")]))
"""


@dataclass(frozen=True)
class Run:
    """The sizes of one run, and the network that its rows share."""

    is_quick: bool
    lithops: str
    stack: ExitStack

    @property
    def megabytes(self) -> int:
        return 10 if self.is_quick else 300

    def rounds(self, full: int) -> int:
        return 1 if self.is_quick else full

    @cached_property
    def node(self) -> str:
        return self.stack.enter_context(network(WORKERS, "--science", "--units", "1"))


def row(name: str, ours: float, baseline: str, theirs: float, unit: str, target: float | None) -> Row:
    values = [f"{value:,.{2 if value < 10 else 1}f} {unit}" for value in (ours, theirs)]
    ratio = ours / theirs
    cells = name, values[0], baseline, values[1], f"{ratio:.2f} ×"
    return Row(*cells, "", True) if target is None else Row(*cells, f"≤ {target:g} ×", ratio <= target)


def write_trips(megabytes: int) -> Path:
    """Write a CSV file that shares no chunk with an earlier one, so that no miner has a part of it."""
    import numpy as np
    import pandas as pd

    random, count = np.random.default_rng(), 10_007
    whole = {"hour": random.integers(24, size=count), "station": random.integers(500, size=count)}
    table = pd.DataFrame(whole | {name: random.random(count) for name in ("x", "y", "distance", "fare")})
    head, _, block = table.to_csv(index=False).partition("\n")
    path = Path("trips.csv")
    with path.open("w") as file:
        file.writelines([head + "\n", *[block] * round(megabytes * 10**6 / len(block))])
    return path


# ---------------------------------------------------------------- futures


def sum_tree(executor: Any, leaves: int, *, by_hand: bool) -> None:
    level = [executor.submit(abs, number) for number in range(leaves)]
    while len(level) > 1:
        pairs = zip(level[::2], level[1::2], strict=False)
        sums = [executor.submit(add, *((a.result(), b.result()) if by_hand else (a, b))) for a, b in pairs]
        level = sums + level[2 * len(sums) :]
    assert level[0].result() == sum(range(leaves))


def measure_tree(run: Run) -> list[Row]:
    leaves, rows = 50 if run.is_quick else 500, []
    for name, make in (
        ("`LocalExecutor`", lambda: LocalExecutor(WORKERS, progress=False)),
        ("two replicas", lambda: Executor("20 NOR", node=run.node, miners=WORKERS, progress=False)),
    ):
        with make() as executor:
            trees = [partial(sum_tree, executor, leaves, by_hand=by_hand) for by_hand in (False, True)]
            ours, theirs = take_turns(run.rounds(2), *trees)
        rows.append(
            row(f"a tree of {2 * leaves - 1} futures, {name}", ours, "waits by hand", theirs, "ms", 1.2)
        )
    return rows


# ---------------------------------------------------------------- returned objects


def measure_predict(run: Run) -> list[Row]:
    import numpy as np
    from sklearn.datasets import make_classification
    from sklearn.ensemble import RandomForestClassifier
    from sklearn.linear_model import LogisticRegression

    count, rows = 10_000 if run.is_quick else 100_000, []
    features, labels = make_classification(count, random_state=0)
    models = {"random forest": RandomForestClassifier(random_state=0), "linear model": LogisticRegression()}
    with LocalExecutor(1, runtime=SCIENCE, progress=False) as executor:
        for name, model in models.items():
            remote = executor.submit(model.fit, features[:1000], labels[:1000]).result()
            model.fit(features[:1000], labels[:1000])
            assert np.mean(remote.predict(features) == model.predict(features)) > 0.98
            actions = [partial(each.predict, features) for each in (remote, model)]
            ours, theirs = take_turns(run.rounds(3), *actions)
            rows.append(
                row(f"`Remote.predict`, {count:,} rows, {name}", ours, "scikit-learn", theirs, "ms", 5)
            )
    return rows


# ---------------------------------------------------------------- files


def total_of(path: Path) -> int:
    import pandas as pd

    return int(pd.read_csv(path).station.sum())


def read_rounds(megabytes: int, rounds: int) -> list[list[float]]:
    """Return the CPU seconds of ``read_csv`` in the sandbox and natively."""
    path = write_trips(megabytes)
    right = total_of(path)

    def sandboxed(function: Callable[..., int], argument: object) -> int:
        with LocalExecutor(1, runtime=SCIENCE, progress=False) as executor:
            return executor.submit(function, argument).result()

    def cpu_seconds(action: Callable[[], int]) -> float:
        # The times include those of the worker, which has ended.
        before, total = sum(os.times()[:4]), action()
        assert total == right
        return sum(os.times()[:4]) - before

    sandboxed(abs, 0)
    actions = partial(sandboxed, total_of, path), partial(total_of, path)
    return alternate(rounds, *(partial(cpu_seconds, action) for action in actions))


def measure_read(run: Run) -> list[Row]:
    ours, theirs = map(statistics.median, read_rounds(run.megabytes, run.rounds(3)))
    name = f"`pd.read_csv` of {run.megabytes} MB, CPU time"
    return [row(name, ours, f"pandas {version('pandas')}", theirs, "s", 4.5)]


class Upload(NamedTuple):
    seconds: float
    peak_mebibytes: float
    miner: Address


def upload(node: str, path: Path, miner: Address | None) -> Upload:
    """Time a call that gets the file, in a job that is already open."""
    miners = 1 if miner is None else [miner]
    with Executor("5 NOR", node=node, replicas=1, miners=miners, progress=False) as executor:
        executor.submit(abs, 0).result()
        begin = time.perf_counter()
        assert executor.submit(lambda file: file.stat().st_size, path).result() == path.stat().st_size
        seconds = time.perf_counter() - begin
        (place,) = executor.stats().places
    (peak,) = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return Upload(seconds, int(peak) / 1024, Address(bytes.fromhex(place.miner[2:])))


def nginx_command(program: str, folder: Path, port: int) -> list[str]:
    (folder / "nginx.conf").write_text(NGINX.format(port=port))
    return [program, "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"]


def measure_upload(run: Run) -> list[Row]:
    nginx = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
    if nginx is None or shutil.which("curl") is None:
        raise PeerMissing("nginx or curl is not installed: apt install nginx curl")

    def in_new_client(path: Path, miner: Address | None = None) -> Upload:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            return process.submit(upload, run.node, path, miner).result(LIMIT_SECONDS)

    small = in_new_client(write_trips(run.megabytes // 10))
    firsts, seconds, curls = [], [], []
    with running("nginx", partial(nginx_command, nginx)) as server:
        for _ in range(run.rounds(2)):
            path = write_trips(run.megabytes)
            firsts.append(in_new_client(path, small.miner))
            curl = ["curl", "-qfsS", "--noproxy", "*", "-T", str(path), f"{server.url}/"]
            begin = time.perf_counter()
            subprocess.run(curl, check=True, timeout=LIMIT_SECONDS)
            curls.append(time.perf_counter() - begin)
            assert (server.log.parent / path.name).stat().st_size == path.stat().st_size
            seconds.append(in_new_client(path, small.miner).seconds)
    size, peer, theirs = f"{run.megabytes} MB", "curl to nginx", statistics.median(curls)
    first, peak = (
        statistics.median(each.seconds for each in firsts),
        max(each.peak_mebibytes for each in firsts),
    )
    return [
        row(f"first upload of {size} to one miner", first, peer, theirs, "s", None),
        row("the same in a second job", statistics.median(seconds), peer, theirs, "s", None),
        row(
            f"client's peak memory, {size}",
            peak,
            f"{run.megabytes // 10} MB",
            small.peak_mebibytes,
            "MiB",
            1.2,
        ),
    ]


def busiest(path, hour):  # type: ignore[no-untyped-def]
    import pandas as pd

    trips = pd.read_csv(path, usecols=["hour", "station"])
    return int(trips[trips.hour == hour].groupby("station").size().idxmax())


def measure_calls(run: Run) -> list[Row]:
    if subprocess.run(
        [run.lithops, "-c", "import lithops, pandas"], capture_output=True, check=False
    ).returncode:
        raise PeerMissing("Lithops is not installed: make bench, or pass --lithops")
    path, calls = write_trips(run.megabytes), 4 if run.is_quick else 24
    with Executor(
        "50 NOR", node=run.node, replicas=1, miners=WORKERS, runtime=SCIENCE, progress=False
    ) as executor:
        list(executor.map(abs, range(4 * WORKERS), chunksize=1))
        begin = time.perf_counter()
        results = list(executor.map(busiest, [path] * calls, range(calls)))
        ours = time.perf_counter() - begin
    with tempfile.TemporaryDirectory() as home:
        source, script = inspect.getsource(busiest), Path(home) / "calls.py"
        script.write_text(
            LITHOPS.format(function=source, workers=WORKERS, path=str(path.resolve()), calls=calls)
        )
        variables = os.environ | {"HOME": home, "TMPDIR": home}
        output = subprocess.check_output(
            [run.lithops, script], cwd=home, env=variables, timeout=LIMIT_SECONDS
        )
    theirs, expected, pandas = json.loads(output.splitlines()[-1])
    assert results == expected
    name = f"{calls} calls on {run.megabytes} MB, one replica"
    return [row(name, ours, f"Lithops, pandas {pandas}", theirs, "s", 5)]


ROWS: Final = {
    "predict": measure_predict,
    "read": measure_read,
    "tree": measure_tree,
    "upload": measure_upload,
    "calls": measure_calls,
}
"""The rows without a network come first, so that its nodes do not disturb them."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="small sizes and one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--only", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--lithops", default=sys.executable, help="an interpreter with Lithops and pandas")
    options = parser.parse_args()
    try:
        installed(SCIENCE)
    except RuntimeProblem as problem:
        print(f"skipped: {problem}")
        return
    warnings.simplefilter("ignore", CallRetried)
    rows: list[Row] = []
    with ExitStack() as stack:
        run = Run(
            options.quick, str(Path(shutil.which(options.lithops) or options.lithops).absolute()), stack
        )
        home = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
        stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        for name in (name for name in ROWS if name in options.only):
            begin = time.monotonic()
            try:
                rows += ROWS[name](run)
            except PeerMissing as problem:
                print(f"{name} skipped: {problem}")
            else:
                print(f"{name} took {time.monotonic() - begin:.0f} s", file=sys.stderr)
    table = target_table("Task graphs, returned objects and files", rows)
    publish("workloads", [table], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
