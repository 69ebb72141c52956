"""What the tests of a group's update share."""

import json
import sys

from tests.lab.machines import Machine, wait_for

SWEEP = """
from noria import Executor, NativeExecutor

def square(number):
    return number * number

for executor in NativeExecutor(memory="256 MiB"), Executor(replicas=1):
    with executor:
        print("squares", list(executor.map(square, range(4))))
"""


def run_sweep(laptop: Machine) -> str:
    """Run a native and a verified sweep, check their results, and return the output."""
    (laptop.home / "squares.py").write_text(SWEEP)
    output = laptop.start("python squares.py", sys.executable, "squares.py").finish()
    assert output.count("squares [0, 1, 4, 9]") == 2, output
    return output


def closed_job(laptop: Machine, number: int) -> dict[str, str]:
    """Wait until a job is closed and refunded, and return its description."""

    def closed() -> dict[str, str] | None:
        lines = laptop.noria(f"job show {number} --json").finish().splitlines()
        shown = json.loads("".join(line for line in lines if not line.startswith("warning: ")))
        return shown if shown["state"] == "closed" else None

    return wait_for(f"the refund of job {number}", closed, 2)
