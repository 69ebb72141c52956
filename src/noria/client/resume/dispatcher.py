"""``submit`` and ``map`` for an executor with a resume folder."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import replace
from typing import Any, TypeVar, cast

from noria.client.dispatch.backend import ExecutorBackend, Items, MapPlan, ReadItems
from noria.client.dispatch.dispatcher import CallDispatcher, MapUnits, StartGroup
from noria.client.files.unit_files import UnitFiles
from noria.client.graph.arguments import OpenArguments
from noria.client.integrations.dask_graphs import is_dask_task
from noria.client.maps.mapping import Group
from noria.client.resume.function import ResumedFunction
from noria.client.resume.maps import ResumedMap
from noria.client.resume.old_keys import numbered_digest
from noria.client.resume.record import ResultRecord
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import KeyedCall
from noria.functions.captured import Arguments
from noria.market.requester.scheduling.lot import SeatLot
from noria.primitives.hashes import blake3

F = TypeVar("F", bound=Future[Any])


class ResumingDispatcher(CallDispatcher[F]):
    """A dispatcher that answers calls from the resume folder, and has the results of the others saved."""

    def __init__(self, backend: ExecutorBackend[F], run: ResumeSession) -> None:
        super().__init__(backend)
        self._run = run
        self._tier = backend.resume_tier()

    def _schedule(
        self, fn: Callable[..., Any], arguments: Arguments, files: UnitFiles, lot: SeatLot | None
    ) -> F:
        if is_dask_task(fn):
            self.calls.refuse_resume("Dask, whose tasks have new names in each run")
        function = ResumedFunction(self._run, self._tier, fn)
        found = OpenArguments(*arguments)
        # Each future is represented by its own call's key. The call can thus be counted now, in the script's
        # order, and not in the order in which its futures happen to end.
        known = arguments
        if found.futures:
            known = found.filled([self._run.keys.get(future) for future in found.futures])
        call = function.keyed(known, files.inputs, files.renaming)
        key = call.key
        record = ResultRecord(self._run, function.reader, [call], "one", _values(known))
        origin = self._origin(function, call, found)
        if found.futures:
            future = self._schedule_dependant(function, record, fn, arguments, files, origin)
        elif reused := function.reused(call, record.values, self._backend.future_type, files):
            future = self.calls.start(lambda: cast("F", reused))
        else:
            record.attach(files)
            future = super()._schedule(fn, arguments, files, lot)
        self._run.keys[future] = key
        if origin:
            self._run.origins[future] = origin
        return future

    def _origin(self, function: ResumedFunction, call: KeyedCall, found: OpenArguments) -> bytes:
        """Identify a call without the files of ``writes=``; empty if the executor has no such option."""
        if call.inputs is None:
            return b""
        digest = call.arguments
        if found.futures:
            digest = function.identity.call(*found.filled(list(map(self._run.origins.get, found.futures))))[0]
        return blake3(call.function + digest + call.inputs.others)

    def _schedule_dependant(
        self,
        function: ResumedFunction,
        record: ResultRecord,
        fn: Callable[..., Any],
        arguments: Arguments,
        files: UnitFiles,
        origin: bytes,
    ) -> F:
        """Look a call up when its futures have their values, which may differ from an earlier run's."""
        record.attach(files, waits=True)
        function.reader.freeze()
        plan = self._backend.plan_call(fn, files)
        (call,) = record.calls
        waiting = self._run.script.waiting
        waiting.add(call.key)

        def start(prepared: object, arrived: Arguments) -> Future[Any]:
            function.identity.refresh()
            digest, fingerprint = function.identity.call(*arrived)
            waiting.discard(call.key)
            call.key = blake3(call.key + digest)
            if call.numbered_key:
                former = numbered_digest(function.identity, arrived, files.inputs, files.renaming)
                call.numbered_key = blake3(call.numbered_key + former)
            call.fingerprint |= fingerprint
            record.values = [*record.values, *_values(arrived)]
            if self._run.edits is not None and call.inputs is not None:
                call.inputs = self._run.edits.of_dependant(
                    call.function, blake3(origin + digest), call.inputs
                )
            record.track_places(files)
            reused = function.reused(call, record.values, self._backend.future_type, files)
            return reused or plan.start(prepared, arrived)

        return self._follow(replace(plan, start=start), arguments)

    def _plan_map(self, fn: Callable[..., Any], read_items: ReadItems, chunksize: int | None) -> MapPlan:
        # A generator must not change the function between the backend's copy and the fingerprint.
        read_items()
        return super()._plan_map(fn, read_items, chunksize)

    def _route(
        self, fn: Callable[..., Any], units: MapUnits, known: Items, groups: Iterator[Group]
    ) -> tuple[StartGroup, Iterator[Group]]:
        resumed = ResumedMap(ResumedFunction(self._run, self._tier, fn), units, known)
        return resumed.start, resumed.groups(groups)


def _values(arguments: Arguments) -> list[object]:
    positional, named = arguments
    return [*positional, *named.values()]
