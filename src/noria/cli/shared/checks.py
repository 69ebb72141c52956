"""The table of results that the checks of a machine print."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from noria.primitives.diagnostics.checks import CheckResult

_COLOURS: Final = {"ok": "green", "warn": "yellow", "fail": "red"}


def print_checks(results: Sequence[CheckResult]) -> None:
    """Print the results as a table, and then each remedy on one line, so that its command can be copied."""
    table = Table("Check", "Result", "Details", box=box.SIMPLE_HEAD)
    for column in table.columns:
        column.overflow = "fold"  # A shortened path or package name is useless.
    for result in results:
        status = Text(result.status, style=_COLOURS[result.status])
        table.add_row(result.name, status, Text(result.detail))
    Console().print(table)
    for result in results:
        if result.advice:
            print(f"{result.name}: {result.advice}")
