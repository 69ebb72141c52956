"""The lines that the network commands print. They may contain text from other machines."""

import sys

import typer

from noria.primitives.text import one_line


def say(text: str) -> None:
    """Print a line on standard output."""
    print(one_line(text), flush=True)


class Progress:
    """Prints the reason for a wait on standard error whenever it changes."""

    def __init__(self) -> None:
        self._last = ""

    def __call__(self, text: str) -> None:
        """Print a reason, unless it repeats the previous one."""
        if text != self._last:
            self._last = text
            print(f"  {one_line(text)}", file=sys.stderr, flush=True)


def note(text: str) -> None:
    """Print a local network's progress on standard error, unchanged."""
    typer.echo(text, err=True)
