"""Prints the reports of `noria.operate`. They may contain text from other machines."""

from __future__ import annotations

import sys

import typer

from noria.cli.shared.output import warn
from noria.operate.reports import Kind, Report
from noria.primitives.text import one_line


def printer(as_json: bool = False) -> Report:
    """Return a callback that prints reports. Beside JSON, all of them go to standard error."""

    def report(kind: Kind, text: str) -> None:
        results = sys.stderr if as_json else sys.stdout
        match kind:
            case "info":
                print(one_line(text), file=results, flush=True)
            case "block":
                print(text, file=results, flush=True)
            case "note":
                note(text)
            case "waiting":
                note(f"  {one_line(text)}")
            case "warning":
                warn(text)

    return report


def note(text: str) -> None:
    """Print a remark on standard error, unchanged."""
    typer.echo(text, err=True)


def sentences(*lines: str) -> str:
    """Return a result's text, with each sentence on one line that is safe for a terminal."""
    return "\n".join(map(one_line, lines))
