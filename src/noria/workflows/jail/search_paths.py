"""Lays stand-ins on a job's search paths, for the user's programs and Python modules that it does not get.

Without them, a search would go on, and so find a miner's program of the same name, or lead to a fallback.
They have a folder of their own, because a jail cannot write where the user's machine has the originals.
"""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from noria.workflows.jail.environment import PYTHON_VARIABLE, SEARCH_VARIABLE
from noria.workflows.jail.orders import ProgramFolder

SEARCHED: Final = "/dev/shm/.noria-search"
"""This file system keeps access times, which show that a module's stand-in has been read or listed."""
PROGRAMS: Final = f"{SEARCHED}/bin"
PROGRAM: Final = """\
#!/bin/sh
name=${{0##*/}}
test -x {folder}/"$name" && exec {folder}/"$name" "$@"
printf '%s\\n' "$name" >> {notes}
exit 127
"""
"""The job may have the program at the user's path, among its files or from the machine's owner."""
PYTHON: Final = f"""\
#!/bin/sh
PYTHONPATH="${{PYTHONPATH:+$PYTHONPATH:}}${SEARCH_VARIABLE}" exec "${PYTHON_VARIABLE}" "$@"
"""
"""Starts the jail's Python with the packages beside Snakemake, although a conda environment has another."""
MODULE: Final = "raise SystemExit(1)\n"
"""Unlike an `ImportError`, this ends the job before it spends its time on a fallback."""


def lay_programs(folders: list[ProgramFolder], search: str, notes: str) -> str:
    """Lay stand-ins that write their names to the file `notes`. Return the `search` path with them."""
    entries = search.split(":")
    # The rest of the path belongs to the machine.
    brought = [one for one in entries if one.startswith(("/packages/", "/noria/", f"{os.getcwd()}/"))]
    provided = _names_in(brought)
    os.makedirs(PROGRAMS, exist_ok=True)
    for index, (folder, names, role) in enumerate(folders):
        script = Path(f"{SEARCHED}/program-{index}")
        failing = PROGRAM.format(folder=shlex.quote(folder), notes=shlex.quote(notes))
        script.write_text(PYTHON if role == "python" else failing)
        script.chmod(0o755)
        for name in set(names) - provided if role == "yields" else names:
            os.symlink(script, f"{PROGRAMS}/{name}")
    return f"{PROGRAMS}:{search}" if folders else search


def lay_modules(places: Iterable[str]) -> None:
    """Lay stand-ins for modules. The place of a namespace package ends with a slash."""
    for place in places:
        os.makedirs(os.path.dirname(place), exist_ok=True)
        if not place.endswith("/"):
            Path(place).write_text(MODULE)
        os.utime(place, ns=(0, 1))


def used_modules(modules: dict[str, str]) -> list[str]:
    """Return the user's paths of those `modules` that Python has run, or searched for a submodule."""
    return sorted(name for place, name in modules.items() if os.stat(place).st_atime_ns)


def clear_search_paths() -> None:
    """Remove the stand-ins, which the worker would otherwise report as lost results."""
    shutil.rmtree(SEARCHED, ignore_errors=True)


def _names_in(folders: Iterable[str]) -> set[str]:
    return {name for folder in filter(os.path.isdir, folders) for name in os.listdir(folder)}
