"""Show the progress of a runtime's installation on standard error."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from noria.primitives.global_generators import prepare_rich
from noria.primitives.voice import Once, show

Progress = Callable[[str, float], None]
"""A callback that receives the current stage and its completed fraction: 0 to 1, or negative if unknown."""


def line_progress(write: Callable[[str], None]) -> Progress:
    """Return a callback that writes one line per stage."""
    written = Once()

    def write_stage(stage: str, fraction: float) -> None:
        if written.claim(stage):
            write(stage)

    return write_stage


@contextmanager
def stderr_progress() -> Iterator[Progress]:
    """Yield a callback that draws a bar on a terminal, and otherwise prints one line per stage."""
    if not sys.stderr.isatty():
        yield line_progress(show)
        return
    prepare_rich()
    from rich.console import Console
    from rich.progress import BarColumn, SpinnerColumn, TextColumn, TimeElapsedColumn
    from rich.progress import Progress as Bar

    columns = (SpinnerColumn(), TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn())
    with Bar(*columns, console=Console(stderr=True), transient=True, redirect_stdout=False) as bar:
        task = bar.add_task("checking", total=None)

        def update(stage: str, fraction: float) -> None:
            total = None if fraction < 0 else 1.0
            bar.update(task, description=stage, total=total, completed=max(fraction, 0.0))

        yield update
