"""Opens a file or a folder that a running jail can change, and never what a link in its place names."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from noria.primitives.system.storage import O_PATH


@contextmanager
def open_as(name: str, parent: int | None, kind: int) -> Iterator[int]:
    """Open a name for reading if it is of this kind, whichever permissions the script has given it."""
    with ExitStack() as stack:
        handle = os.open(name, O_PATH | os.O_NOFOLLOW, dir_fd=parent)
        stack.callback(os.close, handle)
        mode = os.fstat(handle).st_mode
        if stat.S_IFMT(mode) != kind:
            raise OSError(errno.EINVAL, "it is a link" if stat.S_ISLNK(mode) else "it is no ordinary file")
        # This path leads to the inode that was examined, whatever has become of its name.
        path = f"/proc/self/fd/{handle}"
        needed = 0o500 if kind == stat.S_IFDIR else 0o400
        if mode & needed != needed:
            Path(path).chmod(mode | needed)
        # Without this flag, a lease of the script would hold up the node.
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        stack.callback(os.close, descriptor)
        yield descriptor
