"""Rebuild a call as releases up to 0.4.0 sent it, to find what they have stored for it.

They named a path that could not keep its name ``/.noria/N/NAME``, where N counted the call's paths. Different
files thus shared a name, and a cached loader answered with the first. A missing path kept its name.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from noria.client.files.inputs.arguments import renamed
from noria.client.files.inputs.names import is_plain
from noria.client.files.renaming import RENAMED, Renaming
from noria.functions.captured import Arguments
from noria.work.files.manifest import Entry, Folder, InvalidFolder
from noria.work.files.source import FolderSource


def numbered_arguments(arguments: Arguments, files: FolderSource | None, renaming: Renaming) -> Arguments:
    """Return a call's arguments with the former names of their paths."""
    former: Arguments = renamed(arguments, _former_names(files, renaming), {})
    return former


def numbered_folder(files: FolderSource | None, renaming: Renaming) -> bytes:
    """Return the id of a call's former folder, or nothing if it had no files."""
    if files is None:
        return b""
    entries = {entry.path: entry for entry in files.folder.entries if not _is_renamed(entry)}
    names = _former_names(files, renaming)
    places = {
        str(name).lstrip("/"): str(names[name]).lstrip("/")
        for name in filter(None, map(renaming.names.get, renaming.existing))
    }
    for entry in filter(_is_renamed, files.folder.entries):
        path = Path(entry.path)
        for place in places.keys() & map(str, (path, *path.parents)):
            former = places[place] + entry.path.removeprefix(place)
            entries[former] = Entry(former, entry.size, entry.chunks)
    size = sum(entry.size for entry in entries.values())
    # Paths that overlap had a copy each, so the former folder may exceed the limits.
    with suppress(InvalidFolder):
        return Folder(entries.values(), bytes_max=size).id if entries else b""
    return b""


def _former_names(files: FolderSource | None, renaming: Renaming) -> dict[Path, Path]:
    """Return the former name for each new one."""
    taken = {entry.path.partition("/")[0] for entry in files.folder.entries} if files else ()
    names = {name: path for path, name in renaming.names.items()}
    for number, path in enumerate(renaming.existing):
        if path in renaming.names and (not is_plain(path) or path.parts[0] in taken):
            name = renaming.names[path]
            names[name] = Path("/", RENAMED, str(number), name.name)
    return names


def _is_renamed(entry: Entry) -> bool:
    return entry.path.startswith(f"{RENAMED}/")
