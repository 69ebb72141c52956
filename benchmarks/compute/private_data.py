"""A logistic regression on private records, in the owner's sandbox and a simulated enclave, and noisy tables.

    python -m benchmarks.compute.private_data [--quick] [--record] [--only sandbox|enclave]
    python -m benchmarks.compute.private_data --tables|--memory [--quick] [--record]

It needs pandas, scikit-learn and the runtime python-science. The first run compiles that runtime for
enclaves, which takes about six minutes.

A script reads a compressed table with pandas, and fits a logistic regression with scikit-learn. Noria runs it
as an owner's service does. Its time includes the start of a worker. For the enclave, it includes the sealing,
the upload, the job's transactions and all processes of the miner. The enclave is simulated, so its time omits
memory encryption and enclave transitions. The baseline calls the same function on one thread, with its
packages already imported.

With `--tables`, the program measures the answer to a table's question: a mean by age and sex, from the CSV
file to the noisy integers. The baseline only calls `pandas.read_csv`. Other formats are read cell by cell in
Python, and have no target.

With `--memory`, it measures the whole process on Linux. `publish` checks the records twice: first the file,
and then its private copy.
"""

from __future__ import annotations

import argparse
import gzip
import json
import os
import runpy
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, chdir, suppress
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Final

import numpy as np
import pandas as pd
from threadpoolctl import threadpool_limits

from benchmarks.baselines.peers import family
from benchmarks.compute.market import network
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria import EnclaveRule
from noria.datasets.running import Enclaves, read_folder, run_script
from noria.datasets.tabulation.columns import read_columns
from noria.datasets.tabulation.counting import exact_integers
from noria.datasets.tabulation.noise import make_noise
from noria.datasets.tabulation.question import parse_question
from noria.node.devnet.processes import read_pid_file
from noria.primitives.types import NOR
from noria.work.files.source import FolderSource

MEGABYTES: Final = 122
FACTORS: Final = 16
TARGET: Final = 4.5
FUEL: Final = 10**12
QUESTION: Final = {"by": {"age": [18, 50, 70, 120], "sex": ["F", "M"]}, "mean": {"sbp": [70, 200]}}
MEMORY_SCRIPT: Final = """
import json, sys, time
from pathlib import Path
from noria.datasets.tabulation import columns, counting, fitness, noise, question

path = Path(sys.argv[1])
with path.open("rb") as file:
    sample = columns.read_columns(path.name, b"".join(file.readline() for _ in range(100)))
if sys.argv[3] == "check":
    fitness.check_records(path, sample, "id")
else:
    asked = question.parse_question(json.loads(sys.argv[2]))
    noise.make_noise(asked.sensitivity, 2, 4)(counting.exact_integers(asked, path, sample))
# Linux's `ru_maxrss` would include the peak of the parent process.
kibibytes = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
print(kibibytes * 1024 / 1e6, time.process_time())
"""
SCRIPT: Final = """
import pandas as pd
from sklearn.linear_model import LogisticRegression

def main():
    table = pd.read_csv("table.csv.gz")
    outcome = table.pop("outcome")
    return LogisticRegression().fit(table, outcome).coef_[0].tolist()
"""


def write_table(path: Path, megabytes: int) -> None:
    """Write invented records, whose text has this size before compression."""
    random, weights = np.random.default_rng(1), np.linspace(-1, 1, FACTORS)
    with gzip.open(path, "wb", compresslevel=4) as file:
        file.write(",".join([*(f"x{number}" for number in range(FACTORS)), "outcome\n"]).encode())
        while file.tell() < megabytes * 10**6:
            factors = random.normal(size=(1000, FACTORS))
            outcome = factors @ weights + random.logistic(size=1000) > 0
            np.savetxt(file, np.column_stack([factors, outcome]), "%.4f," * FACTORS + "%d")


def cpu_seconds(roots: list[int]) -> float:
    """Return the CPU time of these processes and their descendants, including those that have ended."""
    ticks = 0
    for pid in {pid for root in roots for pid in family(root)}:
        with suppress(OSError):
            ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def in_noria(source: FolderSource, enclaves: Enclaves | None, nodes: list[int]) -> tuple[float, list[float]]:
    before = cpu_seconds([os.getpid(), *nodes])
    outcome = run_script(SCRIPT.encode(), {}, source, result_bytes=4096, fuel=FUEL, enclaves=enclaves)
    assert outcome.result is not None, outcome.log
    return cpu_seconds([os.getpid(), *nodes]) - before, json.loads(outcome.result)


def natively(folder: Path, main: Callable[[], list[float]]) -> tuple[float, list[float]]:
    with chdir(folder), threadpool_limits(1):
        before, result = time.process_time(), main()
        return time.process_time() - before, result


def write_patients(path: Path, megabytes: float, width: int, separator: str, decimal: str) -> None:
    """Write invented patients, with `width` further measurements each."""
    random, count = np.random.default_rng(1), 10_007
    columns = {
        "age": random.integers(18, 100, count),
        "sex": random.choice(["F", "M"], count),
        "sbp": random.normal(130, 20, count).round(1),
    }
    frame = pd.DataFrame(columns | {f"x{n}": random.normal(size=count).round(4) for n in range(width)})
    header, *lines = frame.to_csv(index=False, sep=separator, decimal=decimal).splitlines(keepends=True)
    with path.open("w") as file:
        file.write(f"id{separator}{header}")
        person = 10**7
        while file.tell() < megabytes * 10**6:
            file.writelines(f"{person + n}{separator}{line}" for n, line in enumerate(lines))
            person += count


def alternate(rounds: int, *actions: Callable[[], object]) -> np.ndarray:
    """Return each action's median wall time and CPU time, after a warm-up."""
    times = np.zeros((1 + rounds, len(actions), 2))
    for number in range(1 + rounds):
        for index in range(len(actions))[:: -1 if number % 2 else 1]:
            before = np.array([time.perf_counter(), time.process_time()])
            actions[index]()
            times[number, index] = [time.perf_counter(), time.process_time()] - before
    return np.median(times[1:], axis=0)


def answer_table(path: Path, sample: bytes) -> list[int]:
    question = parse_question(QUESTION)
    add_noise = make_noise(question.sensitivity, 2, 4)
    return add_noise(exact_integers(question, path, read_columns(path.name, sample)))


def measure_tables(megabytes: int, rounds: int, *, record: bool) -> None:
    rows: list[Row] = []
    baseline = f"pandas {version('pandas')}"
    forms = {
        "4 columns": (0, ",", "."),
        "4 columns, decimal commas": (0, ";", ","),
        "16 columns": (12, ",", "."),
    }
    with tempfile.TemporaryDirectory() as folder:
        path, quarter = Path(folder, "patients.csv"), Path(folder, "quarter.csv")
        for name, (width, separator, decimal) in forms.items():
            write_patients(path, megabytes, width, separator, decimal)
            with path.open("rb") as file:
                sample = b"".join(file.readline() for _ in range(100))
            answer = partial(answer_table, path, sample)
            ours, theirs = alternate(
                rounds, answer, partial(pd.read_csv, path, sep=separator, decimal=decimal)
            )
            for clock, our_seconds, their_seconds in zip(("wall", "CPU"), ours, theirs, strict=True):
                rows.append(row(f"{name}, {clock} time", our_seconds, baseline, their_seconds, "s", 2))
        write_patients(quarter, megabytes / 4, width, separator, decimal)
        whole, part = alternate(rounds, answer, partial(answer_table, quarter, sample))[:, 1]
        rows.append(row("16 columns, growth of CPU time", whole, "a quarter of the file", part, "s", 5))
    method = (
        f"Each file has {megabytes} MB. Times are medians of {rounds} alternating rounds after a warm-up."
    )
    publish(
        "private_data-tables", [target_table("A noisy table", rows)], [method, verdict(rows)], record=record
    )


def measure_memory(sizes: tuple[int, ...], *, record: bool) -> None:
    sentences = ["Each figure is from one run of a new process, with its imports, on 16 columns."]
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "patients.csv")
        for megabytes in sizes:
            write_patients(path, megabytes, 12, ",", ".")
            command = [sys.executable, "-c", MEMORY_SCRIPT, str(path), json.dumps(QUESTION)]
            answer, _ = map(float, subprocess.check_output([*command, "answer"]).split())
            check, seconds = map(float, subprocess.check_output([*command, "check"]).split())
            sentences.append(
                f"Over {megabytes} MB, the peak resident memory is {answer:.0f} MB for an answer, and "
                f"{check:.0f} MB for the check at `publish`, which takes {seconds:.1f} s of CPU time."
            )
    publish("private_data-memory", [], [" ".join(sentences)], record=record)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one round on a table of 2 MB")
    parser.add_argument("--tables", action="store_true", help="measure noisy tables instead")
    parser.add_argument("--memory", action="store_true", help="measure the memory of noisy tables instead")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    choice.add_argument("--only", choices=("sandbox", "enclave"))
    options = parser.parse_args()
    megabytes, rounds = (2, 1) if options.quick else (MEGABYTES, 5)
    if options.memory:
        measure_memory((2, 8) if options.quick else (100, 400), record=options.record)
        return
    if options.tables:
        measure_tables(megabytes, rounds, record=options.record)
        return
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (data := folder / "data").mkdir()
        write_table(data / "table.csv.gz", megabytes)
        zipped, source = (data / "table.csv.gz").stat().st_size / 1e6, read_folder(data)
        (folder / "script.py").write_text(SCRIPT)
        sides = {"native": partial(natively, data, runpy.run_path(str(folder / "script.py"))["main"])}
        if options.only != "enclave":
            sides["in the owner's sandbox"] = partial(in_noria, source, None, [])
        if options.only != "sandbox":
            node = stack.enter_context(network(1, "--enclaves", "--science"))
            enclaves = Enclaves(EnclaveRule(simulated=True), 50 * NOR, node, patience=900)
            nodes = [pid for path in Path(node).glob("*.pid") if (pid := read_pid_file(path))]
            assert nodes, "the miner has ended"
            sides["in a simulated enclave"] = partial(in_noria, source, enclaves, nodes)
        times: dict[str, list[float]] = {name: [] for name in sides}
        results = []
        for number in range(1 + rounds):
            for name in list(sides)[:: -1 if number % 2 else 1]:
                seconds, result = sides[name]()
                times[name].append(seconds)
                results.append(result)
    difference = np.ptp(results, axis=0).max()
    assert difference < 1e-5, f"the coefficients differ by {difference}"
    medians = {name: statistics.median(spent[1:]) for name, spent in times.items()}
    native, baseline = (
        medians.pop("native"),
        f"scikit-learn {version('scikit-learn')}, pandas {version('pandas')}",
    )
    rows = [row(name, seconds, baseline, native, "s", TARGET) for name, seconds in medians.items()]
    method = (
        f"The table has {megabytes} MB, and {zipped:.0f} MB as the `.csv.gz` that all sides read. Times are "
        f"medians of {rounds} alternating rounds after a warm-up. The coefficients differ by at most "
        f"{difference:.0e}."
    )
    table = target_table("A logistic regression, CPU time", rows)
    publish("private_data", [table], [method, verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
