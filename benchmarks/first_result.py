"""How long a script waits: for its imports, compared with Dask's, and for its first verified result."""

from __future__ import annotations

import os
import random
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from benchmarks.report import Table
from benchmarks.targets import take_turns

SCRIPT: Final = """
import sys

from noria import Executor

def double(number):
    return 2 * number

named = [bytes.fromhex(miner[2:]) for miner in sys.argv[2:]]
with Executor("1 NOR", node=sys.argv[1], replicas=2, miners=named or None) as executor:
    future = executor.submit(double, 21)
    print("submitted", flush=True)
    print(future.result(), *(place.miner for place in executor.stats().places), flush=True)
"""


def start_script(
    network: Path, wallet: str, scripts: ExitStack, *miners: str
) -> tuple[float, float, list[str]]:
    """Return a script's seconds until it submits its call and until the result, and its miners.

    The script closes its job in the background, and `scripts` waits for that.
    """
    file = network.parent / "script.py"
    file.write_text(SCRIPT)
    environment = os.environ | {"NORIA_WALLET": str(network.parent / wallet)}
    command = [sys.executable, str(file), str(network), *miners]
    begin = time.perf_counter()
    process = scripts.enter_context(
        subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
    )
    assert process.stdout is not None
    process.stdout.readline()
    submitted = time.perf_counter()
    result, *hired = process.stdout.readline().split()
    assert result == "42", result
    return submitted - begin, time.perf_counter() - begin, hired


def measure_scripts(network: Path, rounds: int) -> Table:
    """Time scripts in turns. Each kind has its own wallet, so that no script waits for another's nonce."""
    drawn, named, new, submitting = [], [], [], []
    with ExitStack() as scripts:
        start_script(network, "drawn", scripts)
        miners = start_script(network, "named", scripts)[2]
        for number in range(rounds):
            for times, wallet, hired in (
                (drawn, "drawn", []),
                (new, f"new-{number}", []),
                (named, "named", miners),
            ):
                # A result arrives just after a block, but a user starts at any point of a slot.
                time.sleep(random.random())
                submitted, seconds, _ = start_script(network, wallet, scripts, *hired)
                submitting.append(submitted)
                times.append(seconds)
    rows = [
        ("the first result, funded wallet", drawn, "1", "≤ 4 s"),
        ("the first result, new wallet", new, "2", "≤ 4 s"),
        ("the first result, funded wallet and named miners", named, "1", ""),
        ("the return of `submit`", submitting, "0", ""),
    ]
    return Table(
        f"A script on a running network of 4 nodes, {rounds} rounds",
        ["from its start to", "median", "range", "blocks", "target"],
        [
            (name, f"{statistics.median(times):.1f} s", f"{min(times):.1f} to {max(times):.1f} s", *rest)
            for name, times, *rest in rows
        ],
    )


def measure_imports(rounds: int) -> Table:
    """Time new interpreters in turns."""
    programs = {
        "`from noria import Executor`": "from noria import Executor",
        "the same, and what the first `Executor(...)` imports": (
            "from noria import Executor; import noria.client.job.thread, noria.client.dispatch.dispatcher, "
            "noria.client.dispatch.network_backend, rich.console, cryptography.hazmat.primitives.ciphers"
        ),
    }
    if has_dask := find_spec("distributed") is not None:
        programs["`from distributed import Client`"] = "from distributed import Client"
    starts = (partial(subprocess.run, [sys.executable, "-c", code], check=True) for code in programs.values())
    times = take_turns(rounds, *starts)
    return Table(
        f"Imports, with the interpreter's start and exit, {rounds} rounds",
        ["", "median", "relative to Dask", "target"],
        [
            (name, f"{spent:.0f} ms", f"{spent / times[-1]:.2f} ×" if has_dask else "", target)
            for name, spent, target in zip(programs, times, ("≤ 0.5 ×", "", ""), strict=False)
        ],
    )
