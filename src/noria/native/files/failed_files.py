"""What a failed call's files tell its user: the ends of its text files, and those of ``keep_on_failure``."""

from __future__ import annotations

import shutil
import tempfile
import time
from pathlib import Path
from typing import Final

from platformdirs import user_state_path

from noria.client.errors import LINE_LENGTH
from noria.client.files.diagnostics.missing import PARTS_MAX
from noria.client.files.output import saved_names
from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import TAIL, TAIL_FILES, TAIL_LINES
from noria.jail.protocol.outputs import KEPT, is_kept
from noria.native.reports import CallReport
from noria.primitives.text import one_line
from noria.work.files.manifest import Entry
from noria.work.files.source import ChunkUnavailable, FolderSource

TAIL_START: Final = "The end of its file "
KEPT_START: Final = "The files of keep_on_failure "
"""With these, the command line finds the notes among an error's others."""
FREE_BYTES_MIN: Final = 1 << 30
"""The room that kept files leave on their disk. Nothing deletes them, and every call of a map may fail."""
LOG_BYTES: Final = 1 << 20
"""So much is kept of each call on a disk with less room, so that its logs still arrive."""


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
    folder = None
    try:
        parent.mkdir(parents=True, exist_ok=True)
        chosen = _chosen(kept, call, max(shutil.disk_usage(parent).free - FREE_BYTES_MIN, LOG_BYTES))
        folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))
        # A manifest has no links and no ``..``, so no file can leave the folder.
        for name, entry in chosen.items():
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("xb") as file:
                file.writelines(map(returned.read, entry.chunks))
    except (OSError, ChunkUnavailable) as error:
        if folder is not None:
            shutil.rmtree(folder, ignore_errors=True)
        return None, f"{KEPT_START}could not be saved in {parent}: {one_line(str(error))}"
    note = f"{KEPT_START}are in {folder}"
    if count := len(kept) - len(chosen):
        note += f", but {count:,} of them are left out, as hidden, too deep or too large for that disk"
    return folder, note


def _chosen(kept: list[Entry], call: Call, room_bytes: int) -> dict[str, Entry]:
    """Return the files that may be saved, by their names on the disk. The smallest get room first."""
    chosen = {}
    for entry in sorted(kept, key=lambda entry: entry.size):
        name = _saved_name(entry.path.removeprefix(KEPT), call)
        if name and name.count("/") < PARTS_MAX and entry.size <= room_bytes:
            room_bytes -= entry.size
            chosen[name] = entry
    return chosen


def _saved_name(path: str, call: Call) -> str:
    """Apply the rules for returned files to the part of a path that the user has not named.

    A miner chooses that part, and a shell's prompt may run what a ``.git/config`` says.
    """
    if path in call.keep_on_failure:
        return path
    tops = (f"{name}/" for name in call.keep_on_failure if path.startswith(f"{name}/"))
    top = max(tops, key=len, default="")
    below = path.removeprefix(top)
    saved = saved_names([below]).get(below)
    return top + saved if saved else ""
