"""What a failed call's files tell its user: the ends of its text files, and those of ``keep_on_failure``."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from typing import Final

from platformdirs import user_state_path

from noria.client.errors import LINE_LENGTH
from noria.native.calls import Call
from noria.native.client.reports import CallReport
from noria.native.notes import TAIL, TAIL_FILES, TAIL_LINES
from noria.native.outputs import KEPT, is_kept
from noria.primitives.text import one_line
from noria.work.files.source import ChunkUnavailable, FolderSource

TAIL_START: Final = "The end of its file "
KEPT_START: Final = "The files of keep_on_failure "
"""With these, the command line finds the notes among an error's others."""


def tail_notes(report: CallReport) -> list[str]:
    """Return an error's notes with the ends of the call's text files. A miner can write anything there."""
    files: dict[str, list[str]] = {}
    for _, numbered, line in report.missed(TAIL):
        path = numbered.partition(":")[2]
        files.setdefault(one_line(path), []).append(one_line(line)[:LINE_LENGTH])
    return [
        "\n| ".join([f"{TAIL_START}{path}:", *lines[-TAIL_LINES:]])
        for path, lines in list(files.items())[:TAIL_FILES]
    ]


def save_kept_files(returned: FolderSource | None, call: Call) -> tuple[Path | None, str]:
    """Write a failed call's kept files to a new folder. Return that, and a note for the call's error.

    The folder lies outside the project, where a later run could take its files for results.
    """
    entries = returned.folder.entries if returned else ()
    kept = [entry for entry in entries if is_kept(entry.path, call)]
    if returned is None or not kept:
        return None, f"{KEPT_START}are missing: the call has written none, or its log says why."
    parent = user_state_path("noria", appauthor=False) / "failed"
    try:
        parent.mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))
        # A manifest has no links and no ``..``, so no file can leave the folder.
        for entry in kept:
            path = folder / entry.path.removeprefix(KEPT)
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("xb") as file:
                file.writelines(map(returned.read, entry.chunks))
    except (OSError, ChunkUnavailable) as error:
        return None, f"{KEPT_START}could not all be saved in {parent}: {one_line(str(error))}"
    return folder, f"{KEPT_START}are in {folder}"
