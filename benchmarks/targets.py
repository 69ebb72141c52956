"""Measurements beside their baselines and targets."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeVar

from benchmarks.report import Table

Value = TypeVar("Value")


class Row(NamedTuple):
    """A row of the table."""

    name: str
    measured: str
    baseline: str
    baseline_value: str
    comparison: str
    target: str
    is_met: bool | None
    """``None`` if the rounds fall on both sides of the target."""


def stays_within(ours: Sequence[float], theirs: Sequence[float], ratio_max: float) -> bool | None:
    """Judge a noisy ratio by all its rounds. If they disagree, the answer is ``None``."""
    verdicts = {a <= ratio_max * b for a, b in zip(ours, theirs, strict=True)}
    return verdicts.pop() if len(verdicts) == 1 else None


def alternate(rounds: int, *sides: Callable[[], Value]) -> list[list[Value]]:
    """Return each side's values. Every other round runs backwards, to cancel a drift."""
    values: list[list[Value]] = [[] for _ in sides]
    for number in range(rounds):
        for side, found in list(zip(sides, values, strict=True))[:: -1 if number % 2 else 1]:
            found.append(side())
    return values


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
    missed = "; ".join(row.name for row in rows if row.is_met is not None and not row.is_met)
    undecided = "; ".join(row.name for row in rows if row.is_met is None)
    sentences = []
    if missed:
        sentences.append(f"Targets missed: {missed}.")
    if undecided:
        sentences.append(f"Targets missed in some rounds: {undecided}.")
    if not sentences:
        sentences.append("All targets met.")
    if count := sum(not row.target for row in rows):
        sentences.append(f"Rows without a target: {count} of {len(rows)}.")
    return " ".join(sentences)
