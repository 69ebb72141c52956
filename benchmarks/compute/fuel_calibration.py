"""Nanoseconds per fuel for each kind of instruction and for the slowest known programs.

    python -m benchmarks.compute.fuel_calibration [--runs 3] [--folders] [--record]

An instruction's price is the smallest integer that meets two bounds: ``CACHED`` ns per fuel with its data in
the L1 cache, and ``WORST`` ns per fuel in any adversarial program. A unit may take ``NEW_PAGES_SECONDS``
longer for first touching its memory. Times are the best CPU time of several runs.
"""

from __future__ import annotations

import argparse
import json
import math
import re
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks import folder_programs
from benchmarks.baselines.peers import ROOT
from benchmarks.report import Table, publish
from noria._core import Sandbox

CACHED: Final = 1.5
"""Most nanoseconds per fuel for an instruction whose data is in the L1 cache."""
WORST: Final = 30.0
"""Most nanoseconds per fuel for any program."""
NEW_PAGES_SECONDS: Final = 2.0
"""Further time for the page faults of a unit's 1 GiB of new pages."""
NEW_PAGES: Final = re.compile("first touch|touching it")
"""Matches the programs that touch new pages. Only these get the extra time."""
PRICES: Final = ROOT / "crates" / "sandbox" / "src" / "prices.csv"
BUILD: Final = [
    "cargo",
    "build",
    "--release",
    "--locked",
    "-p",
    "noria-sandbox",
    "-p",
    "noria-python",
    "--examples",
]
PROGRAM_SECONDS: Final = 1800
HELPER_COSTS: Final = {
    # Helper instructions in the measured loop, and the nanoseconds to subtract for them.
    "trunc": ("f64.convert", 1.6),
    "any_true": ("splat", 1.6),
    "all_true": ("splat", 1.6),
    "bitmask": ("splat", 1.6),
    "extract_lane": ("splat", 1.1),
    "demote_f64$": ("promote", 0.85),
    "try_table": ("call", 1.8),
    "throw_ref": ("throw", 186.0),
}


@dataclass(frozen=True, slots=True)
class Measured:
    """The measurement of a program that repeats one operation."""

    name: str
    instruction: str | None
    nanoseconds: float
    """Time per iteration."""
    fuel: float
    """Fuel per iteration, including the surrounding instructions."""
    iterations: float

    @property
    def rate(self) -> float:
        """Nanoseconds per fuel."""
        return self.nanoseconds / self.fuel

    @property
    def excess_seconds(self) -> float:
        """The whole program's time beyond ``WORST`` ns per fuel."""
        return max(0.0, self.nanoseconds - WORST * self.fuel) * self.iterations / 1e9

    @property
    def is_too_slow(self) -> bool:
        """Whether the program breaks the bound."""
        return self.excess_seconds > (NEW_PAGES_SECONDS if NEW_PAGES.search(self.name) else 0.0)


def example(name: str, *arguments: str) -> list[dict[str, object]]:
    """Build and run an example of the sandbox crate; it prints a JSON object per line."""
    subprocess.run([*BUILD, "--quiet"], cwd=ROOT, check=True, timeout=PROGRAM_SECONDS)
    program = ROOT / "target" / "release" / "examples" / name
    done = subprocess.run(
        [program, *arguments],
        cwd=ROOT,
        check=True,
        timeout=PROGRAM_SECONDS,
        stdout=subprocess.PIPE,
        text=True,
    )
    return [json.loads(line) for line in done.stdout.splitlines()]


def measure(runs: int) -> list[Measured]:
    """Run all calibration programs."""
    measured = []
    for row in example("calibrate", str(runs)):
        times, instruction = float(str(row["times"])), row["instruction"]
        measured.append(
            Measured(
                name=str(row["name"]),
                instruction=None if instruction is None else str(instruction),
                nanoseconds=float(str(row["ns"])) / times,
                fuel=float(str(row["fuel"])) / times,
                iterations=times,
            )
        )
    return measured


def measure_folders(runs: int) -> list[Measured]:
    """Run the operations on folders. Each figure includes its share of starting and ending the unit."""
    measured = []
    with tempfile.TemporaryDirectory() as root:
        sandbox = Sandbox(Path(root, "compiled"))
        for name, module, source, turns in folder_programs.programs(Path(root)):
            program, best = sandbox.load(module), math.inf
            for _ in range(runs):
                began = time.process_time_ns()
                outcome = program.run(b"", 1 << 40, folder=source.folder.manifest, read_chunk=source.read)
                best = min(best, time.process_time_ns() - began)
                if outcome.status:
                    raise SystemExit(f"the program for {name} ended with status {outcome.status}")
            measured.append(Measured(name, None, best / turns, outcome.fuel / turns, turns))
    return measured


def rates(title: str, measured: list[Measured]) -> Table:
    """Return a table of programs, the slowest for its fuel first."""
    rows = sorted(measured, key=lambda row: -row.rate)
    return Table(
        title,
        ("repeated operation", "ns", "fuel", "ns per fuel"),
        [(row.name, f"{row.nanoseconds:,.1f}", f"{row.fuel:,.1f}", f"{row.rate:.2f}") for row in rows],
    )


def publish_folders(runs: int, *, record: bool) -> None:
    """Measure and report the operations on folders."""
    measured = measure_folders(runs)
    too_slow = "; ".join(row.name for row in measured if row.is_too_slow)
    notes = [
        "Chunks come from the kernel's cache, and the times include both checks of their hashes.",
        f"Operations above {WORST:g} ns per fuel: {too_slow or 'none'}.",
    ]
    publish("fuel_calibration-folders", [rates("Folders", measured)], notes, record=record)


def prices() -> dict[str, int]:
    """Read each instruction's base price, without length-dependent charges."""
    rows = [line.split(",") for line in PRICES.read_text().splitlines() if line and not line.startswith("#")]
    return {row[0]: int(row[1]) for row in rows[1:]}


def net_nanoseconds(measured: Measured) -> float:
    """Return the instruction's time in nanoseconds, without its helper instructions."""
    around = next(
        (ns for part, (_, ns) in HELPER_COSTS.items() if re.search(part, measured.instruction or "")), 0.0
    )
    return max(0.0, measured.nanoseconds - around)


def minimum_price(nanoseconds: float) -> int:
    """Return the lowest price that meets the ``CACHED`` bound."""
    return max(1, math.ceil(nanoseconds / CACHED))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="runs per program; the fastest counts")
    parser.add_argument("--quick", action="store_true", help="one run of each")
    parser.add_argument("--folders", action="store_true", help="only the operations on folders; no build")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()

    runs = 1 if options.quick else options.runs
    publish_folders(runs, record=options.record)
    if options.folders:
        return
    measured = measure(runs)
    table = prices()
    single = [row for row in measured if row.instruction is not None]
    slow = [row for row in measured if row.instruction is None]
    too_cheap = [
        row.name for row in single if minimum_price(net_nanoseconds(row)) > table[row.instruction or ""]
    ]
    too_slow = [row.name for row in slow if row.is_too_slow]
    instructions = Table(
        "Instruction latency with data in the L1 cache",
        ("instruction", "ns", f"minimum price (ns / {CACHED:g})", "price"),
        [
            (
                row.name,
                f"{net_nanoseconds(row):.2f}",
                str(minimum_price(net_nanoseconds(row))),
                str(table[row.instruction or ""]),
            )
            for row in single
        ],
    )
    programs = rates("Adversarial programs", slow)
    notes = [
        f"Instructions priced below their minimum: {', '.join(too_cheap) or 'none'}.",
        f"Programs above {WORST:g} ns per fuel plus {NEW_PAGES_SECONDS:g} s for new pages:"
        f" {', '.join(too_slow) or 'none'}. The largest excess over {WORST:g} ns per fuel is"
        f" {max(row.excess_seconds for row in slow):.2f} s.",
    ]
    publish("fuel_calibration", [programs, instructions], notes, record=options.record)


if __name__ == "__main__":
    main()
