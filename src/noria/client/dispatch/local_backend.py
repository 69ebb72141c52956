"""The backend of `LocalExecutor`: calls in the sandboxes of this machine's worker pool."""

from __future__ import annotations

import copy
import math
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from noria.client.calls import PreparedFunction
from noria.client.dispatch.backend import CallPlan, Items, MapPlan, MapUnit
from noria.client.dispatch.labels import call_label, chunk_label
from noria.client.dispatch.options import (
    ExecutorKind,
)
from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.dispatch.submissions import Submissions
from noria.client.dispatch.views import check_sandbox_options
from noria.client.files.unit_files import UnitFiles
from noria.client.futures import CallFuture
from noria.client.logs.publisher import LogPublisher
from noria.client.logs.standard_output import Logs
from noria.client.survey import CodeWatch
from noria.functions.captured import STANDARD, Arguments, Call
from noria.functions.preludes.call_setup import CallSetup
from noria.market.requester.scheduling.lot import SeatLot
from noria.work.runtimes import SCIENCE, Runtime, ensure_installed
from noria.work.workers import Outcome, ProgramSource, WorkerPool

if TYPE_CHECKING:
    from noria.client.resume.tier import ResumeTier

CHUNKS_PER_WORKER: Final = 4
"""The standard pool divides a list into so many chunks for each worker."""
WINDOW_PER_WORKER: Final = 4
"""Maximum number of a map's queued or running calls per worker."""


class LocalBackend:
    """An `ExecutorBackend` with a pool of its own. `LocalExecutor` documents the parameters and errors."""

    kind = ExecutorKind.LOCAL
    future_type = CallFuture
    keeps_files = True
    audit = 0.0

    def __init__(
        self,
        sandbox: SandboxCalls,
        workers: int,
        *,
        fuel_limit: int,
        runtime: Runtime | str | None,
        cache: Path,
        engine: str,
        wall_seconds: float,
        logs: Logs,
    ) -> None:
        self._logs = LogPublisher(logs)
        self.sandbox = sandbox
        self._workers = workers
        self._fuel_limit = fuel_limit
        self._runtimes = {runtime.name: runtime} if isinstance(runtime, Runtime) else {}
        # A missing runtime must raise before a pool exists.
        self._program("", STANDARD.runtime)
        self.pool = WorkerPool(workers, cache=cache, engine=engine, wall_seconds=wall_seconds)
        self.calls = Submissions(self.pool.close, sandbox.files, self.pool.is_own_thread)

    def with_setup(self, setup: CallSetup) -> Self:
        """Return a backend on the same pool, with another environment and initializer."""
        other = copy.copy(self)
        other.sandbox = replace(self.sandbox, choice=self.sandbox.choice.with_setup(setup))
        return other

    def without_logs(self) -> Self:
        """Return a backend on the same pool whose calls print nothing."""
        other = copy.copy(self)
        other._logs = LogPublisher(False)
        return other

    def with_options(self, fuel_limit: int | None, refused: Mapping[str, object]) -> Self:
        """Return the backend of a view, or raise `InvalidOption`."""
        check_sandbox_options(self.kind, fuel_limit, refused)
        other = copy.copy(self)
        other._fuel_limit = fuel_limit or self._fuel_limit
        return other

    @property
    def returns_prints(self) -> bool:
        """Whether the calls' standard output returns with their results."""
        return self.sandbox.returns_prints

    def check_open(self) -> None:
        """Raise `RuntimeError` after shutdown. The pool itself refuses a forked process."""
        self.calls.check_open()

    def resume_tier(self) -> ResumeTier:
        """Return what ``resume`` needs to know of this backend's calls."""
        from noria.client.resume.sandbox import SandboxTier

        return SandboxTier(self.sandbox)

    def lend_to(self, library: str) -> None:
        """Do nothing, because any library can use these calls."""

    def serve_pool(self, units_per_process: int | None, watch: CodeWatch) -> None:
        """Let calls copy values as `pickle` does. Each unit starts afresh anyway."""
        self.sandbox = replace(self.sandbox, pool_watch=watch)

    def submitting(self) -> AbstractContextManager[None]:
        """Return an empty context, because the sandbox's calls cannot be detached."""
        return nullcontext()

    def default_chunksize(self, calls: int) -> int | None:
        """Return the chunk size of the standard pool."""
        return max(1, math.ceil(calls / (CHUNKS_PER_WORKER * self._workers)))

    def plan_call(self, fn: Callable[..., Any], files: UnitFiles, lot: SeatLot | None = None) -> CallPlan:
        """Begin a ``submit``."""

        def start(function: PreparedFunction, arguments: Arguments) -> CallFuture[Any]:
            files.catch_up(has_folder=self.sandbox.files.has_folder(function.kind))
            label = call_label(function.name, *arguments)
            return self.start_call(
                function, function.call(*arguments, keys=files.streams), files, label=label
            )

        return CallPlan(fn, self.sandbox.prepare, start)

    def plan_map(self, fn: Callable[..., Any], items: Items, chunksize: int | None) -> MapPlan:
        """Begin a ``map``. This backend does not size chunks, so it needs a `chunksize`."""
        assert chunksize is not None
        function = self.sandbox.prepare(fn)
        self._program(function.name, function.runtime)
        held = function.begin_map(items)

        def start(unit: MapUnit) -> CallFuture[Any]:
            call = function.chunk(unit.calls, unit.first, chunksize, unit.files.streams)
            label = chunk_label(function.name, unit.calls, unit.first)
            return self.start_call(function, call, unit.files, label=label, is_bounded=True)

        return MapPlan(start, WINDOW_PER_WORKER * self._workers, held=held)

    def start_call(
        self,
        function: PreparedFunction,
        call: Call,
        files: UnitFiles,
        *,
        label: str = "",
        is_bounded: bool = False,
    ) -> CallFuture[Any]:
        """Queue an encoded call. It waits for room, unless the caller limits its own queued units."""
        call, conclude = self.sandbox.objects.prepare(
            function.name, call, has_folder=files.source is not None, kind=function.kind
        )
        files.note_call(call)
        program = self._program(function.name, call.runtime)
        return self.start_unit(
            program, call.archive, conclude, files, label=label or function.name, is_bounded=is_bounded
        )

    def start_unit(
        self,
        program: ProgramSource,
        data: bytes,
        conclude: Callable[[Outcome], Any],
        files: UnitFiles | None = None,
        *,
        label: str = "",
        is_bounded: bool = False,
    ) -> CallFuture[Any]:
        """Queue a unit of any program."""
        future = CallFuture(program, data, self._fuel_limit, conclude, self.calls.counter.next_index(), files)
        future.watch(self._logs.open(label, conclude))
        future.queue_in(self.pool, is_bounded=is_bounded)
        return future

    @property
    def has_used_science(self) -> bool:
        """Whether the options or a call have selected ``python-science``."""
        return SCIENCE in self._runtimes

    def _program(self, function: str, needed: str) -> ProgramSource:
        name = self.sandbox.choice.select(f"the call of {function}", needed)
        if (runtime := self._runtimes.get(name)) is None:
            runtime = self._runtimes[name] = ensure_installed(name)
        return ProgramSource(runtime.program_id, runtime.path)
