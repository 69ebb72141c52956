"""Count submitted and finished calls for the progress bar and the job's snapshot."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from noria.market.requester.status import JobView


class CallCounter:
    """A thread-safe counter of calls.

    `cancelled` counts those of the `ended` calls that were cancelled. `reading` holds the bytes of files
    that are hashed, and their total.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._indices = itertools.count()
        self.expected = 0
        self.ended = 0
        self.cancelled = 0
        self.reading: tuple[int, int] | None = None

    def added_to(self, view: JobView) -> JobView:
        """Return a job's snapshot with these counts."""
        from msgspec.structs import replace

        with self._lock:
            calls = self.expected - (self.reading is not None)
            return replace(view, calls=calls, calls_done=self.ended - self.cancelled)

    def next_index(self) -> int:
        """Return the next call index, starting at 0."""
        return next(self._indices)

    def expect(self, calls: int) -> None:
        """Add calls to the expected total. A negative number removes cancelled calls."""
        with self._lock:
            self.expected += calls

    def note_reading(self, done: int, total: int) -> None:
        """Record the progress of hashing. Until it ends, it counts as an expected call."""
        with self._lock:
            if done < total and self.reading is None:
                self.expected += 1
            elif done >= total and self.reading is not None:
                self.expected -= 1
            self.reading = (done, total) if done < total else None

    def end(self, calls: int, *, is_cancelled: bool = False) -> None:
        """Count calls that have ended."""
        with self._lock:
            self.cancelled += calls if is_cancelled else 0
            self.ended += calls

    def end_with(self, future: Future[Any], calls: int) -> None:
        """Count calls as ended once a future is done."""
        future.add_done_callback(lambda done: self.end(calls, is_cancelled=done.cancelled()))
