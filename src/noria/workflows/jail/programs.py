"""Lays stand-ins on a job's ``PATH``, for those of the user's programs that it does not get.

Without them, a search would go on, and so find a miner's program of the same name, or lead to a fallback.
To find one counts like starting it, because a rule may write its path down, or look for files beside it.

A path can have hundreds of such programs. The jail observes the functions of `os`, which would make a short
job several times as slow, so this module uses those of `posix` for each program.
"""

from __future__ import annotations

import os
import posix
import shlex
import shutil
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from noria.workflows.jail.environment import NOT_FOUND, PYTHON_VARIABLE, SEARCH_VARIABLE
from noria.workflows.jail.orders import PRIVATE, ProgramFolder

FOLDER: Final = f"{PRIVATE}/programs"
FIRST: Final = f"{FOLDER}/bin"
PROGRAM: Final = """\
name=${{0##*/}}
test -x {folder}/"$name" && exec {folder}/"$name" "$@"
printf '%s\\n' "$name" >> {notes}
exit 127
"""
"""The job may have the program at the user's path, among its files or from the machine's owner."""
PYTHON: Final = f"""\
PYTHONPATH="${{PYTHONPATH:+$PYTHONPATH:}}${SEARCH_VARIABLE}" exec "${PYTHON_VARIABLE}" "$@"
"""
"""Starts the jail's Python with the packages beside Snakemake, although a conda environment has another."""


def lay_programs(folders: list[ProgramFolder], search: str) -> str:
    """Lay stand-ins that note their names when they run. Return the `search` path with them."""
    os.makedirs(FIRST)
    Path(NOT_FOUND).touch()
    entries = [FIRST, *search.split(":")]
    # The rest of the path belongs to the machine.
    brought = [one for one in entries if one.startswith(("/packages/", "/noria/", f"{os.getcwd()}/"))]
    provided = _names_in(brought)
    # Dash drops exported functions. With -p, bash passes them on, but runs neither them nor BASH_ENV.
    bash = shutil.which("bash", path=os.defpath)
    head = f"#!{bash} -p\n" if bash else "#!/bin/sh\n"
    missing = []
    for index, (folder, names, role, others) in enumerate(folders):
        needed = set(names) - provided if role == "yields" else set(names)
        # Rules look for a tool's data beside the path that `which` shows, so a sent one keeps its own.
        # But its folder must show no program that the user has excluded, or never starts.
        present = {name for name in needed if _is_program(f"{folder}/{name}")}
        sent = _unfound(present, entries)
        if sent and not _unfound(others, entries):
            entries.append(folder)
            needed -= sent
        script = Path(FOLDER, str(index))
        failing = PROGRAM.format(folder=shlex.quote(folder), notes=NOT_FOUND)
        script.write_text(head + (PYTHON if role == "python" else failing))
        script.chmod(0o755)
        for name in needed:
            posix.symlink(str(script), f"{FIRST}/{name}")
            if role != "python" and name not in present:
                missing.append(name)
    # To follow a link sets its access time. The other time marks those of the missing programs.
    for name in missing:
        posix.utime(f"{FIRST}/{name}", ns=(0, 0), follow_symlinks=False)
    return ":".join(entries) if folders else search


def lacked_programs() -> list[str]:
    """Return the programs that the job lacks, and that a step has started or whose stand-ins it has found."""
    statuses = {name: posix.lstat(f"{FIRST}/{name}") for name in os.listdir(FIRST)}
    found = {name for name, one in statuses.items() if one.st_atime_ns and not one.st_mtime_ns}
    return sorted(found.union(Path(NOT_FOUND).read_text(errors="replace").splitlines()))


def _unfound(names: Iterable[str], entries: list[str]) -> set[str]:
    """Return the programs that a shell would not find in these entries of its path."""
    return {name for name in names if not any(_is_program(os.path.join(one, name)) for one in entries)}


def _is_program(path: str) -> bool:
    return posix.access(path, os.X_OK) and not stat.S_ISDIR(posix.stat(path).st_mode)


def _names_in(folders: Iterable[str]) -> set[str]:
    return {name for folder in filter(os.path.isdir, folders) for name in os.listdir(folder)}
