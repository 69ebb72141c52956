"""Errors and warnings about the files of calls."""

from __future__ import annotations

from pathlib import Path

from noria.functions.capture.origins import CannotTravel
from noria.functions.results.doubts import CastsDoubt
from noria.primitives.errors import Error


class FileChanged(Error, RuntimeError):
    """A file changed or vanished while a call still needed it. `path` names it."""

    def __init__(self, path: Path | None) -> None:
        super().__init__(path)
        self.path = path

    def __str__(self) -> str:
        return (
            f"{self.path or 'a file'} changed or vanished while a call needed it; submit the call again, and "
            "leave the file alone until the call has ended"
        )


class FileNotSent(CastsDoubt, Error, UserWarning):
    """A function looks for a file that exists on this machine, but is not sent with the call."""


class FileNotWritten(UserWarning):
    """A file that a call wrote is lost, held back, or saved under another name."""


class AppendRefused(FileExistsError):
    """A call may have added to a file in ``writes=`` that it was not sent, and then lacks the old rows."""


class ChangesHeldBack(Error, RuntimeError):
    """A call has succeeded, but has changed nothing in the project. Its future's ``kept`` has its files."""


class NeedsOwnUnit(Error):
    """The calls of a group need a unit each: for a folder, or because their initializer changes a library."""


def refusal(path: object, reason: str, remedy: str) -> CannotTravel:
    """Return the error for a path that must stay on this machine."""
    return CannotTravel(f"the path {str(path)!r}", reason, remedy, "")
