"""A command's result on standard output, and its remarks and questions on standard error."""

from __future__ import annotations

import json
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import KW_ONLY, dataclass
from typing import Final

import typer

from noria.cli.shared.columns import fitted_text
from noria.primitives.text import one_line

_fits_warnings: Final = ContextVar("fits_warnings", default=False)


@dataclass(frozen=True, slots=True)
class CliOutput:
    """A command's result, for people and for programs.

    Attributes
    ----------
    text
        What the command prints by default. An empty text prints nothing.
    json
        What it prints with ``--json``. Bytes appear in hexadecimal, after ``0x``.
    indent
        The JSON's indentation. By default it takes one line.
    failure
        The error that ends the command after its result is printed, as when a check has failed.
    """

    text: str
    json: object
    _: KW_ONLY
    indent: int | None = None
    failure: Exception | None = None

    def print(self, *, as_json: bool) -> None:
        """Write one of the two forms to standard output."""
        if as_json:
            print(json_text(self.json, self.indent), flush=True)
        elif self.text:
            print(self.text, flush=True)


def json_text(value: object, indent: int | None = None) -> str:
    """Return a value as the JSON of a command."""
    return json.dumps(value, indent=indent, default=_hexadecimal)


def _hexadecimal(data: bytes) -> str:
    return "0x" + data.hex()


def note(message: str) -> None:
    """Print progress on standard error, so that standard output holds only the result."""
    typer.echo(one_line(message), err=True)


def fitted_note(message: str) -> None:
    """Print a remark below a report on standard error, within 80 columns."""
    typer.echo(fitted_text(message), err=True)


def warn(message: str) -> None:
    """Print a warning on standard error."""
    text = f"warning: {one_line(message)}"
    typer.echo(fitted_text(text) if _fits_warnings.get() else text, err=True)


@contextmanager
def fitted_warnings() -> Iterator[None]:
    """Keep warnings within 80 columns, for a report that people read. Elsewhere each takes one line."""
    token = _fits_warnings.set(True)
    try:
        yield
    finally:
        _fits_warnings.reset(token)


@contextmanager
def interruptible() -> Iterator[None]:
    """Let Ctrl-C end a blocking call at once. An event loop's handler would only cancel its task."""
    is_ignored = signal.getsignal(signal.SIGINT) == signal.SIG_IGN
    if is_ignored or threading.current_thread() is not threading.main_thread():
        yield
        return
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        # A server may have installed its own handler meanwhile.
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, handler)
