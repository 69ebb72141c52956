"""What a failed call's files tell its user: the ends of its text files, and those of ``keep_on_failure``."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final

from noria.client.errors import LINE_LENGTH, LOG_LINES
from noria.client.files.kept import new_folder, write_fitting
from noria.client.files.output import Streamed, saved_names
from noria.client.files.places import CREATED, paths_of
from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import TAIL, TAIL_FILES, TAIL_LINES
from noria.jail.protocol.outputs import KEPT, is_kept
from noria.native.reports import CallReport
from noria.primitives.text import one_line
from noria.work.files.paths import PATH_BYTES_MAX
from noria.work.files.source import ChunkUnavailable, FolderSource

TAIL_START: Final = "The end of its file "
KEPT_START: Final = "The files of keep_on_failure "
FOLDER_START: Final = "The call did not get your folder "
ALL_KEPT_START: Final = "The call's files "
"""With these, the command line finds the notes among an error's others."""
_NOT_FOUND: Final = re.compile(r"No such file or directory|Directory nonexistent")
_FOLDER: Final = re.compile(r"(?<![\w./-])(?:\./)?(\w[\w./-]{0,200})/")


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


def folder_notes(log: str, sent: FolderSource | None) -> list[str]:
    """Return a note if a command's last errors name a file in a folder that has stayed on this machine."""
    present = paths_of(sent.folder) if sent else frozenset[str]()
    return [
        f"{FOLDER_START}{name}/: if it writes there, name that in writes= (--writes {name}/), and if it "
        f"reads there, in files= (--files {name})"
        for error in filter(_NOT_FOUND.search, log.splitlines()[-LOG_LINES:])
        for name in _FOLDER.findall(error[:PATH_BYTES_MAX])
        if not {name, f"{CREATED}/{name}"} & present and os.path.isdir(name)  # noqa: PTH112
    ][:1]


def save_kept_files(returned: FolderSource | None, call: Call) -> tuple[Path | None, str]:
    """Write a failed call's files of ``keep_on_failure``. Return their folder, and a note for the error."""
    entries = returned.folder.entries if returned else ()
    kept = [entry for entry in entries if is_kept(entry.path, call)]
    if returned is None or not kept:
        return None, f"{KEPT_START}are missing: the call has written none, or its log says why."
    named = ((_saved_name(entry.path.removeprefix(KEPT), call), entry) for entry in kept)
    files = {name: Streamed(one.size, partial(map, returned.read, one.chunks)) for name, one in named if name}
    folder, note = keep_in_state(files, len(kept) - len(files))
    return folder, KEPT_START + note


def keep_in_state(files: Mapping[str, Streamed], left_out: int = 0) -> tuple[Path | None, str]:
    """Write files with normal, relative names to a new folder. Return that, and the rest of a sentence."""
    try:
        folder = new_folder("failed")
        left_out += len(files) - len(write_fitting(folder, files))
    except (OSError, ChunkUnavailable) as error:
        return None, f"could not be saved in the state folder: {one_line(str(error))}"
    note = f"are in {folder}"
    if left_out:
        note += f", but {left_out:,} of them are left out, as hidden, too deep or too large for that disk"
    return folder, note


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
