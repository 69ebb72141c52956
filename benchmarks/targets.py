"""Measurements beside their baselines and targets."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from benchmarks.report import Table


class Row(NamedTuple):
    """A row of the table."""

    name: str
    measured: str
    baseline: str
    baseline_value: str
    comparison: str
    target: str
    is_met: bool


def take_turns(rounds: int, *actions: Callable[[], object]) -> list[float]:
    """Return each action's median time in milliseconds, after a warm-up."""
    times: list[list[float]] = [[] for _ in actions]
    for _ in range(rounds + max(1, rounds // 10)):
        for action, spent in zip(actions, times, strict=True):
            begin = time.perf_counter()
            action()
            spent.append(time.perf_counter() - begin)
    return [1000 * statistics.median(spent[-rounds:]) for spent in times]


def target_table(title: str, rows: Sequence[Row]) -> Table:
    columns = ("", "Noria", "baseline", "its value", "comparison", "target")
    return Table(title, columns, [row[:-1] for row in rows])


def verdict(rows: Sequence[Row]) -> str:
    missed = "; ".join(row.name for row in rows if not row.is_met)
    return f"Targets missed: {missed}." if missed else "All targets met."
