"""Correct the advice of a call's error about a file, given what the call got. A miner wrote the error."""

from __future__ import annotations

import errno
import json
import os
import posixpath
import re
from collections.abc import Collection
from pathlib import Path, PurePosixPath
from typing import Final

from noria.client.files.inputs.absolute_names import UNLINKED
from noria.client.files.outside import UNREACHED
from noria.client.files.places import WrittenPlaces, paths_of, places_for, writes_option
from noria.client.files.renaming import RENAMED, Renaming
from noria.client.files.spellings import relative_name
from noria.functions.results.decode import file_advice
from noria.work.carried.lookup_guest import INITARGS, sent_name
from noria.work.files.source import FolderSource

NAME_LENGTH_MAX: Final = 1024
"""A longer name gets no advice, because each of its folders costs a look at the disk."""
QUOTED: Final = re.compile(r"'([^']+)'")
STAYED_BEHIND: Final = (
    "This file stays on your machine: pass it as a Path, or name its package in packages=[...]."
)
UNSENT_HIDDEN: Final = (
    'hidden files often hold secrets, so {!r} stays here: rename it, or add "hidden://{}" to files='
)
IN_THE_WAY: Final = (errno.EEXIST, errno.EROFS, errno.EACCES)
"""The errors of creating or changing a file that was sent."""
FROM_INITARGS: Final = (
    "The call gets your {!r}, because a Path in initargs sends its files: pass str(path) to send only the "
    "name"
)


def advise(
    error: OSError, base: Path, source: FolderSource | None, places: WrittenPlaces | None, renaming: Renaming
) -> None:
    """Replace the advice to send a file that was sent, and name the ``writes=`` that a call needs."""
    if not (given := _path_in(error, base)):
        return
    sent = paths_of(source.folder) if source else frozenset[str]()
    name = relative_name(base / given, base) or os.path.relpath(base / given, base)
    if source and error.errno in IN_THE_WAY and _is_of_initargs(name, source):
        correct(error, FROM_INITARGS.format(given))
        return
    # A native call cannot write to a large sent file outside its places.
    if error.errno == errno.EEXIST or (error.errno == errno.EACCES and name not in sent):
        return
    is_outside = name.startswith("../")
    folder = posixpath.dirname(name)
    is_here = os.path.lexists(base / given)
    is_missing = error.errno == errno.ENOENT
    is_covered = places is not None and places.covers(name)
    assumed = places.assumed if places else {}
    if is_outside and is_missing and name in sent:
        correct(error, f"{given!r} was sent, but {UNREACHED}")
    elif is_missing and is_covered and name not in sent and os.path.isfile(base / given):  # noqa: PTH113
        correct(error, f"writes= sends no files: name {given!r} in files= too, or pass it as a Path")
    elif error.errno == errno.EISDIR:
        if name in assumed and name in sent and not is_here:
            correct(error, assumed[name])
    elif is_missing and folder in assumed and folder not in sent:
        correct(error, assumed[folder])
    elif is_missing and is_here and any((base / given).is_relative_to(base / one) for one in renaming.names):
        correct(error, f"{given!r} belongs to a Path argument, which has another name in the call: use that")
    elif is_outside and is_covered and error.errno == errno.EROFS:
        correct(
            error, f"a native call cannot rename or remove {given!r}: put it into a folder, and name that"
        )
    elif is_outside and is_covered:
        correct(error, f"{given!r} or its folder does not exist, or else: {UNREACHED}")
    elif is_outside:
        if not given.startswith(f"/{RENAMED}") and os.path.isdir(base / folder):  # noqa: PTH112
            # A folder that holds the current one cannot be named.
            place = "it" if folder.endswith("..") else "its folder"
            error.add_note(f"If the call writes to {given!r}, name {place} in writes=")
    elif is_missing and name in sent:
        cause = UNLINKED if given.startswith("/") else "the call has removed it, or changed its folder"
        correct(error, f"{name!r} was sent, but {cause}")
    elif is_covered and given.startswith("/") and not is_here:
        correct(error, f"{name!r} or its folder does not exist, or {UNLINKED}")
    elif is_missing and folder in sent and not is_here:
        correct(error, f"the call has the folder {folder!r}, but {name!r} is not on your machine either")
    elif is_missing and is_here and posixpath.basename(name).startswith("."):
        correct(error, UNSENT_HIDDEN.format(name, posixpath.basename(name)))
    elif is_missing and is_here and name:
        correct(error, _unsent(name, base / given, sent, places))
    elif name and not is_covered and (folder or not is_missing) and (needed := places_for([name])):
        error.add_note(f"If the call writes to {name!r}, set {writes_option(needed, places)}")


def _unsent(name: str, path: Path, sent: Collection[str], places: WrittenPlaces | None) -> str:
    """Return the options that give a call a file which has stayed here."""
    folder = posixpath.dirname(name)
    # A call that reads one file of a folder mostly reads others too.
    whole = folder if folder and folder not in sent and not os.path.isdir(path) else name  # noqa: PTH112
    listed = json.dumps([whole], ensure_ascii=False)
    advice = f"the call did not get {name!r}: to read it, pass it as a Path argument, or add files={listed}"
    # Writing into a folder that the call lacks gives the same error.
    needed = places_for([name]) if folder and not (places and places.covers(name)) else None
    return f"{advice}; to write it, set {writes_option(needed, places)}" if needed else advice


def advise_in_project(error: OSError, roots: Collection[str]) -> None:
    """Remove the advice to send a file, if the call sees its folder. For another folder, name ``writes=``."""
    path = error.filename
    is_outside = (
        isinstance(path, str) and path[:1] == "/" and not any(path.startswith(f"{one}/") for one in roots)
    )
    if error.errno in (errno.ENOENT, None) and not is_outside:
        correct(error)
    elif (
        is_outside
        and error.errno in (errno.ENOENT, errno.EACCES, errno.EROFS)
        and len(path) <= NAME_LENGTH_MAX
    ):
        # A folder that holds the project is read-only, whatever the options say.
        is_above = any(PurePosixPath(one).is_relative_to(posixpath.dirname(path)) for one in roots)
        place = "move it into a subfolder, and name that" if is_above else "name it or its folder"
        error.add_note(f"If the call writes to {path!r}, {place} in writes= (--writes)")


def _is_of_initargs(name: str, source: FolderSource) -> bool:
    marked = f"{INITARGS}/{sent_name(name)}/"
    return any(one.path.endswith("/") and marked.startswith(one.path) for one in source.folder.entries)


def _path_in(error: OSError, base: Path) -> str:
    """Return the path that a call could not find or write, or nothing."""
    name = ""
    if error.errno in (errno.ENOENT, errno.EISDIR, *IN_THE_WAY) and isinstance(
        error.filename, str | PurePosixPath
    ):
        name = str(error.filename)
    elif error.errno is None:
        # pandas checks a file's folder itself, and names it only in its message.
        quoted = QUOTED.findall(str(error)[:NAME_LENGTH_MAX])
        name = next((one for one in quoted if os.path.isdir(base / one)), "")  # noqa: PTH112
    return name if len(name) <= NAME_LENGTH_MAX and name.isprintable() else ""


def correct(error: OSError, *advice: str) -> None:
    """Replace an error's general advice about a file with a more exact one, or with none."""
    general = file_advice(error), STAYED_BEHIND
    error.__notes__ = [*(note for note in getattr(error, "__notes__", ()) if note not in general), *advice]
