"""The backend of `NativeExecutor`: calls and commands in jails, on miners or on this machine."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from concurrent.futures import InvalidStateError
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import copy
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from noria.client.dispatch.backend import CallPlan, Items, MapPlan, MapUnit
from noria.client.dispatch.labels import call_label, chunk_label
from noria.client.dispatch.options import (
    ExecutorKind,
)
from noria.client.files.executor_files import AnyPath
from noria.client.files.inputs.details import with_backups
from noria.client.files.turns import DETACHED
from noria.client.files.unit_files import UnitFiles
from noria.client.files.views import ViewFiles
from noria.client.integrations.dask_graphs import is_dask_task
from noria.client.job.lifetime import JobLifetime
from noria.client.job.shared_parts import BUFFERS_MAX, SharedParts
from noria.client.job.verified import WINDOW
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunk_sizes import CHUNKS_PER_WORKER, TARGET_SECONDS, ChunkSizer
from noria.client.maps.input_meter import InputMeter
from noria.client.survey import CodeWatch
from noria.functions.capture.large.stored import StoredValue
from noria.functions.captured import Arguments
from noria.jail.folder import escaped
from noria.jail.protocol.calls import Call
from noria.jail.protocol.hints import JailHints
from noria.market.requester.scheduling.lot import SeatLot
from noria.market.requester.units import Part, make_part
from noria.native.bootstrap.builds import pack_builds
from noria.native.bootstrap.calls import CHUNK_BYTES_MAX
from noria.native.bootstrap.references import OUTSIDE_VARIABLE
from noria.native.commands.packages import PackageOption
from noria.native.commands.scripts import imported_by
from noria.native.commands.slurm_advice import check_slurm_scripts
from noria.native.dependencies.requirements import Requirements
from noria.native.files.details import CallDetails
from noria.native.files.hub_models import ModelVariables
from noria.native.functions import NativeCall, NativeFunction, name_of
from noria.native.future import NativeFuture
from noria.native.grouping import NETWORK_SECONDS, NativeGrouping
from noria.native.image.zone import command_zone
from noria.native.joining.joiner import Joiner
from noria.native.joining.members import JoinTerms
from noria.native.limits import NativeCallOptions
from noria.native.local import LocalJob, calls_at_once
from noria.native.native_calls import NativeCalls
from noria.native.pickling import too_large
from noria.native.project.returning import ProjectReturn
from noria.native.retries.record import AttemptRecord
from noria.native.retries.series import AttemptSeries
from noria.native.thread import NativeJobThread
from noria.native.values.stored import forget_recent, is_large_buffer, with_values
from noria.primitives.errors import InvalidOption
from noria.work.carried.lookup_guest import sent_name

if TYPE_CHECKING:
    from noria.client.resume.record import ResultRecord
    from noria.client.resume.tier import ResumeTier
    from noria.native.commands.checks import CommandCheck
    from noria.native.detached.thread import DetachedThread
    from noria.native.project.frozen import FrozenProject
    from noria.native.project.observed_history import ProjectHistory
    from noria.native.resume.unit import ResumedUnit

T = TypeVar("T")


class NativeBackend:
    """An `ExecutorBackend` over a native job or a local jail, which runs about `workers` calls at once."""

    future_type = NativeFuture
    keeps_files = False
    audit = 0.0

    def __init__(
        self, native: NativeCalls, job: NativeJobThread | LocalJob, lifetime: JobLifetime, workers: int
    ) -> None:
        self.kind = ExecutorKind.LOCAL_NATIVE if isinstance(job, LocalJob) else ExecutorKind.NATIVE
        self.native = native
        self.calls = lifetime.calls
        self._job = job
        self._secret = b"" if isinstance(job, LocalJob) else job.wallet.key.secret
        """Seals the pickles in a resume folder. This machine's jail keeps no results, and so needs none."""
        self._lifetime = lifetime
        self.workers = workers
        self.zone: tuple[str, ...] | None = None
        """The time zone of commands, if it is not that of this process. See `command_zone`."""
        self.command_line: CommandCheck | None = None
        """What the commands get beside their words, if they come from the command line."""
        self._packages = PackageOption(native._builder.origins, is_local=isinstance(job, LocalJob))
        self.detached: DetachedThread | None = None
        """The job if it is detached. A map then hands over all its units at once, so the user can leave."""
        self._requirements: dict[Hashable, Requirements] = {}
        if not isinstance(job, LocalJob):
            job.on_hired = self.calls.refill_maps
        self._model_variables = ModelVariables(native.files.current.path)
        self._grouping = NativeGrouping(TARGET_SECONDS if isinstance(job, LocalJob) else NETWORK_SECONDS)
        may_join = isinstance(job, LocalJob) or job.settings.max_running is None
        self._joiner = Joiner(job, self.calls, self._grouping) if may_join else None
        self.project_return: ProjectReturn | None = None
        if (source := native.project.source) is not None:
            self.project_return = ProjectReturn(source, native.files)
            # An estimate's job has the executor's `native.files` too, but ends before the executor does.
            ending = self.calls.files
            ending.on_cancel = self.project_return.line.cancel
            ending.on_close.append(self.project_return.close)
            if not isinstance(job, LocalJob):
                ending.on_close.append(source.tell_of_readings)
        self.history: ProjectHistory | None = None
        if self.calls.run is not None:
            from noria.native.resume.project import open_history

            self.history = open_history(self.calls.run, native)
            if self.history is not None and self.project_return is not None:
                self.history.missed = self.project_return.missed
        self.frozen: FrozenProject | None = None
        """What a detached job's calls get in place of the view's answers."""
        # The header takes one part.
        self._shared = SharedParts(BUFFERS_MAX - 1)

    def detach(self, job: DetachedThread) -> None:
        """Learn that the job is detached, so that no call can ask this machine for files, or take turns."""
        from noria.native.project.frozen import FrozenProject

        self.detached = job
        job.graph = self.calls.graph
        if self.native.files.line is not None:
            self.native.files.line.refusal = DETACHED
        if self.project_return is not None:
            self.project_return.line.refusal = DETACHED
            self.frozen = FrozenProject(self.project_return.source.disk, self.native.files, job.book)

    def with_options(
        self, options: NativeCallOptions, env: Mapping[str, str] | None, secrets: Mapping[str, str] | None
    ) -> NativeBackend:
        """Return a backend for the same job whose calls have other options, or raise `ValueError`."""
        other = copy(self)
        other.native = self.native.with_options(options, env, secrets)
        if isinstance(self._job, LocalJob):
            other.workers = calls_at_once(other.native.limits, self._job.workers)
        return other

    def use_files(self, files: Iterable[AnyPath] | None, outputs: Iterable[AnyPath] | None) -> None:
        """Give a new view's backend further files and its own outputs, or raise `ValueError`."""
        native = self.native
        if files is not None or outputs is not None:
            native.files = ViewFiles(native.files, files, outputs)
            # A workflow may keep outputs below ``tmp``.
            native.files.named.escape = escaped if native.files.declared else str
        if native.files.declared is None:
            return
        if self.calls.run is not None:
            raise InvalidOption(
                "outputs",
                "does not work with resume or detach, which would not notice a changed output: use writes=, "
                "or skip the calls whose outputs exist",
            )
        names = tuple(map(sent_name, native.files.declared.names))
        native.limits = msgspec.structs.replace(native.limits, outputs=names)

    @property
    def returns_prints(self) -> bool:
        """Whether the calls' standard output returns with their results."""
        return self.native.returns_prints

    def check_open(self) -> None:
        """Raise `RuntimeError` after shutdown or in a forked process."""
        self._lifetime.check_open()

    def resume_tier(self) -> ResumeTier:
        """Return what ``resume`` needs to know of this backend's calls."""
        from noria.native.resume.tier import open_tier

        assert self.calls.run is not None
        return open_tier(self.native, self.calls.run)

    def lend_to(self, library: str) -> None:
        """Raise `InvalidOption` if a library must not group these calls."""
        self.native.refuse_groups(library)

    def serve_pool(self, units_per_process: int | None, watch: CodeWatch) -> None:
        """Let calls copy values as `pickle` does, and let a jail replace its process after so many units."""
        self.native.serve_pool(watch)
        if units_per_process is not None:
            self.native.units_per_process = units_per_process

    def default_chunksize(self, calls: int) -> int | None:
        """Return 1 in a detached job, which orders all units before it knows the time of a call."""
        return None if self.detached is None else 1

    def submitting(self) -> AbstractContextManager[None]:
        """Return a context during which a detached job does not let the program leave."""
        return nullcontext() if self.detached is None else self.detached.mapping(None)

    def plan_call(self, fn: Callable[..., Any], files: UnitFiles, lot: SeatLot | None = None) -> CallPlan:
        """Begin a ``submit``."""
        if is_dask_task(fn):
            self.native.refuse_groups("Dask")
        name = name_of(fn)
        kind = kind_of(fn)
        files.models = self.native.files.models()

        def start(function: NativeFunction, arguments: Arguments) -> NativeFuture[Any]:
            label = call_label(name, *arguments)
            call = function.call(*arguments)
            return self._start(
                name, call, files, kind, label, may_split=files.calls > 1, may_join=lot is None
            )

        return CallPlan(self.native.seeded(fn, files.streams), self.native.prepare, start)

    def plan_map(self, fn: Callable[..., Any], items: Items, chunksize: int | None) -> MapPlan:
        """Begin a ``map``."""
        if self.native.limits.outputs:
            raise InvalidOption(
                "outputs", "names the paths of one call, not of a map: submit each with its view"
            )
        if chunksize not in (None, 1):
            self.native.refuse_groups("chunksize")
        name = name_of(fn)
        kind = kind_of(fn)
        encode = self.native.prepare_map(fn, items, chunksize, is_resumed=self.calls.run is not None)
        sizes = self._chunk_sizes(kind, len(items))
        # Earlier maps tell the time of a call, but only a first unit tells the size of these items.
        sizes.is_single = bool(items) and any(map(is_large_buffer, items[0]))
        meter = InputMeter(self._calls_at_once)
        models = self.native.files.models()
        has_folder = False

        def start(unit: MapUnit) -> NativeFuture[Any]:
            nonlocal has_folder
            has_folder = unit.files.source is not None
            unit.files.models = models
            label = chunk_label(name, unit.calls, unit.first)
            call = encode(unit, sizes.full_seconds())
            may_split = chunksize is None and len(unit.calls) > 1
            is_large = call.own_bytes > CHUNK_BYTES_MAX
            if is_large and may_split:
                # The map divides such a chunk.
                raise too_large(f"a chunk of {name}", call.own_bytes, CHUNK_BYTES_MAX)
            sizes.is_single = is_large
            return self._start(
                name,
                call,
                unit.files,
                kind,
                label,
                may_split=may_split,
                # Without files, the map's own chunks are cheaper.
                may_join=has_folder and chunksize is None,
                on_parts=partial(meter.note, len(unit.calls), files=call.values),
                is_next=unit.is_next,
                is_bounded=True,
            )

        def window() -> int:
            # Calls with a folder form no chunks, so it takes many to fill the miners' queues.
            if has_folder and not isinstance(self._job, LocalJob):
                return meter.window(self._widen(WINDOW))
            return meter.window(CHUNKS_PER_WORKER * self._calls_at_once())

        def note(calls: int, unit: NativeFuture[Any]) -> None:
            # A unit that never ran has no fuel. The joiner learns from the calls with a folder.
            with suppress(InvalidStateError):
                if not has_folder:
                    self._grouping.note(sizes.costs, calls, unit.fuel, unit.priced_cores, unit._result_bytes)

        if self.detached is not None:
            return MapPlan(start, sys.maxsize)
        if chunksize is not None or not self.native.may_group:
            return MapPlan(start, lambda: meter.window(self._widen(WINDOW)))
        return MapPlan(
            start, window, lambda: sizes.take(meter.calls_max), note, sizes.last_size, (), sizes.full_seconds
        )

    def _chunk_sizes(self, kind: Hashable, count: int) -> ChunkSizer:
        costs = self.calls.costs_of(kind, count)
        return self._grouping.chunks(costs, count, self._calls_at_once, self.native.limits.seconds)

    def _calls_at_once(self) -> int:
        if isinstance(self._job, LocalJob):
            return self.workers
        return self._job.calls_at_once(self.native.limits, self.workers)

    def _widen(self, window: int) -> int:
        return window if isinstance(self._job, LocalJob) else self._job.map_window(window)

    def start_command(
        self, argv: Sequence[AnyPath], label: str, line: ResultRecord | None = None
    ) -> NativeFuture[bytes]:
        """Queue a command. See `NativeExecutor.submit_command`."""
        words, _, files = self.native.files.call(None, argv, has_future=False)
        if not (command := tuple(map(os.fspath, words))):
            raise ValueError("the command is empty")
        files.models = self.native.files.models()
        if not files.roots:
            self.native.files.outside.tell_of_links(" ".join(command))
            self.native.project.tell_program()
        if line is not None:
            line.attach(files)
        elif self.calls.run is not None:
            from noria.native.resume.commands import reused_command

            if reused := reused_command(self.calls.run, self.native, command, files):
                return reused
        resumed = self._resumed(files, None)
        record = resumed.attempts if resumed else AttemptRecord()
        call = self._model_variables.added_to(
            self._header(record, command=command, project=files.roots), files.models
        )
        base = self.native.files.current.path
        given = self.command_line
        check_slurm_scripts(call, files, base, is_command_line=given is not None)
        # A conda environment has its own Python, and a submitted script has chosen its packages.
        has_own = call.conda or call.driver
        script = given.script_of(command) if given else {}
        imported = frozenset[str]() if has_own else imported_by(command, files, base, script)
        call = self._packages.added_to(call, imported)
        if given is not None:
            call = given.applied_to(call, files, self.native.project.source)
        zone = self._zone_of(call)
        # Replicas must agree, although their machines may know a zone differently.
        hinted = zone if self.native.options.replicas in (None, 1) else ()
        hints = JailHints(self._link(call, files, map(os.fsencode, command)), *hinted).packed()
        if call.packages:
            hints = self._packages.builds(imported) + hints
        parts = (Part(hints, None),) if hints else ()
        if given is not None and given.input:
            parts = make_part(given.input), *parts
        output = self.native.files.output
        future = NativeFuture(
            command[0],
            lambda stdout, _report, **_: bytes(stdout),
            call,
            files,
            output,
            project=self.project_return,
        )
        future.resumed = resumed
        future.expects_zone = bool(zone)
        label = label or " ".join(command)[:200]
        join = None if call.input_bytes else self._join(future, call, hints)
        return self._queue(future, record, call, parts, files, command[0], label, join=join)

    def clear(self) -> None:
        """Free the data that was kept for later calls."""
        self._shared.clear()
        forget_recent()

    def _resumed(self, files: UnitFiles, sent: NativeCall | None) -> ResumedUnit | None:
        if files.record is None:
            return None
        from noria.native.resume.unit import ResumedUnit

        native = self.native
        has_checkpoint = bool(native.limits.checkpoint)
        return ResumedUnit(
            files.record, sent, self.history, has_checkpoint=has_checkpoint, has_state=native.has_state
        )

    def _header(self, record: AttemptRecord, **what: Any) -> Call:
        if links := self.native.files.outside.links:
            what["env"] = tuple(sorted([*self.native.limits.env, (OUTSIDE_VARIABLE, links)]))
        return msgspec.structs.replace(self.native.limits, is_resumable=record.is_resumable, **what)

    def _zone_of(self, call: Call) -> tuple[str, ...]:
        """Return the time zone that a command needs; nothing if it sets its own."""
        if "TZ" in dict(call.env) or (call.command[0] == "env" and "".join(call.command[1:2])[:3] == "TZ="):
            return ()
        return command_zone() if self.zone is None else self.zone

    def _link(self, call: Call, files: UnitFiles, pieces: Iterable[bytes]) -> str:
        """Return the current folder's name if the calls hold it, so that their jails need a link."""
        current = self.native.files.current
        if call.folder:
            return ""
        if not current.is_linked and not files.link_for(chain(pieces, (one.encode() for _, one in call.env))):
            return ""
        current.is_linked = True
        return str(current.path)

    def _start(
        self,
        name: str,
        sent: NativeCall,
        files: UnitFiles,
        kind: Hashable,
        label: str,
        *,
        may_split: bool,
        may_join: bool,
        on_parts: Callable[[tuple[Part, ...]], None] = lambda _: None,
        **how: bool,
    ) -> NativeFuture[Any]:
        files.note_code(sent.needed)
        # Other packages need another jail, which imports everything again. Dask's tasks would alternate.
        needed = self._requirements.get(kind, sent.requirements) | sent.requirements
        self._requirements[kind] = needed
        resumed = None if files.record is None else self._resumed(files, replace(sent, requirements=needed))
        record = resumed.attempts if resumed else AttemptRecord()
        call = self._header(record, python=sent.python, project=files.roots)
        # The first piece is Noria's own code.
        hints = JailHints(self._link(call, files, sent.pieces[1:])).packed()
        call = self._model_variables.added_to(call, files.models, sent.pieces[1:])
        if resumed is not None:
            call = resumed.header(call)
        if not isinstance(self._job, LocalJob):
            call = needed.put_into(call)
            hints = pack_builds(needed.builds.values()) + hints
        if resumed is not None and self._secret:
            sent = resumed.as_first_sent(sent, call.seconds, self._secret)
        future = NativeFuture(
            name,
            sent.decode,
            call,
            files,
            self.native.files.output,
            may_split=may_split,
            project=self.project_return,
        )
        future.resumed = resumed
        pieces = (*sent.pieces[:-1], sent.pieces[-1] + hints) if hints else sent.pieces
        parts = self._shared.split(pieces)
        on_parts(parts)
        # A later run sends a resumed function's pickles again, and seeks each call's own unit at a miner.
        is_alone = files.calls > 1 or self.calls.run is not None
        join = self._join(future, call, hints) if may_join and not is_alone else None
        return self._queue(future, record, call, parts, files, kind, label, sent.values, join, **how)

    def _join(self, future: NativeFuture[Any], call: Call, hints: bytes) -> Callable[..., None] | None:
        """Return what takes a call's unit, if the options let it share one."""
        if self._joiner is None or self.detached is not None or not self.native.may_join:
            return None
        if future.turn and future.turn.names:
            return None
        # This must not refer to the backend, whose end closes the job.
        job = self._job
        workers = self.workers
        is_serial = isinstance(job, LocalJob) and workers == 1 and bool(call.project)
        at_once = (
            partial(int, workers) if isinstance(job, LocalJob) else partial(job.calls_at_once, call, workers)
        )
        return partial(self._joiner.add, terms=JoinTerms(call, hints, at_once, is_serial))

    def _queue(
        self,
        future: NativeFuture[T],
        record: AttemptRecord,
        call: Call,
        payload: tuple[Part, ...],
        files: UnitFiles,
        kind: Hashable,
        label: str,
        values: tuple[StoredValue, ...] = (),
        join: Callable[..., None] | None = None,
        *,
        is_next: bool = False,
        is_bounded: bool = False,
    ) -> NativeFuture[T]:
        retries = self.native.options.retries
        source = files.models.added_to(files.source) if files.models else files.source
        folder = with_values(source, values)
        secrets = tuple(self.native.setup.secrets.values())
        series = AttemptSeries(
            self._job, record, retries, call, payload, folder, kind, label, is_next, values, secrets
        )
        series.wish = self.native.wish
        series.project = None if self.frozen else self.native.project.source
        series.frozen = self.frozen
        series.details = self._details(future, files)
        series.join = join
        if join is None and self._joiner is not None:
            self._joiner.flush()
        series.order(future, is_bounded=is_bounded)
        return future

    def _details(self, future: NativeFuture[Any], files: UnitFiles) -> CallDetails | None:
        """Take the details of a call's files, and note them if a later run may seek its unit at a miner."""
        details = files.details
        files.details = b""
        if not details or files.source is None or not files.source.folder.entries:
            return None
        if future.resumed is not None and files.places is not None and files.inputs is not None:
            details = with_backups(details, files.source, files.inputs.folder)
        if isinstance(self._job, LocalJob) or future.resumed is None:
            return CallDetails(details)
        return CallDetails(details, future.resumed.note_details(details, self.native.limits.seconds))
