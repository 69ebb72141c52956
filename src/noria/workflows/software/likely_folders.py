"""Guesses the outside folders that a job's own code puts on Python's search path.

Only running it would tell. A folder too many shows miners its modules' names, and sends those that the code
imports. One too few lets an import fail, and so may lead to a fallback.
"""

from __future__ import annotations

import os
import re
import tempfile
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import quoted_in

EDITS_PATH: Final = re.compile(r"^[^#\n]*(?:sys\.path\b|addsitedir\(|PYTHONPATH\W{0,3}=).*", re.MULTILINE)
UPWARD: Final = re.compile(r"(?<![\w./])\.\.(?:/\.\.)*(?![\w.]|/[\w.])")
LEVELS_MAX: Final = 2
"""Without a repository, nothing shows where the user's code ends. Scripts seldom reach higher."""


@lru_cache(1024)
def likely_folders(code: str, start: Path, project: Path) -> frozenset[Path]:
    """Return those for some `code` that lies in the folder `start`, and runs in the `project`."""
    lines = "\n".join(EDITS_PATH.findall(code))
    if not lines:
        return frozenset()
    bases = start, project
    above = {folder for base in bases for folder in _code_folders_above(base)}
    above |= {Path(os.path.normpath(base / steps)) for base in bases for steps in UPWARD.findall(lines)}
    words = (word for word in quoted_in(code) if word.isidentifier())
    beside = {folder / word for word in words for folder in above}
    wide = Path.home().resolve().parent, Path(tempfile.gettempdir()).resolve()
    folders = (one for one in filter(os.path.isdir, above | beside) if not one.is_relative_to(project))
    return frozenset(one for one in folders if not any(each.is_relative_to(one) for each in wide))


def _code_folders_above(folder: Path) -> list[Path]:
    """Return the folders above one, up to the top of its repository."""
    ways = [folder, *folder.parents]
    top = next((level for level, one in enumerate(ways) if os.path.lexists(one / ".git")), LEVELS_MAX)
    return ways[1 : top + 1]
