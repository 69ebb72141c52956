"""What the two rules for choosing miners cost, compared with each other and with release 0.4.0.

    python -m benchmarks.compute.miner_choice [--quick] [--record] [--rounds N] [--only virtual|network]

Each measurement is a new process with one side's source. The sides alternate.

All miners are honest, and every job has two replicas.

In the part `network`, each version runs four miners with one worker each. A script's time runs from the
interpreter's start to its first result. The throughput is that of trivial calls, one in each unit, after a
warm-up. With fewer cores than miners, it compares processor time, and cannot show a miner that idles.

In the part `virtual`, the real client uses the tests' fake miners, so the cores do not matter. Each miner has
two workers, and a message takes 5 ms there and back. A job has 200 or 25 units for each miner, and its time
includes the wait for the last one. Unequal miners need 1, 4, 2 and 1 times a unit's time, in turn, and every
time varies by 20 %. All have the same bond and price.

All sides use their miners from the first unit on, as with `miners=N`. The lot has the holders of 64 tickets,
which are drawn anew in each round.

With equal miners, the targets are 0.95 for "best to 0.4.0" and 0.9 for "lot to best". Unequal miners have no
target.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any, Final, TypeVar
from unittest.mock import patch

from benchmarks.baselines.peers import ROOT
from benchmarks.baselines.revisions import export_source
from benchmarks.compute.market import network
from benchmarks.first_result import start_script
from benchmarks.report import Table, publish
from benchmarks.targets import Row, stays_within, target_table, verdict

T = TypeVar("T")

RELEASE: Final = "144357cd"
ROUNDS: Final = 3
TIMEOUT_SECONDS: Final = 300
LOT_RATIO_MIN: Final = 0.9
BEST_RATIO_MIN: Final = 0.95
FIRST_RATIO_MAX: Final = 0.5
UNIT_SECONDS: Final = (0.05, 1.0)
SHORT_JOB: Final = 25
LONG_JOB: Final = 200
"""Units for each miner."""
SLOWDOWNS: Final = (1, 4, 2, 1)
"""Unequal miners need these multiples of a unit's time, in turn."""
CALLS: Final = 600
THROUGHPUT: Final = """
import json, sys, time

from noria import Executor

node, calls, options = json.loads(sys.argv[1])
with Executor("20 NOR", node=node, replicas=2, progress=False, **options) as executor:
    list(executor.map(abs, range(60), chunksize=1))
    begun, spent = time.perf_counter(), time.process_time()
    assert list(executor.map(abs, range(calls), chunksize=1)) == list(range(calls))
    print(json.dumps([calls / (time.perf_counter() - begun), (time.process_time() - spent) / calls]))
"""


@dataclass(frozen=True, slots=True)
class Version:
    """A source tree with its tests, and a folder for its wallets and journals."""

    checkout: Path
    home: Path

    def in_use(self) -> AbstractContextManager[object]:
        """Return a context whose child processes run this version."""
        variables = {
            "PYTHONPATH": os.pathsep.join([str(self.checkout / "src"), str(self.checkout)]),
            "PYTHONDONTWRITEBYTECODE": "",
            "XDG_DATA_HOME": str(self.home / "data"),
            "XDG_STATE_HOME": str(self.home / "state"),
        }
        return patch.dict(os.environ, variables)

    def ask(self, script: Path, argument: object) -> Any:
        """Run a script that takes and prints JSON."""
        with self.in_use():
            command = [sys.executable, "-P", str(script), json.dumps(argument)]
            done = subprocess.run(command, stdout=subprocess.PIPE, timeout=TIMEOUT_SECONDS, check=False)
        if done.returncode:
            raise SystemExit(f"{script.name} failed in {self.checkout}: see the error above")
        return json.loads(done.stdout)


def in_turns(sides: Sequence[T], rounds: int) -> list[tuple[int, T]]:
    """Return each side with each round's number. Every other round runs backwards, to cancel a drift."""
    return [(number, side) for number in range(rounds) for side in sides[:: -1 if number % 2 else 1]]


def ratio_row(name: str, rate: float, baseline: str, baseline_rate: float, least: float) -> Row:
    ratio = rate / baseline_rate
    return Row(
        name,
        f"{rate:.0f}",
        baseline,
        f"{baseline_rate:.0f}",
        f"{ratio:.2f} ×",
        f"≥ {least} ×",
        ratio >= least,
    )


def compare_virtually(now: Version, released: Version, rounds: int, *, record: bool) -> None:
    cases = [
        *product([(1,)], (4, 14), UNIT_SECONDS[:1], [LONG_JOB]),
        *product([(1,), SLOWDOWNS], (4, 14), UNIT_SECONDS, [SHORT_JOB]),
    ]
    jobs = [
        {"seconds": [unit * slowdowns[k % len(slowdowns)] for k in range(count)], "units": units * count}
        for slowdowns, count, unit, units in cases
    ]
    sides = [("0.4.0", released, "best"), ("best", now, "best"), ("lot", now, "lot")]
    measured = defaultdict(list)
    for number, (name, version, choose) in in_turns(sides, rounds):
        print(f"round {number + 1} in virtual time: {name}", file=sys.stderr)
        seeded = [job | {"choose": choose, "seed": number * len(jobs) + k} for k, job in enumerate(jobs)]
        measured[name].append(version.ask(ROOT / "benchmarks" / "virtual_jobs.py", seeded))
    rates, times, missed = [], [], []
    for k, (slowdowns, count, unit, units) in enumerate(cases):
        kind = "unequal" if slowdowns == SLOWDOWNS else "equal"
        title = f"{count} {kind} miners, {units * count:,} units of {unit:g} s"
        old, best, lot = (statistics.mean(each[k][0] for each in measured[name]) for name, *_ in sides)
        rates.append([title, f"{old:.1f}", f"{best / old:.2f} ×", f"{lot / best:.2f} ×"])
        times.append(
            [title, *(f"{1000 * min(each[k][1] for each in measured[name]):.2f}" for name, *_ in sides)]
        )
        if slowdowns != SLOWDOWNS:
            missed += [f"best with {title}"] * (best / old < BEST_RATIO_MIN)
            missed += [f"the lot with {title}"] * (lot / best < LOT_RATIO_MIN)
    columns = ["", "0.4.0, units per second", "best to 0.4.0", "lot to best"]
    tables = [
        Table("Throughput in virtual time", columns, rates),
        Table(
            "Processor milliseconds per unit, with the fake miners",
            ["", *(name for name, *_ in sides)],
            times,
        ),
    ]
    notes = [
        f"Rates are means of {rounds} rounds, and times are the best.",
        f"Targets missed: {'; '.join(missed)}." if missed else "All targets met.",
    ]
    publish("miner_choice-virtual", tables, notes, record=record)


def first_results(folders: dict[Version, str], rounds: int) -> list[Row]:
    """Time scripts with a new wallet, and with that of the round before, whose job has closed by then."""
    seconds = defaultdict(list)
    with ExitStack() as scripts:
        for number, version in in_turns(list(folders), rounds):
            for kind, wallet in (("funded", number - 1), ("new", number)):
                # A result arrives just after a block, but a user starts at any point of a slot.
                time.sleep(random.random())
                with version.in_use():
                    seconds[kind, version].append(
                        start_script(Path(folders[version]), str(wallet), scripts)[1]
                    )
    rows = []
    for kind in ("funded", "new"):
        now, before = (statistics.median(seconds[kind, version]) for version in folders)
        shown = f"{now:.1f} s", "0.4.0", f"{before:.1f} s", f"{now / before:.2f} ×", f"≤ {FIRST_RATIO_MAX} ×"
        is_met = stays_within(*(seconds[kind, version] for version in folders), FIRST_RATIO_MAX)
        rows.append(Row(f"a script's first result, {kind} wallet", *shown, is_met))
    return rows


def compare_on_networks(now: Version, released: Version, rounds: int, calls: int, *, record: bool) -> None:
    sides = [("0.4.0", released, {}), ("best", now, {"choose": "best"}), ("lot", now, {"choose": "lot"})]
    measured = defaultdict(list)
    folders = {}
    with ExitStack() as stack:
        for version in (now, released):
            with version.in_use():
                folders[version] = stack.enter_context(network(4))
                # This compiles the bytecode, and funds the wallet of the first round.
                start_script(Path(folders[version]), "-1", stack)
        print("first results", file=sys.stderr)
        rows = first_results(folders, rounds)
        script = Path(folders[now]).parent / "throughput.py"
        script.write_text(THROUGHPUT)
        for number, (name, version, options) in in_turns(sides, rounds):
            print(f"round {number + 1} on a network: {name}", file=sys.stderr)
            measured[name].append(version.ask(script, [folders[version], calls, options]))
    old, best, lot = (statistics.median(rate for rate, _ in measured[name]) for name, *_ in sides)
    rows += [
        ratio_row("units per second, best", best, "0.4.0", old, BEST_RATIO_MIN),
        ratio_row("units per second, lot", lot, "best", best, LOT_RATIO_MIN),
    ]
    times = [f"{1000 * statistics.median(spent for _, spent in measured[name]):.2f}" for name, *_ in sides]
    tables = [
        target_table("Local networks of four miners", rows),
        Table(
            "The client's processor time",
            ["", *(name for name, *_ in sides)],
            [["milliseconds per unit", *times]],
        ),
    ]
    notes = [f"Each figure is the median of {rounds} rounds. A job has {calls:,} calls.", verdict(rows)]
    publish("miner_choice-network", tables, notes, record=record)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="measure one round, with few calls")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--only", choices=("virtual", "network"), help="run one part")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="more rounds steady a noisy figure")
    options = parser.parse_args()
    rounds, calls = (1, CALLS // 10) if options.quick else (max(1, options.rounds), CALLS)
    with tempfile.TemporaryDirectory(prefix="noria-release-") as temporary:
        folder = Path(temporary)
        now = Version(ROOT, folder / "now")
        released = Version(export_source(RELEASE, folder, "tests").parent, folder / "released")
        if options.only != "virtual":
            compare_on_networks(now, released, rounds, calls, record=options.record)
        if options.only != "network":
            compare_virtually(now, released, rounds, record=options.record)


if __name__ == "__main__":
    main()
