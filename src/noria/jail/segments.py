"""Answers a jail's ``fallocate``, with which NCCL sizes its segments in ``/dev/shm``.

The real system call can fill a disk between two checks, and a filter cannot tell on which file system a
descriptor lies. So the kernel never runs it, and asks the node instead: see ``seccomp_unotify(2)``. The node
only lengthens the file. The call takes each page when it first writes to it, so that all limits count it.
"""

from __future__ import annotations

import errno
import fcntl
import os
import select
import stat
import struct
import threading
from contextlib import ExitStack, suppress
from typing import Final

from noria.primitives.system.storage import O_PATH

PAUSE_SECONDS: Final = 0.001
"""Follows each answer, so that a call in a loop cannot keep the node busy."""
POLL_MILLISECONDS: Final = 1000
"""Before Linux 5.8, the listener does not report that its jail has ended."""
_RECEIVE: Final = 0xC0502100
_SEND: Final = 0xC0182101
_REQUEST: Final = struct.Struct("=QI20xi4x8xqq16x")
"""Of ``struct seccomp_notif``: its id, the thread's id, and the descriptor, the offset and the length."""
_RESPONSE: Final = struct.Struct("=QqiI")


def serve_segments(listener: int, shm: int, stack: ExitStack) -> None:
    """Answer in a thread until `stack` closes. `shm` is the descriptor of the jail's ``/dev/shm``."""
    ended = threading.Event()
    stack.callback(ended.set)
    # The thread has its own descriptors and is never joined, because a call's lease on a file can delay it.
    arguments = os.dup(listener), os.dup(shm), ended
    threading.Thread(target=_serve, args=arguments, name="noria-segments", daemon=True).start()


def _serve(listener: int, shm: int, ended: threading.Event) -> None:
    requests = select.poll()
    requests.register(listener, select.POLLIN)
    try:
        while not ended.wait(PAUSE_SECONDS):
            for _, events in requests.poll(POLL_MILLISECONDS):
                if not events & select.POLLIN:
                    return
                with suppress(OSError):  # A signal has interrupted the thread that asked.
                    _answer(listener, shm)
    finally:
        os.close(listener)
        os.close(shm)


def _answer(listener: int, shm: int) -> None:
    request = bytearray(_REQUEST.size)
    fcntl.ioctl(listener, _RECEIVE, request)
    number, thread, descriptor, offset, length = _REQUEST.unpack(request)
    try:
        error = _lengthen(f"/proc/{thread}/fd/{descriptor}", shm, offset, length)
    except OSError:
        error = errno.EOPNOTSUPP
    fcntl.ioctl(listener, _SEND, _RESPONSE.pack(number, 0, -error, 0))


def _lengthen(link: str, shm: int, offset: int, length: int) -> int:
    """Return the error for the call, or 0. After ``EOPNOTSUPP``, ``posix_fallocate`` writes the blocks."""
    # The call can swap its descriptor at any time, so the check and the change use one handle.
    handle = os.open(link, O_PATH)
    try:
        file = os.fstat(handle)
        if file.st_dev != os.fstat(shm).st_dev or not stat.S_ISREG(file.st_mode):
            return errno.EOPNOTSUPP
        if offset < 0 or length <= 0:
            return errno.EINVAL
        if not os.lstat(link).st_mode & stat.S_IWUSR:
            return errno.EBADF
        space = os.fstatvfs(shm)
        if length > space.f_bavail * space.f_frsize + file.st_blocks * 512:
            return errno.ENOSPC
        if offset + length >= 1 << 63:
            return errno.EFBIG
        if offset + length > os.fstat(handle).st_size:
            os.truncate(f"/proc/self/fd/{handle}", offset + length)
        return 0
    finally:
        os.close(handle)
