"""Time and peak memory of a script whose calls have all finished before, compared with `joblib.Memory`.

    python -m benchmarks.compute.resume [--quick] [--record] [--chunksize 1000]

Each figure is the median for a whole process, with its imports. A tenth of the calls shows whether the time
is linear. With ``--chunksize 1`` each call has a stored unit of its own, and filling the folder takes long.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from benchmarks.report import Table, publish

SCRIPT: Final = """
import resource

def square(x):
    return x * x

{body}
assert results == [x * x for x in range({calls})]
print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e6)
"""
BODIES: Final = {
    "resume=": """
from noria import LocalExecutor
with LocalExecutor(resume="folder") as executor:
    results = list(executor.map(square, range({calls}), chunksize={chunksize}))
""",
    "joblib.Memory": """
from joblib import Memory
results = list(map(Memory("folder", verbose=0).cache(square), range({calls})))
""",
}


def run(folder: Path) -> tuple[float, float]:
    """Return the seconds and megabytes of a folder's script."""
    begin = time.perf_counter()
    megabytes = subprocess.check_output([sys.executable, "script.py"], cwd=folder)
    return time.perf_counter() - begin, float(megabytes)


def measure(calls: int, chunksize: int, rounds: int) -> Iterator[tuple[str, ...]]:
    with tempfile.TemporaryDirectory() as temporary:
        folders = {name: Path(temporary, name) for name in BODIES}
        for name, folder in folders.items():
            folder.mkdir()
            body = BODIES[name].format(calls=calls, chunksize=chunksize)
            (folder / "script.py").write_text(SCRIPT.format(body=body, calls=calls))
            run(folder)
        samples = [{name: run(folder) for name, folder in folders.items()} for _ in range(rounds)]
    for name in BODIES:
        seconds = statistics.median(each[name][0] for each in samples)
        megabytes = statistics.median(each[name][1] for each in samples)
        yield name, f"{calls:,}", f"{seconds:.2f} s", f"{megabytes:.0f} MB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run fewer calls")
    parser.add_argument("--chunksize", type=int, default=1000)
    parser.add_argument("--record", action="store_true", help="write the results to docs/benchmarks")
    options = parser.parse_args()
    most = 5_000 if options.quick else 100_000
    rounds = 1 if options.quick else 3
    rows = [row for calls in (most // 10, most) for row in measure(calls, options.chunksize, rounds)]
    table = Table("A script whose calls have all finished", ("", "calls", "time", "peak memory"), rows)
    publish("resume", [table], [f"A stored unit has {options.chunksize:,} calls."], record=options.record)


if __name__ == "__main__":
    main()
