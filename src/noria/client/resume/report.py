"""Tell the user how many results a run has reused, and why others ran again."""

from __future__ import annotations

import os
import threading
from collections import Counter
from typing import Final

from noria.primitives.voice import Once, tell

REUSED: Final = "reused {count} from {folder!r}"
SAVED: Final = "saved {count}"
KEPT: Final = "{count} came from before a change"
AGAIN: Final = "{{count}} ran again because of {}"
UNSAVED: Final = "{{count}} could not be saved because of {}"


class ReuseReport:
    """The closing line that says how many results were reused, saved or computed again, and why.

    It keeps one count for each sentence of that line. A command with its own summary unsets `has_line`.
    Thread-safe.
    """

    def __init__(self, folder: str) -> None:
        self.has_line = True
        self._folder = folder
        self._owner = os.getpid()
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()
        self._announced = Once()

    def add(self, sentence: str, count: int = 1) -> None:
        """Count results."""
        with self._lock:
            self._counts[sentence] += count

    def add_reused(self, *, is_kept: bool) -> None:
        """Count a stored result. The first is announced, because an executor may stay open."""
        self.announce(f"resuming from {self._folder!r}")
        self.add(REUSED)
        self.add(KEPT, 1 if is_kept else 0)

    def announce(self, line: str) -> None:
        """Print a line now, unless it was printed before."""
        if self._announced.claim(line):
            tell(line)

    def say(self) -> None:
        """Print the counts since the last time, if there are any."""
        if self._owner != os.getpid():
            return
        with self._lock:
            counts = +self._counts
            self._counts.clear()
        sentences = [
            sentence.format(count=f"{count:,} result{'' if count == 1 else 's'}", folder=self._folder)
            for sentence, count in ({REUSED: 0} | counts).items()
        ]
        if counts and self.has_line:
            tell("; ".join(sentences))
