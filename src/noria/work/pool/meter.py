"""Measures what the workers of a pool use from some moment on."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from noria.primitives.system.processes import Usage, usage_of

if TYPE_CHECKING:
    from noria.work.workers import WorkerPool

POLL_SECONDS: Final = 0.05
"""A pause between two readings that costs little."""


class WorkerMeter:
    """A meter of the processor time and memory of a pool's workers.

    It counts from the first moment at which the system answers, so a unit never pays for earlier ones.
    """

    def __init__(self, pool: WorkerPool) -> None:
        self._pool = pool
        self._before: dict[int, Usage] | None = None
        self.read()

    def read(self) -> list[Usage]:
        """Return each live worker's processor time since the start, and its present memory."""
        now = usage_of(list(self._pool.process_ids()))
        if now is None:
            return []
        if self._before is None:
            self._before = now
        return [
            Usage(seconds - self._before.get(pid, Usage(0.0, 0)).processor_seconds, resident_bytes)
            for pid, (seconds, resident_bytes) in now.items()
        ]
