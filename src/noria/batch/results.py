"""The results file of a map, which allows a killed run to resume.

The file holds one line of JSON per input, appended as calls finish. A complete file is sorted into input
order. ``line`` counts from 1. ``unit`` identifies the program, source, arguments, files and fuel limit; a
later run uses it to check that it can reuse the result. ``seed`` is the seed that the first run has drawn.
``observed`` has what the call has missed or drawn, by which a later run judges whether it would now fail.
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Set
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Self, TypeAlias

from noria.primitives.differences import NAMES
from noria.primitives.disk.file_lock import try_lock
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.system.storage import sync_descriptor

OnRecord: TypeAlias = Callable[[dict[str, Any]], None]
"""Receives the record of each line, in place of a results file."""

RECORD_BYTES_MAX: Final = 256 << 20
"""Maximum length of a line read from the results file."""
RECORD_PREFIX: Final = b'{"line": '
"""Start of every record. It identifies a record that a killed process left incomplete."""
_RESUME: Final = "repeat the command, which keeps the lines in this file"


@dataclass(slots=True)
class Entry:
    """A record's place in the file. `is_earlier` says whether an earlier run wrote it."""

    unit: str
    failed: bool
    start: int
    size: int
    miners: tuple[str, ...]
    is_earlier: bool
    has_files: bool
    has_observed: bool


class StreamResults:
    """Passes results to a callback. Such a run cannot be resumed."""

    def __init__(self, on_record: OnRecord) -> None:
        self._on_record = on_record

    def lookup(self, line: int, unit: str, former: str | None = None) -> str | None:
        """Return None: a stream has no earlier results."""
        return None

    def add(self, record: dict[str, Any]) -> None:
        """Pass a result on."""
        self._on_record(record)

    def finish(self) -> None:
        """Do nothing: every result is already passed on."""


class FileResults:
    """Writes results to a file under an exclusive lock.

    Parameters
    ----------
    path
        The results file, created if missing.

    Attributes
    ----------
    seed
        The seed that the records name, if any.
    written_at
        The Unix time at which an earlier run has last changed the file. None of its records is younger.

    Raises
    ------
    BadArgument
        If the file contains anything other than results.
    OperationError
        If the file is not writable, or another process holds the lock.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.resolve()
        self._entries: dict[int, Entry] = {}
        self._end = 0
        self._lines = 0
        self.seed: int | None = None
        try:
            self._descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o666)
        except OSError as error:
            raise OperationError(f"--output {path} cannot be written: {error.strerror}") from error
        try:
            self._lock()
            self.written_at = os.fstat(self._descriptor).st_mtime
            self._read()
        except BaseException:
            os.close(self._descriptor)
            raise

    @property
    def has_units(self) -> bool:
        """Whether any line in the file has run."""
        return any(entry.unit for entry in self._entries.values())

    def lookup(self, line: int, unit: str, former: str | None = None) -> str | None:
        """Look up a line's result from an earlier run.

        Parameters
        ----------
        line
            Line number, counted from 1.
        unit
            Hexadecimal id of the line's unit, or an empty string if the line cannot run.
        former
            The id that an earlier release gave the same call. A record with it is accepted too.

        Returns
        -------
        str or None
            ``"result"`` or ``"error"`` if the line has a record, otherwise None.

        Raises
        ------
        OperationError
            If the record belongs to a different unit.
        """
        self._lines = max(self._lines, line)
        entry = self._entries.get(line)
        if entry is None:
            return None
        if entry.unit not in (unit, former):
            raise OperationError(
                f"{self.path.name} has a result for line {line} from a different script, function, input, "
                "fuel limit or runtime, or from another --seed, other --files or a run with or without "
                "--output-dir: choose another --output, or delete the file to start again"
            )
        return "error" if entry.failed else "result"

    def add(self, record: dict[str, Any]) -> None:
        """Append a result."""
        data = json.dumps(record).encode() + b"\n"
        offset = self._end
        view = memoryview(data)
        with writing(self.path, _RESUME):
            while view:
                written = os.pwrite(self._descriptor, view, offset)
                offset = offset + written
                view = view[written:]
        self._index(record, self._end, len(data))
        self._end = offset

    def finish(self) -> None:
        """Sort the file into input order and replace it atomically."""
        lines = sorted(self._entries)
        if lines and lines[-1] > self._lines:
            raise OperationError(
                f"{self.path.name} has a result for line {lines[-1]}, which is no longer in the input: "
                "choose another --output, or delete the file to start again"
            )
        if lines != list(self._entries):
            self._rewrite(lines)

    def unit_of(self, line: int) -> str | None:
        """Return the unit id in a line's record, or None if it has no record."""
        return self._entries[line].unit if line in self._entries else None

    def files_of(self, line: int) -> list[str]:
        """Return the names of the files that the call in a line's record has returned."""
        if not (entry := self._entries[line]).has_files:
            return []
        return [
            str(name) for name in json.loads(os.pread(self._descriptor, entry.size, entry.start))["files"]
        ]

    def observations(self) -> Iterator[tuple[int, dict[str, list[str]]]]:
        """Yield the line and the lists of each record that has ``observed``."""
        for line, entry in sorted(each for each in self._entries.items() if each[1].has_observed):
            found = json.loads(os.pread(self._descriptor, entry.size, entry.start))["observed"]
            lists = {key: list(map(str, texts)) for key, texts in found.items() if isinstance(texts, list)}
            yield line, defaultdict(list, lists)

    def discard(self, miners: Set[str] = frozenset(), units: Set[str] = frozenset()) -> dict[int, Entry]:
        """Remove the records that name one of these miners or units, and return them by line."""
        found = {
            line: each
            for line, each in self._entries.items()
            if each.unit in units or not miners.isdisjoint(each.miners)
        }
        if found:
            self._rewrite(sorted(self._entries.keys() - found))
        return found

    def discard_earlier(self, miners: Set[str]) -> dict[int, Entry]:
        """Remove the records of earlier runs that name one of these miners, and return them by line."""
        earlier = (each for each in self._entries.values() if each.is_earlier)
        return self.discard(units={each.unit for each in earlier if not miners.isdisjoint(each.miners)})

    def records(self) -> Iterator[dict[str, Any]]:
        """Yield the records in input order."""
        for _, entry in sorted(self._entries.items()):
            yield json.loads(os.pread(self._descriptor, entry.size, entry.start))

    def _rewrite(self, lines: list[int]) -> None:
        """Replace the file atomically by one with these lines, and keep it locked."""
        entries = {}
        partial = self.path.with_name(f".{self.path.name}.{os.urandom(4).hex()}.partial")
        try:
            with writing(self.path, _RESUME), partial.open("x+b") as stream:
                for line in lines:
                    entry = self._entries[line]
                    entries[line] = replace(entry, start=stream.tell())
                    stream.write(os.pread(self._descriptor, entry.size, entry.start))
                stream.flush()
                sync_descriptor(stream.fileno())
                fcntl.flock(stream, fcntl.LOCK_EX)
                partial.replace(self.path)
                former = self._descriptor
                self._descriptor, self._entries, self._end = os.dup(stream.fileno()), entries, stream.tell()
                os.close(former)
        finally:
            partial.unlink(missing_ok=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._descriptor)

    def _lock(self) -> None:
        if not self.path.is_file():
            raise BadArgument(f"--output {self.path} is not a regular file: pass a file, or remove --output")
        if not try_lock(self._descriptor):
            raise OperationError(f"{self.path} is being written by another process: wait for it, or stop it")

    def _read(self) -> None:
        """Index the existing records and truncate an incomplete last line.

        A line that has failed for a difference runs again, because ``--allow`` changes no unit's id.
        """
        unallowed: set[str] = set()
        with os.fdopen(os.dup(self._descriptor), "rb") as stream:
            stream.seek(0)
            for number, data in enumerate(iter(lambda: stream.readline(RECORD_BYTES_MAX), b""), start=1):
                if not data.endswith(b"\n") and RECORD_PREFIX.startswith(data[: len(RECORD_PREFIX)]):
                    break
                record = _parse_record(data)
                if record is None or record["line"] in self._entries:
                    raise BadArgument(
                        f"--output {self.path}: line {number} is not a result record: choose another file"
                    )
                self._index(record, self._end, len(data), is_earlier=True)
                self._end += len(data)
                if isinstance(error := record.get("error"), dict) and error.get("type") in NAMES:
                    unallowed.add(record.get("unit", ""))
        if os.fstat(self._descriptor).st_size > self._end:
            os.ftruncate(self._descriptor, self._end)
        self.discard(units=unallowed)

    def _index(self, record: dict[str, Any], start: int, size: int, *, is_earlier: bool = False) -> None:
        named = record.get("miners")
        miners = tuple(sys.intern(str(each)) for each in named) if isinstance(named, list) else ()
        if type(record.get("seed")) is int:
            self.seed = record["seed"]
        unit = record.get("unit", "")
        has_files = isinstance(record.get("files"), list)
        has_observed = isinstance(record.get("observed"), dict)
        self._entries[record["line"]] = Entry(
            unit, "error" in record, start, size, miners, is_earlier, has_files, has_observed
        )


@contextmanager
def held_results(on_record: OnRecord) -> Iterator[FileResults]:
    """Collect results in a temporary file, and pass them on at the end, also after an error."""
    with TemporaryDirectory() as folder, FileResults(Path(folder, "results")) as results:
        try:
            yield results
        finally:
            for record in results.records():
                on_record(record)


def _parse_record(data: bytes) -> dict[str, Any] | None:
    """Parse a result record. Return None if it is invalid."""
    try:
        record = json.loads(data)
    except (ValueError, RecursionError):
        return None
    if not isinstance(record, dict) or type(record.get("line")) is not int or record["line"] < 1:
        return None
    if not isinstance(record.get("unit", ""), str) or ("result" in record) == ("error" in record):
        return None
    return record
