"""What it costs to send a call with the script's state, compared with an earlier release and cloudpickle.

    python -m benchmarks.compute.calls [--against-python PYTHON] [--quick] [--record]

Each measurement is a small script in a new process. The sides alternate, and the fastest round counts.

The baseline is release 0.5.0 with the current native extension.

- `submit`: The median CPU time of the calling thread in 200 calls, each of which ends before the next. The
  function reads a global of the script; the second one also calls a function of an own module.
- input: The bytes of one unit's input. The function calls into a module that also holds 80 MB.
- a lazily loaded model: A module builds a list of 20 million numbers in its first call. The row gives the
  median time from `submit` to the result in ten later calls. The sandbox has no such row, because each of its
  units starts anew.
- the peer: Dask, Ray and joblib send functions with cloudpickle. It only serialises the function and the
  module by value, whereas `submit` also checks them and queues the unit.

A native executor reuses its image while the function and the state that it reads are unchanged, as they are
here. A new closure or a changed variable needs a new image, which takes longer. This program does not measure
that.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.baselines.revisions import export_source
from benchmarks.report import Table, publish
from benchmarks.targets import Row, target_table, verdict

RELEASE: Final = "0d8796d8"
RATIO_MAX: Final = 1.05
SENT_BYTES_MAX: Final = 100_000
WARM_SHARE_MAX: Final = 0.1
ROUNDS: Final = 7
TIMEOUT_SECONDS: Final = 600
TIERS: Final = ("sandbox", "native")
FUNCTIONS: Final = {
    "alone": "a small function",
    "with_module": "the same with an own module",
    "observed": "one with a mutable global and an error handler",
}

SETTINGS: Final = """
RATE = 3

def scale(x):
    return RATE * x
"""
MODEL: Final = """
TABLE = bytes(80_000_000)
weights = None

def double(x):
    return 2 * x

def predict(x):
    global weights
    if weights is None:
        weights = [n % 7 for n in range(20_000_000)]
    return weights[x]
"""
EXECUTOR: Final = """
import json, statistics, sys, time
import noria

is_native = sys.argv[1] == "native"
executor = noria.NativeExecutor.local(1) if is_native else noria.LocalExecutor(1)
executor.submit(abs, 0).result()
"""
SUBMIT: Final = """
import cloudpickle
import settings

OFFSET = 1
NAMES = {1: "one"}

def alone(x):
    return x * x + OFFSET

def with_module(x):
    return settings.scale(x) + OFFSET

def observed(x):
    try:
        return NAMES[x]
    except KeyError:
        return None

def measure(function):
    submitting, pickling = [], []
    for x in range(200):
        begin = time.thread_time()
        future = executor.submit(function, x)
        submitting.append(time.thread_time() - begin)
        assert future.result() == function(x)
        begin = time.thread_time()
        cloudpickle.dumps((function, x))
        pickling.append(time.thread_time() - begin)
    name = function.__name__
    return {name: statistics.median(submitting), f"pickled {name}": statistics.median(pickling)}

cloudpickle.register_pickle_by_value(settings)
print(json.dumps(measure(alone) | measure(with_module) | measure(observed)))
"""
SENT: Final = """
from unittest.mock import patch
import model
from noria.jail.machine import Machine
from noria.functions.captured import capture

def beside_table(x):
    return model.double(x)

with patch.object(Machine, "start", autospec=True, side_effect=Machine.start) as start:
    try:
        assert executor.submit(beside_table, 2).result() == 4
    except noria.ArchiveTooLarge:
        sys.exit(print("{}"))
if is_native:
    payload = start.call_args.args[3]
    kit = 4 + int.from_bytes(payload[:4], "little")
    print(json.dumps({"bytes": len(payload) - kit, "kit": kit}))
else:
    print(json.dumps({"bytes": len(capture(beside_table).call((2,), {}).archive)}))
"""
WARM: Final = """
import model

del model.TABLE
seconds = []
for x in range(11):
    begin = time.perf_counter()
    assert executor.submit(model.predict, x).result() == x % 7
    seconds.append(time.perf_counter() - begin)
print(json.dumps({"first": seconds[0], "later": statistics.median(seconds[1:])}))
"""

Figures = dict[str, float]


class Side(NamedTuple):
    """An interpreter, and the folder from which it imports Noria if that is not its own installation."""

    python: str
    source: str = ""


def measure(side: Side, script: str, tier: str, folder: Path) -> Figures:
    """Run a script beside its two modules, and return the figures that it prints."""
    (folder / "script.py").write_text(EXECUTOR + script)
    done = subprocess.run(
        [side.python, "script.py", tier],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": side.source, "PYTHONDONTWRITEBYTECODE": ""},
        stdout=subprocess.PIPE,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    if done.returncode:
        raise SystemExit(f"a {tier} call with {side.python} failed: see the error above")
    return json.loads(done.stdout)


def compare(sides: list[Side], script: str, tier: str, folder: Path, rounds: int) -> list[Figures]:
    """Measure the sides in turns, and return each one's lowest figures."""
    measured = [[measure(side, script, tier, folder) for side in sides] for _ in range(rounds)]
    return [
        {name: min(run[name] for run in runs) for name in runs[0]} for runs in zip(*measured, strict=True)
    ]


def submit_row(tier: str, function: str, now: Figures, before: Figures) -> Row:
    ratio = now[function] / before[function]
    return Row(
        f"{tier}: `submit` of {FUNCTIONS[function]}",
        milliseconds(now[function]),
        "earlier release",
        milliseconds(before[function]),
        f"{ratio:.2f} ×",
        f"≤ {RATIO_MAX} ×",
        ratio <= RATIO_MAX,
    )


def sent_row(tier: str, now: Figures, before: Figures) -> Row:
    return Row(
        f"{tier}: input of a function beside an unused 80 MB",
        kilobytes(now.get("bytes")),
        "earlier release",
        kilobytes(before.get("bytes")),
        "",
        f"< {SENT_BYTES_MAX // 1000} kB",
        now.get("bytes", SENT_BYTES_MAX) < SENT_BYTES_MAX,
    )


def warm_row(now: Figures) -> Row:
    share = now["later"] / now["first"]
    return Row(
        "native: a later call of a lazily loaded model",
        milliseconds(now["later"]),
        "its first call",
        milliseconds(now["first"]),
        f"{share:.3f} ×",
        f"≤ {WARM_SHARE_MAX} ×",
        share <= WARM_SHARE_MAX,
    )


def milliseconds(seconds: float) -> str:
    return f"{seconds * 1e3:.3f} ms" if seconds < 0.1 else f"{seconds * 1e3:,.0f} ms"


def kilobytes(size: float | None) -> str:
    return "refused" if size is None else f"{size / 1000:,.1f} kB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument(
        "--against-python",
        type=Path,
        metavar="PYTHON",
        help=f"another checkout's interpreter (default: this one, with the source of {RELEASE})",
    )
    parser.add_argument("--quick", action="store_true", help="measure one round")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    rounds = 1 if options.quick else ROUNDS
    with tempfile.TemporaryDirectory(prefix="noria-calls-") as temporary:
        if options.against_python:
            baseline = Side(str(options.against_python.absolute()))
        else:
            baseline = Side(sys.executable, str(export_source(RELEASE, Path(temporary))))
        sides = [Side(sys.executable), baseline]
        folder = Path(temporary) / "project"
        folder.mkdir()
        (folder / "settings.py").write_text(SETTINGS)
        (folder / "model.py").write_text(MODEL)
        sent = {tier: compare(sides, SENT, tier, folder, 1) for tier in TIERS}
        times = {tier: compare(sides, SUBMIT, tier, folder, rounds) for tier in TIERS}
        warm, warm_before = compare(sides, WARM, "native", folder, rounds)
    rows = [submit_row(tier, function, *times[tier]) for tier in TIERS for function in FUNCTIONS]
    rows += [sent_row(tier, *sent[tier]) for tier in TIERS]
    rows.append(warm_row(warm))
    pickled = times["native"][0]
    peer = Table(
        "The peer's CPU time",
        ("", "`cloudpickle.dumps`"),
        [(title, milliseconds(pickled[f"pickled {function}"])) for function, title in FUNCTIONS.items()],
    )
    kit = kilobytes(sent["native"][0].get("kit"))
    later_before = milliseconds(warm_before["later"])
    notes = [
        f"Each time is the best of {rounds}. A native input also has {kit} of Noria's own code, which a "
        f"miner receives once. In the earlier release, a later call of the model takes {later_before}.",
        verdict(rows),
    ]
    publish("calls", [target_table("Sending a call", rows), peer], notes, record=options.record)


if __name__ == "__main__":
    main()
