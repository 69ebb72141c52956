"""Does a call see the program's state as a forked worker would? Run generated programs, and compare.

    python -m tests.calls.matrix --tier sandbox --seed 3 --only '/cache/.*/notebook/'

A case's name is home/holder/change/reach/start/way/path/callee. It has one of these outcomes:

    same        the results are those of a forked process
    refused     an error of Noria names what stayed behind, and `refusals.py` allows that
    warned      other results, with a warning that names what stayed behind, and `refusals.py` allows that
    needless    such an error or warning, which that file does not allow
    crash       another error
    silent      other results, and no word about it

The exit status is 1 if any case has one of the last three.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.calls.cases import FIRST_NUMBER, STARTS, Case, all_cases, sample, write_case
from tests.calls.holders import HOLDERS
from tests.calls.kernel import CellFailed, running_kernel
from tests.calls.refusals import is_allowed

TIERS = ("native", "sandbox")
FAULTS = ("needless", "crash", "silent")
CASES_PER_PROGRAM = 60
PROGRAM_SECONDS = 1200
FIRST_CELL = "import importlib, os, pathlib, sys\nfrom probe import Probe\nprobe = Probe({tier!r})"
LAST_CELL = "probe.close()"


class Verdict(NamedTuple):
    case: Case
    outcome: str
    details: str


def run_cases(tier: str, cases: list[Case], keep: Path | None = None) -> Iterator[Verdict]:
    """Run the cases, many to a program. `keep` is a folder for the programs."""
    for start in STARTS:
        waiting = [(number, case) for number, case in enumerate(cases, FIRST_NUMBER) if case.start == start]
        while waiting:
            with tempfile.TemporaryDirectory() as temporary:
                folder = (keep or Path(temporary).resolve()) / f"{start}-{waiting[0][0]}" / "project"
                verdicts = _run_batch(tier, start, dict(waiting[:CASES_PER_PROGRAM]), folder)
            yield from verdicts
            del waiting[: len(verdicts)]


def judge(tier: str, case: Case, record: dict) -> Verdict:
    """Compare the two sides of a record that `probe.py` has written."""
    forked = record["forked"]
    results = record.get("results", [])
    # Reading may advance the state. A later item then sees it as a new worker does, or as a used one.
    is_same = len(results) == len(forked) and forked[0] in results and all(each in forked for each in results)
    if HOLDERS[case.holder].is_random:
        # Calls that draw the same numbers give no sample, even if separate forked workers would do so too.
        is_same &= len(set(results)) == len(results)
    names = filter(None, [f"_{record['number']}", HOLDERS[case.holder].word])
    telling = [message for name in names for message in record["messages"] if name in message]
    if "paths" in record:
        return Verdict(case, "silent", record["paths"])
    if false := [message for message in record["messages"] if "-folder" in message]:
        return Verdict(case, "needless", false[0])
    if is_same:
        return Verdict(case, "same", "")
    if telling:
        outcome = "refused" if "error" in record else "warned"
        return Verdict(case, outcome if is_allowed(tier, case, outcome) else "needless", telling[0])
    if "error" in record:
        return Verdict(case, "crash", record["error"])
    return Verdict(case, "silent", f"forked {forked}, but {results}")


def _run_batch(tier: str, start: str, batch: dict[int, Case], folder: Path) -> list[Verdict]:
    """Run cases in one program. If it ends early, the last verdict is that of the case that ended it."""
    (folder / "app").mkdir(parents=True)
    (folder / "app" / "__init__.py").touch()
    (folder / "outcomes").touch()
    shutil.copy(Path(__file__).with_name("probe.py"), folder)
    cells = [cell for number, case in batch.items() for cell in write_case(folder, number, case)]
    problem = _run_program(start, [FIRST_CELL.format(tier=tier), *cells, LAST_CELL], folder)
    records = [json.loads(line) for line in (folder / "outcomes").read_text().splitlines()]
    verdicts = [judge(tier, batch[record["number"]], record) for record in records]
    if problem:
        last = min(len(verdicts), len(batch) - 1)
        verdicts[last:] = [
            Verdict(list(batch.values())[last], "crash", f"the program ended: {problem[-400:]}")
        ]
    return verdicts


def _run_program(start: str, cells: list[str], folder: Path) -> str:
    """Run a program, and return why it has failed, if it has."""
    file = "app/main.py" if start == "python_m" else "script.py"
    (folder / file).write_text("\n# %%\n".join(cells) + "\n")
    try:
        if start == "notebook":
            with running_kernel(folder, PROGRAM_SECONDS) as kernel:
                for cell in filter(None, cells):
                    kernel.run(cell)
        else:
            command = [sys.executable, *(["-m", "app.main"] if start == "python_m" else [file])]
            subprocess.run(command, cwd=folder, capture_output=True, timeout=PROGRAM_SECONDS, check=True)
    except subprocess.CalledProcessError as error:
        return f"{error} {error.stderr.decode()}"
    except (CellFailed, TimeoutError, subprocess.TimeoutExpired) as error:
        return f"{type(error).__name__}: {error}"
    return ""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--tier", choices=TIERS, default="native")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", default="", help="a regular expression for the names of the cases")
    parser.add_argument("--count", type=int, default=0, help="at least so many; each axis is always covered")
    parser.add_argument("--all", action="store_true", help="each home, holder, change and reach together")
    parser.add_argument("--keep", type=Path, help="a new folder in which the programs stay")
    parser.add_argument("--verbose", action="store_true", help="list the cases without a fault too")
    options = parser.parse_args()
    cases = all_cases(options.seed, options.only)
    if not cases:
        parser.error(f"no case matches {options.only!r}")
    chosen = cases if options.all else sample(cases, options.count)
    counts: Counter[str] = Counter()
    for case, outcome, details in run_cases(options.tier, chosen, options.keep):
        counts[outcome] += 1
        if options.verbose or outcome in FAULTS:
            print(f"{outcome:8} {case.name}: {' '.join(details.split()):.450}", flush=True)
    totals = ", ".join(f"{counts[outcome]} {outcome}" for outcome in ("same", "refused", "warned", *FAULTS))
    python = "Python {}.{}".format(*sys.version_info)
    print(f"{options.tier}, {python}, seed {options.seed}, {len(chosen)} of {len(cases)} cases: {totals}")
    return int(any(counts[outcome] for outcome in FAULTS))


if __name__ == "__main__":
    sys.exit(main())
