"""How the logs of native calls are published."""

from __future__ import annotations

from typing import TYPE_CHECKING

from noria.client.files.code_folders import CodeFolders, current_folders
from noria.client.logs.publisher import LogPublisher
from noria.client.logs.repeats import NATIVE_WARNING
from noria.native.bootstrap.references import moved
from noria.native.client.reports import without_reports

if TYPE_CHECKING:
    from noria.client.logs.store import LogWriter


def native_publisher(logs: bool | None, writer: LogWriter | None = None) -> LogPublisher:
    """Return a publisher that hides the jail's reports, and gives the user's code its real file names."""
    folders = CodeFolders(current_folders(), [moved("")])
    return LogPublisher(
        logs,
        writer,
        without_reports,
        attempts_repeat=False,
        restore=folders.original,
        warning_form=NATIVE_WARNING,
    )
