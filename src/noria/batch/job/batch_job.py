"""The job that pays for one run over many inputs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from noria.account.providers.local_network import NoNode
from noria.batch.folder import UnitFolder, in_flags
from noria.batch.reporting import QUIET, BatchReporter
from noria.client.job.handle import JobHandle
from noria.client.job.settings import JobOptions
from noria.client.network_executor import Executor
from noria.client.program_executor import ProgramExecutor
from noria.functions.capture.origins import CannotTravel
from noria.market.requester.lifecycle.warnings import ResultsCorrected
from noria.market.requester.status import preparation_note, transfer_note
from noria.primitives.errors import BadArgument, InvalidOption
from noria.primitives.formatting import count_of

if TYPE_CHECKING:
    from noria.native.executor import NativeExecutor

E = TypeVar("E", Executor, ProgramExecutor, "NativeExecutor")


@dataclass(slots=True)
class BatchJob:
    """The budget and options of the job that pays for a run. It begins after the files are checked.

    Attributes
    ----------
    budget
        The spending limit in wei; None if the user has set none.
    on_connected
        Receives the job once it knows its chain, before any unit is submitted.
    handle
        The job, once it has begun. It gives the costs also after an error. The run does not take a caught
        miner to court: call `JobHandle.dispute` afterwards.
    warnings
        The warnings that the closing lines repeat.
    """

    budget: int | None
    options: JobOptions
    reporter: BatchReporter = QUIET
    on_connected: Callable[[JobHandle], None] | None = None
    handle: JobHandle | None = field(default=None, init=False)
    warnings: list[str] = field(default_factory=list, init=False)

    @contextmanager
    def executor(self, make: Callable[[], E], folder: UnitFolder | None = None) -> Iterator[E]:
        """Create the job's executor, give it the files, and shut it down on exit."""
        try:
            executor = make()
        except NoNode:
            raise
        except (ValueError, CannotTravel) as error:
            text = error.for_flag() if isinstance(error, InvalidOption) else in_flags(str(error))
            raise BadArgument(text) from None
        if folder is not None and folder.source is not None:
            executor.use_folder(folder.source, folder.outside)
        try:
            # A local executor has no job.
            if hasattr(executor, "job"):
                self._begin(executor.job)
            yield executor
        except BaseException:
            self._shut_down(executor, stop_running=True)
            raise
        else:
            self._shut_down(executor, stop_running=False)

    def _shut_down(self, executor: E, *, stop_running: bool) -> None:
        try:
            executor.shutdown(stop_running=stop_running)
        except ResultsCorrected:
            # A run with audits has applied the corrections itself.
            if not self.options.get("audit"):
                raise

    def _begin(self, handle: JobHandle) -> None:
        # A dispute takes minutes or hours, so it follows the output.
        handle.disputes_at_shutdown = False
        self.handle = handle
        if self.on_connected is not None:
            self.on_connected(handle)


def stage_of(job: JobHandle) -> str:
    """Return what a job is doing, for the progress bar."""
    view = job.view()
    if view.state != "running":
        return view.state
    if note := transfer_note(view) or preparation_note(view):
        return note
    return count_of(sum(assignment.state == "ready" for assignment in view.assignments), "miner")
