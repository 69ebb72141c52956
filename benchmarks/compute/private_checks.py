"""The checks of a private data set's sample and results, beside reading the table with pandas.

    python -m benchmarks.compute.private_checks [--quick] [--record]

It needs pandas.

Noria compares a sample with the records once, and each result to advise its reviewer. The baseline is
`pandas.read_csv` with its defaults on the same file. The table `patients` has seven columns of names, dates,
codes and numbers. The table `numbers` has 15 columns of numbers and two of codes, which pandas reads much
faster. Each measurement has a new process, and begins after its imports. Memory is the rise of that process's
peak. A result with thousands of groups, or a table with hundreds of columns, takes longer to check than
these.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import numpy as np
import pandas as pd

from benchmarks.compute.workloads import row
from benchmarks.report import Table, publish
from benchmarks.targets import target_table, verdict
from noria.datasets.disclosure.check import find_risks
from noria.datasets.sample import check_sample
from noria.datasets.samples.invention import invent_sample

MEGABYTES: Final = 100
TARGET: Final = 2
BASELINE: Final = "read_csv"
INVENTION: Final = "inventing a sample"
QUESTIONS: Final = {
    "means by group": 'table.groupby("sex")["weight"].mean().round(1).to_dict()',
    "a frequency table": 'table["diagnosis"].value_counts().to_dict()',
    "`describe`": 'table.select_dtypes("number").describe().to_dict()',
}

Side = Callable[[], object]


def patients(random: np.random.Generator, count: int) -> pd.DataFrame:
    """Return rows with names, dates, codes and a few numbers."""
    days = np.datetime64("1930-01-01") + random.integers(30_000, size=count)
    return pd.DataFrame(
        {
            "patient": [f"P{number:09}" for number in random.integers(10**9, size=count)],
            "name": [f"Name{first} Family{last}" for first, last in random.integers(9_000, size=(count, 2))],
            "birth": days.astype(str),
            "zip": random.integers(10_000, 99_999, size=count),
            "sex": random.choice(["F", "M"], count),
            "diagnosis": random.choice(["I10", "E11", "J45", "F32", "M54"], count),
            "weight": np.where(random.random(count) < 0.1, np.nan, random.normal(78, 14, count).round(1)),
        }
    )


def numbers(random: np.random.Generator, count: int) -> pd.DataFrame:
    """Return rows that are mostly numbers, which pandas reads fastest."""
    factors = pd.DataFrame(random.normal(size=(count, 14)).round(4)).add_prefix("x")
    return patients(random, count)[["sex", "diagnosis", "weight"]].join(factors)


def prepare(folder: Path, kind: Callable[..., pd.DataFrame], megabytes: float) -> dict[str, Side]:
    """Write a table and its sample, and return what is measured on them."""
    random = np.random.default_rng(1)
    data = folder / f"{kind.__name__}-{megabytes}.csv"
    with data.open("w") as file:
        while file.tell() < megabytes * 10**6:
            kind(random, 2_000).to_csv(file, header=not file.tell(), index=False)
    sample = data.with_suffix(".sample.csv")
    kind(random, 100).to_csv(sample, index=False)
    sides: dict[str, Side] = {BASELINE: partial(pd.read_csv, data)}
    sides["a sample of 100 rows"] = partial(check_sample, data, sample)
    table = pd.read_csv(data)
    for name, expression in QUESTIONS.items():
        result = json.dumps(eval(expression, {"table": table})).encode()
        script = f"def main():\n    return {expression}\n".encode()
        sides[f"a result: {name}"] = partial(find_risks, result, data, 10, arguments={}, script=script)
    sides[INVENTION] = partial(invent_sample, data)
    return sides


def peak_megabytes() -> float:
    (kilobytes,) = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return int(kilobytes) * 1024 / 1e6


def measure(side: Side) -> tuple[float, float]:
    """Return the CPU time of a side, and how far it raises the peak of this process's memory."""
    memory = peak_megabytes()
    begin = time.process_time()
    side()
    return time.process_time() - begin, peak_megabytes() - memory


def take_rounds(sides: dict[str, Side], rounds: int) -> dict[str, tuple[float, float]]:
    """Return the medians of alternating rounds. Each measurement has a new process."""
    results: dict[str, list[tuple[float, float]]] = {name: [] for name in sides}
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        for number in range(rounds):
            for name in list(sides)[:: -1 if number % 2 else 1]:
                results[name].append(pool.submit(measure, sides[name]).result())
    return {
        name: (statistics.median(each[0] for each in taken), statistics.median(each[1] for each in taken))
        for name, taken in results.items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one round on tables of 2 MB")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    megabytes, rounds = (2, 1) if options.quick else (MEGABYTES, 3)
    rows = []
    growth = []
    with tempfile.TemporaryDirectory() as folder:
        for kind in patients, numbers:
            whole = take_rounds(prepare(Path(folder), kind, megabytes), rounds)
            double = take_rounds(prepare(Path(folder), kind, 2 * megabytes), 1)
            for name, (seconds, memory) in whole.items():
                label = f"{kind.__name__}, {name}"
                if name not in (BASELINE, INVENTION):
                    rows.append(
                        row(label, seconds, f"pandas {pd.__version__}", whole[BASELINE][0], "s", TARGET)
                    )
                later_seconds, later_memory = double[name]
                times = f"{seconds:.1f} s", f"{later_seconds:.1f} s"
                growth.append([label, *times, f"{memory:.0f} MB", f"{later_memory:.0f} MB"])
    sizes = [f"{what} at {size} MB" for what in ("time", "memory") for size in (megabytes, 2 * megabytes)]
    tables = [
        target_table(f"Checks of a table of {megabytes} MB, CPU time", rows),
        Table("Growth", ["", *sizes], growth),
    ]
    method = (
        f"Figures at {megabytes} MB are medians of {rounds} alternating rounds. The others are of one round."
    )
    publish("private_checks", tables, [method, verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
