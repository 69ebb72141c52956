"""Chooses the small source files that every job gets, as with Snakemake's own remote executors.

The choice precedes the first job, and can then only shrink. A miner's answer thus adds nothing to it.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from noria.client.files.inputs.hashing import refuse_keys
from noria.client.files.inputs.snapshot import RESERVED, steps_of
from noria.client.files.inputs.trees import LOG_SUFFIX
from noria.functions.capture.origins import CannotTravel
from noria.primitives.internet.credentials import credential_in
from noria.workflows.files.inputs import is_hidden
from noria.workflows.files.listing import list_project

FILES_MAX: Final = 64
FILE_BYTES_MAX: Final = 128 << 10
BYTES_MAX: Final = 1 << 20
GIT_SECONDS: Final = 10
SECRET: Final = re.compile(r"secret|passw|credential|token", re.I)
GROWING: Final = (".log", ".out", ".err", LOG_SUFFIX)
"""Such a file may change during the run."""


class ProjectSources:
    """The files that git tracks, or without git all that are small and visible. Upper folders come first.

    None `is_written` by a rule, or has changed since the run has `started`, in seconds since 1970.
    """

    def __init__(
        self, is_written: Callable[[str], bool], started: float, without: Collection[str] = ()
    ) -> None:
        self._versions: dict[str, tuple[int, int]] = {}
        self.tracked = tracked_files(Path.cwd())
        """The files that git tracks; None without a repository."""
        room = BYTES_MAX
        for name, size, time_ns in _candidates(without, self.tracked):
            if len(self._versions) == FILES_MAX:
                break
            is_product = any(map(is_written, steps_of(name)))
            if size <= room and time_ns < started * 1e9 and not is_product and _is_source(name):
                self._versions[name] = size, time_ns
                room -= size

    def unchanged(self) -> list[str]:
        """Return the files that are still as they were."""
        return [name for name, version in self._versions.items() if _version(name) == version]


def _candidates(without: Collection[str], tracked: set[str] | None) -> list[tuple[str, int, int]]:
    if Path.home().resolve().is_relative_to(Path.cwd()):
        return []
    rows = [
        (name, size, time_ns)
        for name, size, _, time_ns in list_project((), (), set(), without).rows
        if 0 < size <= FILE_BYTES_MAX and not is_hidden(name) and (tracked is None or name in tracked)
    ]
    return sorted(rows, key=lambda row: (row[0].count("/"), row[1], row[0]))


def tracked_files(folder: Path) -> set[str] | None:
    """Return the files that git tracks below an absolute `folder`; None if that lies in no repository."""
    if not any((one / ".git").exists() for one in (folder, *folder.parents)):
        return None
    command = ["git", "ls-files", "-z"]
    try:
        done = subprocess.run(command, cwd=folder, capture_output=True, timeout=GIT_SECONDS, check=True)
    except (OSError, subprocess.SubprocessError):
        # What the user keeps out of the repository is unknown.
        return set()
    return set(os.fsdecode(done.stdout).split("\0"))


def _is_source(name: str) -> bool:
    if name.lower().endswith(GROWING) or name.partition("/")[0] in RESERVED:
        return False
    path = Path(name).absolute()
    return path.resolve() == path and not os.path.lexists(name + LOG_SUFFIX) and may_travel(name)


def may_travel(name: str) -> bool:
    """Return whether a call can get a path, and neither its name nor its start suggests a secret."""
    if SECRET.search(name) or "\\" in name or not name.isprintable():
        return False
    try:
        with Path(name).open("rb") as file:
            content = file.read(FILE_BYTES_MAX)
        refuse_keys(name, content)
    except IsADirectoryError:
        # The client checks each of its files when it sends them. The home folder would be too much.
        return not Path.home().resolve().is_relative_to(Path(name).resolve())
    except (OSError, CannotTravel):
        return False
    return not credential_in(content)


def _version(name: str) -> tuple[int, int] | None:
    try:
        status = os.lstat(name)
    except OSError:
        return None
    return status.st_size, status.st_mtime_ns
