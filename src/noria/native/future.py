"""The future of a native call: it decodes the result, saves the files, and explains a failure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Future
from concurrent.futures._base import PENDING
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from noria.client.errors import TooMuchPrinted, failure
from noria.client.files.errors import FileNotSent, FileNotWritten, NeedsOwnUnit
from noria.client.files.hub.advice import is_about_file, model_advice, torch_advice
from noria.client.files.output import FULL, FilesOnDisk, OutputFolder, Streamed
from noria.client.files.places import CREATED, paths_of, saved_paths
from noria.client.files.report import FileReport
from noria.client.files.stamps import Stamp
from noria.client.files.turns import CONNECTED
from noria.client.files.unit_files import UnitFiles
from noria.client.files.views import ExpectedOutputs
from noria.client.maps.chunks import LongCallFailed
from noria.client.network_futures import NetworkFuture
from noria.jail.connections.repeats import REPEATED
from noria.jail.declared import LISTING
from noria.jail.folder import LINKS_LOST
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, Call
from noria.jail.protocol.notes import LARGE_HOME, REFUSED, ZONED
from noria.jail.protocol.outputs import has_folder, is_kept, split_failure, split_output, split_result
from noria.market.requester.errors import NoAgreement
from noria.market.requester.lifecycle.warnings import ConnectionTrouble
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.bootstrap import appendix
from noria.native.commands.packages import warn_of_missing_packages
from noria.native.connections.refusals import add_notes, connection_problems, failure_notes
from noria.native.connections.repeats import warn_of_repeat
from noria.native.files.declared import save_outputs
from noria.native.files.failed_files import folder_notes, save_kept_files, tail_notes
from noria.native.job.replicas import ReplicasOutdated
from noria.native.reports import CallReport, returned_name
from noria.native.result import NativeResult
from noria.native.retries.notices import IN_PLACE_NOTICE, result_notices
from noria.native.retries.outcome import miners_of, name_machines
from noria.native.retries.record import AttemptRecord
from noria.native.retries.series import AttemptSeries
from noria.native.values.returned import appendix_of
from noria.primitives.differences import is_unallowed
from noria.primitives.errors import OperationError
from noria.primitives.formatting import memory_size
from noria.primitives.text import printable
from noria.primitives.types import Address, Wei
from noria.primitives.voice import warn
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.guest.kinds import UnencodableValue
from noria.work.reports import split_prints
from noria.work.units.logs import clip
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

if TYPE_CHECKING:
    from noria.client.receipt_files import JobReceipt
    from noria.native.project.returning import ProjectReturn, ProjectTurn
    from noria.native.resume.unit import ResumedUnit

T = TypeVar("T")

REASON_BYTES: Final = 300
QUOTED: Final = re.compile(r"'.*'")
HEAD_START: Final = 0.02
"""The share of its time limit that a call may lose to the earlier calls of its unit."""
FAILURES: Final = {
    Status.OUT_OF_FUEL: "{name} reached its time limit of {seconds:,} s: raise time_limit (--time-limit)",
    Status.MEMORY_LIMIT: "{name} was ended, because {reason}: raise memory (--memory)",
    Status.OUTPUT_LIMIT: (
        "{name} was ended, because {reason}: write less, split the work, or return large data as files"
    ),
}
NOT_UTF8: Final = "{name} was ended, because {reason}: let it rename that file"
UNSTAMPED: Final = (
    "files of {name} may lack their times, their order or their private permissions, because the list of "
    "these was too long, or its replicas disagree: let it pack them in an archive"
)
STUCK: Final = (
    "{name} reached its time limit of {seconds:,} s without a new complete checkpoint: save "
    "{checkpoint!r} more often, or raise time_limit (--time-limit)"
)
KEPT_MEMORY: Final = (
    "A worker keeps the values of cached functions, and they count towards the memory of its later calls. "
    "To free a value, call cache_clear() on its function before the call ends."
)
HOME_LOST: Final = (
    "{name} left more in its home folder than the miner keeps, so the next call must fetch it again: "
    'send a model with files=["hf://name"], or ask the owner to raise --native-storage'
)
STALE: Final = (
    "{path!r} has changed since the calls of {name} were detached: undo that, or accept their results as "
    "they are with `noria job collect FOLDER --wait`"
)
IN_UTC: Final = (
    "{name} ran in UTC and not in your time zone, as a command with replicas does: if it uses local times, "
    "begin the command with `env TZ=Europe/Lisbon`, or with your own zone"
)


class NativeFuture(NetworkFuture[T]):
    """A `NetworkFuture` whose receipt shows who was paid, but not that the result is correct.

    Its callbacks run when its files are saved, and before the miner may forget them.
    """

    def __init__(
        self,
        name: str,
        decode: Callable[..., T],
        call: Call,
        files: UnitFiles,
        output: OutputFolder | None,
        *,
        may_split: bool = False,
        project: ProjectReturn | None = None,
    ) -> None:
        super().__init__(name, partial(self._finish, decode, call, files, may_split))
        self._project = None if project is None else project.turn_for(name, files)
        if call.connect and (turn := self._project or files.turn) is not None:
            turn.refusal = CONNECTED
        self.turn = self._project if self._project and not self._project.refusal else files.take_turn()
        self._output = output
        self._checkpoint = call.checkpoint_path
        self._saved: dict[str, Path] = {}
        self._kept_folder: Path | None = None
        self._is_kept = self._is_resumable = call.is_resumable
        self._attempts = 0
        self._earlier_log = b""
        self._earlier_miners: dict[Address, None] = {}
        self._is_between_attempts = False
        self._may_retry = True
        self.expects_zone = False
        self.resumed: ResumedUnit | None = None
        # `AttemptSeries.order` sets these. The series holds the input, and so goes when the call ends.
        self.series: AttemptSeries | None = None
        self.record: AttemptRecord | None = None
        self.priced_cores = call.priced_cores
        self.payment: Future[VerifiedResult | None] | None = None
        """The signed result of a joined call's whole unit, if that gets one."""

    @property
    def function_name(self) -> str:
        """The name of the call's function or program."""
        return self._name

    @property
    def attempts(self) -> int:
        """The number of attempts that have ended so far. Those on lost miners do not count."""
        return self._attempts

    @property
    def cost(self) -> Wei:
        """Total price of all attempts in wei, also if a retry was stopped or could not start."""
        if self.done() and self.settled is None and self._attempts:
            return Wei(self._earlier_cost)
        return super().cost

    @property
    def receipt(self) -> JobReceipt:
        """The miners' signed receipts. For a call that has returned ahead of a joined one, wait for that."""
        from noria.native.joining.receipts import receipt_of

        return receipt_of(self._name, self._known(), self.payment)

    @property
    def checkpoint(self) -> Path | None:
        """The last checkpoint of a failed or stopped call. Only a file in ``resume`` outlasts this future."""
        if self.record is None or not self._has_no_result():
            return None
        return self.record.unpacked(self._checkpoint)

    @property
    def kept(self) -> Path | None:
        """The folder with the files that a failed call has left, or that have no other place.

        Without the project view, a failed call leaves those of ``keep_on_failure``.
        """
        return self._kept_folder

    @property
    def paths(self) -> dict[str, Path]:
        """Where the call's files lie on this machine, by the names that the call gave them."""
        self._known()
        return dict(self._saved)

    @property
    def files(self) -> Mapping[str, bytes]:  # type: ignore[override]
        """The files of `paths`. Looking one up reads it from the disk."""
        return FilesOnDisk(self.paths)

    @property
    def _result_bytes(self) -> int:
        """The size of the output with its appendix."""
        result = self._known()
        return len(result.output) + appendix_of(split_result(result.status, result.output)[1]).size

    @property
    def _run_seconds(self) -> float | None:
        """A receipt has the time of all joined calls. Each has its share of the fuel, unless it is free."""
        return self.fuel / (self.priced_cores * FUEL_PER_CORE_SECOND) or self.cpu_seconds

    def cancel(self) -> bool:
        """Cancel the call if it waits for an attempt. A running attempt goes on, but is the last."""
        with self._condition:
            self._may_retry = False
            is_waiting = self._is_between_attempts and not self.done()
            self._is_stopping |= is_waiting
        if not is_waiting:
            return super().cancel()
        self._cancel_unit()
        return True

    def begin(self) -> bool:
        """Mark an attempt as running; return False if the call was cancelled."""
        with self._condition:
            if self._is_between_attempts and not self._may_retry:
                return False
            self._is_between_attempts = False
        return super().begin()

    def wait_again(self) -> bool:
        """Let a call be cancelled again, and return True, if it counts as running but has never run."""
        with self._condition:
            if waits := self.running() and not self._attempts:
                self._state = PENDING
                self._is_announced = False
            return waits

    def keep_at_miner(self) -> None:
        """Leave a resumable call's result to a later job. Call it from a callback that could not save it."""
        self._is_kept = self._is_resumable

    def receive(self, result: VerifiedResult) -> None:
        """Retry the call or complete it. Release the result, unless only a later job can save it."""
        assert isinstance(result, NativeResult)
        self._attempts += 1
        series = self.series
        project = self._project
        release = result.release if project is None else partial(project.release, result.release)
        try:
            if series is not None:
                _warn_of_miners_repeat(series, result.log)
            if (
                project is not None
                and series is not None
                and self._waits_for_project(project, series, result)
            ):
                self._is_kept = bool(
                    project.observer and project.observer.on_stale == "refuse" and project.observer.stale
                )
                return
            if series is not None and series.has_failed(result):
                self._retry_or_settle(series, result)
                return
            if project is None and self.waits_after_clash(result, partial(_written, result)):
                self._is_kept = False
                return
            earlier = b"" if series is None else series.record.reports
            self.settle(replace(result, log=result.log + earlier) if earlier else result)
            if series is not None and not self._is_kept and not self._has_no_result():
                series.record.note_success()
        finally:
            if self.done():
                self.series = self._project = None
            if self.done() and self.resumed is not None:
                self._end_resumed(None if self._is_kept else release)
            elif not self._is_kept:
                release()

    def _waits_for_project(self, project: ProjectTurn, series: AttemptSeries, result: NativeResult) -> bool:
        """Examine an attempt's changes, and return True if it has had an outdated version and runs again."""
        project.on_repeat = series.record.note_repeat
        project.observer = observer = series.record.observer
        if observer is not None:
            observer.sent, observer.has_checkpoint = series.sent, bool(series.call.checkpoint)
        project.examine(result, has_failed=series.has_failed(result), is_resumable=self._is_resumable)
        if observer is None or not observer.stale:
            return self.waits_after_clash(result, tuple)
        self.charge(result)
        if observer.on_stale == "refuse":
            self.fail(OperationError(STALE.format(name=self._name, path=observer.stale)))
            return True
        series.record.note_repeat()
        with self._condition:
            self._is_between_attempts = True
        self._retry(series)
        return True

    def on_error(self, error: BaseException) -> None:
        """Take the error of a unit. Replicas that differ because of another call's changes run again."""
        project = self._project
        if isinstance(error, ReplicasOutdated) and project is self.turn and project and self.record:
            project.on_repeat = self.record.note_repeat
            if project.was_outdated(error.paths):
                self._earlier_cost += sum(result.cost for result in error.results)
                for result in error.results:
                    result.release()
                project.put_back()
                return
        super().on_error(error)

    def fail(self, error: BaseException) -> None:
        """Complete the future with an error that no retry follows."""
        if isinstance(error, NoAgreement) and self.record is not None:
            # With the same nonce, a later run would get the same two results.
            with suppress(OSError):
                self.record.note_failure(None, is_final=True)
        self.series = self._project = None
        self._end_resumed(None)
        super().fail(error)

    def _end_resumed(self, release: Callable[[], None] | None) -> None:
        resumed = self.resumed
        self.resumed = None
        if resumed is not None:
            resumed.end(release)

    def _has_no_result(self) -> bool:
        return self.done() and (self.cancelled() or self._exception is not None)

    def _retry_or_settle(self, series: AttemptSeries, result: NativeResult) -> None:
        self._is_kept = self._is_resumable
        report = CallReport.parse(result.log)
        try:
            is_due = series.note_failure(result, report)
        except Exception as error:
            error.add_note(f"This machine could not store the failed attempt of {self._name}.")
            self.charge(result)
            self.fail(error.with_traceback(None))
            return
        self._is_kept = False
        if report.is_written_in_place:
            message = IN_PLACE_NOTICE.format(name=self._name, checkpoint=series.call.checkpoint)
            warn(message, FileNotWritten, may_raise=False)
        with self._condition:
            self._is_between_attempts = is_due and self._may_retry
        if not self._is_between_attempts and not self._is_stopping:
            if series.record.observer is not None:
                series.record.observer.note_failure()
            self.settle(result)
            return
        self.charge(result)
        self._earlier_log = clip(self._earlier_log + report.text)
        self._earlier_miners |= dict.fromkeys(miners_of(result))
        if self._is_stopping:
            self.fail(CancelledError())
        else:
            self._retry(series)

    def _retry(self, series: AttemptSeries) -> None:
        try:
            series.order(self)
        except Exception as error:
            self.fail(error.with_traceback(None))
        if self._is_stopping:
            # The request has come before the job knew the new unit.
            self._cancel_unit()

    def _finish(
        self,
        decode: Callable[..., T],
        call: Call,
        files: UnitFiles,
        may_split: bool,
        outcome: Outcome,
    ) -> T:
        """Return the call's value or raise its error, and say where it ran and what it has missed."""
        report = CallReport.parse(outcome.log)
        if call.command and call.packages:
            warn_of_missing_packages(self._name, report, files.told)
        try:
            with files.writing_prints():
                value = self._value(decode, call, files, may_split, outcome, report)
        except NeedsOwnUnit:
            warn_of_repeat(call, f"a chunk of {self._name} has written files, so its calls run again singly")
            raise
        except Exception as error:
            # A map unwraps the error of a chunk's long call.
            shown = error.error if isinstance(error, LongCallFailed) else error
            self._explain_with_files(shown, call, report)
            advice = _model_advice(call, files, has_failed=is_about_file(shown))
            add_notes(shown, advice)
            # A call that gets its model needs no network for it.
            if call.connect or not advice:
                add_notes(shown, failure_notes(call, outcome.output, report))
            name_machines(shown, miners_of(self._known()), self._earlier_miners)
            raise
        self._check_models(call, files, report)
        if self.expects_zone and not report.missed(ZONED) and files.told.claim(ZONED):
            warn(IN_UTC.format(name=self._name), RuntimeWarning, may_raise=False)
        label = self.series.label if self.series else self._name
        for (kind, name), sentence in connection_problems(call, report).items():
            # A refusal would recur in each call, but every loss of written bytes is news.
            if kind != REFUSED or files.told.claim((kind, name)):
                warn(sentence if kind == REFUSED else f"{label}: {sentence}", ConnectionTrouble)
        return value

    def _explain_with_files(self, error: Exception, call: Call, report: CallReport) -> None:
        """Add the ends of a failed call's text files to its error, and save the files that it must keep."""
        add_notes(error, tail_notes(report))
        if self._project is not None:
            add_notes(error, list(filter(None, [self._project.keep()])))
            self._kept_folder = self._project.kept
        if call.project or not call.keep_on_failure or self.series is None:
            return
        result = self._known()
        assert isinstance(result, NativeResult)
        if self.series.has_failed(result):
            self._kept_folder, note = save_kept_files(result.files, call)
            add_notes(error, [note])

    def _check_models(self, call: Call, files: UnitFiles, report: CallReport) -> None:
        if (FileNotSent, self._name) not in files.told and (sentences := _model_advice(call, files)):
            files.told.claim((FileNotSent, self._name))
            warn("\n".join(sentences), FileNotSent)
        if report.missed(LARGE_HOME) and files.told.claim(LARGE_HOME):
            warn(HOME_LOST.format(name=self._name), RuntimeWarning, may_raise=False)

    def _value(
        self,
        decode: Callable[..., T],
        call: Call,
        files: UnitFiles,
        may_split: bool,
        outcome: Outcome,
        report: CallReport,
    ) -> T:
        self._is_kept = False
        self._log = clip(self._earlier_log + report.text)
        last = report.last_call if may_split else None
        if outcome.status != Status.OK:
            is_own_fault = last is not None and _is_own_fault(outcome.status, last[1] / call.seconds)
            if may_split and not is_own_fault:
                # Halving the chunk would pay for the failing call a dozen times.
                raise NeedsOwnUnit
            stated, printed, _ = split_failure(outcome.output)
            reason = printable(stated[:REASON_BYTES].decode(errors="replace"))
            peak_bytes = self.peak_memory_bytes or 0
            if outcome.status == Status.MEMORY_LIMIT and peak_bytes > call.memory_bytes:
                reason += f", and had reached {memory_size(peak_bytes)}"
            words = FAILURES.get(outcome.status, "{name} failed: {reason}")
            if self.series is not None and self.series.is_stuck and outcome.status == Status.OUT_OF_FUEL:
                words = STUCK
            elif outcome.status == Status.OUTPUT_LIMIT and stated.endswith(b" is not UTF-8"):
                words = NOT_UTF8
            message = words.format(
                name=self._name, reason=reason, seconds=call.seconds, checkpoint=call.checkpoint
            )
            failed = failure(self._name, outcome.status, outcome.fuel, 0, self._log, message=message)
            failed.stdout = printed
            if call.command and not call.project:
                add_notes(failed, folder_notes(failed.log, files.source))
            if outcome.status == Status.MEMORY_LIMIT and call.python:
                failed.add_note(KEPT_MEMORY)
            files.discard((), failed)
            raise failed if last is None else LongCallFailed(last[0], failed)
        stdout, folder = split_output(outcome.output)
        entries = [entry for entry in folder.entries if not entry.path.endswith("/")]
        entries = [entry for entry in entries if entry.path != call.checkpoint_path]
        if call.python:
            entries = [entry for entry in entries if entry.path != appendix.NAME]
        if project := self._project:
            entries = [entry for entry in entries if not is_kept(entry.path, call)]
        has_written = bool(entries or (project and project.has_changes))
        if has_written and files.on_scratch is not None:
            files.on_scratch()
        if has_written and files.calls > 1:
            # A call must not see the files of its neighbours.
            raise NeedsOwnUnit
        result = self._known()
        assert isinstance(result, NativeResult)
        files.report = _report_of(files, folder, report.files(call.command))
        if files.working_names is not None:
            files.working_names.search_output(stdout)
        try:
            prints, stdout = split_prints(stdout) if call.python else (None, stdout)
            if files.prints is not None:
                files.prints.take(prints)
            usual = partial(decode, stdout, report, files=result.files)
            with files.decoding(files.source):
                value = self.resumed.decode(result, usual) if self.resumed else usual()
            files.check_lookups([returned_name(entry) for entry in entries])
            if project is not None:
                project.check_lookups(files.report.sought if call.python else ())
        except Exception as error:
            files.discard((returned_name(entry) for entry in entries if not is_kept(entry.path, call)), error)
            if is_unallowed(error) and may_split:
                # A second run could hide the difference, because a worker keeps what its calls have loaded.
                raise LongCallFailed(0, error.with_traceback(None)) from None
            # Any call of the unit may have returned a value without an encoding, or printed too much.
            if last is None or isinstance(error, UnencodableValue | TooMuchPrinted):
                raise
            raise LongCallFailed(last[0], error.with_traceback(None)) from None
        files.report = _with_changes(files, folder, call, report)
        if project is None:
            self._save(entries, call, files)
        else:
            self._save_project(project, entries, call, files)
        if self.resumed is not None:
            self._is_kept = True
            self.resumed.save(result, value)
            self._is_kept = False
        has_output = project is None and (self._output is not None or files.places is not None)
        # Without a place for files, a link is most likely a part of the call's scratch files.
        losses = [each for each in report.losses if has_output or not each.startswith(LINKS_LOST)]
        if call.checkpoint and has_output and not entries and not has_folder(folder, call.checkpoint_path):
            losses.append(f"the checkpoint {call.checkpoint!r} is deleted: save results under another name")
        notices = dict(result_notices(self._name, call, report))
        if has_output and files.report.changes.lacks_stamps:
            notices[UNSTAMPED] = UNSTAMPED.format(name=self._name)
        for loss in losses:
            notices[QUOTED.sub("", loss)] = f"files of {self._name} may be incomplete: {printable(loss)}"
        for topic, message in notices.items():
            if files.told.claim((self._name, topic)):
                warn(message, FileNotWritten)
        return value

    def _save(self, entries: list[Entry], call: Call, files: UnitFiles) -> None:
        result = self._known()
        assert isinstance(result, NativeResult)
        read = (result.files or FolderSource(EMPTY_FOLDER, {})).read
        stamps = files.report.changes.stamps
        streams = {
            name: Streamed(entry.size, partial(map, read, entry.chunks), stamps.get(name))
            for name, entry in zip(map(returned_name, entries), entries, strict=True)
        }
        if files.outputs is not None:
            streams.pop(LISTING, None)
            files.hand_over(streams, result.unit_id, partial(self._save_outputs, files.outputs, stamps, call))
            return
        if files.deliver is not None:
            own = files.places.own_code(streams, files.inputs.folder) if files.places and files.inputs else ()
            self._saved = saved_paths(streams, self._output, files.places, own)
        if len(self._saved) < len(streams):
            # A file that is not saved may be the new name of one that the call has removed.
            files.report = replace(files.report, is_doubtful=True)
        try:
            files.hand_over(streams, result.unit_id)
        except (OSError, MalformedResult, OperationError) as error:
            self._saved = {}
            self._is_kept = call.is_resumable and not isinstance(error, FileExistsError)
            raise
        finally:
            self._kept_folder = files.kept_folder
        self._saved |= files.kept_paths

    def _save_project(self, project: ProjectTurn, private: list[Entry], call: Call, files: UnitFiles) -> None:
        result = self._known()
        assert isinstance(result, NativeResult)
        try:
            saved, others = project.apply(private, result.files)
            files.hand_over(others, result.unit_id)
        except OSError as error:
            # A later job could save a result for which this disk has had no room.
            self._is_kept = call.is_resumable and error.errno in FULL
            raise
        self._saved = saved | files.kept_paths
        self._kept_folder = project.kept or files.kept_folder

    def _save_outputs(self, expected: ExpectedOutputs, stamps: Mapping[str, Stamp], call: Call) -> None:
        result = self._known()
        assert isinstance(result, NativeResult)
        # A later job could save a result for which this disk has had no room.
        self._is_kept = call.is_resumable
        self._saved = save_outputs(expected, result.files or FolderSource(EMPTY_FOLDER, {}), stamps)
        self._is_kept = False


def _model_advice(call: Call, files: UnitFiles, *, has_failed: bool = False) -> list[str]:
    patterns = files.report.inputs([])
    revisions = files.models.revisions if files.models else ()
    sentences = []
    # A call with connections may have downloaded what it did not find, but not into a sent cache.
    if revisions or not call.connect:
        sentences += model_advice(patterns, revisions, has_failed=has_failed)
    if (files.models and files.models.has_torch_cache) or not call.connect:
        sentences += torch_advice(patterns)
    return sentences


def _written(result: NativeResult) -> list[str]:
    """Return the names of a successful attempt's files. Decoding it reports a malformed list."""
    with suppress(MalformedResult):
        entries = split_output(result.output)[1].entries
        return [returned_name(entry) for entry in entries if not entry.path.endswith("/")]
    return []


def _report_of(files: UnitFiles, returned: Folder, report: FileReport) -> FileReport:
    """Return a call's report, with the empty folders that its result lists."""
    given = paths_of(files.source.folder) if files.source else frozenset[str]()
    empty = (returned_name(entry) for entry in returned.entries if entry.path.endswith("/"))
    made = [name for name in empty if f"{CREATED}/{name}" not in given]
    # A call without any files writes no report.
    return replace(
        report, made=[*report.made, *made], is_cut=report.is_cut and bool(given or returned.entries)
    )


def _with_changes(files: UnitFiles, returned: Folder, call: Call, report: CallReport) -> FileReport:
    """Add to the report of a successful call what it has changed beside the content of its files."""
    changes = report.changes(returned)
    changes = replace(
        changes,
        folders=changes.folders.intersection(files.report.made),
        # A jail that takes a working folder's name always sends its notes.
        is_cut=changes.is_cut or (bool(call.folder) and not report.has_ordinary_files),
    )
    return replace(files.report, changes=changes, is_doubtful=bool(report.losses or report.missed(REFUSED)))


def _warn_of_miners_repeat(series: AttemptSeries, log: bytes) -> None:
    if series.call.connect and CallReport.parse(log).missed(REPEATED):
        warn_of_repeat(series.call, f"a miner has run {series.label} again after an interruption")


def _is_own_fault(status: Status, late: float) -> bool:
    """Return whether a unit's last call would fail alone too. It began `late`, a share of its limit."""
    return status != Status.OUTPUT_LIMIT and (status != Status.OUT_OF_FUEL or late <= HEAD_START)
