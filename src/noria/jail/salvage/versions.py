"""Follows the writes to a call's checkpoint, to tell complete versions from torn ones. See ``inotify(7)``."""

from __future__ import annotations

import ctypes
import math
import os
import struct
import time
from collections import deque
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.native.bootstrap.saves import COMPLETE, TORN

_MODIFY: Final = 0x2
_CLOSE_WRITE: Final = 0x8
_MOVED_FROM: Final = 0x40
_MOVED_TO: Final = 0x80
_CREATE: Final = 0x100
_DELETE: Final = 0x200
_OVERFLOW: Final = 0x4000
_EXCLUDE_UNLINKED: Final = 0x4000000
_CHANGES: Final = _MODIFY | _CLOSE_WRITE | _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE | _EXCLUDE_UNLINKED
_EVENT: Final = struct.Struct("iIII")
_DRAFTS_MAX: Final = 16
_READS_MAX: Final = 128
"""Enough for a full queue. A call that causes events without pause must not hold the reader."""


@dataclass(slots=True, eq=False)
class CheckpointVersion:
    """The state of a checkpoint file's content between two writes: whether it is closed, confirmed or torn.

    A crash or an exception closes a file too, so a closed version also needs a confirmation.
    """

    is_closed: bool = False
    closed_at: float = math.inf
    is_confirmed: bool = False
    is_torn: bool = False
    is_renamed: bool = False

    @property
    def is_complete(self) -> bool:
        """Whether the call has written all of it."""
        return self.is_confirmed and not self.is_torn

    def confirm(self) -> None:
        """Note that the call has gone on normally, which means nothing while the file is open."""
        self.is_confirmed = self.is_closed


class CheckpointWatcher:
    """Turns the kernel's events about a checkpoint file into a series of `CheckpointVersion`.

    It watches the file `name` in the folder that `follow` gets, and the call's reports in `home`.

    Attributes
    ----------
    latest
        None until the first write.
    drafts
        The names under which the call has written versions before it renamed them.

    Raises
    ------
    OSError
        If the system allows no further watch.
    """

    def __init__(self, name: str, home: Path) -> None:
        self._name = name
        self.latest: CheckpointVersion | None = None
        self.drafts: deque[str] = deque(maxlen=_DRAFTS_MAX)
        self._moved = 0, ""
        """The cookie and the old name of the last rename."""
        self._folder: int | None = None
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._events = _checked(self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        try:
            self._home = _checked(self._libc.inotify_add_watch(self._events, bytes(home), _CREATE))
        except OSError:
            self.close()
            raise

    def follow(self, path: Path) -> None:
        """Watch the folder of the file `path`. The call may have replaced the folder, with a file in it."""
        watch = _checked(self._libc.inotify_add_watch(self._events, bytes(path.parent), _CHANGES))
        if self._folder not in (None, watch):
            self.update()
            self._libc.inotify_rm_watch(self._events, self._folder)
            if os.path.lexists(path):
                self.latest = CheckpointVersion(is_closed=True, closed_at=time.monotonic())
        self._folder = watch

    def close(self) -> None:
        """Stop watching."""
        os.close(self._events)

    def update(self) -> CheckpointVersion | None:
        """Apply what has happened, and return `latest`."""
        for _ in range(_READS_MAX):
            try:
                data = os.read(self._events, 1 << 16)
            except BlockingIOError:
                return self.latest
            at = 0
            while at < len(data):
                watch, event, cookie, length = _EVENT.unpack_from(data, at)
                at += _EVENT.size + length
                self._apply(watch, event, cookie, os.fsdecode(data[at - length : at].rstrip(b"\0")))
        self.latest = CheckpointVersion()
        return self.latest

    def _apply(self, watch: int, event: int, cookie: int, name: str) -> None:
        # Events were lost, so nothing proves that the present content is complete.
        if event & _OVERFLOW:
            self.latest = CheckpointVersion()
        elif watch == self._folder and name == self._name:
            if event & _MOVED_TO and cookie == self._moved[0]:
                self.drafts.append(self._moved[1])
            self._on_change(event)
        elif watch == self._folder and event & _MOVED_FROM:
            self._moved = cookie, name
        elif watch == self._home and self.latest is not None:
            if name == COMPLETE:
                self.latest.confirm()
            elif name == TORN:
                self.latest.is_torn = True

    def _on_change(self, event: int) -> None:
        version = self.latest or CheckpointVersion()
        if event & (_DELETE | _MOVED_FROM):
            # The call may be removing a failed write, so time alone confirms nothing.
            version.closed_at = math.inf
            return
        # The call has gone on to another version, so the closed one did not end in a crash.
        if version.is_closed or event & _MOVED_TO:
            version.confirm()
            version = CheckpointVersion()
        if event & (_CLOSE_WRITE | _MOVED_TO):
            version.is_closed = True
            version.closed_at = time.monotonic()
        if event & _MOVED_TO:
            version.is_renamed = True
            version.confirm()
        self.latest = version


def _checked(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"inotify failed ({os.strerror(code)}): raise the sysctls fs.inotify.max_user_*")
    return result
