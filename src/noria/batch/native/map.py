"""Submits a command's lines, and delivers their endings in the order of the lines."""

from __future__ import annotations

import os
import shlex
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, Future
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from tempfile import SpooledTemporaryFile, gettempdir
from typing import Final

import msgspec

from noria.batch.halt import Halt
from noria.batch.job.batch_job import stage_of
from noria.batch.native.command import NativeCommand
from noria.batch.native.lines import Line
from noria.batch.native.record import Ending
from noria.batch.native.store import LineStore
from noria.batch.reporting import QUIET, REFRESH_SECONDS, BatchReporter
from noria.batch.units import UnitNotOk
from noria.client.errors import LINE_LENGTH, LOG_LINES, UnitFailed
from noria.client.files.errors import FileNotSent
from noria.market.requester.errors import CallCancelled, NoAgreement
from noria.native.connections.refusals import NOTE_START
from noria.native.executor import NativeExecutor
from noria.native.files.failed_files import ALL_KEPT_START, FOLDER_START, KEPT_START, TAIL_START
from noria.native.future import NativeFuture
from noria.native.retries.outcome import RAN_ON
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line
from noria.work.errors import MalformedResult
from noria.work.units.receipts import Status

IN_FLIGHT_MAX: Final = 4096
"""Most calls queued or running at once."""
HELD_BYTES_MAX: Final = 64 << 20
"""Beyond this size, the endings that wait for an earlier line move from memory to a temporary file."""
_PAID: Final = (UnitFailed, NoAgreement, FileExistsError, FileNotSent, CallCancelled)
"""The errors of a call that has run. Any other stops the run."""


class CommandMap(AbstractContextManager["CommandMap"]):
    """One run over the lines. A line is due unless the `store` has its ending.

    `on_ending` receives the endings in the order of the lines, also those of earlier runs.

    Attributes
    ----------
    due
        The lines that are not yet ordered.
    holds_back
        Whether `on_ending` receives nothing until all lines have ended.
    is_planned, has_ordered, has_left
        Whether `plan` has found the due lines, and whether `run` has submitted calls, and left any to miners.
    """

    def __init__(
        self,
        command: NativeCommand,
        store: LineStore | None,
        on_ending: Callable[[Line, Ending], None],
        reporter: BatchReporter = QUIET,
        halt: Halt | None = None,
    ) -> None:
        self.holds_back = self.is_planned = self.has_ordered = self.has_left = False
        self.due: deque[Line] = deque()
        self._halt = halt or Halt()
        self._template = command.template
        self._store = store
        self._on_ending = on_ending
        self._reporter = reporter
        self._in_flight: dict[Line, Future[bytes]] = {}
        self._undelivered = deque(command.lines)
        self._open = set(command.lines)
        self._total = len(command.lines)
        self._ended: SimpleQueue[tuple[Line, Ending | Exception]] = SimpleQueue()
        self._spool = SpooledTemporaryFile(HELD_BYTES_MAX)  # noqa: SIM115
        self._held: dict[Line, tuple[int, int]] = {}
        """The start and size in the spool of each ending that is not delivered yet."""
        self._earlier = self._done = self._failed = self._cancelled = 0
        self._failure: Ending | None = None
        self._fatal_error: Exception | None = None

    def __exit__(self, *_: object) -> None:
        self._spool.close()

    def plan(self, *, needs_all: bool = False) -> bool:
        """Take the stored endings, and return True. With `needs_all`, return False if a line lacks one."""
        failures = {}
        self.due.clear()
        for line in self._undelivered:
            if (ending := self._store.ending(line) if self._store else None) is None:
                if needs_all:
                    return False
                self.due.append(line)
                continue
            self._hold(line, ending)
            if ending.error is not None:
                failures[line] = ending
        self._open = set(self.due)
        self._earlier = self._total - len(self.due) - len(failures)
        for line, failure in failures.items():
            self._report_failure(line, failure)
        self.is_planned = True
        return True

    @property
    def unfinished(self) -> int:
        """The number of lines without an ending."""
        return len(self._open)

    @property
    def is_complete(self) -> bool:
        """Whether `on_ending` has received all endings."""
        return not self._undelivered

    @property
    def has_fatal_error(self) -> bool:
        """Whether an error that is not a line's result has stopped the run."""
        return self._fatal_error is not None

    def run(
        self, executor: NativeExecutor, *, window: int = IN_FLIGHT_MAX, can_leave: Callable[[], bool] = bool
    ) -> None:
        """Run the due lines, `window` at once, until all have ended, or all are ordered and it `can_leave`.

        After an error that is not a line's result, only wait for the ordered ones.
        """
        window = min(window, self._halt.window)
        self._deliver_ready()
        refresh_at = 0.0
        with self._reporter.progress(one_line(self._template[0]), self._total) as progress:
            while self._in_flight or self._may_order:
                while self._may_order and len(self._in_flight) < window and self._ended.empty():
                    self._submit(executor, self.due.popleft())
                with suppress(Empty):
                    ended = self._ended.get(timeout=REFRESH_SECONDS)
                    with progress.paused():
                        self._count(*ended)
                        self._count_ended()
                        self._deliver_ready()
                # A job's snapshot costs more than a short line.
                if time.monotonic() < refresh_at:
                    continue
                refresh_at = time.monotonic() + REFRESH_SECONDS / 2
                if self._in_flight and not self._may_order and can_leave():
                    self.has_left = True
                    return
                finished = self._total - len(self._open)
                stage = stage_of(executor.job) if hasattr(executor, "job") else executor.stats().note
                progress.update(finished, f"{finished:,} of {self._total:,}", stage or "this machine")
        if self._halt.cause:
            self._halt.unbegun += len(self.due)

    def _submit(self, executor: NativeExecutor, line: Line) -> None:
        command = line.command(self._template)
        label = f"line {line.number}: {shlex.join(command)}"[:200]
        record = self._store.record(line) if self._store else None
        self.has_ordered = True
        self._in_flight[line] = future = executor.submit_command(command, label=label, record=record)
        future.add_done_callback(partial(self._end, line))

    @property
    def _may_order(self) -> bool:
        return bool(self.due) and not (self._fatal_error or self._halt.cause)

    def _hold(self, line: Line, ending: Ending) -> None:
        with writing(Path(gettempdir())):
            start = self._spool.seek(0, os.SEEK_END)
            self._held[line] = start, self._spool.write(msgspec.msgpack.encode(ending))

    def _deliver_ready(self, *, skips_open: bool = False) -> None:
        """Deliver the endings up to the first line that has not ended."""
        if self.holds_back and self._open:
            return
        while self._undelivered and (skips_open or self._undelivered[0] not in self._open):
            if (line := self._undelivered.popleft()) not in self._open:
                start, size = self._held.pop(line)
                self._spool.seek(start)
                self._on_ending(line, msgspec.msgpack.decode(self._spool.read(size), type=Ending))
        if not self._held:
            self._spool.truncate(0)

    def finish(self) -> None:
        """Take the calls that ended during the shutdown, and deliver what no later run could deliver."""
        self._count_ended()
        self._deliver_ready(skips_open=self._store is None)

    def check(self) -> None:
        """Raise the error that has stopped the run, or `OperationError` if a line has failed."""
        if isinstance(self._fatal_error, MalformedResult):
            raise OperationError(str(self._fatal_error))
        if self._fatal_error is not None:
            raise self._fatal_error
        if self._halt.has_cut_short:
            resuming = ["the same command resumes, and tries the failed lines again"] if self._store else []
            raise self._halt.error(self._done + self._earlier, self._failed, *resuming)
        if self._failure is not None and not (self.has_left and self._open):
            if self._total == 1 and self._failure.status is not None:
                raise UnitNotOk(Status(self._failure.status), "the only call failed: see above")
            what = "failed or were cancelled" if self._cancelled else "failed"
            raise OperationError(
                f"{self._failed + self._cancelled:,} of {self._total:,} lines {what}: see above"
            )

    def __str__(self) -> str:
        parts = [f"{self._done:,} {'line' if self._done == 1 else 'lines'} done", f"{self._failed:,} failed"]
        halt = self._halt
        unfinished = len(self._open) - halt.stopped - halt.unbegun
        others = {
            "cancelled": self._cancelled,
            "done before": self._earlier,
            "open" if self.holds_back else "unfinished": unfinished,
        }
        parts += [f"{count:,} {what}" for what, count in others.items() if count]
        return ", ".join([*parts, *halt.counts()])

    def _end(self, line: Line, future: Future[bytes]) -> None:
        """Hand a call's ending to `run`. The miner gets its acknowledgement only after this callback."""
        assert isinstance(future, NativeFuture)
        try:
            ending = _ending_of(future)
            if ending.error is not None and self._store is not None:
                self._store.note_failure(line, ending)
        except Exception as error:
            future.keep_at_miner()
            self._ended.put((line, error))
        else:
            self._ended.put((line, ending))

    def _count_ended(self) -> None:
        for _ in range(self._ended.qsize()):
            self._count(*self._ended.get())

    def _count(self, line: Line, outcome: Ending | Exception) -> None:
        future = self._in_flight.pop(line, None)
        if future is not None and self._halt.has_ended(future):
            return
        # Leaving ends only the wait for a call.
        if self.has_left and isinstance(outcome, CancelledError):
            return
        if isinstance(outcome, Exception) or (outcome.error is not None and not outcome.is_cancelled):
            self._halt.on_failure(str(line), self._in_flight.values())
        if isinstance(outcome, Exception):
            self._fatal_error = self._fatal_error or outcome
            return
        self._hold(line, outcome)
        self._open.remove(line)
        if outcome.error is None:
            self._done += 1
        else:
            self._report_failure(line, outcome)

    def _report_failure(self, line: Line, ending: Ending) -> None:
        self._cancelled += ending.is_cancelled
        self._failed += not ending.is_cancelled
        self._failure = ending
        self._reporter.note(
            one_line(f"{line} {'did not finish' if ending.is_cancelled else 'failed'}: {ending.error}")
        )
        for row in ending.details:
            self._reporter.note(row)


def _ending_of(future: NativeFuture[bytes]) -> Ending:
    """Return how a call has ended, or raise an error that is not its line's result."""
    cost, log = (str(future.cost), future.log) if future.settled else (None, "")
    kept = None if future.kept is None else str(future.kept)
    try:
        return Ending(cost, log, future.result(), tuple(future.paths), kept=kept)
    except _PAID as error:
        stdout, status = (error.stdout, int(error.status)) if isinstance(error, UnitFailed) else (b"", None)
        failure = one_line(str(error)), kept, status, tuple(_details_of(error))
        return Ending(cost, log, stdout, (), *failure, is_cancelled=isinstance(error, CallCancelled))


def _details_of(error: Exception) -> Iterator[str]:
    """Yield the end of a failed call's log, and those of its notes that suit the command line."""
    for row in error.log.splitlines()[-LOG_LINES:] if isinstance(error, UnitFailed) else ():
        yield one_line(f"| {row[:LINE_LENGTH]}")
    for note in getattr(error, "__notes__", ()):
        if note.startswith((NOTE_START, RAN_ON, FOLDER_START)):
            yield one_line(note.replace("connect=", "--connect"))
        elif note.startswith(TAIL_START):
            yield from note.splitlines()
        elif note.startswith((KEPT_START, ALL_KEPT_START)):
            yield one_line(note.replace("keep_on_failure", "--keep-on-failure", 1))
