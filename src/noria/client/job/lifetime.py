"""Tie a job to its executor: the progress bar, shutdown and the closing summary."""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Protocol

from noria.client.dispatch.submissions import Submissions
from noria.client.files.executor_files import ExecutorFiles
from noria.client.maps.call_counter import CallCounter
from noria.client.progress import ProgressBar, ProgressState
from noria.market.requester.closing_report import closing_lines
from noria.market.requester.status import JobView, progress_note

if TYPE_CHECKING:
    from rich.console import Console


class Job(Protocol):
    """A `JobThread`, or what stands in its place."""

    counter: CallCounter
    """The calls of its executor, for its snapshot."""

    def view(self) -> JobView:
        """Return the job's snapshot."""

    def is_own_thread(self) -> bool:
        """Return whether the caller runs in a thread that the job's units need."""

    def close(self, *, wait: bool, cancel_queued: bool, stop_running: bool) -> None:
        """Refuse new units and close the job when the submitted units have ended."""


class JobLifetime:
    """Ties a job to its executor: it closes the job at shutdown, or when the executor is collected.

    `console` shows the progress of the job's `calls`, and at the end the lines of `summary`.
    """

    def __init__(
        self,
        job: Job,
        files: ExecutorFiles,
        console: Console | None,
        summary: Callable[[JobView], list[str]] = closing_lines,
    ) -> None:
        self.owner = os.getpid()
        self.calls = Submissions(job.close, files, job.is_own_thread)
        job.counter = self.calls.counter
        self._job = job
        self._console = console
        self._summary = summary
        if console is not None:
            self.calls.show(ProgressBar(partial(_progress, self.calls.counter, job), console))
        # A garbage-collected executor finishes its calls and closes its job.
        weakref.finalize(self, job.close, wait=False, cancel_queued=False, stop_running=False).atexit = False

    def check_open(self) -> None:
        """Raise `RuntimeError` after `shutdown` or in a forked process."""
        if os.getpid() != self.owner:
            raise RuntimeError(
                f"this executor belongs to process {self.owner}; create a new one after a fork"
            )
        self.calls.check_open()

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """Refuse new calls and close the job when the submitted calls have ended."""
        self.calls.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        if wait and self.calls.may_wait and self._console is not None:
            for line in self._summary(self._job.view()):
                self._console.print(line, highlight=False)
            self._console = None


def _progress(counter: CallCounter, job: Job) -> ProgressState:
    view = job.view()
    return ProgressState(
        counter.ended,
        counter.expected,
        view.fuel,
        None,
        progress_note(view),
        counter.reading,
        counter.cancelled,
    )
