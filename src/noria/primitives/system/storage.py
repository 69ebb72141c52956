"""Flushes and allocates files, and names the file system of a path."""

from __future__ import annotations

import errno
import fcntl
import os
import re
import sys
from pathlib import Path
from typing import Final

from noria.primitives.system import is_macos

O_PATH: Final = 0o10000000
"""For jails: Linux's flag, which conda's Python lacks."""
_MOUNTS: Final = Path("/proc/self/mounts")
_F_FULLFSYNC: Final = 51
_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY, errno.ENODEV})


def sync_descriptor(descriptor: int) -> None:
    """Make what was written to a file or a folder survive a power loss, or raise `OSError`."""
    os.fsync(descriptor)
    if is_macos():
        # There, fsync leaves the data in the drive's cache. Some network file systems offer no more.
        try:
            fcntl.fcntl(descriptor, _F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise


def begin_sync(descriptor: int) -> None:
    """Let the disk begin to write a file. Many later `sync_descriptor` then share one wait for it."""
    if sys.platform == "linux":
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def allocate(descriptor: int, size_bytes: int) -> None:
    """Take space on the disk for an empty file, or raise `OSError`."""
    if sys.platform == "linux":
        os.posix_fallocate(descriptor, 0, size_bytes)
    else:
        written = 0
        while written < size_bytes:
            written += os.pwrite(descriptor, bytes(size_bytes - written), written)


def file_system_of(path: Path) -> str:
    """Return the kind of file system, such as ``nfs4``, of a path that need not exist; empty if unknown."""
    kinds = _mac_mounts() if is_macos() else _linux_mounts()
    real = Path(os.path.realpath(path))
    return next((kinds[str(each)] for each in (real, *real.parents) if str(each) in kinds), "")


def _mac_mounts() -> dict[str, str]:
    # Jails import this module, and have only Python's own library.
    import psutil

    return {mount.mountpoint: mount.fstype for mount in psutil.disk_partitions(all=True)}


def _linux_mounts() -> dict[str, str]:
    try:
        lines = _MOUNTS.read_bytes().splitlines()
    except OSError:
        return {}
    kinds = {}
    for line in lines:
        _, point, kind, *_ = line.split(b" ")
        # The kernel writes spaces as octal escapes. A later mount hides an earlier one at the same place.
        point = re.sub(rb"\\([0-3][0-7]{2})", lambda match: bytes([int(match[1], 8)]), point)
        kinds[os.fsdecode(point)] = os.fsdecode(kind)
    return kinds


def is_shared_block(name: str) -> bool:
    """Return whether a name such as ``/psm_1`` is a block of shared memory. macOS does not list them."""
    return not is_macos() and os.path.lexists(f"/dev/shm{name}")
