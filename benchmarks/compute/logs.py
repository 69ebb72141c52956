"""Measure how soon a printed line reaches the client, and what live logs add to a call's time."""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent import futures
from contextlib import contextmanager, nullcontext, redirect_stderr
from functools import partial
from pathlib import Path
from typing import Final
from unittest.mock import Mock, patch

from benchmarks.compute.market import network
from benchmarks.compute.overhead import processor_seconds
from benchmarks.report import Table, publish
from noria import Executor, LocalExecutor, NativeExecutor
from noria.client.futures import CallFuture
from noria.client.logs.publisher import LogPublisher
from noria.node.devnet.layout import load_network
from noria.node.devnet.processes import running

DELAY_SECONDS_MAX: Final = 2.0
RATIO_MAX: Final = 1.03
LIMIT_SECONDS: Final = 300.0


def print_always(steps: int) -> None:
    for step in range(steps):
        print(f"step {step}")


def print_rarely(steps: int) -> None:
    for step in range(steps):
        if step % 1_000_000 == 0:
            print(f"step {step}")


def print_and_go_on() -> None:
    print("begun")
    while True:
        pass


@contextmanager
def without_live_logs() -> Iterator[None]:
    """Also switch off what ``logs=False`` still does for ``future.log`` and the journal."""
    with patch.object(LogPublisher, "attach"), patch.object(CallFuture, "watch"):
        yield


def call_seconds(executor: futures.Executor, function: Callable[[int], None], steps: int) -> float:
    with tempfile.TemporaryFile("w") as file, redirect_stderr(file):
        begin = time.perf_counter()
        executor.submit(function, steps).result(LIMIT_SECONDS)
        return time.perf_counter() - begin


def compare(
    executor: futures.Executor, function: Callable[[int], None], seconds: float, rounds: int, pids: list[int]
) -> tuple[list[float], float]:
    """Return each round's time with logs over that without, and the load that logs add to `pids`."""
    steps = 100_000
    while (taken := call_seconds(executor, function, steps)) < seconds / 4:
        steps *= 4
    steps = round(steps * seconds / taken)
    ratios = []
    shares = []
    for turn in range(rounds):
        times = {}
        loads = {}
        for has_logs in (True, False) if turn % 2 else (False, True):
            before = sum(map(processor_seconds, pids))
            with nullcontext() if has_logs else without_live_logs():
                times[has_logs] = call_seconds(executor, function, steps)
            loads[has_logs] = (sum(map(processor_seconds, pids)) - before) / times[has_logs]
        ratios.append(times[True] / times[False])
        shares.append(loads[True] - loads[False])
    return ratios, statistics.median(shares)


def delay_seconds(executor: LocalExecutor | Executor | NativeExecutor) -> float:
    """Return the time from ``submit`` to the first line. The sandbox's clock cannot time the ``print``."""
    printed: futures.Future[float] = futures.Future()

    def write(text: str) -> None:
        if text.endswith("] begun\n"):
            printed.set_result(time.perf_counter())

    with redirect_stderr(Mock(write=write)):
        begin = time.perf_counter()
        future = executor.submit(print_and_go_on)
        try:
            return printed.result(LIMIT_SECONDS) - begin
        finally:
            future.stop()
            futures.wait([future], LIMIT_SECONDS)


def measure(
    make: partial[LocalExecutor | Executor | NativeExecutor], seconds: float, rounds: int, nodes: list[int]
) -> Iterator[list[str]]:
    name = make.func.__name__
    print(f"measuring {name}", file=sys.stderr)
    with make(logs=True, progress=False) as executor:
        call_seconds(executor, print_always, 1)
        for lines, function in (("rarely", print_rarely), ("without pause", print_always)):
            ratios, share = compare(executor, function, seconds, rounds, [os.getpid(), *nodes])
            ratio = statistics.median(ratios)
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            verdict = "met" if ratio <= RATIO_MAX else "missed"
            yield [
                f"{name}, time if it prints {lines}",
                f"{ratio:.2f} ×",
                spread,
                f"{100 * share:.1f} %",
                verdict,
            ]
        delay = max(delay_seconds(executor) for _ in range(rounds))
    yield [
        f"{name}, longest delay",
        f"{delay:.2f} s",
        "",
        "",
        "met" if delay <= DELAY_SECONDS_MAX else "missed",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="two short rounds, in about a minute")
    parser.add_argument("--record", action="store_true", help="write the results to the benchmark's page")
    options = parser.parse_args()
    seconds = 1.0 if options.quick else 2.0
    rounds = 2 if options.quick else 8
    rows = list(measure(partial(LocalExecutor, 1), seconds, rounds, []))
    with network(1, "--native", "--units", "1") as node:
        sandbox = partial(Executor, "2000 NOR", node=node, miners=1, replicas=1, fuel_limit=10**12)
        native = partial(NativeExecutor, node=node, time_limit=LIMIT_SECONDS)
        layout = load_network(Path(node))
        nodes = [pid for each in layout.nodes if (pid := running(layout, each))]
        rows += measure(sandbox, seconds, rounds, nodes)
        rows += measure(native, seconds, rounds, nodes)
    columns = ["", "measured", "range", "extra CPU of client and node", "target"]
    publish("logs", [Table("Live logs", columns, rows)], [], record=options.record)


if __name__ == "__main__":
    main()
