"""Finds the R packages that a conda environment's R loads on this machine, but that conda has not installed.

``install.packages`` adds such packages, and also replaces conda's own without telling conda.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Collection, Iterable
from functools import cache
from pathlib import Path
from typing import Final

from noria.workflows.errors import RuleRefused

DESCRIPTION: Final = "DESCRIPTION"
"""This file of a package has the time of its installation."""
R_SECONDS: Final = 60


@cache
def r_libraries(prefix: Path) -> list[Path]:
    """Return the folders that an environment's R searches, in its order. May raise `RuleRefused`."""
    if not (program := prefix / "bin/Rscript").exists():
        return []
    command = [str(program), "--vanilla", "-e", "writeLines(.libPaths())"]
    # Snakemake removes this variable for a conda environment.
    variables = {name: value for name, value in os.environ.items() if name != "R_LIBS"}
    try:
        done = subprocess.run(command, env=variables, capture_output=True, timeout=R_SECONDS, check=True)
    except (OSError, subprocess.SubprocessError) as error:
        raise RuleRefused(f"R cannot be asked for its libraries ({error}): repair {prefix}") from error
    return list(filter(Path.is_dir, map(Path, os.fsdecode(done.stdout).splitlines())))


def added_r_packages(libraries: Iterable[Path], known: Collection[str]) -> list[Path]:
    """Return the folders of the packages that R would load, unless conda has `known` their hashes."""
    first: dict[str, Path] = {}
    for file in (file for library in libraries for file in sorted(library.glob(f"*/{DESCRIPTION}"))):
        first.setdefault(file.parent.name, file)
    return [file.parent for file in first.values() if _digest(file) not in known]


def _digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()
