"""Lays stand-ins on a job's ``PATH``, for those of the user's programs that it does not get.

Without them, a search would go on, and so find a miner's program of the same name, or lead to a fallback.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from noria.workflows.jail.environment import PYTHON_VARIABLE, SEARCH_VARIABLE
from noria.workflows.jail.orders import PRIVATE, ProgramFolder

FOLDER: Final = f"{PRIVATE}/programs"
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


def lay_programs(folders: list[ProgramFolder], search: str, notes: str) -> str:
    """Lay stand-ins that write their names to the file `notes`. Return the `search` path with them."""
    entries = search.split(":")
    # The rest of the path belongs to the machine.
    brought = [one for one in entries if one.startswith(("/packages/", "/noria/", f"{os.getcwd()}/"))]
    provided = _names_in(brought)
    first = f"{FOLDER}/bin"
    os.makedirs(first)
    for index, (folder, names, role) in enumerate(folders):
        script = Path(FOLDER, str(index))
        failing = PROGRAM.format(folder=shlex.quote(folder), notes=shlex.quote(notes))
        script.write_text(PYTHON if role == "python" else failing)
        script.chmod(0o755)
        for name in set(names) - provided if role == "yields" else names:
            os.symlink(script, f"{first}/{name}")
    return f"{first}:{search}" if folders else search


def _names_in(folders: Iterable[str]) -> set[str]:
    return {name for folder in filter(os.path.isdir, folders) for name in os.listdir(folder)}
