"""What the lines of a resumable command have observed of the project, and whether that still holds."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from noria.batch.native.lines import Line
from noria.batch.native.record import NAME, Ending
from noria.client.resume.interrupted import bring_back_missing
from noria.client.resume.schema import PROJECT_TABLES
from noria.native.project.observed_history import ProjectHistory
from noria.native.project.observer import CallObserver
from noria.native.project.source import ProjectSource
from noria.native.retries.record import AttemptRecord
from noria.primitives.disk.databases import SharedDatabase
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import OperationError
from noria.primitives.voice import tell


class ObservedLines:
    """The history of a run's lines. They count as submitted together, and so ignore each other's outputs.

    A detached run `is_prepaid`. One that only `collects` takes its results as they were ordered, whatever
    has changed since. Unless its calls `may_miss` a file, a line that has missed one runs again.
    """

    def __init__(
        self, output_dir: Path, source: ProjectSource, *, is_prepaid: bool, collects: bool, may_miss: bool
    ) -> None:
        self._output_dir = output_dir = Path(os.path.realpath(output_dir))
        self._is_prepaid = is_prepaid
        self._collects = collects
        path = output_dir / NAME / "project"

        def failure(cause: Exception) -> OperationError:
            return OperationError(
                f"{path} is unusable ({cause}): make room, or delete it to run all lines again"
            )

        self._database = SharedDatabase(path, {1: PROJECT_TABLES}, synchronous="NORMAL", error=failure)
        self._history = ProjectHistory(self._database, source.disk, [output_dir])
        if not may_miss:
            self._history.missed = lambda report: next(source.missed(report), "")
        self._began = self._history.tick()
        self._outdated: dict[Line, Ending] = {}

    def close(self) -> None:
        """Close the database."""
        self._database.close()

    def is_outdated(self, line: Line, ending: Ending) -> bool:
        """Return whether a finished line must run again."""
        if not self._collects and self._history.reuse(ending.observed, self._began) is None:
            self._outdated[line] = ending
            return True
        return not all(bring_back_missing(self._output_dir / name) for name in ending.saved)

    def seed_for(self, seed: bytes) -> bytes:
        """See `ProjectHistory.seed_for`."""
        return self._history.seed_for(seed, self._began, is_prepaid=self._is_prepaid)

    def begin(self, line: Line, attempts: AttemptRecord) -> None:
        """Observe a line's call, and move the files of its outdated result out of the way."""
        if (ending := self._outdated.pop(line, None)) is not None:
            self._set_aside(
                ending.saved, self._output_dir / NAME / "superseded" / f"{line.key}-{ending.attempt}"
            )
        observer = CallObserver(self._history, attempts.seed, line.key.encode(), b"", self._began)
        observer.accepts_stale = self._collects
        # A later `collect` would not find a call that this command has ordered again.
        observer.refuses_stale = self._is_prepaid
        attempts.observer = observer

    def saved_names(self, paths: Iterable[Path]) -> tuple[str, ...]:
        """Return the names in the output folder of those of a call's files that lie there."""
        inside = (path for path in paths if path.is_relative_to(self._output_dir))
        return tuple(str(path.relative_to(self._output_dir)) for path in inside)

    def _set_aside(self, names: Sequence[str], place: Path) -> None:
        for name in names:
            if os.path.lexists(path := self._output_dir / name):
                with writing(place):
                    (place / name).parent.mkdir(parents=True, exist_ok=True)
                    path.replace(place / name)
                if self._history.told.claim("superseded"):
                    tell(f"the files of outdated lines move to {str(place.parent)!r}")
