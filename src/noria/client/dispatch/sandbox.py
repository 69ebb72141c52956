"""The options that decide what a call in the sandbox computes, on this machine and on miners alike."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Self

from noria.client.calls import PreparedFunction
from noria.client.dispatch.dropped_globals import DroppedGlobals
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.random_streams import RandomStreams
from noria.client.returned_objects import ReturnedObjects
from noria.client.runtime_choice import RuntimeChoice
from noria.client.survey import CodeWatch
from noria.functions.capture.large.file_writer import VALUES_BYTES_MAX
from noria.functions.preludes.call_setup import CallSetup
from noria.functions.preludes.clock import RunClock
from noria.work.runtimes import Runtime
from noria.work.units.sealing import SEALED_FOLDER_BYTES_MAX


@dataclass(frozen=True, slots=True)
class SandboxCalls:
    """Copies functions for `LocalExecutor` and `Executor`, so that both build the same inputs."""

    choice: RuntimeChoice
    streams: RandomStreams
    files: ExecutorFiles
    objects: ReturnedObjects
    returns_prints: bool = False
    pool_watch: CodeWatch | None = None
    dropped: DroppedGlobals = field(default_factory=DroppedGlobals)
    clock: RunClock = field(default_factory=RunClock)

    @classmethod
    def from_options(
        cls,
        setup: CallSetup,
        *,
        runtime: Runtime | str | None,
        packages: Iterable[str],
        seed: int | None,
        files: Iterable[AnyPath] | None,
        output: AnyPath | None,
        trust_results: bool,
        writes: Iterable[AnyPath] | None = None,
        is_confidential: bool = False,
        returns_prints: bool = False,
    ) -> Self:
        """Validate the options. `noria.Executor` documents them and their errors."""
        streams = RandomStreams(seed, is_sealed=is_confidential)
        executor_files = ExecutorFiles(
            files, output, writes, is_confidential=is_confidential, allowed=setup.allowed
        )
        has_folder = files is not None or executor_files.saves_files
        room = SEALED_FOLDER_BYTES_MAX if is_confidential else VALUES_BYTES_MAX
        choice = RuntimeChoice(
            runtime, packages, has_folder, setup, is_seeded=streams.is_seeded, values_bytes_max=room
        )
        objects = ReturnedObjects(choice.packages, trusts=trust_results, is_confidential=is_confidential)
        return cls(choice, streams, executor_files, objects, returns_prints)

    def prepare(self, fn: Callable[..., Any]) -> PreparedFunction:
        """Copy a function for single calls or for a map."""
        return PreparedFunction(
            fn,
            self.choice,
            streams=self.streams,
            clock=self.clock,
            pool_watch=self.pool_watch,
            dropped=self.dropped,
            returns_prints=self.returns_prints,
        )
