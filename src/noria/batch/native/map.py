"""Runs a command's lines, records their endings, and delivers these in the order of the lines."""

from __future__ import annotations

import shlex
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Final

from msgspec.structs import replace

from noria.batch.folder import UnitFolder
from noria.batch.halt import Halt
from noria.batch.job.batch_job import stage_of
from noria.batch.native.lines import Line
from noria.batch.native.record import Ending, RunRecord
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
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line
from noria.work.errors import MalformedResult
from noria.work.units.receipts import Status

IN_FLIGHT_MAX: Final = 4096
"""Most calls queued or running at once."""
_PAID: Final = (UnitFailed, NoAgreement, FileExistsError, FileNotSent, CallCancelled)
"""The errors of a call that has run. Any other leaves the line's nonce in place."""


class CommandMap:
    """One run over the lines. A line is due unless it has succeeded and its files are in the output folder.

    `on_ending` receives the endings in the order of the lines, also those of earlier runs. A map that
    continues a detached run gets its `first_attempts`, and does not repeat the lines that have failed in it.

    Attributes
    ----------
    due
        The lines that are not yet ordered, each with the number of its attempt.
    holds_back
        Whether `on_ending` receives nothing until all lines have ended.
    has_left
        Whether `run` has left calls to the miners.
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
        first_attempts: Mapping[str, int] | None = None,
    ) -> None:
        self.holds_back = False
        self.has_left = False
        self._halt = halt or Halt()
        self._in_flight: dict[Line, Future[bytes]] = {}
        self._template = template
        self._record = record
        self._folder = folder
        self._on_ending = on_ending
        self._reporter = reporter
        self.due: deque[tuple[Line, int]] = deque()
        self._unreported: list[tuple[Line, Ending]] = []
        for line in lines:
            ending = record.read(line)
            if ending is not None and _has_failed_in_run(line, ending, first_attempts):
                self._unreported.append((line, ending))
            elif ending is None or ending.error is not None or self._is_outdated(line, ending):
                self.due.append((line, 0 if ending is None else ending.attempt + 1))
        self._undelivered = deque(lines)
        self._open = {line for line, _ in self.due}
        self._total = len(lines)
        self._earlier = len(lines) - len(self.due) - len(self._unreported)
        self._ended: SimpleQueue[tuple[Line, Ending | Exception]] = SimpleQueue()
        self._done = 0
        self._failed = 0
        self._failure: Ending | None = None
        self._fatal_error: Exception | None = None

    def _is_outdated(self, line: Line, ending: Ending) -> bool:
        project = self._record.project
        return project.is_outdated(line, ending) if project else self._folder.lacks(ending.files, line.key)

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

    def keep_only(
        self, choose: Callable[[Iterable[bytes]], Container[bytes]], *, keeps_attempts: bool
    ) -> None:
        """Leave open the due lines whose nonces are not among those that `choose` returns."""
        record = self._record
        nonces = [
            record.attempts(each[0]).nonce if keeps_attempts else record.nonce(*each) for each in self.due
        ]
        chosen = choose(nonces)
        self.due = deque(each for each, nonce in zip(self.due, nonces, strict=True) if nonce in chosen)

    def run(
        self,
        executor: NativeExecutor,
        *,
        is_resumable: bool,
        keeps_attempts: bool = False,
        window: int = IN_FLIGHT_MAX,
        can_leave: Callable[[], bool] = bool,
    ) -> None:
        """Run the due lines, `window` at once, until all have ended, or all are ordered and it `can_leave`.

        After an error that is not a line's result, only wait for the ordered ones.
        """
        window = min(window, self._halt.window)
        with self._reporter.progress(one_line(self._template[0]), self._total) as progress:
            while self._in_flight or self._may_order:
                while self._may_order and len(self._in_flight) < window and self._ended.empty():
                    line, attempt = self.due.popleft()
                    command = line.command(self._template)
                    nonce = self._record.nonce(line, attempt) if is_resumable else None
                    label = f"line {line.number}: {shlex.join(command)}"[:200]
                    attempts = self._record.attempts(line) if keeps_attempts else None
                    if attempts is not None and self._record.project is not None:
                        self._record.project.begin(line, attempts)
                    self._folder.begin_line(line.key)
                    future = executor.submit_command(command, nonce=nonce, label=label, record=attempts)
                    future.add_done_callback(partial(self._store, line, attempt))
                    self._in_flight[line] = future
                with suppress(Empty):
                    ended = self._ended.get(timeout=REFRESH_SECONDS)
                    with progress.paused():
                        self._count(*ended)
                        self.deliver_ready()
                if self._in_flight and not self._may_order and can_leave():
                    self.has_left = True
                    return
                finished = self._total - len(self._open)
                stage = stage_of(executor.job) if hasattr(executor, "job") else executor.stats().note
                progress.update(finished, f"{finished:,} of {self._total:,}", stage or "this machine")
        if self._halt.cause:
            self._halt.unbegun += len(self.due)

    @property
    def _may_order(self) -> bool:
        return bool(self.due) and not (self._fatal_error or self._halt.cause)

    def deliver_ready(self, *, skips_open: bool = False) -> None:
        """Deliver the endings up to the first line that has not ended, also those of earlier runs."""
        for line, failure in self._unreported:
            self._report_failure(line, failure)
        self._unreported = []
        if self.holds_back and self._open:
            return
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
        if self._failure is not None and not (self.has_left and self._open):
            if self._total == 1 and self._failure.status is not None:
                raise UnitNotOk(Status(self._failure.status), "the only call failed: see above")
            raise OperationError(f"{self._failed:,} of {self._total:,} lines failed: see above")

    def __str__(self) -> str:
        parts = [f"{self._done:,} {'line' if self._done == 1 else 'lines'} done", f"{self._failed:,} failed"]
        halt = self._halt
        unfinished = len(self._open) - halt.stopped - halt.unbegun
        others = {"done before": self._earlier, "open" if self.holds_back else "unfinished": unfinished}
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
                stdout = error.stdout if isinstance(error, UnitFailed) else b""
                files = ()
                failure = error
            cost, log = (str(future.cost), future.log) if future.settled else (None, "")
            reason = None if failure is None else one_line(str(failure))
            kept = None if future.kept is None else str(future.kept)
            status = int(failure.status) if isinstance(failure, UnitFailed) else None
            details = () if failure is None else tuple(_details_of(failure))
            ending = Ending(attempt, cost, log, stdout, files, reason, kept, status, details)
            if (
                (project := self._record.project)
                and failure is None
                and future.record
                and future.record.observer
            ):
                saved = project.saved_names(future.paths.values())
                ending = replace(ending, saved=saved, observed=future.record.observer.result)
            self._record.write(line, ending)
        except Exception as error:
            future.keep_at_miner()
            self._ended.put((line, error))
        else:
            self._ended.put((line, ending))

    def _count(self, line: Line, outcome: Ending | Exception) -> None:
        future = self._in_flight.pop(line, None)
        if future is not None and self._halt.has_ended(future):
            return
        # Leaving ends only the wait for a call.
        if self.has_left and isinstance(outcome, CancelledError):
            return
        if isinstance(outcome, Exception) or outcome.error is not None:
            self._halt.on_failure(str(line), self._in_flight.values())
        if isinstance(outcome, Exception):
            self._fatal_error = self._fatal_error or outcome
            return
        self._open.remove(line)
        if outcome.error is None:
            self._done += 1
        else:
            self._report_failure(line, outcome)

    def _report_failure(self, line: Line, ending: Ending) -> None:
        self._failed += 1
        self._failure = ending
        self._reporter.note(one_line(f"{line} failed: {ending.error}"))
        for row in ending.details:
            self._reporter.note(row)


def _has_failed_in_run(line: Line, ending: Ending, first_attempts: Mapping[str, int] | None) -> bool:
    if first_attempts is None or ending.error is None:
        return False
    return ending.attempt >= first_attempts.get(line.key, 0)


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
