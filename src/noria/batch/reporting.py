"""How a run tells its caller about progress and doubts."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import Final, Protocol

from noria.primitives.voice import warn

REFRESH_SECONDS: Final = 0.1


class BatchProgress(Protocol):
    """The progress of one activity."""

    def update(self, done: int, note: str, stage: str = "", total: int | None = None) -> None:
        """Take the number of finished units, a note and the current stage, which may have its own `total`."""

    def paused(self) -> AbstractContextManager[None]:
        """Return a context in which the run hands results to its caller."""


class BatchReporter(Protocol):
    """Receives everything that a run has to say, except its results."""

    @property
    def shows_progress(self) -> bool:
        """Whether anybody sees the progress. If not, a run saves the work of measuring it."""

    def note(self, text: str) -> None:
        """Take a remark."""

    def warn(self, text: str) -> None:
        """Take a reason why the results may not be what the user expects."""

    def progress(
        self, title: str, total: int | None = None, *, is_streaming: bool = False
    ) -> AbstractContextManager[BatchProgress]:
        """Follow an activity of `total` units. If it `is_streaming`, the caller gets each result at once."""


class _NoProgress:
    """The progress display that shows nothing."""

    def update(self, done: int, note: str, stage: str = "", total: int | None = None) -> None:
        pass

    def paused(self) -> AbstractContextManager[None]:
        return nullcontext()


class _QuietReporter:
    """The reporter behind `QUIET`."""

    shows_progress = False

    def note(self, text: str) -> None:
        pass

    def warn(self, text: str) -> None:
        warn(text)

    def progress(
        self, title: str, total: int | None = None, *, is_streaming: bool = False
    ) -> AbstractContextManager[BatchProgress]:
        return nullcontext(_NoProgress())


QUIET: Final[BatchReporter] = _QuietReporter()
"""The default reporter. It issues Python warnings, and drops remarks and progress."""
