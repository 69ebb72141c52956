"""Recognise the edits in a resume folder of release 0.6.0, which did not record them.

Its results list the files that they wrote, and it left each file's previous version among the backups. If a
call has a result under the key that those versions give it, it has made the edit.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial

from noria.client.files.delivery.backups import chunks_of
from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.places import name_of
from noria.client.resume.outputs import path_digest
from noria.client.resume.tables import ResumeTables
from noria.work.files.manifest import Entry, Folder


class ReleasedEdits:
    """Rebuilds the folders that the calls of release 0.6.0 had before their edits."""

    def __init__(self, tables: ResumeTables, writer: PlaceWriter) -> None:
        self._writer = writer
        self._written_by: Callable[[bytes], set[tuple[str, bytes]]] = cache(partial(_written_by, tables))

    def before(self, function: bytes, folder: Folder) -> Folder:
        """Return a call's folder without what the results of its function have written there."""
        places = self._writer.places
        entries = []
        for entry in folder.entries:
            name = name_of(entry)
            if not places.covers(name) or (name, path_digest(places.path(name))) not in self._written_by(
                function
            ):
                entries.append(entry)
            elif backup := self._writer.backups.adopt(name):
                entries.append(Entry(entry.path, backup.stat().st_size, chunks_of(backup)))
        return Folder(entries, bytes_max=sum(entry.size for entry in entries))


def _written_by(tables: ResumeTables, function: bytes) -> set[tuple[str, bytes]]:
    rows = tables.query("select distinct result from calls where function = ?", function)
    results = (tables.finished(number) for (number,) in rows)
    return {pair for result in results if result is not None for pair in result.files.items()}
