"""A command's lines in the resume folder of its executor.

A script's call is known by its arguments and files. All lines of a folder have the same command and files,
which `SavedRun` guards, so a line's key alone names its result. The lines can thus be looked up without an
executor, and they keep their keys although they edit their own files.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from noria.batch.edits import LineEdits
from noria.batch.folder import as_bad_argument, hash_files, refuse_changing
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.command import NativeCommand
from noria.batch.native.detached import DetachedRun, RunTerms, forget_run, has_prepaid, unfinished_run
from noria.batch.native.lines import Line
from noria.batch.native.old_folders import ATTEMPT, FAILURE, import_lines, keyed_line
from noria.batch.native.record import NAME, Ending, SavedRun, difference_of, read_value, write_value
from noria.client.files.errors import FileNotSent
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.hub.cache import is_model
from noria.client.files.inputs.details import with_backups
from noria.client.files.inputs.hidden import is_hidden_entry
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.output import OutputFolder, saved_names
from noria.client.files.places import WrittenPlaces, saved_paths, versions_in, with_folders
from noria.client.resume.checks import ReuseChecks
from noria.client.resume.folder import open_folder
from noria.client.resume.interrupted import bring_back_missing
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.record import ResultRecord
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import ResumeTables
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.jail.protocol.outputs import split_output
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.image.zone import command_zone
from noria.native.project.choice import ProjectChoice, choose_project
from noria.native.project.observed_history import ProjectHistory
from noria.native.reports import CallReport
from noria.native.retries.record import AttemptRecord
from noria.primitives.differences import Allowed
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import printable
from noria.primitives.voice import Once
from noria.work.files.manifest import EMPTY_FOLDER

if TYPE_CHECKING:
    from noria.market.requester.verification.policy import VerificationPolicy
    from noria.native.backend import NativeBackend
    from noria.native.native_calls import NativeCalls

_native_files: Final = partial(ExecutorFiles, bytes_max=FOLDER_BYTES_MAX, keeps_tmp=True)


class LineStore(AbstractContextManager["LineStore"]):
    """The locked resume folder of a command. Call `open_alone` or `open_for` before a line is looked up.

    A detached run has `detach_seconds`. One that only `collects` takes its results as they were ordered,
    whatever has changed since.

    Attributes
    ----------
    saw_project
        Whether the folder's paid calls have seen the project; None if it has none.

    Raises
    ------
    OperationError
        Here and in the methods, if another run uses the folder, or it is damaged or another command's.
    """

    def __init__(
        self, job: BatchJob, command: NativeCommand, detach_seconds: float = 0, *, collects: bool = False
    ) -> None:
        assert command.output_dir is not None
        self.command = command
        self.detach_seconds = detach_seconds
        self.collects = collects
        self.output_dir = command.output_dir.absolute()
        self._path = self.output_dir / NAME
        self._reporter = job.reporter
        self._allowed = Allowed.of(job.options.get("allow"))
        self._history: ProjectHistory | None = None
        self._told = Once()
        with as_bad_argument():
            self._output = OutputFolder(command.output_dir)
        with ExitStack() as held:
            with writing(self._path):
                self._path.mkdir(parents=True, exist_ok=True)
                lock = held.enter_context((self._path / "lock").open("a+"))
            if holder := lock_as_owner(lock):
                raise OperationError(
                    f"process {holder} is running a command in {command.output_dir}: wait, or choose another "
                    "--output-dir"
                )
            self._folder = held.enter_context(closing(open_folder(self._path)))
            self._tables = ResumeTables(self._folder)
            self._checks = ReuseChecks(self._folder, None)
            import_lines(self._folder)
            earlier = read_value(self._path / "run", SavedRun)
            self._has_results = bool(self._tables.query("select 1 from results limit 1"))
            is_paid = self._has_results or collects or has_prepaid(self.output_dir)
            self.saw_project = earlier.has_view if earlier and is_paid else None
            self.zone = earlier.zone if earlier else command_zone()
            # A run that was killed while it saved a file has left its beginning.
            for begun in self.output_dir.rglob(".noria-*.partial") if earlier else ():
                with writing(begun):
                    begun.unlink()
            self._held = held.pop_all()

    def __exit__(self, *_: object) -> None:
        self._held.close()

    def __fspath__(self) -> str:
        return os.fspath(self._path)

    # ------------------------------------------------------------ the command and its files

    def may_be_complete(self) -> bool:
        """Return whether each line has ended at some time, so that the run may need no executor."""
        ended = {key for (key,) in self._tables.query("select key from calls where result is not null")}
        lines = self.command.lines
        return self._has_results and all(one.key.encode() in ended or self._failure(one) for one in lines)

    def open_alone(self) -> None:
        """Prepare to look lines up without an executor, and so without a node or a jail."""
        command = self.command
        project = choose_project(command.mirror, self.saw_project)
        with as_bad_argument():
            files = _native_files(
                command.files or None,
                command.output_dir,
                command.writes or None,
                mirror=bool(command.mirror),
                project=project.source,
                allowed=self._allowed,
            )
            self._open(files, project)
        if (source := project.source) is not None:
            history = ProjectHistory(self._folder.database, source.disk, [self._output.path])
            if FileNotSent.__name__ not in self._allowed:
                history.missed = lambda report: next(source.missed(report), "")
            self._observe(history)

    def open_for(self, native: NativeCalls, policy: VerificationPolicy | None) -> ResumeSession:
        """Take the files of a new executor, and return its session. `save_through` must follow."""
        self._open(native.files, native.project)
        self._session = run = ResumeSession(self, None, native.files, native.streams, policy)
        self._held.callback(run.close)
        self._checks = run.checks
        # `LineEdits` replaces this history, which compares all the changed files for each call.
        run.edits = None
        run.report.has_line = False
        # The files of lines that have left the map are no outdated results.
        run.script.is_whole = False
        return run

    def save_through(self, backend: NativeBackend) -> None:
        """Take what `record` needs from the executor, once that is complete."""
        self._reader = StoredResultDecoder(backend.resume_tier(), "command", None)
        self._observe(backend.history)

    def _observe(self, history: ProjectHistory | None) -> None:
        self._history = history
        # The lines count as submitted together, and so ignore each other's outputs.
        self._began = history.tick() if history else 0

    def _open(self, files: ExecutorFiles, project: ProjectChoice) -> None:
        """Check that the folder serves this command and these files, and else refuse or adopt them."""
        command = self.command
        if self.saw_project and project.source is None:
            raise OperationError(
                f"the calls in {command.output_dir} have seen the project, but {project.problem}"
            )
        self._files = files
        self._edits: LineEdits | None = None
        self._sent = EMPTY_FOLDER
        self._observe(None)
        files_id = self._fix_files(files) if project.source is None else self._unserved_id(files)
        earlier = read_value(self._path / "run", SavedRun)
        if self.collects and earlier is not None:
            if command.writes and not earlier.has_view and files_id != earlier.files:
                raise OperationError(
                    "--files have changed since the command, and --writes could replace the changes: undo "
                    "them, and collect again. The fetched results are safe"
                )
            self._run = earlier
            return
        terms = self._detached_terms(files_id) if self.detach_seconds else None
        # This comes first, because a changed command is adopted if no line has succeeded.
        detached = unfinished_run(self.output_dir, terms)
        self._run = SavedRun(
            earlier.id if earlier else os.urandom(16),
            tuple(command.template),
            files_id,
            command.connect,
            self.zone,
            str(Path.cwd()) if command.mirror else "",
            command.pins,
            command.environment_id,
            has_view=project.source is not None,
        )
        if self._run != earlier:
            if self._has_results:
                raise BadArgument(
                    f"{command.output_dir} has results {difference_of(earlier, self._run)}: undo the change "
                    f"to resume, or begin anew with another --output-dir, or delete {command.output_dir}"
                )
            write_value(self._path / "run", self._run)
        if detached is None:
            self._tables.write(("delete from facts where name like ?", [(f"{FAILURE}%",)]))
            if terms is None:
                forget_run(self.output_dir)
            else:
                DetachedRun(terms, allow=tuple(sorted(self._allowed))).save(self.output_dir)

    def _fix_files(self, files: ExecutorFiles) -> bytes:
        """Give all lines the files as they are now, and return their id before the edits of earlier lines."""
        refuse_changing(self.command.files, {"--output-dir": self.command.output_dir})
        unit = hash_files(files, self._reporter)
        assert unit.inputs is not None
        source, details = unit.inputs, unit.details
        files_id: bytes = source.folder.id
        if (writer := files.writer) is not None:
            self._edits = edits = LineEdits(self._path / "edits", source.folder)
            files_id = edits.inputs_id
            if edits.removed:
                source = edits.with_removed(source, writer.backups)
                details = details and with_backups(details, source, unit.inputs.folder)
            self._sent = source.folder
            folders = self._steady(writer.places.folders()) | writer.places.writable_marks(source)
            source = replace(with_folders(source, folders), kept=writer.backups.kept)
        files.fix(source, details=details)
        return files_id + _models_id(files)

    def _steady(self, present: frozenset[str]) -> frozenset[str]:
        """Return the folders of ``--writes`` without those that finished lines have created.

        These would change the other lines' units, so that no miner would find the results that it has kept.
        """
        if (given := read_value(self._path / "folders", list[str])) is not None:
            stored = (self._tables.finished(row) for (row,) in self._tables.query("select id from results"))
            made = {step for each in stored if each for name in each.files for step in steps_of(name)}
            present -= made.difference(given)
        write_value(self._path / "folders", sorted(present))
        return present

    def _unserved_id(self, files: ExecutorFiles) -> bytes:
        """Identify the files that the project view does not serve. Observations cover the others."""
        project = files.project
        assert project is not None
        places = ((name, project.locate(Path(name).expanduser(), files.roots)) for name in self.command.files)
        others = [
            name for name, path in places if is_model(name) or not path or project.standing(path) != "served"
        ]
        if all(map(is_hidden_entry, others)):
            return b""
        inputs = hash_files(_native_files(others, mirror=True), self._reporter).inputs
        return (inputs.folder.id if inputs else b"") + _models_id(files)

    def _detached_terms(self, files_id: bytes) -> RunTerms:
        """Return a detached command's terms, or raise `BadArgument` if its lines may have to take turns."""
        command = self.command
        if len(command.lines) > 1 and (places := self._files.places) is not None:
            for name in filter(places.covers, versions_in(self._sent)):
                raise BadArgument(
                    f"--writes lets each line edit {name!r} of --files, so this command would have to run "
                    "the lines in turn: keep --writes and --files apart, or remove --detach"
                )
        return RunTerms(
            os.fsencode(Path.cwd()),
            tuple(command.template),
            tuple(command.lines),
            tuple(command.files),
            files_id,
            tuple(command.writes),
            bool(command.mirror),
            command.pins,
            tuple(command.labels),
            cast("dict[str, Any]", command.options.keywords()),
            command.environment_id,
        )

    # ------------------------------------------------------------ the lines

    def ending(self, line: Line) -> Ending | None:
        """Return a line's failure in this detached run, or else its result if that still holds."""
        if failure := self._failure(line):
            return failure
        rows = self._tables.rows(line.key.encode()) if self._has_results else ()
        finished = self._tables.finished(rows[0].result) if rows and rows[0].result is not None else None
        if finished is None:
            return None
        result = finished.result.result(VerifiedResult)
        if not self.collects and self._checks.is_banned(finished.checked, result):
            if self._told.claim("banned"):
                self._reporter.note("lines run again if their miner has been banned since")
            return None
        in_project = self._history.reuse(result, self._began) if self._history else {}
        if (in_project is None and not self.collects) or not self._has_files(line, list(finished.files)):
            return None
        names = dict.fromkeys([*(in_project or ()), *saved_paths(finished.files, self._output, self._places)])
        log = printable(CallReport.parse(result.log).text.decode(errors="replace"))
        return Ending(finished.cost, log, split_output(result.output)[0], tuple(names))

    @property
    def _places(self) -> WrittenPlaces | None:
        """The places of ``--writes``, unless the project's history answers for their files."""
        return None if self._history else self._files.places

    def _has_files(self, line: Line, names: list[str]) -> bool:
        """Return whether a finished line's files and edits are there, and if so reserve them."""
        if self._edits is not None and self._edits.is_lost(line.key):
            return False
        files = {name: None for name in names if not (self._edits and name in self._edits.removed)}
        for path in saved_paths(files, self._output, self._places).values():
            bring_back_missing(path)
        placed, others = self._places.split(files) if self._places else ({}, files)
        if not all(map(self._output.has, saved_names(others).values())):
            return False
        writer = self._files.writer
        return not (placed and writer) or writer.reserve(placed, versions_in(self._sent))

    def record(self, line: Line) -> ResultRecord:
        """Return what saves a line's result. The executor's next command must be that line."""
        if self._edits is not None and self._files.line is not None:
            self._files.line.on_turn = partial(self._edits.watch, line.key)
        call = keyed_line(line.key)
        call.began = self._began
        record = ResultRecord(self._session, self._reader, [call], "one", (), seed=self._seed(line))
        if self.detach_seconds:
            # A later ``collect`` would not find a call that this command has ordered again.
            record.on_stale = "accept" if self.collects else "refuse"
        return record

    def nonce(self, line: Line) -> bytes:
        """Return the nonce under which a detached run has ordered a line."""
        seed = self._seed(line)
        seed = self._history.seed_for(seed, self._began, is_prepaid=True) if self._history else seed
        return AttemptRecord(self._folder.attempts(seed), seed).nonce

    def _seed(self, line: Line) -> bytes:
        """Return the seed of a line's nonces. Prepaid calls and kept results depend on these bytes."""
        run, options = self._run, self.command.options
        if options.retries or options.checkpoint or run.connect or run.has_view:
            # Such a line's attempts leave something behind, which a corrected command must not continue.
            return hashlib.sha256(msgspec.msgpack.encode((run, line.key))).digest()
        return hashlib.sha256(run.id + f"{line.key} {self._fact(ATTEMPT, line) or 0}".encode()).digest()

    def note_failure(self, line: Line, ending: Ending) -> None:
        """Store a failure if the run is detached, because a later command must report it. Thread-safe."""
        if self.detach_seconds:
            row = FAILURE + line.key, msgspec.msgpack.encode(ending)
            self._tables.write(("replace into facts values (?, ?)", [row]))

    def _failure(self, line: Line) -> Ending | None:
        stored = self._fact(FAILURE, line) if self.detach_seconds else None
        return msgspec.msgpack.decode(stored, type=Ending) if stored else None

    def _fact(self, kind: str, line: Line) -> Any:
        rows = self._tables.query("select value from facts where name = ?", kind + line.key)
        return rows[0][0] if rows else None


def _models_id(files: ExecutorFiles) -> bytes:
    return models.digest if (models := files.models()) else b""
