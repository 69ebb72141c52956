"""A map: one call of a script's function for each line of input."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from noria.cli.errors import EXIT_FAILURE, BadArgument, CommandError, one_line
from noria.cli.inputs.json_values import Arguments
from noria.cli.inputs.parameters import Parameters, read_parameters
from noria.cli.inputs.problems import InputProblem, MalformedLine
from noria.cli.inputs.reading import AS_IT_IS, Inputs, Reading, open_inputs
from noria.cli.map_results import FileResults, Results, StreamResults
from noria.cli.run_script import Answer, python_runtime, read_function, report_of, unit_of
from noria.cli.units import REFRESH_SECONDS, STDIO, Display, Limits

if TYPE_CHECKING:
    from noria.work.ids import UnitId
    from noria.work.scripts import ScriptFunction
    from noria.work.workers import ProgramSource, WorkerPool

IN_FLIGHT_BYTES: Final = 256 << 20
"""Most bytes of input of the calls that wait or run."""
IN_FLIGHT_PER_WORKER: Final = 8


@dataclass(slots=True)
class MapCounts:
    """How a map is getting on."""

    lines: int = 0
    earlier: int = 0
    finished: int = 0
    failed: int = 0
    not_run: int = 0
    fuel: int = 0
    began: float = field(default_factory=time.monotonic)

    def __str__(self) -> str:
        parts = [f"{self.finished:,} lines done", f"{self.failed:,} failed"]
        if self.earlier:
            parts.append(f"{self.earlier:,} done before")
        if self.not_run:
            parts.append(f"{self.not_run:,} not run")
        return ", ".join([*parts, f"{self.fuel:,} fuel", f"{time.monotonic() - self.began:.1f} s"])


def run_map(
    path: Path,
    function: str,
    lines: str,
    output: Path | None,
    limits: Limits,
    workers: int,
    reading: Reading = AS_IT_IS,
) -> None:
    """Call a function once for each line, and write a line of JSON for each.

    Raises
    ------
    CommandError
        If a line failed, or could not be run on this machine.
    """
    from noria.work.folders import compiled_folder
    from noria.work.workers import WorkerPool

    called = read_function(path, function)
    runtime = python_runtime()
    count = workers or len(os.sched_getaffinity(0))

    @contextmanager
    def here() -> Iterator[LocalRunner]:
        with WorkerPool(count, cache=compiled_folder(), wall_seconds=limits.seconds) as pool:
            yield LocalRunner(pool, runtime, limits, IN_FLIGHT_PER_WORKER * count)

    map_lines(path.name, called, here(), lines, output, read_parameters(path, function), reading)


class Runner(Protocol):
    """Whoever runs the calls of a map: this machine, or miners."""

    @property
    def failures(self) -> tuple[type[Exception], ...]:
        """What a call raises that could not be run, which says nothing about its result."""
        ...

    @property
    def room(self) -> int:
        """Most calls that wait or run at any time."""
        ...

    def name(self, archive: bytes) -> UnitId:
        """Return the name by which the result of a call is known again."""
        ...

    def start(self, archive: bytes) -> Future[Answer]:
        """Begin a call."""
        ...

    def report(self, answer: Answer, future: Future[Answer]) -> dict[str, Any]:
        """Say all about a call that has ended, in plain values; ``fuel`` among them."""
        ...

    def show(self, display: Display, done: int, note: str) -> None:
        """Show how far things are."""
        ...


class LocalRunner:
    """Runs calls on this machine.

    Parameters
    ----------
    pool, runtime, limits
        Who runs what, and how much each call may use.
    room
        Most calls that wait or run at any time.
    """

    def __init__(self, pool: WorkerPool, runtime: ProgramSource, limits: Limits, room: int) -> None:
        from noria.work.workers import MachineFailure

        self._pool, self._runtime, self._limits = pool, runtime, limits
        self.room = room
        self.failures = (MachineFailure,)

    def name(self, archive: bytes) -> UnitId:
        """Return the name of the unit."""
        from noria.work.ids import blob_id, unit_id

        return unit_id(self._runtime.id, blob_id(archive), self._limits.fuel)

    def start(self, archive: bytes) -> Future[Answer]:
        """Queue the unit."""
        return self._pool.put(unit_of(self._runtime, archive, self._limits.fuel))

    def report(self, answer: Answer, future: Future[Answer]) -> dict[str, Any]:
        """Say what is the same on every machine."""
        from noria.work.workers import UnitFuture

        assert isinstance(future, UnitFuture)
        return report_of(answer, future)

    def show(self, display: Display, done: int, note: str) -> None:
        """Show the units, or the compilation."""
        display.show(self._pool, done, note)


def map_lines(
    title: str,
    called: ScriptFunction,
    opened: AbstractContextManager[Runner],
    lines: str | None,
    output: Path | None,
    parameters: Parameters | None = None,
    reading: Reading = AS_IT_IS,
) -> MapCounts:
    """Call a function once for each line, wherever it runs, and write a line of JSON for each.

    Parameters
    ----------
    title
        Of the display.
    called
        The function.
    opened
        Opens whoever runs the calls, after files were found to be usable.
    lines, output
        Where the calls come from, one without arguments if left out; and where their results go, standard
        output if left out.
    parameters
        What the function takes, if that is known: a table's columns are compared with them.
    reading
        What the user says about the form of the inputs.

    Returns
    -------
    MapCounts
        Of lines and fuel.

    Raises
    ------
    CommandError
        If a line failed, or could not be run.
    """
    counts = MapCounts()
    if output is not None and lines not in (None, STDIO) and output.exists() and output.samefile(lines):
        raise BadArgument(f"--map and --output are both {output}: name another file for the results")
    with open_inputs(lines, parameters, reading) as inputs, _results(output) as results:
        try:
            with (
                opened as runner,
                # Results that go to the terminal show by themselves how far things are.
                Display(
                    title, inputs.total, is_wanted=output is not None or not sys.stdout.isatty()
                ) as display,
            ):
                _Map(called, runner, results, counts, display).run(inputs)
        except KeyboardInterrupt:
            again = "; run the same command again to go on" if isinstance(results, FileResults) else ""
            print(f"interrupted: {counts}{again}", file=sys.stderr)
            raise
        results.finish()
    print(counts, file=sys.stderr)
    if counts.not_run:
        raise CommandError(f"{counts.not_run} lines could not be run: run the same command again")
    if counts.failed:
        raise LinesFailed(f"{counts.failed} of {counts.lines} lines failed: see their error in the results")
    return counts


class LinesFailed(CommandError):
    """Some calls have no result; the results tell why."""

    exit_code = EXIT_FAILURE


class _Map:
    """One run over the lines."""

    def __init__(
        self,
        called: ScriptFunction,
        runner: Runner,
        results: Results,
        counts: MapCounts,
        display: Display,
    ) -> None:
        self.called, self.runner = called, runner
        self.results, self.counts, self.display = results, counts, display
        self.in_flight: dict[Future[Answer], tuple[int, int]] = {}
        self.bytes_in_flight = 0

    def run(self, inputs: Inputs) -> None:
        """Start calls as there is room for them, and write their results as they end."""
        try:
            try:
                for line, arguments in inputs.calls:
                    self.counts.lines += 1
                    self.start(line, arguments)
                    while len(self.in_flight) >= self.runner.room or self.bytes_in_flight > IN_FLIGHT_BYTES:
                        self.collect()
            except InputProblem:
                # The calls before the place where the input cannot be read are right.
                self.collect_all()
                raise
            self.collect_all()
        except KeyboardInterrupt:
            self.write_ended()
            raise

    def start(self, line: int, arguments: Arguments | MalformedLine) -> None:
        """Begin the call of a line, unless its result is there already."""
        from noria.work.archive import ArchiveTooLarge
        from noria.work.guest.kinds import UnencodableValue

        try:
            if isinstance(arguments, MalformedLine):
                raise arguments
            archive = self.called.call(*arguments)
        except (MalformedLine, UnencodableValue, ArchiveTooLarge) as error:
            if self.results.found(line, ""):
                self.counts.earlier += 1
            else:
                failure = {"type": type(error).__name__, "message": one_line(str(error))}
                self.results.add({"line": line, "error": failure})
            self.counts.finished += 1
            self.counts.failed += 1
            return
        earlier = self.results.found(line, self.runner.name(archive).hex())
        if earlier is not None:
            self.counts.finished += 1
            self.counts.earlier += 1
            self.counts.failed += earlier == "error"
            return
        future = self.runner.start(archive)
        self.in_flight[future] = line, len(archive)
        self.bytes_in_flight += len(archive)

    def collect_all(self) -> None:
        """Wait for all calls to end, and write their results."""
        while self.in_flight:
            self.collect()

    def collect(self) -> None:
        """Wait a little for calls to end, and write their results."""
        wait(self.in_flight, REFRESH_SECONDS, FIRST_COMPLETED)
        self.write_ended()
        total = f"{self.counts.finished:,} lines, {self.counts.failed:,} failed"
        self.runner.show(self.display, self.counts.finished, total)

    def write_ended(self) -> None:
        """Write the results of the calls that have ended."""
        for future in [future for future in self.in_flight if future.done()]:
            # Out of the list first: an interruption in between must not write a result twice.
            line, size = self.in_flight.pop(future)
            self.bytes_in_flight -= size
            try:
                answer = future.result()
            except self.runner.failures as error:
                # No result: another run may have more luck.
                self.counts.not_run += 1
                print(f"line {line} was not run: {one_line(str(error.args[-1]))}", file=sys.stderr)
                continue
            report = self.runner.report(answer, future)
            self.results.add({"line": line, **report})
            self.counts.finished += 1
            self.counts.failed += answer.failure is not None
            self.counts.fuel += report["fuel"]


def _results(output: Path | None) -> AbstractContextManager[FileResults | StreamResults]:
    return nullcontext(StreamResults()) if output is None else FileResults(output)
