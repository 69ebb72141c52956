"""How long a script waits: for its imports, compared with Dask's, and for its first verified result."""

from __future__ import annotations

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT
from benchmarks.baselines.revisions import export_source
from benchmarks.report import Table
from benchmarks.targets import alternate, take_turns

RELEASE_6: Final = "7db0d9d2"
COMMAND_SECONDS: Final = 1800
"""With empty caches, `network up` downloads and compiles Python."""
UNSET: Final = ("NORIA_WALLET", "NORIA_PASSWORD_FILE", "NORIA_NODE", "PYTHONDONTWRITEBYTECODE")
"""A newcomer has none of these variables."""
NEWCOMER: Final = """
from noria import Executor

def double(number):
    return 2 * number

with Executor(budget="2 NOR") as executor:
    print(executor.submit(double, 21).result(), flush=True)
"""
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


def new_network_seconds(source: Path = ROOT / "src") -> float:
    """Time `noria network up` and a script's first result, for a user who has no wallet yet."""
    with tempfile.TemporaryDirectory() as home:
        environment = {name: value for name, value in os.environ.items() if name not in UNSET}
        environment |= {"XDG_DATA_HOME": home, "XDG_STATE_HOME": home, "PYTHONPATH": str(source)}
        options = {"cwd": home, "env": environment, "text": True}

        def network(verb: str) -> None:
            command = [sys.executable, "-m", "noria.cli.main", "network", verb, "--dir", "noria-network"]
            done = subprocess.run(
                command, capture_output=True, timeout=COMMAND_SECONDS, check=False, **options
            )
            assert done.returncode == 0, done.stderr

        Path(home, "script.py").write_text(NEWCOMER)
        begin = time.perf_counter()
        try:
            network("up")
            with subprocess.Popen([sys.executable, "script.py"], stdout=subprocess.PIPE, **options) as script:
                assert script.stdout.readline() == "42\n"
                return time.perf_counter() - begin
        finally:
            network("down")


def measure_new_networks(rounds: int) -> Table:
    """Time this code and release 0.6.0 in turns, after a round that fills their caches."""
    with tempfile.TemporaryDirectory() as folder:
        released = partial(new_network_seconds, export_source(RELEASE_6, Path(folder)))
        ours, theirs = (times[1:] for times in alternate(1 + rounds, new_network_seconds, released))
    ratio = statistics.median(ours) / statistics.median(theirs)
    return Table(
        f"From `noria network up` to the first result, {rounds} rounds",
        ["", "median", "range", "relative to 0.6.0", "target"],
        [("this code", *_spread(ours), f"{ratio:.2f} ×", "≤ 0.7 ×"), ("0.6.0", *_spread(theirs), "", "")],
    )


def _spread(times: list[float]) -> tuple[str, str]:
    return f"{statistics.median(times):.1f} s", f"{min(times):.1f} to {max(times):.1f} s"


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
        [(name, *_spread(times), *rest) for name, times, *rest in rows],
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
