"""Progress bars below a notebook's cell."""

from __future__ import annotations

import importlib
import time
from datetime import timedelta
from html import escape
from typing import TYPE_CHECKING, Any, Final

from noria.client.notebook.views import text_html

if TYPE_CHECKING:
    from rich.progress import Progress, Task

UPDATE_SECONDS: Final = 0.5
"""Each update is a message, which Jupyter's server keeps while the browser is away."""


class NotebookBars:
    """Shows the tasks of a `rich.progress.Progress` in one output, which it updates in place."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._handle: Any = None
        self._shown_at = -UPDATE_SECONDS

    def show(self, *, is_last: bool) -> None:
        """Show the current state, unless the previous one is recent."""
        if not is_last and time.monotonic() - self._shown_at < UPDATE_SECONDS:
            return
        self._shown_at = time.monotonic()
        tasks = self._progress.tasks
        output = {
            "text/html": "".join(map(_html, tasks)),
            "text/plain": "\n".join(f"{task.description} {_state(task)}" for task in tasks),
        }
        if self._handle is None:
            display = importlib.import_module("IPython.display").display
            self._handle = display(output, raw=True, display_id=True)
        else:
            self._handle.update(output, raw=True)


def _html(task: Task) -> str:
    values = f' value="{task.completed:.0f}" max="{task.total:.0f}"' if task.total else ""
    bar = f'<progress{values} style="vertical-align:middle"></progress>'
    return f"<div>{escape(task.description)} {bar} {text_html(_state(task))}</div>"


def _state(task: Task) -> str:
    parts = [task.fields["state"], str(timedelta(seconds=round(task.elapsed or 0)))]
    if task.time_remaining:
        parts.append(f"{timedelta(seconds=round(task.time_remaining))} left")
    return ", ".join(filter(None, parts))
