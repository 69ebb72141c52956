"""Limits, progress display, file handling and status messages for the commands that run units."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self, TypeVar

from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.work.folders import compiled_folder
from noria.work.results.decode import printable
from noria.work.units.receipts import Status
from noria.work.workers import UnitFuture, WorkerPool

if TYPE_CHECKING:
    from rich.progress import Progress, TaskID

T = TypeVar("T")

STDIO: Final = "-"
REFRESH_SECONDS: Final = 0.1
WALL_SECONDS: Final = 3600.0
FIRST_EXIT_CODE: Final = 10
"""A failed unit's exit code is this value plus its status."""

STATUS_NAMES: Final = {
    Status.OK: "ok",
    Status.FAILED: "failed",
    Status.OUT_OF_FUEL: "out of fuel",
    Status.MEMORY_LIMIT: "too large at the start",
    Status.STACK_LIMIT: "stack limit",
    Status.OUTPUT_LIMIT: "output limit",
}
ADVICE: Final = {
    Status.FAILED: "the program exited with an error or trapped; check its log",
    Status.OUT_OF_FUEL: "look for an endless loop, or raise --fuel to let it run longer",
    Status.MEMORY_LIMIT: "a program begins with at most 1 GiB of memory and 1,000,000 table entries",
    Status.STACK_LIMIT: "its calls are nested too deeply: look for infinite recursion",
    Status.OUTPUT_LIMIT: "a program writes at most 64 MiB: split the work",
}


@dataclass(frozen=True, slots=True)
class UnitLimits:
    """A unit's fuel limit and wall-clock limit, and the seed of its random numbers."""

    fuel: int
    seconds: float
    seed: int | None = None


class UnitNotOk(OperationError):
    """A unit ended with a status other than ok."""

    def __init__(self, status: Status, message: str) -> None:
        super().__init__(message)
        self.exit_code = FIRST_EXIT_CODE + status

    @classmethod
    def of(cls, name: str, status: Status) -> Self:
        """Return the error that names the status and its remedy."""
        return cls(status, f"{name} ended with status {status:d} ({STATUS_NAMES[status]}): {ADVICE[status]}")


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

    def show(self, pool: WorkerPool, done: int = 0, note: str = "") -> None:
        """Show the progress of the compilation if one is running, otherwise of the units."""
        load = pool.loading() if self._is_enabled else None
        if load is not None and load.functions:
            count = f"{load.functions_done}/{load.functions} functions"
            self.update(load.functions_done, count, load.stage, load.functions)
        else:
            self.update(done, note, "" if load is None else load.stage)


def run_unit(
    title: str,
    submit: Callable[[WorkerPool], UnitFuture[T]],
    seconds: float = WALL_SECONDS,
    *,
    is_shown: bool = True,
) -> UnitFuture[T]:
    """Run one unit in a pool of its own, and return its finished future. The pool's limits bound the wait."""
    with (
        WorkerPool(1, cache=compiled_folder(), wall_seconds=seconds) as pool,
        ProgressDisplay(title, is_enabled=is_shown) as display,
    ):
        future = submit(pool)
        while not wait([future], REFRESH_SECONDS).done:
            display.show(pool)
    return future


def read_input(name: str | None, limit: int) -> bytes:
    """Read a unit's input: a file, standard input, or nothing.

    Raises
    ------
    BadArgument
        If it is longer than the limit in bytes.
    """
    if name is None:
        return b""
    with nullcontext(sys.stdin.buffer) if name == STDIO else Path(name).open("rb") as stream:
        data = stream.read(limit + 1)
    if len(data) > limit:
        raise BadArgument(f"--input {name} is longer than {limit} bytes: split the work")
    return data


@contextmanager
def writer(output: Path | None) -> Iterator[Callable[[bytes], None]]:
    """Open the output before any unit runs. A regular file is replaced atomically.

    Yields
    ------
    Callable
        A function that writes the output. Call it at most once.
    """
    if output is None:
        yield _to_stdout
        return
    if output.is_dir():
        raise BadArgument(f"--output {output} is a folder: pass a file")
    if output.exists() and not output.is_file():
        with output.open("wb", buffering=0) as stream:
            yield lambda data: _write_all(output, stream.fileno(), data)
        return
    target = output.resolve()
    partial = target.with_name(f".{target.name}.{os.urandom(4).hex()}.partial")
    try:
        descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666)
    except OSError as error:
        raise OperationError(f"--output {output} cannot be written: {error.strerror}") from None

    def write(data: bytes) -> None:
        _write_all(output, descriptor, data)
        partial.replace(target)

    try:
        yield write
    finally:
        os.close(descriptor)
        partial.unlink(missing_ok=True)


def _to_stdout(data: bytes) -> None:
    if sys.stdout.isatty():
        try:
            text = data.decode()
        except UnicodeDecodeError:
            raise OperationError(
                f"cannot print {len(data)} bytes of binary output to a terminal: use --output FILE"
            ) from None
        sys.stdout.write(printable(text))
        if text and not text.endswith("\n"):
            sys.stdout.write("\n")
    else:
        sys.stdout.flush()
        sys.stdout.buffer.write(data)
    sys.stdout.flush()


def _write_all(path: Path, descriptor: int, data: bytes) -> None:
    view = memoryview(data)
    with writing(path):
        while view:
            view = view[os.write(descriptor, view) :]


def show_log(log: bytes) -> None:
    """Copy a unit's log to standard error, escaping control characters on a terminal."""
    if not log:
        return
    text = log.decode(errors="replace")
    sys.stderr.write(printable(text) if sys.stderr.isatty() else text)
    if not text.endswith("\n"):
        sys.stderr.write("\n")
    sys.stderr.flush()


def summary(status: Status, fuel: int, seconds: float) -> str:
    """Return a one-line summary of a unit's run."""
    return f"{STATUS_NAMES[status]}, {fuel:,} fuel, {seconds:.3g} s"
