"""Send the log of a worker's running unit to its pool."""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from typing import Final

from noria import _core
from noria.work.pool.channel import LOG, Channel, ChannelClosed, Frame

SEND_SECONDS: Final = 0.25
TAIL_BYTES: Final = 64 << 10
"""The most that one message holds, and the most that an outcome's log holds."""


class LogSender:
    """A thread that sends the newest bytes at intervals, so that no write of the unit waits for Python."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._lock = threading.Lock()
        self._has_unit = threading.Event()
        self._tail: _core.LogTail | None = None
        self._has_sent = False
        threading.Thread(target=self._run, daemon=True).start()

    def begin(self) -> _core.LogTail:
        """Return the tail for a new unit. Nothing else may use the channel until `end`."""
        with self._lock:
            self._tail = _core.LogTail(TAIL_BYTES)
            self._has_sent = False
            self._has_unit.set()
            return self._tail

    def end(self) -> None:
        """Send the rest, unless nothing was sent and the outcome holds it all."""
        with self._lock:
            self._send(least_bytes=1 if self._has_sent else TAIL_BYTES)
            self._tail = None

    def _run(self) -> None:
        with suppress(ChannelClosed):
            while self._has_unit.wait():
                time.sleep(SEND_SECONDS)
                with self._lock:
                    if self._tail is None:
                        self._has_unit.clear()
                    else:
                        self._send(least_bytes=1)

    def _send(self, *, least_bytes: int) -> None:
        assert self._tail is not None
        offset, data = self._tail.take()
        if len(data) >= least_bytes:
            self._has_sent = True
            self._channel.send(Frame(LOG, other=offset, first=data))
