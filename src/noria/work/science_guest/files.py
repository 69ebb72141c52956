"""Serve the library archive from memory, because a unit has no files.

`zipimport` keeps importing from the archive's path, so `__file__`, `importlib.resources`,
`importlib.metadata` and `pkgutil` work as the packages expect.
"""

from __future__ import annotations

import errno
import functools
import io
import os
import stat
import sys
import zipfile
import zipimport
from typing import Any, Final

PLOT_DATA: Final = "matplotlib/mpl-data"
"""A folder of fonts and styles, which the archive holds as an inner archive."""


class LibraryFiles:
    """Read-only access to the archive at `path`, and to its members as files below that path."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._open, self._stat = open, os.stat
        with self._open(path, "rb", buffering=0) as file:
            self._data = file.read()
        self._importer = zipimport.zipimporter(path)

    def install(self) -> None:
        """Replace `open` and `stat`. Call this before importing modules that keep references to them."""
        for name, replacement, modules in (
            ("open", self.open, ("builtins", "io", "_io")),
            ("stat", self.stat, ("os", "posix")),
        ):
            for module in modules:
                setattr(sys.modules[module], name, replacement)

    @functools.cached_property
    def plot_data(self) -> zipfile.ZipFile:
        """The contents of `PLOT_DATA`."""
        return zipfile.ZipFile(io.BytesIO(self._importer.get_data(f"{PLOT_DATA}.zip")))

    def open(
        self,
        file: Any,
        mode: str = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
        closefd: bool = True,
        opener: Any = None,
    ) -> Any:
        """Open a file as the built-in function does."""
        data = self._read(file)
        if data is None:
            return self._open(file, mode, buffering, encoding, errors, newline, closefd, opener)
        if set(mode) - set("rbt"):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS), os.fspath(file))
        stream = io.BytesIO(data)
        stream.name = os.fspath(file)
        return stream if "b" in mode else io.TextIOWrapper(stream, encoding, errors, newline)

    def stat(self, path: Any, **options: Any) -> os.stat_result:
        """Describe a file as `os.stat` does. The archive's folders must stay missing for `zipimport`."""
        data = self._read(path)
        if data is None:
            return self._stat(path, **options)
        return os.stat_result((stat.S_IFREG | 0o444, 0, 0, 1, 0, 0, len(data), 0, 0, 0))

    def _read(self, file: object) -> bytes | None:
        if not isinstance(file, str | bytes | os.PathLike):
            return None
        path = os.path.normpath(os.fsdecode(file))
        if path == self.path:
            return self._data
        if not path.startswith(f"{self.path}/"):
            return None
        member = path.removeprefix(f"{self.path}/")
        try:
            if member.startswith(f"{PLOT_DATA}/"):
                return self.plot_data.read(member.removeprefix(f"{PLOT_DATA}/"))
            return self._importer.get_data(member)
        except (KeyError, OSError):
            return None
