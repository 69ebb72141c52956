"""The instrumented Python runtime: speed against CPython and Wasmtime, compilation time and unit latency.

    python -m benchmarks.compute.runtime_python [--native PYTHON] [--quick] [--record]

The baseline is an optimised CPython of the runtime's version, which `make cpython` takes from conda-forge. An
interpreter built without profile-guided optimisation would flatter the runtime. The second baseline is the
same module without rules on the newest Wasmtime. All sides alternate on one core, and report their best CPU
time.

The optimiser's training set shares no code with these workloads. Wasmtime's version matters little: the plain
module takes about the same time on 47, 48, 49 and 51. Noria uses 48, the long-term release, because later
ones need a newer Rust.
"""

from __future__ import annotations

import argparse
import io
import math
import os
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import CPYTHON, ROOT
from benchmarks.report import Table, publish
from benchmarks.runtime_workloads import WORKLOADS
from noria._core import Program, Sandbox
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.work.folders import compiled_folder
from noria.work.runtimes import Runtime, install

FUEL: Final = 10**13
UNITS: Final = 300
STARTS: Final = 7
NOT_SUPPORTED: Final = 52

NATIVE: Final = """
import json, math, random, re, sys, time
from benchmarks.runtime_workloads import WORKLOADS
[(function, argument)] = [each for each in WORKLOADS if each[0].__name__ == sys.argv[1]]
began = time.process_time()
result = function(argument)
print(time.process_time() - began, repr(result))
"""
COMPILE: Final = """
import resource, sys, time
from noria._core import Sandbox
with open(sys.argv[1], "rb") as file:
    module = file.read()
began = time.perf_counter()
Sandbox(sys.argv[2]).load(module)
usage = resource.getrusage(resource.RUSAGE_SELF)
# `ru_maxrss` would include the parent's memory.
peak = int(open("/proc/self/status").read().split("VmHWM:")[1].split()[0])
print(time.perf_counter() - began, usage.ru_utime + usage.ru_stime, peak / 1024)
"""
START: Final = """
import sys, time
began = time.perf_counter()
from noria._core import Sandbox
program = Sandbox(sys.argv[1]).load_cached(bytes.fromhex(sys.argv[2]))
program.run(bytes.fromhex(sys.argv[3]), 10**12)
print(time.perf_counter() - began)
"""


def trivial(number: int) -> int:
    return number + 1


def native_run(python: Path, name: str) -> tuple[float, str]:
    """Return the CPU time and the result of a workload in a native interpreter, without its start."""
    command = [str(python), "-c", NATIVE, name]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600, check=True)
    seconds, result = done.stdout.strip().split(" ", 1)
    return float(seconds), result


def plain_runner(module: Path) -> Callable[[bytes], bytes]:
    """Compile a module without rules on PyPI's Wasmtime; return a function from input to output."""
    import wasmtime

    config = wasmtime.Config()
    config.wasm_exceptions = True
    engine = wasmtime.Engine(config)
    compiled = wasmtime.Module.from_file(engine, module)

    def run(archive: bytes) -> bytes:
        store, source, output = wasmtime.Store(engine), io.BytesIO(archive), io.BytesIO()

        def host(name: str, *arguments: int) -> int:
            if name == "proc_exit":
                raise EOFError
            if name not in ("fd_read", "fd_write"):
                return 0 if name in ("random_get", "clock_time_get") else NOT_SUPPORTED
            _, vectors, _, done = arguments
            start, length = struct.unpack("<II", memory.read(store, vectors, vectors + 8))
            if name == "fd_write":
                length = output.write(memory.read(store, start, start + length))
            else:
                length = memory.write(store, part, start) if (part := source.read(length)) else 0
            memory.write(store, struct.pack("<I", length), done)
            return 0

        imports = [wasmtime.Func(store, each.type, partial(host, each.name)) for each in compiled.imports]
        exports = wasmtime.Instance(store, compiled, imports).exports(store)
        memory = exports["memory"]
        with suppress(EOFError):
            exports["_start"](store)
        return output.getvalue()

    return run


def compare(program: Program, module: Path, python: Path, rounds: int) -> list[tuple[str, ...]]:
    run_plain = plain_runner(module)
    rows: list[tuple[str, ...]] = []
    ratios = []
    for function, argument in WORKLOADS:
        call = capture(function).call((argument,), {})
        native = plain = guest = math.inf
        for _ in range(rounds):
            seconds, result = native_run(python, function.__name__)
            began = time.process_time()
            output = run_plain(call.archive)
            middle = time.process_time()
            outcome = program.run(call.archive, FUEL)
            guest = min(guest, time.process_time() - middle)
            native, plain = min(native, seconds), min(plain, middle - began)
            assert output == outcome.output
            assert repr(decode_result(output, call.classes)) == result
        ratios.append((guest / native, guest / plain))
        rows.append(
            (
                function.__name__,
                *(f"{seconds * 1000:,.0f}" for seconds in (native, plain, guest)),
                *(f"{ratio:.2f}" for ratio in ratios[-1]),
                f"{outcome.fuel / 1e9:.2f}",
                f"{guest / outcome.fuel * 1e9:.3f}",
            )
        )
    means = (f"{statistics.geometric_mean(column):.2f}" for column in zip(*ratios, strict=True))
    rows.append(("geometric mean", "", "", "", *means, "", ""))
    return rows


def output_of(code: str, *arguments: str) -> list[float]:
    done = subprocess.run(
        [sys.executable, "-c", code, *arguments], capture_output=True, text=True, timeout=600, check=True
    )
    return [float(number) for number in done.stdout.split()]


def measure(runtime: Runtime, program: Program, quick: bool) -> list[tuple[str, str, str]]:
    archive = capture(trivial).call((1,), {}).archive
    units = []
    cpu_of_units = -time.process_time()
    for _ in range(UNITS):
        began = time.perf_counter()
        outcome = program.run(archive, FUEL)
        units.append(time.perf_counter() - began)
        assert outcome.status == 0
    cpu_of_units += time.process_time()
    arguments = (str(compiled_folder()), runtime.program_id.hex(), archive.hex())
    starts = [output_of(START, *arguments)[0] for _ in range(STARTS)]
    rows = [
        ("module", f"{runtime.path.stat().st_size / 1e6:.1f} MB", "below 60 MB"),
        ("trivial unit, warm, median", f"{statistics.median(units) * 1000:.1f} ms", "≤ 8 ms"),
        ("trivial unit, warm, CPU", f"{cpu_of_units / UNITS * 1000:.1f} ms", ""),
        ("fuel of a trivial unit", f"{outcome.fuel / 1e6:.1f} million", ""),
        (
            "new process, everything cached, with one unit, median",
            f"{statistics.median(starts) * 1000:.0f} ms",
            "≤ 300 ms",
        ),
    ]
    if not quick:
        with tempfile.TemporaryDirectory() as cache:
            wall, cpu, memory = output_of(COMPILE, str(runtime.path), cache)
        rows += [
            ("first compilation, wall", f"{wall:.1f} s", "≤ 75 s"),
            ("first compilation, CPU", f"{cpu:.1f} s", ""),
            ("first compilation, peak memory", f"{memory:.0f} MiB", "below 3 GB"),
        ]
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run a short smoke test")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--native", type=Path, default=CPYTHON, help="the baseline")
    arguments = parser.parse_args()
    if not arguments.native.exists():
        raise SystemExit(
            f"{arguments.native} is missing: run `make cpython`, or name CPython 3.15 with --native"
        )
    version = subprocess.check_output([arguments.native, "-VV"], text=True, timeout=60).strip()
    runtime = install()
    program = Sandbox(compiled_folder()).load_cached(runtime.program_id)
    assert program is not None
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, [max(cores)])
    compared = compare(program, runtime.path, arguments.native.absolute(), 1 if arguments.quick else 5)
    os.sched_setaffinity(0, cores)
    publish(
        "runtime_python",
        [
            Table(
                "Plain Python in the runtime",
                [
                    "",
                    "native ms",
                    "plain ms",
                    "runtime ms",
                    "to native",
                    "to plain",
                    "fuel, 10^9",
                    "ns / fuel",
                ],
                compared,
            ),
            Table("The runtime", ["", "measured", "target"], measure(runtime, program, arguments.quick)),
        ],
        [
            f"Native is `{version}`. Plain is the runtime's module without rules, on Wasmtime "
            f"{metadata.version('wasmtime')}. "
            "Targets for the mean: at most 2.5 times native, and 1.10 times plain."
        ],
        record=arguments.record,
    )


if __name__ == "__main__":
    main()
