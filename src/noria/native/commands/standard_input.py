"""Reads the standard input that a command line gives to its command, and leaves that of a loop alone.

In ``while read x; do noria job …; done < list``, the input belongs to the loop. To read it would lose the
other lines, and show them to another machine. Such an input is known by two signs: a file has been read in
part, or the calling program has the same input.
"""

from __future__ import annotations

import fcntl
import os
import select
import stat
import sys
import termios
import time
from contextlib import suppress
from typing import Final

from noria.client.files.inputs.selection import secret_in
from noria.jail.protocol.calls import INPUT_BYTES_MAX
from noria.primitives.errors import BadArgument
from noria.primitives.system.processes import input_held_by_caller

PIPE_SECONDS: Final = 30.0
"""The time for a pipe to end. Nothing tells a slow writer from one that never ends."""
CALLER_SECONDS: Final = 1.0
"""Many programs give their children a pipe that they never use. One that has input writes it at once."""
NOT_SENT: Final = (
    "the command does not get this standard input, which a map, a loop or the calling program may need: "
    "write `cat | noria …` to send it to a single command, or add </dev/null"
)
AS_FILE: Final = "save it in a file, name that in --files, and let the command read it; or add </dev/null"


def read_input(*, is_needed: bool) -> bytes:
    """Return the input to send, or raise `BadArgument`. A command's script `is_needed`, even if shared."""
    try:
        descriptor = sys.stdin.fileno()
        status = os.fstat(descriptor)
    except (AttributeError, OSError, ValueError):
        return b""
    is_file = stat.S_ISREG(status.st_mode)
    is_socket = stat.S_ISSOCK(status.st_mode)
    if not (is_file or is_socket or stat.S_ISFIFO(status.st_mode)):
        return b""
    held = set() if is_needed else input_held_by_caller(status)
    if is_file:
        is_shared = os.lseek(descriptor, 0, os.SEEK_CUR) or 0 in (held or ())
        data = b"" if is_shared else os.pread(descriptor, INPUT_BYTES_MAX + 1, 0)
    elif held is None or 0 in held:
        return b""
    else:
        may_be_unused = (held or is_socket) and not is_needed
        is_unused = may_be_unused and not select.select([descriptor], [], [], CALLER_SECONDS)[0]
        data = b"" if is_unused else _read_pipe(descriptor)
    if len(data) > INPUT_BYTES_MAX:
        raise BadArgument(f"standard input exceeds {INPUT_BYTES_MAX >> 20} MiB: {AS_FILE}")
    if data and (secret := secret_in("", data)):
        raise BadArgument(f"standard input seems to hold {secret}. If other machines may read it, {AS_FILE}")
    return data


def has_unread_input() -> bool:
    """Return whether standard input has data, without reading it."""
    with suppress(AttributeError, OSError, ValueError):
        return not sys.stdin.isatty() and any(fcntl.ioctl(sys.stdin.fileno(), termios.FIONREAD, bytes(4)))
    return False


def _read_pipe(descriptor: int) -> bytes:
    data = bytearray()
    end = time.monotonic() + PIPE_SECONDS
    while len(data) <= INPUT_BYTES_MAX:
        if (left := end - time.monotonic()) <= 0 or not select.select([descriptor], [], [], left)[0]:
            raise BadArgument(f"standard input has not ended within {PIPE_SECONDS:.0f} s: {AS_FILE}")
        if not (piece := os.read(descriptor, 1 << 20)):
            break
        data += piece
    return bytes(data)
