"""Finds the shared libraries that an interpreter gets through ``LD_LIBRARY_PATH``, as after ``module load``.

The variable often names a whole software tree or a home folder, so a jail gets single files instead.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

VARIABLE: Final = "LD_LIBRARY_PATH"
TRACE_SECONDS: Final = 60
_FOUND: Final = re.compile(r"^\t([^/\s]+) => (/.*) \(0x[0-9a-f]+\)$", re.MULTILINE)


def library_folders() -> list[Path]:
    """Return the folders in this process's ``LD_LIBRARY_PATH``, without those that depend on its own."""
    return [Path(entry) for entry in os.environ.get(VARIABLE, "").split(":") if entry.startswith("/")]


def linker_environment() -> dict[str, str]:
    """Return the only variable that one of the machine's programs may need to start."""
    folders = library_folders()
    return {VARIABLE: ":".join(map(str, folders))} if folders else {}


def needed_libraries(program: Path, extensions: Sequence[Path], shown: Sequence[Path]) -> dict[str, Path]:
    """Return the files that a jail must add for an interpreter, by the names that the linker seeks.

    `extensions` are the compiled modules of its standard library, in one folder. The jail shows the folders
    `shown` anyway. Raises `OSError` or `subprocess.TimeoutExpired` if the linker does not answer.
    """
    if not (folders := library_folders()):
        return {}
    # With these variables the linker lists what the program and the modules need, and runs none of them.
    # See ld.so(8). The modules' names are relative, because a space in a path would split it.
    variables = {"LD_TRACE_LOADED_OBJECTS": "1", "LD_PRELOAD": " ".join(f"./{x.name}" for x in extensions)}
    trace = subprocess.run(
        [program, "-I", "-S", "-c", ""],
        capture_output=True,
        cwd=extensions[0].parent if extensions else None,
        env=linker_environment() | variables,
        timeout=TRACE_SECONDS,
    )
    found = {name: Path(path) for name, path in _FOUND.findall(os.fsdecode(trace.stdout))}
    through_variable = {name for name, path in found.items() if any(map(path.is_relative_to, folders))}
    # Such a library can name further ones by a path of its own.
    unseen = {name for name, path in found.items() if not any(map(path.resolve().is_relative_to, shown))}
    return {name: found[name].resolve() for name in sorted(through_variable | unseen)}
