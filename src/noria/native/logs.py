"""How the logs of native calls are published."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from noria.client.files.code_folders import CodeFolders, current_folders
from noria.client.logs.publisher import LogPublisher
from noria.client.logs.repeats import NATIVE_WARNING
from noria.client.logs.standard_output import Logs
from noria.native.bootstrap.misses import PRINTED
from noria.native.bootstrap.references import moved
from noria.native.reports import CallReport, shown_lines

if TYPE_CHECKING:
    from noria.client.logs.store import LogWriter

_FONT_CACHE: Final = re.compile(
    rb"^.*(?:Matplotlib is building the font cache; this may take a moment\.|generated new fontManager)\n",
    re.MULTILINE,
)
"""Each jail has an empty home, so Matplotlib would repeat in every run what it otherwise says only once."""


def native_publisher(logs: Logs, writer: LogWriter | None = None) -> LogPublisher:
    """Return a publisher that hides the jail's reports, and gives the user's code its real file names."""
    folders = CodeFolders(current_folders(), [moved("")])
    return LogPublisher(
        logs,
        writer,
        _without_jails_lines,
        attempts_repeat=False,
        restore=folders.original,
        warning_form=NATIVE_WARNING,
        reports_stdout=_reports_stdout,
        long_call=lambda log: last[0] if (last := CallReport.parse(log).last_call) else None,
    )


def _reports_stdout(log: bytes) -> bool:
    # Most logs need not be parsed.
    return PRINTED.encode() in log and bool(CallReport.parse(log).missed(PRINTED))


def _without_jails_lines(log: bytes) -> bytes:
    return shown_lines(_FONT_CACHE.sub(b"", log) if b" font" in log else log)
