"""Counts the CPU time of a jail from outside, and never too much."""

from __future__ import annotations

import os
from contextlib import suppress

from noria.hosting.services.jail.processes import Status, all_processes, descendants, status_of
from noria.jail.usage import Meter

_Reading = dict[tuple[int, int], Status]


class CpuClock:
    """Measures a jail's CPU time: that of its living processes, and of all that they have waited for.

    The kernel forgets the children of a process that ignores ``SIGCHLD``. These count as far as a reading has
    seen them.
    """

    def __init__(self, meter: Meter) -> None:
        self._proc = meter.proc
        self._ticks = 0
        self._forgotten_ticks = 0
        self._settled: _Reading = {}

    @property
    def seconds(self) -> float:
        """The time at the last update."""
        return self._ticks / os.sysconf("SC_CLK_TCK")

    def update(self) -> None:
        """Read the processes. The jail must not be closed."""
        with suppress(OSError):
            before = all_processes(self._proc)
            # A child's time moves to an ancestor. Read in this order, it can be missed but not seen twice.
            reading: _Reading = {}
            for one in descendants(before, 0):
                now = status_of(self._proc, one.pid)
                if now is not None and now.key == one.key and not now.is_reaped:
                    reading[now.key] = now
            inherited = {one.key: one.children_ticks for one in before}
            # Only two equal readings show that no process has ended, and no time has moved, between them.
            if inherited == {key: one.children_ticks for key, one in reading.items()}:
                self._settle(reading)
            ticks = sum(one.own_ticks + one.children_ticks for one in reading.values())
            self._ticks = max(self._ticks, ticks + self._forgotten_ticks)

    def _settle(self, reading: _Reading) -> None:
        """Add the time of the processes that have vanished since the last reading without being waited for.

        That is the time of all vanished processes, less what the remaining ones have inherited from children.
        """
        missing = 0
        for key, old in self._settled.items():
            if key in reading:
                missing -= reading[key].children_ticks - old.children_ticks
            else:
                missing += old.own_ticks + old.children_ticks
        self._forgotten_ticks += max(0, missing)
        self._settled = reading
