"""NumPy and scikit-learn in the sandbox and on miners, compared with native NumPy, loky and Dask.

python -m benchmarks.compute.science [--quick] [--record] [--only numpy|cpu|network|install] [--wheel FILE]

It needs the runtime python-science. Each ratio is the baseline's time divided by Noria's.

For NumPy, both sides use one thread and take turns. The time of a call without repetitions is subtracted, and
the best round counts. The grid search fits an `SVC` to the digits, and all backends must give the same
scores. Workers are warm and the job is open before the clock starts.

`--only install` installs the runtime once, with an empty cache and a wheel that is already downloaded. Its
baseline is one run of an earlier commit. These remedies do not reach its target:

- Merge equal functions, and drop unreachable ones: This removes 18 % of the functions, but only 5.5 % of the
  code.
- Switch off the compiler's optimisations: Their passes take 11 %, and Wasmtime has one setting for all
  functions.
- Compile a part when a unit first calls it: A unit with little fuel could then take minutes, but checks rely
  on 30 ns per fuel.
- Share compiled code: All processes of a user already do. Another user's machine code could escape the
  sandbox.
"""

from __future__ import annotations

import argparse
import os
import resource
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import joblib
import numpy as np
from sklearn.datasets import load_digits
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC
from threadpoolctl import threadpool_info, threadpool_limits

import noria.joblib  # noqa: F401 (registers the backend)
from benchmarks.baselines.dask_peer import local_client, stay_local
from benchmarks.compute.market import network
from benchmarks.report import publish
from benchmarks.targets import Row, alternate, take_turns, target_table, verdict
from noria import LocalExecutor
from noria.market.requester.lifecycle.warnings import CallRetried
from noria.work.runtimes import SCIENCE, RuntimeProblem, installed, pinned
from noria.work.runtimes.download import download

MINERS: Final = 4
FOLDS: Final = 5
EARLIER_INSTALL: Final = ("Noria at `61368727`", 274.3, 3.18)
"""The baseline of the installation, with its CPU seconds and peak gigabytes on the recording machine."""
KERNELS: Final = (
    # Name, operation, side of the matrix, type, repetitions, target.
    ("`A @ B`, 512², f64", "product", 512, "f8", 12, 0.8),
    ("`A @ B`, 512², f32", "product", 512, "f4", 24, 0.6),
    ("`solve`, 500²", "solve", 500, "f8", 16, 0.5),
    ("`inv`, 500²", "inv", 500, "f8", 6, 0.5),
    ("`exp`, 512² values", "exp", 512, "f8", 40, 0.5),
    ("`log`, 512² values", "log", 512, "f8", 40, 0.5),
    ("FFT, 512 rows of 512", "fft", 512, "f8", 40, 0.5),
)


class Search(NamedTuple):
    """The measurements of one grid search."""

    seconds: float
    cpu_seconds: float
    scores: list[float]


def kernel(operation: str, side: int, dtype: str, repetitions: int) -> float:
    a, b = np.random.default_rng(0).random((2, side, side), dtype) + 0.5
    # Fresh result arrays would make the native side pay for page faults in every repetition.
    out, spectrum = np.empty_like(a), np.empty_like(a, complex)
    run = {
        "product": lambda: np.matmul(a, b, out=out),
        "solve": lambda: np.linalg.solve(a, b[0]),
        "inv": lambda: np.linalg.inv(a),
        "exp": lambda: np.exp(a, out=out),
        "log": lambda: np.log(a, out=out),
        "fft": lambda: np.fft.fft(a, out=spectrum),
    }[operation]
    for _ in range(repetitions):
        run()
    return float(np.abs(run()).sum())


def imported() -> str:
    from sklearn.svm import SVC

    return SVC.__name__


def row(name: str, ours: float, baseline: str, theirs: float, unit: str, target: float = 0) -> Row:
    ratio = theirs / ours
    wanted = f"≥ {target:g}" if target else ""
    return Row(
        name,
        f"{ours:,.1f} {unit}",
        baseline,
        f"{theirs:,.1f} {unit}",
        f"{ratio:.2f}",
        wanted,
        ratio >= target,
    )


def seconds_of(action: Callable[[], object]) -> float:
    begin = time.perf_counter()
    action()
    return time.perf_counter() - begin


def measure_numpy(rounds: int) -> list[Row]:
    blas = next(library for library in threadpool_info() if library["user_api"] == "blas")
    baseline = f"NumPy {np.__version__}, {blas['internal_api']} {blas.get('architecture', '')}"
    rows = []
    with LocalExecutor(1, runtime=SCIENCE, progress=False) as executor, threadpool_limits(1):

        def sandboxed(*arguments: Any) -> float:
            return executor.submit(kernel, *arguments).result()

        for name, *shape, count, target in KERNELS:
            np.testing.assert_allclose(sandboxed(*shape, 0), kernel(*shape, 0), rtol=1e-5)
            actions = [partial(run, *shape, n) for run in (sandboxed, kernel) for n in (count, 0)]
            best = np.min([list(map(seconds_of, actions)) for _ in range(rounds)], axis=0) * 1000 / count
            rows.append(row(name, best[0] - best[1], baseline, best[2] - best[3], "ms", target))
        (unit,) = take_turns(10 * rounds, lambda: executor.submit(imported).result())
    (process,) = take_turns(2, partial(subprocess.check_call, [sys.executable, "-c", "import sklearn.svm"]))
    return [*rows, row("a call that imports scikit-learn", unit, "a new process", process, "ms", 100)]


def cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants."""
    import psutil

    return sum(sum(each.cpu_times()[:4]) for each in (psutil.Process(), *psutil.Process().children(True)))


def search(fits: int, backend: str, **settings: Any) -> Search:
    print(f"{fits} fits with {backend}", file=sys.stderr)
    images, digits = load_digits(return_X_y=True)
    grid = GridSearchCV(SVC(gamma=0.003), {"C": np.geomspace(0.5, 100, fits // FOLDS)}, cv=FOLDS, refit=False)
    with joblib.parallel_config(backend, **settings):
        GridSearchCV(grid.estimator, {"C": [1]}, cv=FOLDS, refit=False).fit(images, digits)
        before = cpu_seconds()
        seconds = seconds_of(lambda: grid.fit(images, digits))
        return Search(seconds, cpu_seconds() - before, list(grid.cv_results_["mean_test_score"]))


def measure_cpu(fits: int) -> list[Row]:
    ours = search(fits, "noria", local=True, max_workers=2, progress=False)
    loky = search(fits, "loky", n_jobs=2, inner_max_num_threads=1)
    assert ours.scores == loky.scores
    return [
        row(f"{fits} fits, local sandbox, CPU time", ours.cpu_seconds, "loky", loky.cpu_seconds, "s", 0.25)
    ]


def search_rounds(fits: int, rounds: int) -> list[list[float]]:
    """Return the seconds of a job with the default of two replicas, and of Dask on all cores."""
    scores = set()

    def seconds(backend: str, **settings: Any) -> float:
        found = search(fits, backend, **settings)
        scores.add(tuple(found.scores))
        assert len(scores) == 1, "the scores differ"
        return found.seconds

    with local_client(os.cpu_count()) as client, network(MINERS, "--science", "--units", "1") as folder:
        client.run(exec, "import sklearn.model_selection, sklearn.svm")
        ours = partial(seconds, "noria", budget="20 NOR", node=folder, progress=False)
        return alternate(rounds, ours, partial(seconds, "dask", n_jobs=-1))


def measure_network(fits: int, rounds: int) -> list[Row]:
    ours, theirs = np.median(search_rounds(fits, rounds), axis=1)
    return [row(f"{fits} fits, two replicas, wall time", ours, "Dask", theirs, "s", 0.3)]


def measure_install(wheel: Path | None, name: str = SCIENCE) -> list[Row]:
    baseline, seconds, gigabytes = EARLIER_INSTALL
    with tempfile.TemporaryDirectory() as cache:
        wheel = wheel or download(pinned(name), Path(cache))
        command = [sys.executable, "-m", "noria.cli.main", "runtime", "install", name, "--wheel", str(wheel)]
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        subprocess.run(command, check=True, env=os.environ | {"NORIA_CACHE": cache})
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return [
        row("CPU time", sum(after[:2]) - sum(before[:2]), baseline, seconds, "s", 2),
        row("peak memory", after.ru_maxrss * 1024 / 1e9, baseline, gigabytes, "GB", 2),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="fewer rounds and fits")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--only", choices=("numpy", "cpu", "network", "install"))
    parser.add_argument("--wheel", type=Path, help="a local copy of the package, for --only install")
    options = parser.parse_args()
    if options.only == "install":
        rows = measure_install(options.wheel)
        table = target_table("Installing python-science", rows)
        publish("science-install", [table], [verdict(rows)], record=options.record)
        return
    try:
        installed(SCIENCE)
    except RuntimeProblem as problem:
        print(f"skipped: {problem}")
        return
    warnings.simplefilter("ignore", CallRetried)
    parts = {
        "numpy": partial(measure_numpy, 3 if options.quick else 6),
        "cpu": partial(measure_cpu, 5 if options.quick else 10),
        "network": partial(measure_network, *((20, 1) if options.quick else (100, 3))),
    }
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
        rows = [each for name, measure in parts.items() if options.only in (None, name) for each in measure()]
    publish("science", [target_table("NumPy and scikit-learn", rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
elif __name__ == "__mp_main__":
    stay_local()
