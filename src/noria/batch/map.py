"""A map: one call of a script's function for each line of input."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

from noria.batch.edits import log_beside
from noria.batch.folder import UnitFolder
from noria.batch.halt import Halt, When
from noria.batch.inputs.errors import InputError, MalformedLine
from noria.batch.inputs.json_values import Arguments
from noria.batch.inputs.parameters import read_parameters
from noria.batch.inputs.reading import InputFormat, Inputs, open_inputs
from noria.batch.reporting import QUIET, REFRESH_SECONDS, BatchProgress, BatchReporter
from noria.batch.results import Entry, FileResults, OnRecord, StreamResults, held_results
from noria.batch.script import (
    CallResult,
    ScriptLine,
    line_archive,
    python_runtime,
    result_record,
    review_stored,
    reviewed,
    unit_of,
)
from noria.batch.unit_io import STDIO
from noria.batch.units import UnitLimits, show_pool
from noria.client.random_streams import FORMER_SEED, RandomStreams, Repeats
from noria.functions.capture.scripts import ScriptFunction, read_script
from noria.market.requester.errors import CallCancelled, NoAgreement, NoMachine, UnitRefused
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.system.limits import total_cores
from noria.primitives.text import one_line
from noria.primitives.voice import Once
from noria.work.errors import ArchiveTooLarge
from noria.work.folders import compiled_folder
from noria.work.guest.kinds import UnencodableValue
from noria.work.runtimes.catalogue import pinned
from noria.work.units.ids import ProgramId, UnitId, blob_id, unit_id
from noria.work.workers import MachineFailure, WorkerPool

if TYPE_CHECKING:
    from noria.batch.job.groups import LineGroups
    from noria.batch.job.map import PaidLines
    from noria.client.futures import CallFuture
    from noria.client.logs.publisher import LogPublisher
    from noria.client.network_futures import NetworkFuture

IN_FLIGHT_BYTES: Final = 256 << 20
"""Limit on the total input size of queued and running calls."""
IN_FLIGHT_PER_WORKER: Final = 8
NOT_RUN: Final = (MachineFailure, NoAgreement, NoMachine, UnitRefused, CallCancelled)
"""The exceptions which mean that a call could not run, and so has no result."""


@dataclass(slots=True)
class MapCounts:
    """Progress counters of a map."""

    lines: int = 0
    earlier: int = 0
    finished: int = 0
    failed: int = 0
    not_run: int = 0
    fuel: int = 0
    began: float = field(default_factory=time.monotonic)

    def __str__(self) -> str:
        lines = "line" if self.finished == 1 else "lines"
        parts = [f"{self.finished:,} {lines} done", f"{self.failed:,} failed"]
        if self.earlier:
            parts.append(f"{self.earlier:,} done before")
        if self.not_run:
            parts.append(f"{self.not_run:,} not run")
        return ", ".join([*parts, f"{self.fuel:,} fuel", f"{time.monotonic() - self.began:.1f} s"])


@dataclass(frozen=True, slots=True)
class ScriptMap:
    """A script's function, its inputs, and the place for its results.

    Attributes
    ----------
    lines
        The input file, ``-`` for standard input, or None for one call without arguments.
    results
        A results file, from which the same map resumes, or a function that receives each record.
    halt
        Whether and how the first failure ends the map. One that an earlier run has recorded does not.
    """

    script: Path
    lines: str | None
    results: Path | OnRecord
    function: str = "main"
    input_format: InputFormat = field(default_factory=InputFormat)
    halt: When | None = None

    @property
    def output(self) -> Path | None:
        """The results file, if there is one."""
        return self.results if isinstance(self.results, Path) else None

    @property
    def may_read_ahead(self) -> bool:
        """Whether reading the rest of the input is sure to end, which a pipe is not."""
        return self.lines is None or (self.lines != STDIO and Path(self.lines).is_file())


def run_map(
    request: ScriptMap,
    folder: UnitFolder,
    limits: UnitLimits,
    workers: int = 0,
    reporter: BatchReporter = QUIET,
    logs: LogPublisher | None = None,
) -> MapCounts:
    """Run a map on this machine. By default it has one worker for each core.

    Raises
    ------
    OperationError
        If a line failed, or could not be run on this machine.

    Examples
    --------
    ::

        request = ScriptMap(Path("simulate.py"), "inputs.csv", Path("results.jsonl"))
        run_map(request, UnitFolder(script=request.script), UnitLimits(fuel=10**12, seconds=60))
    """
    called = folder.function(read_script(request.script), request.function)
    runtime = python_runtime(called.runtime)
    count = workers or total_cores()

    def start(pool: WorkerPool, line: ScriptLine, archive: bytes) -> Future[CallResult]:
        sent = folder.observed(archive)
        future = unit_of(runtime, sent, limits.fuel, folder, called.versions, is_line=True)
        if logs is not None:
            future.watch(logs.open(line.label(called.name)))
        future.queue_in(pool)
        return future

    @contextmanager
    def local_runner() -> Iterator[MapRunner]:
        with WorkerPool(count, cache=compiled_folder(), wall_seconds=limits.seconds) as pool:
            yield MapRunner(
                folder,
                runtime.id,
                limits.fuel,
                RandomStreams(limits.seed),
                partial(start, pool),
                partial(show_pool, pool),
                IN_FLIGHT_PER_WORKER * count,
            )

    return map_lines(request, called, local_runner(), reporter, jobs=count)


@dataclass(frozen=True, slots=True)
class MapRunner:
    """The place where a map's calls run: this machine's sandbox, or the miners of a `job`.

    Attributes
    ----------
    fuel
        Highest fuel limit of a call.
    start
        Queues a unit with a line's input.
    show
        Updates a progress display with the number of finished lines and a note.
    in_flight_max
        Most units queued or running at once.
    groups
        What lets short lines share units, if they may.
    """

    folder: UnitFolder
    runtime: ProgramId
    fuel: int
    streams: RandomStreams
    start: Callable[[ScriptLine, bytes], Future[CallResult]]
    show: Callable[[BatchProgress, int, str], None]
    in_flight_max: int
    job: PaidLines | None = None
    groups: LineGroups | None = None

    def unit_id(self, archive: bytes, fuel: int | None = None, runtime: ProgramId | None = None) -> UnitId:
        """Return the call's id in the results file, or its id with this `fuel` and `runtime`.

        It uses the highest fuel limit and ignores a second attempt with scratch space, so it is the same
        under `noria run` and `noria job run`.
        """
        return unit_id(self.folder.program(runtime or self.runtime), blob_id(archive), fuel or self.fuel)


def map_lines(
    request: ScriptMap,
    called: ScriptFunction,
    opened: AbstractContextManager[MapRunner],
    reporter: BatchReporter,
    supervise: Callable[[LineMap, Inputs], None] | None = None,
    *,
    jobs: int | None = None,
) -> MapCounts:
    """Call a function once per input on any runner, and write one record per call.

    Parameters
    ----------
    called
        The captured function of the `request`.
    opened
        Context manager for the runner, entered only after the input and output files are open.
    supervise
        Runs the map and may take results back, so a callback gets them only at the end.
    jobs
        The most calls that the runner runs at once, if it has such a limit.

    Raises
    ------
    OperationError
        If a line failed or could not run.
    """
    lines = request.lines
    output = request.output
    parameters = read_parameters(request.script, request.function)
    counts = MapCounts()
    halt = Halt(request.halt, jobs)
    if output is not None and lines not in (None, STDIO) and output.exists() and output.samefile(lines):
        raise BadArgument(f"--map and --output are both {output}: choose another file for the results")
    log = None if output is None else log_beside(output)
    with (
        open_inputs(lines, parameters, request.input_format, reporter) as inputs,
        _open_results(request.results, is_held=supervise is not None) as results,
    ):
        is_streaming = isinstance(results, StreamResults)
        try:
            with (
                ExitStack() as after_runner,
                opened as runner,
                reporter.progress(request.script.name, inputs.total, is_streaming=is_streaming) as progress,
            ):
                if log is not None:
                    runner.folder.log_edits(log)
                line_map = LineMap(called, runner, results, counts, progress, reporter, halt)
                after_runner.callback(runner.folder.close)
                if isinstance(results, FileResults):
                    if runner.job is not None:
                        results.discard_earlier(runner.job.banned_miners(results.written_at))
                        # A result can become void until the job has closed.
                        after_runner.callback(line_map.drop_void)
                        after_runner.callback(line_map.drop_suspects, results, runner.job)
                    review_stored(results, runner.folder)
                run = supervise or LineMap.run
                run(line_map, inputs)
        except KeyboardInterrupt:
            again = "; run the same command again to resume" if output is not None else ""
            reporter.note(f"interrupted: {counts}{again}")
            raise
        is_rest_unknown = bool(halt.cause) and not (request.may_read_ahead and line_map.count_rest(inputs))
        if not is_rest_unknown:
            results.finish()
    reporter.note(str(counts))
    if halt.has_cut_short or is_rest_unknown:
        unread = ["any further lines were not read"] if is_rest_unknown else []
        resuming = [] if output is None else ["the same command resumes after the failed lines"]
        failed = counts.failed + counts.not_run
        raise halt.error(counts.finished - counts.failed, failed, *unread, *resuming)
    if counts.not_run:
        raise OperationError(f"{counts.not_run} lines could not be run: run the same command again")
    if counts.failed:
        raise OperationError(f"{counts.failed} of {counts.lines} lines failed: see the errors in the results")
    return counts


class LineMap:
    """One run of a map: it starts each line's call on a runner, and writes the records as calls finish."""

    def __init__(
        self,
        called: ScriptFunction,
        runner: MapRunner,
        results: FileResults | StreamResults,
        counts: MapCounts,
        progress: BatchProgress,
        reporter: BatchReporter,
        halt: Halt,
    ) -> None:
        self._halt = halt
        self.called = called
        self.runner = runner
        self.results = results
        self.counts = counts
        self.progress = progress
        self._reporter = reporter
        self.in_flight: dict[Future[CallResult], tuple[list[ScriptLine], int]] = {}
        """The lines of each unit, and the size of its input."""
        self.bytes_in_flight = 0
        self._seed = runner.streams.drawn if called.keys else None
        """The seed that the records name, because the user has given none."""
        if self._seed is not None and isinstance(results, FileResults) and results.has_units:
            self._seed = FORMER_SEED if results.seed is None else results.seed
        self._streams = runner.streams if self._seed is None else RandomStreams(self._seed)
        self._former_units = Repeats()
        self._warnings = Once()
        self._recorded: set[int] = set()
        """The lines that run only for their files."""

    def run(self, inputs: Inputs) -> None:
        """Start calls up to the in-flight limits, and write results as calls finish."""
        try:
            try:
                for line, arguments in inputs.calls:
                    self.counts.lines += 1
                    self.start(line, arguments)
                    if self._halt.when:
                        self.write_finished()
                    while not self._fill(is_last=False):
                        self.collect()
                    if self._halt.cause:
                        break
            except InputError:
                # The calls before the unreadable part of the input are still valid.
                self.collect_all()
                raise
            self.collect_all()
        except KeyboardInterrupt:
            self.write_finished()
            raise

    def _fill(self, *, is_last: bool) -> bool:
        """Start the lines that wait for a group, as far as the limits allow. Return whether room is left."""
        groups = self.runner.groups
        most = min(self.runner.in_flight_max, self._halt.window)
        window = most if groups is None else groups.window(most)
        while len(self.in_flight) < window and self.bytes_in_flight <= IN_FLIGHT_BYTES:
            if groups is None or not (lines := groups.take(is_last=is_last)):
                return True
            first = lines[0]
            if len(lines) == 1:
                call = self.called.call(*first.arguments)
                self._send(first, line_archive(self.called, call, self._streams, first.number))
            elif future := groups.start(lines):
                self.in_flight[future] = lines, 0
        return False

    def _send(self, line: ScriptLine, archive: bytes) -> None:
        self.in_flight[self.runner.start(line, archive)] = [line], len(archive)
        self.bytes_in_flight += len(archive)

    def count_rest(self, inputs: Inputs) -> bool:
        """Count the lines that a halt has left unread. Return False if the input has an unreadable part."""
        try:
            for line, _ in inputs.calls:
                unit = self.results.unit_of(line) if isinstance(self.results, FileResults) else None
                if unit is None:
                    self._halt.unbegun += 1
                else:
                    self._count_earlier(self.results.lookup(line, unit))
        except InputError:
            return False
        return True

    def _count_earlier(self, ending: str | None) -> None:
        self.counts.finished += 1
        self.counts.earlier += 1
        if ending == "error":
            self.counts.failed += 1

    def start(self, line: int, arguments: Arguments | MalformedLine) -> None:
        """Start a line's call, unless an earlier run recorded its result."""
        try:
            if isinstance(arguments, MalformedLine):
                raise arguments
            call = self.called.call(*arguments)
            archive = line_archive(self.called, call, self._streams, line)
        except (MalformedLine, UnencodableValue, ArchiveTooLarge) as error:
            if self.results.lookup(line, ""):
                self.counts.earlier += 1
            else:
                failure = {"type": type(error).__name__, "message": one_line(str(error))}
                self.results.add({"line": line, "error": failure})
                self._halt.on_failure(f"line {line}", self.in_flight)
            self.counts.finished += 1
            self.counts.failed += 1
            return
        unit = self.runner.unit_id(archive).hex()
        earlier = self.results.lookup(line, unit, self._former(line, arguments, unit))
        # A run may be killed after an edit, and before any record names its seed.
        key = f"{line} {unit if self._seed in (None, FORMER_SEED) else self.runner.unit_id(call).hex()}"
        if earlier is not None and self._lacks_files(line, key):
            self._warn("lines run again if their files are missing in --output-dir or --writes")
            self._recorded.add(line)
        elif earlier is not None:
            self._count_earlier(earlier)
            return
        self.runner.folder.begin_line(key)
        due = ScriptLine(
            line, arguments, unit, self._streams.key(call, line), len(call) - len(self.called.part)
        )
        if self.runner.groups is None:
            self._send(due, archive)
        else:
            self.runner.groups.waiting.append(due)

    def _lacks_files(self, line: int, key: str) -> bool:
        assert isinstance(self.results, FileResults)
        return self.runner.folder.lacks(self.results.files_of(line), key)

    def _former(self, line: int, arguments: Arguments, unit: str) -> str | None:
        """Return the id of a line's record if an earlier release wrote it for this call."""
        found = self.results.unit_of(line) if isinstance(self.results, FileResults) else None
        if found is None or found == unit:
            return None
        from noria.client.resume.old_keys import former_unit_ids

        runner = self.runner
        called = self.called.former or self.called
        call = called.call(*arguments)
        runtime = pinned(called.runtime).program_id if self.called.former else None
        identify = partial(runner.unit_id, runtime=runtime)
        source = line_archive(called, call, self._streams, line, as_source=True)
        is_seeded = self._streams.is_seeded and bool(called.keys)
        keyed, unkeyed = former_unit_ids(identify, call, source, runner.fuel, is_seeded=is_seeded)
        unsent = identify(line_archive(called, call, self._streams, line)).hex()
        if self.called.former and found in (unsent, keyed, *unkeyed):
            self._warn(
                "earlier lines of this file ran without the packages that the script imports inside `try`: "
                "delete the file if their fallback gives other results"
            )
        if found in (unsent, keyed):
            return found
        if found not in unkeyed:
            return None
        if self.called.keys and not runner.streams.is_secret and self._former_units.number(call):
            self._warn(
                "an earlier release gave equal lines of this file the same random numbers: delete the file "
                "to draw independent ones"
            )
        return found

    def _warn(self, message: str) -> None:
        if self._warnings.claim(message):
            self._reporter.warn(message)

    def collect_all(self) -> None:
        """Wait for all calls to finish, and write their results."""
        while not self._fill(is_last=True) or self.in_flight:
            self.collect()

    def collect(self) -> None:
        """Wait up to one refresh interval for calls to finish, and write their results."""
        wait(self.in_flight, REFRESH_SECONDS, FIRST_COMPLETED)
        self.write_finished()
        self.drop_void()
        if self._reporter.shows_progress:
            total = f"{self.counts.finished:,} lines, {self.counts.failed:,} failed"
            self.runner.show(self.progress, self.counts.finished, total)

    def drop_void(self) -> None:
        """Remove void records from the results file, so that the next run repeats their lines."""
        job = self.runner.job
        if isinstance(self.results, FileResults) and job is not None and (units := job.take_void()):
            self._note_dropped(self.results.discard(units=units))

    def drop_suspects(self, results: FileResults, job: PaidLines) -> None:
        """Remove what earlier runs have got from the miners that this job has caught."""
        self._note_dropped(results.discard_earlier(job.banned_miners()))

    def _note_dropped(self, dropped: dict[int, Entry]) -> None:
        for line, entry in dropped.items():
            self.counts.earlier -= entry.is_earlier
            self.counts.finished -= 1
            self.counts.not_run += 1
            if entry.failed:
                self.counts.failed -= 1
            advice = ": delete the files that it wrote" if entry.has_files else ""
            self._reporter.note(f"the void result of line {line} is removed from the output{advice}")

    def write_finished(self) -> None:
        """Write the results of finished calls."""
        for future in [future for future in self.in_flight if future.done()]:
            # Remove the call first, so that an interrupt cannot cause its result to be written twice.
            lines, size = self.in_flight.pop(future)
            self.bytes_in_flight -= size
            if self._halt.has_ended(future):
                continue
            groups = self.runner.groups
            try:
                answer = future.result()
            except NOT_RUN as error:
                if groups is not None and isinstance(error, CallCancelled):
                    lines = [groups.cancel(future, lines, error.position)]
                # Record nothing, so that the next run retries the line.
                for line in lines:
                    self.counts.not_run += 1
                    self._reporter.note(f"line {line.number} was not run: {one_line(str(error.args[-1]))}")
                    if not isinstance(error, CallCancelled):
                        self._halt.on_failure(f"line {line.number}", self.in_flight)
                continue
            if groups is not None and len(lines) > 1:
                for line, (answer, shares) in zip(lines, groups.results(future, lines), strict=False):
                    self._write(line.number, self.record_of(answer, future, line.unit, line.number) | shares)
                continue
            if groups is not None:
                groups.measure(future)
            self._write(lines[0].number, self.record_of(answer, future, lines[0].unit, lines[0].number))

    def _write(self, line: int, report: dict[str, Any]) -> None:
        if line not in self._recorded:
            self.results.add({"line": line, **report})
        elif "error" in report:
            self._reporter.note(one_line(f"line {line}: {report['error']['message']}"))
        self._recorded.discard(line)
        self.counts.finished += 1
        if "error" in report:
            self.counts.failed += 1
            self._halt.on_failure(f"line {line}", self.in_flight)
        self.counts.fuel += report["fuel"]

    def record_of(
        self, answer: CallResult, future: Future[CallResult], unit: str, line: int | None = None
    ) -> dict[str, Any]:
        """Save a call's files and return its record. The files come first, so that a kill loses none."""
        ended = cast("CallFuture[CallResult] | NetworkFuture[CallResult]", future)
        files = ended.unit_files
        answer = reviewed(answer, files, self.runner.folder, line)
        report = result_record(answer, ended.fuel, unit, ended.files)
        if self.runner.job is not None:
            report |= self.runner.job.payment(future, unit)
        if self._seed is not None:
            report = {"seed": self._seed, **report}
        try:
            self.runner.folder.save(files, bytes.fromhex(unit))
        except FileExistsError as error:
            del report["files"]
            failure = {"type": "FileExistsError", "message": str(error), "result": report.pop("result", None)}
            return {"error": failure, **report}
        return report


def _open_results(
    results: Path | OnRecord, *, is_held: bool
) -> AbstractContextManager[FileResults | StreamResults]:
    if isinstance(results, Path):
        return FileResults(results)
    return held_results(results) if is_held else nullcontext(StreamResults(results))
