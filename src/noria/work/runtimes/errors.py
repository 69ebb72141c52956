"""Errors from finding and installing runtimes."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

from noria.primitives.errors import Error

_DISK_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


class RuntimeProblem(Error):
    """A runtime cannot be used or installed; base of the errors below."""


class UnknownRuntime(RuntimeProblem):
    """No runtime has this name. That is a usage error, as for an unknown job."""

    exit_code = 2


class RuntimeMissing(RuntimeProblem):
    """The runtime is not installed."""


class RuntimeDamaged(RuntimeProblem):
    """The installed file is not the pinned program."""


class DownloadFailed(RuntimeProblem):
    """The runtime's source package cannot be downloaded."""


class WrongPackage(RuntimeProblem):
    """A wheel, or a file in it, does not match its pinned hash."""


class BadRuntimeFile(RuntimeProblem):
    """An exported runtime cannot be written or read, or is not a pinned program."""


class SnapshotDiffers(RuntimeProblem):
    """The snapshot taken here is not the pinned program."""


class InstallBusy(RuntimeProblem):
    """Another process has been installing for too long."""


class InsufficientSpace(RuntimeProblem):
    """The disk is full, or the user's disk quota is exhausted."""


class InsufficientMemory(RuntimeProblem):
    """The machine has too little memory to build or compile the runtime."""


class FolderUnusable(RuntimeProblem):
    """The runtimes folder cannot be created, read or written."""


def os_failure(folder: Path, error: OSError) -> RuntimeProblem:
    """Convert an `OSError` to the matching `RuntimeProblem`."""
    if error.errno in _DISK_FULL:
        return InsufficientSpace(
            f"no space left in {folder} ({error.strerror}); free 1 GB, or set NORIA_CACHE to another folder"
        )
    return FolderUnusable(
        f"{error.filename or folder} cannot be used: {error.strerror or error}; "
        "set NORIA_CACHE to a folder that you own"
    )
