"""List the folders that the jail empties after each unit. A listing also shows what other programs write."""

from __future__ import annotations

import posix
from contextlib import suppress
from typing import Final

from noria.native.bootstrap.lookups import TOP

FOLDERS: Final = (TOP, "/tmp", "/dev/shm")
Listing = dict[str, tuple[int, ...]]
"""The inode, time and size of each file. A link has only the first, and a folder none."""


def listing() -> Listing:
    """Return all that these folders hold. Unlike `os`, `posix` is not watched for the call's lookups."""
    found: Listing = {}
    pending = list(FOLDERS)
    for folder in pending:
        with suppress(OSError), posix.scandir(folder) as entries:
            device = posix.stat(folder).st_dev
            for entry in entries:
                # Another thread or process may remove it meanwhile.
                with suppress(OSError):
                    if entry.is_symlink():
                        found[entry.path] = (entry.inode(),)
                    elif not entry.is_dir():
                        status = entry.stat()
                        found[entry.path] = status.st_ino, status.st_mtime_ns, status.st_size
                    # A mount is read-only, and may hold a whole Python.
                    elif entry.stat().st_dev == device:
                        found[entry.path] = ()
                        pending.append(entry.path)
    return found


def open_paths() -> set[str]:
    """Return the paths that this process has open."""
    paths = set()
    for number in posix.listdir("/proc/self/fd"):
        with suppress(OSError):
            paths.add(posix.readlink(f"/proc/self/fd/{number}"))
    return paths
