"""The backend of `Executor`: calls in the sandboxes of a verified job's miners."""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from noria.client.calls import PreparedFunction
from noria.client.dispatch.backend import CallPlan, Items, MapPlan, MapUnit
from noria.client.dispatch.labels import call_label, chunk_label
from noria.client.dispatch.options import (
    ExecutorKind,
)
from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.dispatch.views import check_sandbox_options
from noria.client.files.unit_files import UnitFiles
from noria.client.integrations.dask_graphs import is_dask_task
from noria.client.job.attempts import UnitOptions
from noria.client.job.corrections import Origin
from noria.client.job.inputs import JobInputs
from noria.client.job.verified import WINDOW, VerifiedJob
from noria.client.maps.chunk_sizes import CHUNK_MAX, FUEL_PER_SECOND, WINDOW_UNKNOWN, ChunkSizer
from noria.client.maps.input_meter import InputMeter, are_small
from noria.client.network_futures import AnyNetworkFuture, NetworkFuture
from noria.client.survey import CodeWatch
from noria.functions.captured import STANDARD, Arguments
from noria.market.requester.lifecycle.warnings import CallRetried
from noria.market.requester.scheduling.lot import SeatLot
from noria.primitives.voice import warn
from noria.work.workers import Outcome

if TYPE_CHECKING:
    from noria.client.dispatch.submissions import Submissions
    from noria.client.resume.tier import ResumeTier

REPEATED: Final = (
    "a long call of {} raised among short ones, so it runs again for its exception, and you pay for both "
    "runs. Set chunksize=1 to avoid this"
)
LOT_CALLS_MAX: Final = 256
"""Under the lot, a longer map measures its calls anew, because a chunk can never move to other miners."""
SAMPLED_CALLS_MIN: Final = 257
"""A shorter list would save too few units for the round trip of a sample."""
SAMPLE_SECONDS: Final = 0.25
"""How long a map waits for a unit of its sample, before it occupies the other workers."""


class NetworkBackend:
    """An `ExecutorBackend` over a `VerifiedJob`."""

    kind = ExecutorKind.VERIFIED
    future_type = NetworkFuture
    keeps_files = True

    def __init__(self, sandbox: SandboxCalls, job: VerifiedJob) -> None:
        self.sandbox = sandbox
        self.calls = job.calls
        self.inputs = JobInputs(job.thread, sandbox.choice, sandbox.objects)
        self.audit = job.thread.settings.choice.audit
        self._job = job
        self._tier: ResumeTier | None = None
        self.fuel_limit = job.thread.settings.fuel_limit

    def with_options(self, fuel_limit: int | None, refused: Mapping[str, object]) -> Self:
        """Return the backend of a view, or raise `InvalidOption`."""
        check_sandbox_options(self.kind, fuel_limit, refused)
        other = copy.copy(self)
        other.fuel_limit = fuel_limit or self.fuel_limit
        return other

    @property
    def returns_prints(self) -> bool:
        """Whether the calls' standard output returns with their results."""
        return self.sandbox.returns_prints

    def check_open(self) -> None:
        """Raise `RuntimeError` after shutdown or in a forked process."""
        self._job.check_open()

    def resume_tier(self) -> ResumeTier:
        """Return what ``resume`` needs to know of this backend's calls."""
        from noria.client.resume.sandbox import SandboxTier

        # Views share it, because fingerprints must not depend on the runtime that a call has chosen since.
        self._tier = self._tier or SandboxTier(self.sandbox, self.inputs.require)
        return self._tier

    def lend_to(self, library: str) -> None:
        """Warn if audits may correct results that a library has used."""
        self._job.lend_to(library)

    def serve_pool(self, units_per_process: int | None, watch: CodeWatch) -> None:
        """Let calls copy values as `pickle` does. Each unit starts afresh anyway."""
        self.sandbox = replace(self.sandbox, pool_watch=watch)

    def submitting(self) -> AbstractContextManager[None]:
        """Return an empty context, because the sandbox's calls cannot be detached."""
        return nullcontext()

    def default_chunksize(self, calls: int) -> int | None:
        """Return None, because the size adapts to the calls."""
        return None

    def plan_call(self, fn: Callable[..., Any], files: UnitFiles, lot: SeatLot | None = None) -> CallPlan:
        """Begin a ``submit``."""
        if is_dask_task(fn):
            self._job.lend_to("Dask")

        def start(function: PreparedFunction, arguments: Arguments) -> AnyNetworkFuture:
            files.catch_up(has_folder=self.sandbox.files.has_folder(function.kind))
            options = UnitOptions(
                fuel_limit=self.fuel_limit,
                kind=function.kind,
                label=call_label(function.name, *arguments),
                lot=lot,
            )
            encode = partial(function.call, *arguments, keys=files.streams)
            future, parts = self.inputs.unit(function, encode, files, is_single=True)
            return self._job.start(future, parts, options)

        return CallPlan(fn, self.sandbox.prepare, start)

    def plan_map(self, fn: Callable[..., Any], items: Items, chunksize: int | None) -> MapPlan:
        """Begin a ``map``."""
        function = self.sandbox.prepare(fn)
        held = function.begin_map(items)
        if function.runtime != STANDARD.runtime:
            self.inputs.require(function.name, function.runtime, function.libraries)
        widen = self._job.thread.map_window
        meter = InputMeter(self._job.thread.count_workers)
        if chunksize is not None:
            start = partial(self._start_fixed, function, chunksize, meter)
            return MapPlan(start, lambda: meter.window(widen(WINDOW)), held=held)
        sizer = self._sizer(function, items)
        return MapPlan(
            partial(self._start_automatic, function, sizer, meter),
            lambda: meter.window(sizer.window(widen)),
            lambda: sizer.take(meter.calls_max),
            partial(self._note, function.name, sizer),
            # The number of a chunk's parts would depend on the miners' timing, so the lot allows only one.
            lambda: CHUNK_MAX if self._job.thread.is_lot else sizer.last_size(),
            held,
            sizer.full_seconds,
        )

    def _sizer(self, function: PreparedFunction, items: Items) -> ChunkSizer:
        thread = self._job.thread
        replicas = thread.settings.choice.replicas
        starts_anew = thread.is_lot and len(items) > LOT_CALLS_MAX
        sizer = ChunkSizer(
            thread.facts.number("unit_fuel_max"),
            costs=None if starts_anew else self.calls.costs_of(function.kind, len(items)),
            count=len(items),
            # Under the lot, a miner's claim of workers counts as little as its time; see `_note`.
            workers=lambda: WINDOW_UNKNOWN * replicas if thread.is_lot else thread.count_workers(),
            replicas=replicas,
            # A miner gets only two units for each worker at first, so further chunks would cost round trips.
            chunks_per_worker=1,
            splits_evenly=not thread.is_lot,
            # The lot and a resumed run need units that no timer has shaped.
            samples=len(items) >= SAMPLED_CALLS_MIN and not thread.is_lot and self.calls.run is None,
        )
        if self.fuel_limit:
            # The first calls run alone, where an endless one pays the user's limit only once.
            sizer.is_waiting = False
        self._limit_wait(sizer)
        sizer.fuel_limit = self.fuel_limit or sizer.fuel_limit
        # Earlier maps tell the time of a call, but only a first unit tells the size of these items.
        sizer.is_single = sizer.is_sampling or (bool(items) and not are_small(items))
        return sizer

    def _limit_wait(self, sizer: ChunkSizer) -> None:
        if sizer.is_waiting:
            self._job.thread.later(SAMPLE_SECONDS, partial(_end_wait, sizer, self.calls))

    def start_archive(
        self, name: str, archive: bytes, conclude: Callable[[Outcome], Any], shared: bytes, label: str
    ) -> AnyNetworkFuture:
        """Queue a prebuilt input. See `Executor.submit_archive`."""
        self.calls.refuse_resume("submit_archive")
        options = UnitOptions(fuel_limit=self.fuel_limit, kind=(name, shared), label=label, is_bounded=True)
        _, _, files = self.sandbox.files.call(options.kind)
        files.note_input([archive])
        parts = self.inputs.of_archive(name, archive, shared)
        future = NetworkFuture(name, conclude, files)
        future.unit_runtime = self.inputs.unit_runtime()
        return self._job.start(future, parts, options)

    def _start_fixed(
        self, function: PreparedFunction, chunksize: int, meter: InputMeter, unit: MapUnit
    ) -> AnyNetworkFuture:
        options = UnitOptions(
            fuel_limit=self.fuel_limit,
            kind=function.kind if chunksize == 1 else (function.kind, chunksize),
            label=chunk_label(function.name, unit.calls, unit.first),
            is_bounded=True,
            origin=Origin(unit.submission, unit.first, None if chunksize == 1 else len(unit.calls)),
            lot=unit.lot,
        )
        encode = partial(function.chunk, unit.calls, unit.first, chunksize, unit.files.streams)
        future, parts = self.inputs.unit(function, encode, unit.files)
        meter.note(len(unit.calls), parts)
        meter.note_values(unit.files.values_bytes)
        return self._job.start(future, parts, options)

    def _start_automatic(
        self, function: PreparedFunction, sizer: ChunkSizer, meter: InputMeter, unit: MapUnit
    ) -> AnyNetworkFuture:
        fuel = sizer.unit_fuel
        sizer.is_single = False
        kept = tuple(unit.calls) if len(unit.calls) > 1 else ()
        options = UnitOptions(
            fuel_limit=self.fuel_limit,
            kind=function.kind,
            label=chunk_label(function.name, unit.calls, unit.first),
            calls=len(unit.calls),
            is_bounded=True,
            is_next=unit.is_next,
            may_grow=unit.may_grow,
            origin=Origin(unit.submission, unit.first, len(unit.calls), unit.rerun, kept),
            lot=unit.lot,
        )
        encode = partial(self.inputs.chunk, function, unit.calls, fuel, unit.first, unit.files.streams)
        future, parts = self.inputs.unit(function, encode, unit.files)
        meter.note(len(unit.calls), parts)
        meter.note_values(unit.files.values_bytes)
        return self._job.start(future, parts, options)

    def _note(self, name: str, sizer: ChunkSizer, calls: int, unit: AnyNetworkFuture) -> None:
        if (settled := unit.settled) is None:
            return
        slowest = max((signed.milliseconds for signed in settled.replicas), default=0)
        # Do not measure a failed call: full chunks would start just before its error ends the map.
        if not (sizer.is_sampling and (unit.exception() is not None or _has_raised(unit))):
            # Only the miner vouches for its time. Under the lot, smaller chunks mean more units and so more
            # miners, which would let colluders influence who runs the calls. Only the fuel counts there.
            sizer.note(calls, settled.fuel, 0 if self._job.thread.is_lot else slowest, len(settled.output))
            self._limit_wait(sizer)
        sizer.fuel_limit = settled.fuel_limit
        if settled.fuel > sizer.unit_fuel + FUEL_PER_SECOND and _has_raised(unit):
            # An error would leave the chunk unfinished for ever.
            warn(REPEATED.format(name), CallRetried, may_raise=False)


def _end_wait(sizer: ChunkSizer, calls: Submissions) -> None:
    sizer.is_waiting = False
    calls.refill_maps()


def _has_raised(unit: AnyNetworkFuture) -> bool:
    """Return whether a chunk ended at a call that raised. The pinned code does not return that exception."""
    return unit.exception() is None and bool(unit.result()[1])
