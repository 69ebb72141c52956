"""Recognise a call that has changed its own input through ``writes=``, so that no run edits a file twice.

A call's key covers its files, so it would count as new once its edit has arrived. Each change is therefore
recorded before it is delivered. A later run *rewinds* the call's files to the versions that it first got. It
then finds the stored result, or else runs on those versions, which the backups hold.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from noria.client.files.output import Content, streamed
from noria.client.files.places import WrittenPlaces, name_of, versions_in, with_folders
from noria.client.resume.stored import pack, unpack
from noria.primitives.hashes import blake3
from noria.work.files.manifest import CHUNK_BYTES, Folder
from noria.work.files.source import FolderSource, version_digest
from noria.work.units.ids import blob_id

if TYPE_CHECKING:
    from noria.client.resume.folder import ResumeFolder
    from noria.client.resume.report import ReuseReport
    from noria.client.resume.tables import ResumeTables

ANY_SIZE: Final = 1 << 62
ONCE: Final = (
    "an earlier run's calls have changed files such as {!r}, and no edit is applied twice: to repeat the "
    "edits, use another resume folder"
)
ANEW: Final = (
    "files such as {!r} hold an earlier run's edit, but their calls are new, because other input files have "
    "changed: they now get the edited files, and .noria-replaced has the former ones"
)


@dataclass(frozen=True, slots=True)
class CallInputs:
    """The files of one call.

    Attributes
    ----------
    call
        Identifies the call by its function, its arguments and its count, but not by its files.
    present, original
        Its files as they are now, and without its own earlier edit.
    id
        What stands for `original` in its key.
    superseded
        Its files that later calls have edited further.
    """

    call: bytes
    present: Folder
    original: Folder
    id: bytes
    superseded: frozenset[str] = frozenset()

    def rewound(self, source: FolderSource) -> FolderSource:
        """Return the folder of the call's unit with the original files."""
        if self.original is self.present:
            return source
        assert source.kept is not None
        places = dict(source.places)
        for entry in self.original.entries:
            for index, chunk in enumerate(entry.chunks):
                if chunk not in places:
                    places[chunk] = source.kept / version_digest(entry.chunks), index * CHUNK_BYTES
        folders = frozenset(entry.path.rpartition("/")[0] for entry in source.folder.entries) - {""}
        return with_folders(replace(source, folder=self.original, places=places), folders)


class EditHistory:
    """The changes that a resume folder's calls have made in the places of ``writes=``. Thread-safe."""

    def __init__(
        self, folder: ResumeFolder, tables: ResumeTables, places: WrittenPlaces, report: ReuseReport
    ) -> None:
        self._folder = folder
        self._tables = tables
        self._places = places
        self._report = report
        self._lock = threading.Lock()
        self._counts: Counter[bytes] = Counter()
        self._earlier: set[bytes] = set()
        self._examples: dict[str, str] = {}
        self._split = lru_cache(4)(self._split_anew)

    def inputs(self, digest: bytes, present: Folder) -> CallInputs:
        """Count a call with this digest of its function and arguments, and rewind its files."""
        with self._lock:
            self._counts[digest] += 1
            call = blake3(b"%b %d" % (digest, self._counts[digest]))
            self._earlier.add(call)
        as_they_are = CallInputs(call, present, present, present.id if present.entries else b"")
        query = "select folder, others, value from edits join shared on digest = placed where call = ?"
        rows = self._tables.query(query, call)
        if not rows or (manifest := unpack(rows[0][2], bytes)) is None:
            return as_they_are
        former_id, former_others, _ = rows[0]
        former = Folder.parse(manifest, bytes_max=ANY_SIZE)
        placed, others = self._split(present)
        before = versions_in(former)
        now = versions_in(placed)
        changed = {name for name in {*before, *now} if before.get(name) != now.get(name)}
        results: dict[str, set[str]] = {}
        for name, old, new in self._tables.query("select name, old, new from changes where call = ?", call):
            if name in changed and old == before.get(name, ""):
                results.setdefault(name, set()).add(new)
        edited = {name for name in results if now.get(name) in self._successors(name, results[name])}
        if not edited:
            return as_they_are
        # What the user changes makes a new call, such as the one that appends the next day's rows.
        is_same = others == former_others and all(
            self._is_result(one, now.get(one)) for one in changed - edited
        )
        if name := min(edited.intersection(before), default=""):
            sentence = ONCE if is_same else ANEW
            self._report.announce(sentence.format(self._examples.setdefault(sentence, name)))
        if not is_same:
            return as_they_are
        entries = [entry for entry in present.entries if name_of(entry) not in edited]
        entries += [entry for entry in former.entries if name_of(entry) in edited]
        original = Folder(entries, bytes_max=ANY_SIZE)
        superseded = frozenset(name for name in edited if now[name] not in results[name])
        return CallInputs(
            call, present, original, former_id if changed == edited else original.id, superseded
        )

    def note(self, inputs: CallInputs, files: Mapping[str, Content]) -> None:
        """Record a call's files. This precedes their delivery, because the script may die after that."""
        if not files:
            return
        placed, others = self._split(inputs.original)
        before = versions_in(placed)
        changes = [(name, before.get(name, ""), _digest(file), inputs.call) for name, file in files.items()]
        self._tables.write(
            ("insert or ignore into shared values (?, ?)", [(placed.id, pack(placed.manifest))]),
            ("replace into edits values (?, ?, ?, ?)", [(inputs.call, inputs.id, placed.id, others)]),
            ("insert or ignore into changes values (?, ?, ?, ?)", changes),
        )
        if any(name in before for name in files):
            self._folder.flush()

    def _split_anew(self, folder: Folder) -> tuple[Folder, bytes]:
        """Return a folder's files in the places, and a digest of the others."""
        covers = self._places.covers
        placed = (entry for entry in folder.entries if covers(name_of(entry)))
        others = sorted(pair for pair in versions_in(folder).items() if not covers(pair[0]))
        return Folder(placed, bytes_max=ANY_SIZE), blake3(pack(others))

    def _successors(self, name: str, versions: set[str]) -> set[str]:
        """Add what later calls have made of these versions. What an earlier one makes is a new input."""
        found = set(versions)
        pending = list(versions)
        for old in pending:
            rows = self._tables.query("select new, call from changes where name = ? and old = ?", name, old)
            further = {new for new, call in rows if call not in self._earlier} - found
            found |= further
            pending += further
        return found

    def _is_result(self, name: str, version: str | None) -> bool:
        return bool(self._tables.query("select 1 from changes where name = ? and new = ?", name, version))


def _digest(content: Content) -> str:
    # A streamed file comes in the chunks of its manifest.
    pieces = streamed(content).pieces()
    chunks = (piece[at : at + CHUNK_BYTES] for piece in pieces for at in range(0, len(piece), CHUNK_BYTES))
    return version_digest(map(blob_id, chunks))
