"""Send the automatically sized chunks of one `Executor.map` to its job."""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import suppress
from functools import partial
from typing import Final

from noria.client.calls import PreparedFunction
from noria.client.dispatch.labels import chunk_label
from noria.client.files.map_files import MapFiles
from noria.client.job.corrections import Origin
from noria.client.job.inputs import JobInputs
from noria.client.job.verified import BaseExecutor
from noria.client.job.warnings import CallRetried, warn_of_job
from noria.client.maps.chunks import FUEL_PER_SECOND, Arguments, ChunkFuture, ChunkSizer
from noria.client.maps.mapping import Group
from noria.client.network_futures import AnyNetworkFuture

REPEATED: Final = (
    "a long call of {} raised among short ones, so it runs again for its exception, and you pay for both "
    "runs. Set chunksize=1 to avoid this"
)


class MapChunks:
    """Starts and sizes chunks. `is_expected` says whether the progress bar already counts their calls."""

    def __init__(
        self,
        base: BaseExecutor,
        inputs: JobInputs,
        function: PreparedFunction,
        kind: Hashable,
        files: MapFiles,
        *,
        is_expected: bool,
    ) -> None:
        self._base = base
        self._inputs = inputs
        self._function = function
        self._kind = kind
        self._files = files
        self._is_expected = is_expected
        self._submission = base.corrections.next_submission()
        self.sizer = ChunkSizer(base.job_thread.facts.number("unit_fuel_max"))

    def start(self, group: Group) -> ChunkFuture:
        """Start a chunk and count its calls."""
        first, calls = group
        if not self._is_expected:
            self._base.calls.counter.expect(len(calls))
        future = self._run(calls, first)
        self._base.calls.counter.end_with(future, len(calls))
        return future

    def _run(self, chunk: list[Arguments], first: int) -> ChunkFuture:
        positions: list[int] = []

        def start_unit(calls: list[Arguments], /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
            index = first + positions.pop()
            encode = partial(self._inputs.chunk, self._function, calls, self.sizer.unit_fuel, index)
            kept = tuple(calls) if len(calls) > 1 else ()
            return self._base.start(
                partial(self._inputs.unit, self._function, encode, self._files.unit(index, calls)),
                calls=0,
                kind=self._kind,
                joins=len(calls),
                is_bounded=True,
                is_next=is_next,
                may_grow=may_grow,
                origin=Origin(self._submission, index, len(calls), self._run, kept),
                label=chunk_label(self._function.name, calls, index),
            )

        return ChunkFuture(chunk, start_unit, self._note, positions.append)

    def _note(self, calls: int, unit: AnyNetworkFuture) -> None:
        if (settled := unit.settled) is not None:
            slowest = max((signed.milliseconds for signed in settled.replicas), default=0)
            self.sizer.note(calls, settled.fuel, slowest)
            if settled.fuel > self.sizer.unit_fuel + FUEL_PER_SECOND and _has_raised(unit):
                # As an error, the warning would leave the chunk without an end.
                with suppress(Warning):
                    warn_of_job(REPEATED.format(self._function.name), CallRetried)


def _has_raised(unit: AnyNetworkFuture) -> bool:
    """Return whether a chunk ended at a call that raised. The pinned code does not return that exception."""
    return unit.exception() is None and bool(unit.result()[1])
