"""Writes files, links and their attributes into a new ``/data``. All of them are hostile."""

from __future__ import annotations

import errno
import os
import posixpath
from collections.abc import Mapping
from pathlib import Path

from noria.hosting.services.attributes import (
    ROOT,
    SET_ID,
    PathAttributes,
    digest_of,
    file_mode,
    folder_mode,
    links_of,
    listings,
    name_bytes,
)
from noria.hosting.services.jail.walk import printable
from noria.hosting.version import FILES, Read
from noria.jail.process import hand_over
from noria.work.files.manifest import Entry
from noria.work.units.ids import BlobId


class TreeWriter:
    """Fills an empty folder that belongs to the jails' user. No process may use it meanwhile.

    It makes the links after all folders and files, and only in its own folders, so no path leads through one.
    """

    def __init__(self, data: Path, attributes: Mapping[str, PathAttributes], read: Read) -> None:
        # Only a relative path is short enough for the longest name.
        self._root = os.open(data, os.O_RDONLY | os.O_DIRECTORY)
        self._attributes = attributes
        self._read = read
        self._folders = {ROOT}
        self._files: dict[str, Entry] = {}
        self._links: set[str] = set()
        self._originals: dict[tuple[str, tuple[BlobId, ...]], str] = {}

    def close(self) -> None:
        """Let go of the folder."""
        os.close(self._root)

    def write(self, entries: list[Entry]) -> list[str]:
        """Write the entries and the links, and return the links that are left out."""
        for entry in entries:
            path = entry.path.removeprefix(FILES)
            self._make_folders(posixpath.dirname(path))
            if not path.endswith("/"):
                self._make_file(path, entry)
        links = links_of(self._attributes)
        for path in links:
            self._make_folders(posixpath.dirname(path))
        left_out = [problem for path, target in links.items() if (problem := self._make_link(path, target))]
        self._set_attributes()
        return left_out

    def _make_folders(self, path: str) -> None:
        missing = []
        while path not in self._folders:
            missing.append(path)
            path = posixpath.dirname(path)
        for folder in reversed(missing):
            os.mkdir(name_bytes(folder), 0o700, dir_fd=self._root)
            self._hand_over(folder)
            self._folders.add(folder)

    def _make_file(self, path: str, entry: Entry) -> None:
        self._files[path] = entry
        if (own := self._attributes.get(path)) and own.kind == "file" and own.target:
            # A version may have changed one of the paths, which then is a file of its own.
            original = self._originals.setdefault((own.target, entry.chunks), path)
            if original != path:
                os.link(original.encode(), path.encode(), src_dir_fd=self._root, dst_dir_fd=self._root)
                return
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with os.fdopen(os.open(path.encode(), flags, 0o600, dir_fd=self._root), "wb") as file:
            hand_over(file.fileno())
            start = b""
            for content in map(self._read, entry.chunks):
                start = start or content
                file.write(content)
            if file.tell() != entry.size:
                raise OSError(f"the chunks of '{printable(entry.path)}' do not have its size")
            os.fchmod(file.fileno(), file_mode(start))

    def _make_link(self, path: str, target: str) -> str:
        try:
            os.symlink(name_bytes(target), name_bytes(path), dir_fd=self._root)
        except OSError as error:
            # XFS, for example, takes targets of only 1 KiB.
            if error.errno not in (errno.ENAMETOOLONG, errno.EILSEQ, errno.EEXIST):
                raise
            return f"the link {printable(path)} ({error.strerror})"
        self._hand_over(path)
        self._links.add(path)
        return ""

    def _hand_over(self, path: str) -> None:
        """Unlike `hand_over`, change a link itself, and not its target."""
        owner = os.fstat(self._root)
        os.chown(name_bytes(path), owner.st_uid, owner.st_gid, dir_fd=self._root, follow_symlinks=False)

    def _set_attributes(self) -> None:
        """Set modes and times last: a new name changes its folder's time, and a mode can forbid it."""
        paths = [*self._folders, *self._files, *self._links]
        contents = listings(paths)
        for path in paths:
            if path in self._folders:
                kind, content = "folder", contents.get(path, "")
            elif path in self._files:
                kind, content = "file", digest_of(self._files[path].chunks)
            else:
                kind, content = "link", ""
            own = self._attributes.get(path)
            own = own if own and own.kind == kind else None
            mode = own.mode if own else None
            name = name_bytes(path or ".")
            if kind == "folder":
                os.chmod(name, folder_mode(path, mode), dir_fd=self._root)
            elif kind == "file" and mode is not None:
                os.chmod(name, mode & ~SET_ID, dir_fd=self._root)
            if own and own.content == content:
                os.utime(name, ns=(own.time, own.time), dir_fd=self._root, follow_symlinks=False)
