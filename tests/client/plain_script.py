"""A plain script: a map that reads a shared file and its own folders, and writes files."""

import os
import subprocess
import sys

LINES_MAX = 3
CALLS = 5
SCRIPT = """
from pathlib import Path
from noria import Executor, NativeExecutor

def total(shop):
    amount = int(Path("rate.txt").read_text()) * int((shop / "sales.txt").read_text())
    Path("totals", shop.name).write_text(str(amount))
    return amount

with {} as executor:
    print(list(executor.map(total, sorted(Path("shops").iterdir()))))
"""


def assert_says_little(executor, folder, environment):
    """Run the script with the `executor` of this expression. It has no terminal, and so no progress bar."""
    (folder / "rate.txt").write_text("2")
    for number in range(CALLS):
        (shop := folder / "shops" / str(number)).mkdir(parents=True)
        (shop / "sales.txt").write_text(str(number))
        (shop / ".DS_Store").touch()
    with_files = executor.replace("()", '(files=["rate.txt"], writes=["totals"])')
    (folder / "plain.py").write_text(SCRIPT.format(with_files))
    command = [sys.executable, "plain.py"]
    done = subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, text=True, timeout=300
    )
    assert done.stdout == f"{[2 * number for number in range(CALLS)]}\n", done.stderr
    assert (folder / "totals" / "4").read_text() == "8"
    # A busy machine makes the job wait, which deserves a warning.
    lines = [line for line in done.stderr.splitlines() if not line.startswith("<noria>:1: JobWaits")]
    assert len(lines) <= LINES_MAX, done.stderr
