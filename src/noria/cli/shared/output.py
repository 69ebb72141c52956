"""A command's result on standard output, and its remarks and questions on standard error."""

from __future__ import annotations

import json
import sys

import typer

from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line


def show(json_output: bool, text: str, /, **fields: object) -> None:
    """Print a result as text, or its fields as JSON."""
    print(json.dumps(fields, default=lambda data: "0x" + data.hex()) if json_output else text)


def note(message: str) -> None:
    """Print progress on standard error, so that standard output holds only the result."""
    typer.echo(one_line(message), err=True)


def warn(message: str) -> None:
    """Print a warning on standard error."""
    typer.echo(f"warning: {one_line(message)}", err=True)


def confirm(question: str, yes: bool) -> None:
    """Return only if the user agrees."""
    if not yes and not sys.stdin.isatty():
        raise BadArgument("nothing has changed, because no terminal can confirm this: add --yes")
    if not yes and not typer.confirm(question, err=True):
        raise OperationError("nothing has changed")
