"""Shows the progress, outputs and logs of units."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from noria.batch.unit_io import file_writer
from noria.batch.units import STATUS_NAMES
from noria.primitives.errors import OperationError
from noria.primitives.text import log_text, printable
from noria.work.units.receipts import Status

if TYPE_CHECKING:
    from rich.progress import Progress, TaskID


class ProgressDisplay:
    """A progress bar on standard error, shown only on a terminal.

    Parameters
    ----------
    title
        Label of the bar.
    total
        Number of units, or None for a single unit or an unknown number.
    is_enabled
        False hides the bar even on a terminal.
    """

    def __init__(self, title: str, total: int | None = None, *, is_enabled: bool = True) -> None:
        self._title = title
        self._total = total
        self._is_enabled = is_enabled and sys.stderr.isatty()
        self._progress: Progress | None = None
        self._task: TaskID | None = None

    def __enter__(self) -> Self:
        if self._is_enabled:
            from rich.console import Console
            from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

            self._progress = Progress(
                SpinnerColumn(),
                TextColumn("{task.description}", markup=False),
                BarColumn(),
                TextColumn("{task.fields[count]}", markup=False),
                TimeElapsedColumn(),
                console=Console(stderr=True),
                transient=True,
                # Otherwise rich would divert results from standard output to the terminal.
                redirect_stdout=False,
            )
            self._progress.start()
            self._task = self._progress.add_task(self._title, total=self._total, count="")
        return self

    def __exit__(self, *_: object) -> None:
        if self._progress is not None:
            self._progress.stop()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Hide the bar while results go to the same terminal."""
        progress = self._progress if sys.stdout.isatty() else None
        if progress is not None:
            progress.stop()
        yield
        if progress is not None:
            progress.start()

    def update(self, done: int, note: str, stage: str = "", total: int | None = None) -> None:
        """Show the number of finished units, a note and the current stage, which may have its own `total`."""
        if self._progress is None or self._task is None:
            return
        description = f"{self._title}: {stage}" if stage else self._title
        self._progress.update(
            self._task, description=description, total=total or self._total, completed=done, count=note
        )


class TerminalReporter:
    """The `Reporter` of the commands. It writes to standard error."""

    @property
    def shows_progress(self) -> bool:
        """Whether standard error is a terminal."""
        return sys.stderr.isatty()

    def note(self, text: str) -> None:
        """Print a remark."""
        print(text, file=sys.stderr)

    def warn(self, text: str) -> None:
        """Print a warning."""
        print(f"warning: {text}", file=sys.stderr)

    def progress(
        self, title: str, total: int | None = None, *, is_streaming: bool = False
    ) -> ProgressDisplay:
        """Return a progress bar. Results that stream to the terminal already show the progress."""
        return ProgressDisplay(title, total, is_enabled=not (is_streaming and sys.stdout.isatty()))


TERMINAL: Final = TerminalReporter()


def print_record(record: dict[str, Any]) -> None:
    """Print and flush one line of JSON."""
    text = json.dumps(record)
    print(printable(text) if sys.stdout.isatty() else text, flush=True)


def writer(output: Path | None) -> AbstractContextManager[Callable[[bytes], None]]:
    """Open a unit's output file like `file_writer`, or standard output for None."""
    return nullcontext(print_output) if output is None else file_writer(output)


def print_output(data: bytes) -> None:
    """Copy a unit's output to standard output. A terminal gets only printable text."""
    if sys.stdout.isatty():
        try:
            text = data.decode()
        except UnicodeDecodeError:
            raise OperationError(
                f"cannot print {len(data)} bytes of binary output to a terminal: use --output FILE"
            ) from None
        sys.stdout.write(log_text(text))
        if text and not text.endswith("\n"):
            sys.stdout.write("\n")
    else:
        sys.stdout.flush()
        sys.stdout.buffer.write(data)
    sys.stdout.flush()


def show_log(log: bytes) -> None:
    """Copy a unit's log to standard error, escaping control characters on a terminal."""
    if not log:
        return
    text = log.decode(errors="replace")
    sys.stderr.write(log_text(text) if sys.stderr.isatty() else text)
    if not text.endswith("\n"):
        sys.stderr.write("\n")
    sys.stderr.flush()


def summary(status: Status, fuel: int, seconds: float) -> str:
    """Return a one-line summary of a unit's run."""
    return f"{STATUS_NAMES[status]}, {fuel:,} fuel, {seconds:.3g} s"
