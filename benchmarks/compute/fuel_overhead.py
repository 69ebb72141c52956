"""Instrumentation overhead: C kernels with no rules, each rule and all rules, and as native code.

    python -m benchmarks.compute.fuel_overhead [--runs 5] [--record]

Plain and instrumented modules use the same engine and settings. The local C compiler builds the native
program from the same source. All variants of a kernel must return the same number. Times are CPU time.

`fib` consists almost entirely of calls, so it shows the cost of passing the counter between functions. A
kernel's time varies by several per cent between runs and with code alignment.
"""

from __future__ import annotations

import argparse
import math
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from benchmarks.compute.fuel_calibration import example
from benchmarks.kernels.build import MODULE, SOURCE
from benchmarks.report import Table, publish

RULES: Final = ("fuel", "fuel and stack", "fuel and NaN", "all", "all, NaN by the compiler")
NATIVE: Final = [os.environ.get("CC", "gcc"), "-O3", "-ffp-contract=off"]
SECONDS: Final = 600
MEAN_TARGET: Final = 0.08
"""Target for the geometric mean of the fuel metering overhead."""
WORST_TARGET: Final = 0.25
"""Target for the highest fuel metering overhead of any kernel."""
NATIVE_TARGET: Final = 1.5
"""Target for SHA-256 and the path tracer under all rules, as a multiple of native time."""


def native(runs: int) -> dict[str, tuple[float, float]]:
    """Nanoseconds and result of each kernel, compiled for this processor."""
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder) / "kernels"
        subprocess.run([*NATIVE, "-o", str(program), str(SOURCE), "-lm"], check=True, timeout=SECONDS)
        done = subprocess.run(
            [program, str(runs)], check=True, timeout=SECONDS, stdout=subprocess.PIPE, text=True
        )
    rows = (line.split() for line in done.stdout.splitlines())
    return {name: (float(ns), float(result)) for name, ns, result in rows}


def percent(ratio: float) -> str:
    """Format a ratio as a percentage overhead."""
    return f"{(ratio - 1) * 100:+.1f} %"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="runs per kernel; the fastest counts")
    parser.add_argument("--quick", action="store_true", help="two runs of each")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    runs = 2 if options.quick else options.runs

    measured: dict[str, dict[str, tuple[float, float, float]]] = {}
    for row in example("kernels", str(MODULE), str(runs)):
        values = (float(str(row["ns"])), float(str(row["result"])), float(str(row["fuel"] or 0)))
        measured.setdefault(str(row["kernel"]), {})[str(row["rules"])] = values
    peers = native(runs)

    rows = []
    ratios: dict[str, list[float]] = {rule: [] for rule in RULES}
    native_ratios: dict[str, float] = {}
    for kernel, times in measured.items():
        plain, result, _ = times["plain"]
        results = {times[rule][1] for rule in RULES} | {result, peers[kernel][1]}
        if len(results) > 1:
            raise SystemExit(f"{kernel} returned different numbers: {sorted(results)}")
        for rule in RULES:
            ratios[rule].append(times[rule][0] / plain)
        native_ratios[kernel] = times["all"][0] / peers[kernel][0]
        rows.append(
            (
                kernel.replace("_", " "),
                f"{plain / 1e6:.1f} ms",
                *(percent(times[rule][0] / plain) for rule in RULES),
                f"{plain / peers[kernel][0]:.2f}",
                f"{native_ratios[kernel]:.2f}",
                f"{times['all'][0] / times['all'][2]:.3f}",
            )
        )
    means = {rule: math.exp(math.fsum(map(math.log, ratios[rule])) / len(rows)) for rule in RULES}
    rows.append(("geometric mean", "", *(percent(means[rule]) for rule in RULES), "", "", ""))
    table = Table(
        "Overhead compared with the uninstrumented module on the same engine",
        ("kernel", "plain", *RULES, "plain / native", "all / native", "ns per fuel"),
        rows,
    )
    worst = max(ratios["fuel"])
    hashing, tracing = native_ratios["sha256"], native_ratios["path_tracer"]
    notes = [
        f"Fuel metering: {percent(means['fuel'])} on average (target: at most {percent(1 + MEAN_TARGET)}), "
        f"{percent(worst)} at worst (target: at most {percent(1 + WORST_TARGET)}).",
        f"Under all rules SHA-256 takes {hashing:.2f} times and the path tracer {tracing:.2f} times as long "
        f"as native C (target: at most {NATIVE_TARGET}). Native is `{' '.join(NATIVE)}`.",
    ]
    publish("fuel_overhead", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
