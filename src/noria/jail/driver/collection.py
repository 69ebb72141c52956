"""Reads what a script has written, for its owner. All functions here block.

The script is hostile, and may be running. So each name is opened on its own, below an open folder and without
following a link, and only the open descriptor says what it is. Pipes and devices are never opened for
reading. A listing is bounded in entries, depth and bytes, and names what it leaves out.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from noria.jail.driver import terms
from noria.jail.driver.store import file_hash, fingerprint
from noria.jail.opening import open_as
from noria.jail.usage import DEPTH_MAX, INODES_MAX
from noria.market.messages import OMITTED_MAX, PIECE_BYTES_MAX, SCRIPT_PATH_MAX, ScriptFile

ENTRIES_MAX: Final = 2 * INODES_MAX
"""A script is stopped at half of this, but can create more files before it is measured again."""
HOME_PREFIX: Final = ".noria-home/"
"""The files in the script's home folder return below this name, except its hidden ones: those are its wallet
and the caches of libraries. The name is hidden itself, so that they stay out of the owner's project."""
_SHOWN_CHARACTERS: Final = 200


@dataclass(slots=True)
class WrittenFiles:
    """The new, changed, deleted and omitted files and folders, and sentences about the omitted ones."""

    files: list[ScriptFile] = field(default_factory=list)
    omitted: list[str] = field(default_factory=list)


def read_written(kept: Path, path: str, offset: int) -> tuple[bytes, bool]:
    """Like `read_piece`, for a path of a `WrittenFiles`."""
    folder = terms.HOME if path.startswith(HOME_PREFIX) else terms.PROJECT
    return read_piece(kept / folder, path.removeprefix(HOME_PREFIX), offset)


def read_piece(folder: Path, path: str, offset: int) -> tuple[bytes, bool]:
    """Return a piece of a regular file below a folder, and whether more follows, or raise `OSError`."""
    *parents, name = parts = path.split("/")
    if len(parents) > DEPTH_MAX or "\0" in path or {"", ".", ".."}.intersection(parts):
        raise OSError(errno.EINVAL, "the path is not plain")
    with ExitStack() as stack:
        parent = stack.enter_context(open_as(str(folder), None, stat.S_IFDIR))
        for each in parents:
            parent = stack.enter_context(open_as(each, parent, stat.S_IFDIR))
        descriptor = stack.enter_context(open_as(name, parent, stat.S_IFREG))
        size = os.fstat(descriptor).st_size
        data = os.pread(descriptor, PIECE_BYTES_MAX, offset) if offset < size else b""
        return data, bool(data) and offset + len(data) < size


def list_changes(
    kept: Path, sent: Mapping[str, bytes], bytes_max: int, check: Callable[[], None]
) -> WrittenFiles:
    """Compare a script's project and home with `DriverFolder.sent`, or raise `OSError`.

    At most `bytes_max` are read, since a sparse file can have any size. `check` may raise to end the work.
    """
    walk = _Walk(sent, bytes_max, check)
    for folder, prefix in (terms.PROJECT, ""), (terms.HOME, HOME_PREFIX):
        with open_as(str(kept / folder), None, stat.S_IFDIR) as top:
            walk.visit(top, prefix)
    return walk.finish()


def _is_text(name: str) -> bool:
    """Return whether a name is UTF-8. Any other has surrogates, which no message can carry."""
    return not any("\ud800" <= character <= "\udfff" for character in name)


class _Walk:
    """One pass over a project."""

    def __init__(self, sent: Mapping[str, bytes], bytes_max: int, check: Callable[[], None]) -> None:
        self._sent = sent
        self._check = check
        self._bytes_left = bytes_max
        self._entries_left = ENTRIES_MAX
        self._listing = WrittenFiles()
        self._unseen = set(sent)
        self._unknown: set[str] = set()
        """The paths that were not examined. Sent files at or below them do not count as deleted."""
        self._omitted_count = 0

    def visit(self, folder: int, prefix: str) -> None:
        """Add all that lies below an open folder. `prefix` is its path with a final slash, or empty."""
        with os.scandir(folder) as found:
            entries = islice(found, self._entries_left + 1)
            names = sorted((entry.name, entry.is_dir(follow_symlinks=False)) for entry in entries)
        if len(names) > self._entries_left:
            self._omit(prefix.removesuffix("/"), f"the project has more than {ENTRIES_MAX:,} files")
            del names[-1]
        self._entries_left -= len(names)
        for name, is_folder in names:
            self._check()
            if prefix == HOME_PREFIX and name.startswith("."):
                continue
            try:
                self._add(folder, name, prefix + name, is_folder=is_folder)
            except FileNotFoundError:  # A running script has removed it.
                continue
            except OSError as error:
                self._omit(prefix + name, error.strerror or "it cannot be read")

    def _add(self, folder: int, name: str, path: str, *, is_folder: bool) -> None:
        if not _is_text(name):
            raise OSError(errno.EINVAL, "its name is not UTF-8")
        if f"{path}/" == HOME_PREFIX:
            raise OSError(errno.EINVAL, "its name is reserved")
        if len(path.encode()) + is_folder > SCRIPT_PATH_MAX or path.count("/") >= DEPTH_MAX:
            raise OSError(errno.ENAMETOOLONG, "its path is too long")
        with open_as(name, folder, stat.S_IFDIR if is_folder else stat.S_IFREG) as descriptor:
            if is_folder:
                self._note(ScriptFile(f"{path}/"), b"")
                self.visit(descriptor, f"{path}/")
                return
            status = os.fstat(descriptor)
            size = status.st_size
            if size > self._bytes_left:
                raise OSError(errno.EFBIG, "the files are larger than the machine's storage")
            self._bytes_left -= size
            found = file_hash(descriptor, size, self._check)
        file = ScriptFile(path, size, found, is_executable=bool(status.st_mode & stat.S_IXUSR))
        self._note(file, fingerprint(found, status.st_mode))

    def _note(self, file: ScriptFile, found: bytes) -> None:
        self._unseen.discard(file.path)
        if found != self._sent.get(file.path):
            self._listing.files.append(file)

    def _omit(self, path: str, reason: str) -> None:
        self._unknown.add(path)
        self._omitted_count += 1
        if self._omitted_count < OMITTED_MAX:
            shown = ascii(path or ".")[:_SHOWN_CHARACTERS]
            self._listing.omitted.append(f"{shown} cannot return: {reason}")

    def finish(self) -> WrittenFiles:
        """Add the omitted and the deleted files, and return the result."""
        listing = self._listing
        for path in sorted(self._unknown):
            # No earlier listing can have had a path that fits no message.
            if _is_text(path) and len(path.encode()) <= SCRIPT_PATH_MAX:
                listing.files.append(ScriptFile(path, is_omitted=True))
        for path in sorted(self._unseen):
            parts = path.split("/")
            above = ("/".join(parts[:count]) for count in range(len(parts) + 1))
            if self._unknown.isdisjoint(above) and len(path) <= SCRIPT_PATH_MAX:
                listing.files.append(ScriptFile(path, is_deleted=True))
        if more := self._omitted_count - len(listing.omitted):
            listing.omitted.append(f"{more:,} more cannot return")
        return listing
