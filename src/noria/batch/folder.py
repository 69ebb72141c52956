"""``--files``, ``--output-dir`` and ``--writes``: the folder of a command's units, and their new files."""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from noria.batch.edits import LineEdits
from noria.batch.observing import ScriptObserver, for_script
from noria.batch.reporting import QUIET, BatchReporter
from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.diagnostics.lookups import ELSEWHERE, Lookups
from noria.client.files.diagnostics.working_names import WorkingNameSearch
from noria.client.files.errors import AppendRefused, FileChanged, FileNotWritten
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs.absolute_names import CurrentFolder
from noria.client.files.inputs.snapshot import RESERVED
from noria.client.files.kept import KeptFiles
from noria.client.files.output import OutputFolder, saved_names
from noria.client.files.outside import OutsideNames
from noria.client.files.place_turns import TurnLine
from noria.client.files.places import WHOLE, WrittenPlaces, saved_paths, versions_in, with_folders
from noria.client.files.renaming import UNCHANGED
from noria.client.files.report import FileReport
from noria.client.files.spellings import are_one, real_path
from noria.client.files.unit_files import SCRATCH, Review, UnitFiles
from noria.client.resume.interrupted import bring_back_missing
from noria.functions.capture.origins import CannotTravel, ImportNotSent
from noria.functions.capture.scripts import Script, ScriptFunction
from noria.functions.capture.versions import NATIVE_SCRIPTS, VersionReport
from noria.functions.preludes.clock import may_read_clock, with_clock
from noria.functions.preludes.shortcuts import script_with_shortcuts
from noria.functions.zones import local_zone
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.text import one_line
from noria.primitives.types import Hash32
from noria.primitives.voice import Once
from noria.work.files.manifest import Entry, Folder, FolderId, folder_program
from noria.work.files.source import FolderSource
from noria.work.guest.container import split
from noria.work.units.ids import ProgramId

RENAMED: Final = ".returned"
"""The suffix of a returned file that has the name of the ``--output`` file."""
NO_REPEAT: Final = "The inputs of a WebAssembly program are not repeated: run the command once for each"
_IN_FLAGS: Final = {
    r"^files=": "--files",
    r"file in files=": "file in --files",
    r"^writes ": "--writes ",
    r"^output ": "--output-dir ",
    r", or pass it (to the function )?as an? (Path )?argument.*": "",
    r"pass each call only its part as a Path argument": "run the command once for each part",
}
"""Rewrites the executors' errors for the command line."""


class UnitFolder:
    """The files of one command. They are listed and hashed once, before any unit runs.

    Parameters
    ----------
    names, output_dir, output, receipts
        The options ``--files``, ``--output-dir``, ``--output`` and ``--receipts``.
    script
        The Python script, or None for a program.
    writes
        The option ``--writes``.
    is_confidential
        Whether the files must fit in a sealed part.
    reporter
        Learns of files that a script will not find.

    Attributes
    ----------
    source
        The folder of every unit, or None.
    inputs
        That folder without those of ``--writes``, which change from run to run. A resumed run compares this.
    places, writer, line
        The places of ``--writes``, what delivers their files, and what repeats a call after a clash, or None.
    outside
        The paths outside the current folder, or None.
    observer
        Checks a script's calls, once `function` has selected one.

    Raises
    ------
    BadArgument
        If a file cannot travel, or returned files could be mistaken for others.
    """

    def __init__(
        self,
        names: Sequence[str] = (),
        output_dir: Path | None = None,
        output: Path | None = None,
        receipts: Path | None = None,
        script: Path | None = None,
        *,
        writes: Sequence[str] = (),
        is_confidential: bool = False,
        reporter: BatchReporter = QUIET,
        allowed: Allowed = NOTHING_ALLOWED,
    ) -> None:
        self.allowed = allowed
        self._reporter = reporter
        self.source: FolderSource | None = None
        self.inputs: FolderSource | None = None
        self._current: CurrentFolder | None = None
        self._review: Review | None = None
        self.observer: ScriptObserver | None = None
        self.places: WrittenPlaces | None = None
        self.writer: PlaceWriter | None = None
        self.line: TurnLine | None = None
        self._edits: LineEdits | None = None
        self.outside: OutsideNames | None = None
        self._lookups: Lookups | None = None
        self._script = script
        self._reads_clock = False
        self._home = ""
        self._told = Once()
        self._kept = KeptFiles(allowed)
        self._output_dir: OutputFolder | None = None
        self._output = ""
        if not names and not writes and (output_dir is None or script is None):
            return
        refuse_changing(names, {"--output-dir": output_dir, "--output": output, "--receipts": receipts})
        with as_bad_argument():
            files = ExecutorFiles(
                names,
                output_dir,
                writes or None,
                is_confidential=is_confidential,
                allowed=allowed,
            )
            self.outside = files.outside
            if script is None:
                files.outside.refuse_for_programs()
            if files.output is not None:
                self._write_to(files.output, output, receipts, script)
            self.source = hash_files(files, reporter).inputs
            if script is not None:
                self._place(script, files.outside.working_folder)
            self.inputs = self.source
            self.places = files.places
            self.writer = files.writer
            self.line = files.line
            if self.line is not None:
                self.line.is_placed_later = True
            self._current = files.current
            self._lookups = files.lookups
            if files.places is not None:
                _refuse_mixing(files.places, script, output, receipts)
                source = with_folders(self.inputs or SCRATCH, files.places.folders())
                self.source = replace(source, kept=self.writer.backups.kept if self.writer else None)
        if output_dir is not None:
            with writing(output_dir):
                output_dir.mkdir(parents=True, exist_ok=True)

    @property
    def inputs_id(self) -> bytes:
        """The id that `inputs` had before the edits of the run that this one resumes; empty without files."""
        if self._edits is not None:
            return self._edits.inputs_id
        return b"" if self.inputs is None else self.inputs.folder.id

    def log_edits(self, path: Path) -> None:
        """Resume a run that has logged its edits of ``--files`` at this path, and log the further ones."""
        if self.inputs is None or self.line is None:
            return
        self._edits = LineEdits(path, self.inputs.folder)
        if self._edits.removed:
            self.inputs = self._edits.with_removed(self.inputs, self.line.writer.backups)

    def begin_line(self, key: str) -> None:
        """Say that the next unit is that of the line which has this key in every run."""
        if self._edits is not None and self.line is not None:
            self.line.on_turn = partial(self._edits.watch, key)

    def function(self, script: Script, name: str) -> ScriptFunction:
        """Return the function that the units call, in the script's place among the files."""
        assert self._script is not None
        called = script.function(name, self._home)
        if (
            ImportNotSent.__name__ not in self.allowed
            and (whole := script.with_optional_packages()) != script
        ):
            called = replace(whole.function(name, self._home), former=called)
            script = whole
        self.observer = ScriptObserver(script, self.allowed)
        self._reads_clock = script.may_read_clock
        VersionReport(NATIVE_SCRIPTS, self.allowed).add(called.versions)
        lookups = self._lookups or ExecutorFiles(allowed=self.allowed).lookups
        is_placed = bool(self._home) and ELSEWHERE not in self._home
        if not is_placed and any("__file__" in text for _, text in script.sources.values()):
            lookups.note_code(self._script.absolute())
        self._review = lookups.review_of(self._script.name, self._script.name, self.source, UNCHANGED)
        return called

    def observed(self, archive: bytes) -> bytes:
        """Return a script's input with observers, shortcuts and the time. Its line's id omits them."""
        assert self.observer is not None
        reads_clock = self._reads_clock or may_read_clock(split(archive)[1])
        archive = script_with_shortcuts(self.observer.observed(archive))
        return with_clock(archive, time.time_ns(), local_zone()) if reads_clock else archive

    def judge(
        self, notices: Iterable[str], own: Collection[str], report: FileReport, line: int | None = None
    ) -> None:
        """Raise the first difference that a script's call has met, unless it is allowed.

        `own` has the names of the files that the call has written.
        """
        assert self._review is not None
        assert self.observer is not None
        for text in self._review(own, report).values():
            self._reporter.warn(one_line(for_script(text)))
        self.observer.judge(notices, line)

    def program(self, program: ProgramId) -> ProgramId:
        """Return what stands for the program in the id of a line's record."""
        return program if self.inputs is None else folder_program(program, FolderId(Hash32(self.inputs_id)))

    def unit(self, archive: bytes = b"", *, is_line: bool = False) -> UnitFiles:
        """Return a local unit's files. No unit learns from another, so every run burns the same fuel."""
        if self._script is None:
            return UnitFiles(self.source, is_python=False)
        files = UnitFiles(
            self.source,
            on_scratch=lambda: None,
            inputs=self.source,
            current=self._current,
            outside=self.outside,
            allowed=self.allowed,
        )
        if self.source is not None and self.outside is not None:
            working_folder = self.outside.working_folder
            files.working_names = WorkingNameSearch(working_folder, self.source.folder, UNCHANGED, self._told)
        files.note_input([archive])
        if is_line and self.line is not None and self.inputs is not None:
            files.turn = self.line.turn_for(None, self.inputs.folder)
        return files

    def save(self, ended: UnitFiles, unit: bytes, below: str = "") -> None:
        """Write a unit's files to their places, or else to ``--output-dir`` or the folder `below` in it.

        Raises
        ------
        FileExistsError
            If a file is saved under another name, because it differs from an existing one, or if two
            calls write it.
        OperationError, MalformedResult
            If a file cannot be written.
        """
        files = ended.returned
        saved = saved_paths(ended.returned, self._output_dir, self.places)
        self._kept.keep(ended.abandoned, has_failed=True)
        try:
            self._kept.keep({name: data for name, data in ended.returned.items() if name not in saved})
        except FileNotWritten as error:
            raise OperationError(str(error)) from None
        if self.writer is not None:
            placed, files = self.writer.places.split(files)
            try:
                with _disk_errors(self.writer.places.base):
                    self._deliver(ended, placed)
            except AppendRefused:
                self._kept.keep({name: ended.returned[name] for name in saved}, has_failed=True)
                raise
        if self._output_dir is not None:
            with _disk_errors(self._output_dir.path):
                self._output_dir.write({self._name(name, below): data for name, data in files.items()}, unit)

    def _deliver(self, ended: UnitFiles, placed: Mapping[str, bytes]) -> None:
        assert self.line is not None
        sent = (self.inputs or SCRATCH).folder
        turn = ended.turn
        if self._script is None and (turn := self.line.turn_for(None, sent)):
            turn.refusal = NO_REPEAT
        if turn is None:
            self.line.writer.write(object(), sent, placed, ended.report)
            return
        try:
            turn.place(placed, ended.report)
        finally:
            turn.end()

    def lacks(self, names: Iterable[str], line: str = "") -> bool:
        """Return whether a file or an edit of an earlier run's line is lost.

        Otherwise no other call may write its files, unless that call is sent them.
        """
        if self._edits is not None and self._edits.is_lost(line):
            return True
        removed = self._edits.removed if self._edits else {}
        files = dict.fromkeys(name for name in names if name not in removed)
        placed, others = self.places.split(files) if self.places else ({}, files)
        folder = self._output_dir
        saved = saved_names(map(self._name, others)).values()
        for path in saved_paths([*placed, *map(self._name, others)], folder, self.places).values():
            bring_back_missing(path)
        if folder is not None and not all(map(folder.has, saved)):
            return True
        sent = versions_in((self.inputs or SCRATCH).folder)
        return self.writer is not None and not self.writer.reserve(placed, sent)

    def close(self) -> None:
        """Say how many files may differ from a pool's, and drop old backups."""
        self._kept.close()
        if self.writer is not None:
            self.writer.close()

    def _name(self, name: str, below: str = "") -> str:
        name = f"{below}/{name}" if below else name
        start = "/".join(name.split("/")[: self._output.count("/") + 1])
        if self._output_dir is not None and are_one(self._output_dir.path, start, self._output):
            return start + RENAMED + name.removeprefix(start)
        return name

    def _write_to(
        self, folder: OutputFolder, output: Path | None, receipts: Path | None, script: Path | None
    ) -> None:
        for path, what in ((script and script.parent, "the script"), (receipts, "the --receipts")):
            if path is not None and _below(path, folder.path) is not None:
                raise BadArgument(
                    f"--output-dir {folder.path} holds {what}, and returned files must not mix with these: "
                    "choose a folder of its own, such as results"
                )
        if output is not None:
            self._output = _below(output, folder.path) or ""
        self._output_dir = folder

    def _place(self, script: Path, working_folder: str) -> None:
        """Give the script its folder in the sandbox, so that paths from ``__file__`` work as here."""
        parent = real_path(script.parent)
        current = real_path(".")
        parts = parent.relative_to(current).parts if parent.is_relative_to(current) else None
        is_inside = parts is not None and not set(parts[:1]) & set(RESERVED)
        name = "".join(f"{part}/" for part in parts or ()) if is_inside else f"{ELSEWHERE}/"
        self._home = f"{working_folder if is_inside else ''}/{name}"
        source = self.source or SCRATCH
        if name and not any(entry.path.startswith(name) for entry in source.folder.entries):
            self.source = FolderSource(Folder([*source.folder.entries, Entry(name, 0, ())]), source.places)


def hash_files(files: ExecutorFiles, reporter: BatchReporter) -> UnitFiles:
    """List and hash the files of ``--files``, and return what a line would get now."""
    with reporter.progress("reading files") as progress:
        files.on_reading = lambda done, total: progress.update(done, f"{done / 1e6:,.0f} MB", "", total)
        files.models()
        unit = files.call(None)[2]
    files.on_reading = lambda _done, _total: None
    if files.places is not None:
        files.places.is_of_command = True
    return unit


@contextmanager
def file_errors() -> Iterator[None]:
    """Report a changed or clashing file as a command's error."""
    try:
        yield
    except FileChanged as error:
        raise OperationError(
            f"{error.path or 'a file'} changed or vanished during the run: repeat the command, and leave the "
            "file alone until it has ended"
        ) from error
    except FileExistsError as error:
        if error.errno is not None:
            raise
        raise OperationError(str(error)) from error


def with_writes_flags(message: str) -> str:
    """Spell the option ``writes=`` in a message as the command line does."""

    def flags(option: re.Match[str]) -> str:
        return "--writes " + option[1].replace('", ', '" --writes ')

    return re.sub(r"writes=\[(.*)\]", flags, message)


@contextmanager
def _disk_errors(folder: Path) -> Iterator[None]:
    """Report a failure of the disk as a command's error. A clash of two files has no number, and passes."""
    try:
        yield
    except OSError as error:
        if error.errno is None:
            raise
        with writing(folder):
            raise


def _refuse_mixing(places: WrittenPlaces, *own: Path | None) -> None:
    """Refuse places in which a miner could replace the command's own files."""
    for path in filter(None, own):
        places.protected.add(path)
        for name in places.names - {WHOLE}:
            if _below(path, real_path(name)) is not None:
                raise BadArgument(f"--writes {name} would let calls replace {path}: keep the two apart")


@contextmanager
def as_bad_argument() -> Iterator[None]:
    """Report an executor's refusal of its files as a command's error."""
    try:
        yield
    except (ValueError, CannotTravel) as error:
        raise BadArgument(in_flags(str(error))) from None


def in_flags(text: str) -> str:
    """Rewrite an executor's error about files for the command line."""
    for words, flags in _IN_FLAGS.items():
        text = re.sub(words, flags, text)
    return text


def refuse_changing(names: Sequence[str], outputs: Mapping[str, Path | None]) -> None:
    """Refuse outputs among the files. They would change the units, so that the command could not resume."""
    for option, path in outputs.items():
        for name in filter(None, names):
            if path is not None and real_path(path).is_relative_to(real_path(name)):
                raise BadArgument(
                    f"{option} {path} is a part of --files {name}, so the results would change the input: "
                    "write them elsewhere, or name only the data with --files"
                )


def _below(path: Path, folder: Path) -> str | None:
    """Return a path from a real folder, or None if it lies outside. Neither need exist yet."""
    parts = real_path(path).parts
    count = len(folder.parts)
    if not are_one(folder, "/".join(parts[1:count]), "/".join(folder.parts[1:])):
        return None
    return "/".join(parts[count:])
