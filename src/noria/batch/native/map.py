"""Runs a command's lines, records their endings, and delivers these in the order of the lines."""

from __future__ import annotations

import shlex
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Final

from noria.batch.folder import UnitFolder
from noria.batch.halt import Halt
from noria.batch.job.batch_job import stage_of
from noria.batch.native.lines import Line
from noria.batch.native.record import Ending, RunRecord
from noria.batch.reporting import QUIET, REFRESH_SECONDS, BatchReporter
from noria.batch.units import UnitNotOk
from noria.client.errors import LINE_LENGTH, LOG_LINES, UnitFailed
from noria.market.requester.errors import NoAgreement
from noria.native.client.connections.refusals import NOTE_START
from noria.native.client.executor import NativeExecutor
from noria.native.client.failed_files import KEPT_START, TAIL_START
from noria.native.client.future import NativeFuture
from noria.native.client.retries.outcome import RAN_ON
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line
from noria.work.functions import MalformedResult

IN_FLIGHT_MAX: Final = 4096
"""Most calls queued or running at once."""
_PAID: Final = (UnitFailed, NoAgreement, FileExistsError)
"""The errors of a call that has run. Any other leaves the line's nonce in place."""


class CommandMap:
    """One run over the lines. A line is due unless it has succeeded and its files are in the output folder.

    `on_ending` receives the endings in the order of the lines, also those of earlier runs.

    Attributes
    ----------
    due
        The lines that are not yet ordered, each with the number of its attempt.
    """

    def __init__(
        self,
        template: Sequence[str],
        lines: Sequence[Line],
        record: RunRecord,
        folder: UnitFolder,
        on_ending: Callable[[Line, Ending], None],
        reporter: BatchReporter = QUIET,
        halt: Halt | None = None,
    ) -> None:
        self._halt = halt or Halt()
        self._in_flight: dict[Line, Future[bytes]] = {}
        self._template = template
        self._record = record
        self._folder = folder
        self._on_ending = on_ending
        self._reporter = reporter
        self.due: deque[tuple[Line, int]] = deque()
        for line in lines:
            ending = record.read(line)
            if ending is None or ending.error is not None or folder.lacks(ending.files, line.key):
                self.due.append((line, 0 if ending is None else ending.attempt + 1))
        self._undelivered = deque(lines)
        self._open = {line for line, _ in self.due}
        self._total = len(lines)
        self._earlier = len(lines) - len(self.due)
        self._ended: SimpleQueue[tuple[Line, Exception | None, bool]] = SimpleQueue()
        self._done = 0
        self._failed = 0
        self._failure: Exception | None = None
        self._fatal_error: Exception | None = None

    def run(self, executor: NativeExecutor, *, is_resumable: bool, keeps_attempts: bool = False) -> None:
        """Run the due lines. After an error that is not a line's result, only wait for the ordered ones."""
        window = min(IN_FLIGHT_MAX, self._halt.window)
        with self._reporter.progress(one_line(self._template[0]), self._total) as progress:
            while self._in_flight or self._may_order:
                while self._may_order and len(self._in_flight) < window and self._ended.empty():
                    line, attempt = self.due.popleft()
                    command = line.command(self._template)
                    nonce = self._record.nonce(line, attempt) if is_resumable else None
                    label = f"line {line.number}: {shlex.join(command)}"[:200]
                    attempts = self._record.attempts(line) if keeps_attempts else None
                    self._folder.begin_line(line.key)
                    future = executor.submit_command(command, nonce=nonce, label=label, record=attempts)
                    future.add_done_callback(partial(self._store, line, attempt))
                    self._in_flight[line] = future
                with suppress(Empty):
                    ended = self._ended.get(timeout=REFRESH_SECONDS)
                    with progress.paused():
                        self._count(*ended)
                        self.deliver_ready()
                finished = self._total - len(self._open)
                stage = stage_of(executor.job) if hasattr(executor, "job") else "this machine"
                progress.update(finished, f"{finished:,} of {self._total:,}", stage)
        if self._halt.cause:
            self._halt.unbegun += len(self.due)

    @property
    def _may_order(self) -> bool:
        return bool(self.due) and not (self._fatal_error or self._halt.cause)

    def deliver_ready(self, *, skips_open: bool = False) -> None:
        """Deliver the endings up to the first line that has not ended, also those of earlier runs."""
        while self._undelivered and (skips_open or self._undelivered[0] not in self._open):
            if (line := self._undelivered.popleft()) in self._open:
                continue
            if (ending := self._record.read(line)) is None:
                raise OperationError("the output folder was deleted during the run: repeat the command")
            self._on_ending(line, ending)

    def finish(self, *, is_resumable: bool) -> None:
        """Take the calls that ended during the shutdown, and deliver what no later run could deliver."""
        while not self._ended.empty():
            self._count(*self._ended.get())
        self.deliver_ready(skips_open=not is_resumable)

    def check(self, *, is_resumable: bool = False) -> None:
        """Raise the error that has stopped the run, or `OperationError` if a line has failed."""
        if isinstance(self._fatal_error, MalformedResult):
            raise OperationError(str(self._fatal_error))
        if self._fatal_error is not None:
            raise self._fatal_error
        if self._halt.has_cut_short:
            resuming = ["the same command resumes, and tries the failed lines again"] if is_resumable else []
            raise self._halt.error(self._done + self._earlier, self._failed, *resuming)
        if self._failure is not None:
            if self._total == 1 and isinstance(self._failure, UnitFailed):
                raise UnitNotOk(self._failure.status, "the only call failed: see above")
            raise OperationError(f"{self._failed:,} of {self._total:,} lines failed: see above")

    def __str__(self) -> str:
        parts = [f"{self._done:,} {'line' if self._done == 1 else 'lines'} done", f"{self._failed:,} failed"]
        halt = self._halt
        others = {"done before": self._earlier, "not run": len(self._open) - halt.stopped - halt.unbegun}
        parts += [f"{count:,} {what}" for what, count in others.items() if count]
        return ", ".join([*parts, *halt.counts()])

    def _store(self, line: Line, attempt: int, future: Future[bytes]) -> None:
        """Record a call's ending. The miner gets its acknowledgement only after this callback."""
        assert isinstance(future, NativeFuture)
        failure: Exception | None = None
        try:
            try:
                stdout = future.result()
                files = tuple(future.files)
            except _PAID as error:
                stdout = b""
                files = ()
                failure = error
            cost, log = (str(future.cost), future.log) if future.settled else (None, "")
            reason = None if failure is None else one_line(str(failure))
            kept = None if future.kept is None else str(future.kept)
            self._record.write(line, Ending(attempt, cost, log, stdout, files, reason, kept))
        except Exception as error:
            future.keep_at_miner()
            self._ended.put((line, error, False))
        else:
            self._ended.put((line, failure, True))

    def _count(self, line: Line, error: Exception | None, is_recorded: bool) -> None:
        future = self._in_flight.pop(line, None)
        if future is not None and self._halt.has_ended(future):
            return
        if error is not None:
            self._halt.on_failure(str(line), self._in_flight.values())
        if not is_recorded:
            self._fatal_error = self._fatal_error or error
            return
        self._open.remove(line)
        if error is None:
            self._done += 1
            return
        self._failed += 1
        self._failure = error
        self._reporter.note(one_line(f"{line} failed: {error}"))
        for row in error.log.splitlines()[-LOG_LINES:] if isinstance(error, UnitFailed) else ():
            self._reporter.note(one_line(f"| {row[:LINE_LENGTH]}"))
        for note in getattr(error, "__notes__", ()):
            if note.startswith((NOTE_START, RAN_ON)):
                self._reporter.note(one_line(note.replace("connect=", "--connect")))
            elif note.startswith(TAIL_START):
                for row in note.splitlines():
                    self._reporter.note(row)
            elif note.startswith(KEPT_START):
                self._reporter.note(one_line(note.replace("keep_on_failure", "--keep-on-failure", 1)))
