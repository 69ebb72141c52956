"""Keep the files that return nowhere else in the state folder. A miner chooses their names.

That folder lies outside the project, where a later run could take the files for results.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
import threading
import time
from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from noria.client.files.delivery.backups import state_folder
from noria.client.files.delivery.locks import locked
from noria.client.files.diagnostics.missing import PARTS_MAX, TO_APPEND
from noria.client.files.errors import FileNotWritten
from noria.client.files.output import Content, streamed
from noria.market.requester.inside import GRANT_VARIABLE
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.formatting import memory_size
from noria.primitives.text import one_line
from noria.primitives.voice import Once, tell, warn
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.source import ChunkUnavailable

KEPT: Final = "kept"
BYTES_MAX: Final = 20 << 30
"""The limit for a run and the ended ones together. It exceeds what a single call can return."""
FILE_BYTES_MIN: Final = 64 << 10
"""What a smaller file counts. This bounds their number, so that a run can measure them all in seconds."""
FREE_BYTES_MIN: Final = 1 << 30
"""The room that kept files leave on their disk. Every call of a map may have some."""
LOG_BYTES: Final = 1 << 20
"""So much is kept of each call on a disk with less room, so that its logs still arrive."""
NAMED: Final = (
    "written files such as {!r} are kept in {}, until later runs need the room: to choose their place, use "
    "output= or writes= (--output-dir, --writes), and names without a leading dot"
)
OF_FAILED: Final = "the files of failed calls, such as {!r}, are kept in {}, until later runs need the room"
LOST: Final = (
    "written files such as {!r} are lost, because {}: use output= or writes= (--output-dir, --writes)"
)
_TOOL_STATE: Final = re.compile(r"(\A|/)(\.(git|hg|svn|[^/]*cache)|__pycache__)(/|\Z)", re.IGNORECASE)


class KeptFiles:
    """Gives one run a folder, with a numbered one in it for each call that has files. Thread-safe.

    Above `BYTES_MAX`, the folders of the oldest runs that have ended are deleted.
    """

    def __init__(self, allowed: Allowed = NOTHING_ALLOWED) -> None:
        self._allowed = allowed
        self._in_use = ExitStack()
        self._lock = threading.Lock()
        self._told = Once()
        self._folder: Path | None = None
        self._earlier: dict[Path, int] = {}
        self._calls = 0
        self._bytes = 0

    def keep(
        self, files: Mapping[str, Content], edited: Collection[str] = (), *, has_failed: bool = False
    ) -> tuple[Path | None, dict[str, Path]]:
        """Write a call's files, except the caches of tools. Return their folder, and each one's path.

        Raises
        ------
        FileNotWritten
            If one is lost, unless that is allowed, or the call `has_failed` already.
        """
        names = {_kept_name(name): name for name in files if not _TOOL_STATE.search(name)}
        if not names:
            return None, {}
        wanted = {kept: files[name] for kept, name in names.items()}
        try:
            with self._lock:
                folder = self._next_folder()
                written = write_fitting(folder, wanted, self._make_room(sum(map(_weight, wanted.values()))))
                self._bytes += sum(_weight(wanted[name]) for name in written)
            problem = (
                f"{folder.parents[1]} takes at most {memory_size(BYTES_MAX)}, and leaves its disk some room"
            )
        except (OSError, ChunkUnavailable) as error:
            written, problem = [], f"the state folder cannot take them ({one_line(str(error))})"
        topic = OF_FAILED if has_failed else NAMED
        if written and self._told.claim(topic):
            added = min((name for name in files if name in edited), default="")
            advice = added and f". To let calls add to {added!r}, create it first, and {TO_APPEND}"
            tell(topic.format(names[min(written)], self._folder) + advice)
        if lost := names.keys() - written:
            message = LOST.format(names[min(lost)], problem)
            # The host of a submitted script may delete the folder at any time, so that the script can go on.
            if not (has_failed or GRANT_VARIABLE in os.environ):
                self._allowed.check(FileNotWritten, message)
            if self._told.claim(LOST):
                warn(message, FileNotWritten, may_raise=False)
        return folder if written else None, {names[name]: folder / name for name in written}

    def close(self) -> None:
        """Let later runs delete this one's folder."""
        self._in_use.close()

    def _next_folder(self) -> Path:
        if self._folder is None:
            try:
                self._earlier = kept_runs()
                self._folder = new_folder(KEPT)
            except OSError:
                self._folder = Path(tempfile.mkdtemp(prefix=f"noria-{KEPT}-"))
            with suppress(OSError):
                self._in_use.enter_context(locked(self._folder, waits=False))
        self._calls += 1
        return self._folder / str(self._calls)

    def _make_room(self, needed_bytes: int) -> int:
        while (
            room := BYTES_MAX - self._bytes - sum(self._earlier.values())
        ) < needed_bytes and self._earlier:
            oldest = min(self._earlier)
            del self._earlier[oldest]
            # A run that is still going holds the lock, and is bounded on its own.
            with suppress(OSError), locked(oldest, waits=False):
                shutil.rmtree(oldest, ignore_errors=True)
        return room


def kept_runs() -> dict[Path, int]:
    """Return the bytes that each run's folder counts towards `BYTES_MAX`."""
    sizes = dict.fromkeys(_parent(KEPT).glob("*/"), 0)
    for run in sizes:
        for folder, _, names in os.walk(run):
            # Another run may be deleting it.
            with suppress(OSError):
                sizes[run] += sum(max(Path(folder, name).lstat().st_size, FILE_BYTES_MIN) for name in names)
    return sizes


def new_folder(kind: str) -> Path:
    """Create a private folder that is named after the present time, below this part of the state folder."""
    parent = _parent(kind)
    parent.mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))


def write_fitting(folder: Path, files: Mapping[str, Content], bytes_max: int | None = None) -> list[str]:
    """Write the files that fit, the smallest first, and return their names. An error removes the folder.

    The names must be normal and relative. Raises `OSError` and `ChunkUnavailable`.
    """
    # The user may have deleted the run's folder.
    folder.parent.mkdir(0o700, parents=True, exist_ok=True)
    room_bytes = max(shutil.disk_usage(folder.parent).free - FREE_BYTES_MIN, LOG_BYTES)
    written = []
    weight = 0
    try:
        for name in sorted(files, key=lambda name: streamed(files[name]).size):
            content = streamed(files[name])
            weight += _weight(content)
            if (
                name.count("/") < PARTS_MAX
                and content.size <= room_bytes
                and (bytes_max is None or weight <= bytes_max)
            ):
                room_bytes -= content.size
                (folder / name).parent.mkdir(parents=True, exist_ok=True)
                with (folder / name).open("xb") as file:
                    file.writelines(content.pieces())
                written.append(name)
    except (OSError, ChunkUnavailable):
        shutil.rmtree(folder, ignore_errors=True)
        raise
    return written


def _parent(kind: str) -> Path:
    # The state folder of a submitted script is hidden, so `collect` would not fetch it.
    return Path.home() / f"noria-{kind}" if GRANT_VARIABLE in os.environ else state_folder() / kind


def _kept_name(name: str) -> str:
    # A file named ``HEAD`` can make its folder a repository, whose settings a shell's prompt would run.
    return sent_name(name) + ".txt" * (name.rpartition("/")[2].lower() == "head")


def _weight(content: Content) -> int:
    return max(streamed(content).size, FILE_BYTES_MIN)
