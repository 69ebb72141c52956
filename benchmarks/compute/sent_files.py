"""What a native call's sent files cost once its jail is warm, compared with an earlier release.

    python -m benchmarks.compute.sent_files [--quick] [--record] [--collect]

Each round is a script in a new process, with four batches of calls. The sides alternate, and the fastest
batch counts. A row gives the CPU time for each call of the client, the node and the jail together. The calls
do nothing, and each ends before the next.

The baseline is release 0.7.0 with the current native extension. It gave calls a symbolic link for each file.

`--collect` instead compares the client's CPU time in two whole commands, in a group of one machine.
`noria job submit` sends 10,000 tiny files, and `noria job collect` fetches as many new ones.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import resource
import subprocess
import sys
import tempfile
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Final

from benchmarks.baselines.revisions import export_source
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from tests.cli.command import NORIA
from tests.cli.network.computers import LOCAL, Computer

RELEASE: Final = "0efde242"
RATIO_MAX: Final = 1.3
COLLECT_RATIO_MAX: Final = 2
ROUNDS: Final = 3
TIMEOUT_SECONDS: Final = 600
FILES: Final = {"small": "1,000 files of 4 kB", "large": "one file of 1 GiB"}
CALLS: Final = {
    "command": "a command",
    "function": "a function",
    "argument": "a function with a file of its own",
}

SCRIPT: Final = """
import json, sys, time
from itertools import pairwise
from pathlib import Path
import psutil
from noria import NativeExecutor

def seconds():
    others = psutil.Process().children(recursive=True)
    return time.process_time() + sum(sum(process.cpu_times()[:4]) for process in others)

def measure(submit):
    submit(0).result()
    marks = [seconds()]
    for batch in range(4):
        for number in range(count):
            submit(batch * count + number).result()
        marks.append(seconds())
    return min(end - begin for begin, end in pairwise(marks)) / count

def nothing(_):
    pass

count = {"small": 6, "large": 50}[sys.argv[1]]
with NativeExecutor.local(1, files=[sys.argv[1]]) as executor:
    figures = {
        "command": measure(lambda _: executor.submit_command(["true"])),
        "function": measure(lambda number: executor.submit(nothing, number)),
        "argument": measure(lambda number: executor.submit(nothing, Path(f"own/{number}"))),
    }
print(json.dumps(figures))
"""


def create_project(folder: Path) -> None:
    for name, count in ("small", 1000), ("own", 200):
        (folder / name).mkdir(parents=True)
        for number in range(count):
            (folder / name / str(number)).write_bytes(os.urandom(4000))
    with (folder / "large").open("wb") as large:
        large.writelines(os.urandom(8) * (1 << 17) for _ in range(1024))
    (folder / "script.py").write_text(SCRIPT)


def measure(source: str, files: str, project: Path) -> dict[str, float]:
    """Return the seconds for each kind of call, with Noria from `source` unless that is empty."""
    done = subprocess.run(
        [sys.executable, "script.py", files],
        cwd=project,
        env={**os.environ, "PYTHONPATH": source, "PYTHONDONTWRITEBYTECODE": ""},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    if done.returncode:
        raise SystemExit(f"the calls with {FILES[files]} failed:\n{done.stderr}")
    return json.loads(done.stdout)


def compare(release: str, files: str, project: Path, rounds: int) -> list[Row]:
    measured = [[measure(source, files, project) for source in ("", release)] for _ in range(rounds)]
    rows = []
    for kind, label in CALLS.items():
        now, before = (min(run[kind] for run in runs) for runs in zip(*measured, strict=True))
        rows.append(
            Row(
                f"{FILES[files]}: {label}",
                f"{now * 1000:.1f} ms",
                "earlier release",
                f"{before * 1000:.1f} ms",
                f"{now / before:.2f} ×",
                f"≤ {RATIO_MAX} ×",
                now / before <= RATIO_MAX,
            )
        )
    return rows


def job_command(user: Computer, *words: str) -> tuple[float, str]:
    """Run `noria job`, and return its CPU seconds and all that it prints."""
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    text = subprocess.check_output(
        [*NORIA, "job", *words],
        env=os.environ | user.environment | {"PYTHONDONTWRITEBYTECODE": ""},
        stdin=subprocess.DEVNULL,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before, text


def round_trip(user: Computer, project: Path, count: int) -> Row:
    """Send files to a script that writes as many new ones, and collect those."""
    (project / "in").mkdir(parents=True)
    for number in range(count):
        (project / f"in/{number}.txt").write_text(f"{number}\n")
    (project / "run.sh").write_text(f"mkdir out; for n in $(seq {count}); do echo -$n > out/$n.txt; done\n")
    with chdir(project):
        sending, text = job_command(user, "submit", "--time-limit", "10m", "run.sh")
        [job] = re.findall(r"job (\d+) is with", text)
        job_command(user, "logs", job, "--follow")
        collecting, _ = job_command(user, "collect", job)
    assert all((project / f"out/{n}.txt").read_text() == f"-{n}\n" for n in range(1, count + 1))
    return row(f"collect {count:,} tiny files", collecting, "sending them", sending, "s", COLLECT_RATIO_MAX)


def measure_collecting(count: int, *, record: bool) -> None:
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        user = Computer(Path(name, "home"), stack)
        stack.callback(user.run, "down")
        user.output("create", "lab", "--machines", "1", *LOCAL, "--native", "--native-scripts", "1")
        # This caches the bytecode.
        round_trip(user, Path(name, "first"), 1)
        rows = [round_trip(user, Path(name, "project"), count)]
    publish(
        "sent_files-collect", [target_table("The client's CPU time", rows)], [verdict(rows)], record=record
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="measure one round, or 1,000 files")
    parser.add_argument("--collect", action="store_true", help="measure the files of a submitted script")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    if options.collect:
        measure_collecting(1_000 if options.quick else 10_000, record=options.record)
        return
    rounds = 1 if options.quick else ROUNDS
    with tempfile.TemporaryDirectory() as name:
        release = str(export_source(RELEASE, Path(name)))
        project = Path(name, "project")
        create_project(project)
        rows = [row for files in FILES for row in compare(release, files, project, rounds)]
    publish(
        "sent_files",
        [target_table("The CPU time of a later call", rows)],
        [verdict(rows)],
        record=options.record,
    )


if __name__ == "__main__":
    main()
