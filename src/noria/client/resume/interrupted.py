"""Gives a restarted script the files of its saved calls back, so that these need not run again.

The host has set aside all that the interrupted start had written (`noria.jail.driver.store`). A file returns
when its call is about to be reused, and only in a version that saved calls alone have made. Outside a
submitted script, nothing here has an effect.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from noria.jail.driver import terms

T = TypeVar("T")


def is_restarted() -> bool:
    """Return whether this process belongs to a submitted script that has started before."""
    return terms.PROJECT_VARIABLE in os.environ


def versions_of(path: Path) -> list[Path]:
    """Return what interrupted starts have left at a path, the latest first."""
    if not is_restarted():
        return []
    path = Path(os.path.abspath(path))  # noqa: PTH100 - it also removes ``..``
    home = Path.home()
    starts = sorted(home.glob(f"{terms.INTERRUPTED}*"), key=lambda start: (len(start.name), start.name))
    for base, part in (os.environ[terms.PROJECT_VARIABLE], terms.PROJECT), (home, terms.HOME):
        if path.is_relative_to(base):
            versions = (start / part / path.relative_to(base) for start in reversed(starts))
            return list(filter(os.path.lexists, versions))
    return []


def bring_back(path: Path, is_saved: Callable[[Path], bool]) -> bool:
    """Move the latest version that `is_saved` accepts to its path, and return whether there was one."""
    # After an error, the call only runs again.
    with suppress(OSError):
        for version in filter(is_saved, versions_of(path)):
            path.parent.mkdir(parents=True, exist_ok=True)
            if version.is_dir() and not version.is_symlink():
                path.mkdir(exist_ok=True)
            else:
                # This writes in place, because the script may have opened the file.
                shutil.copy2(version, path, follow_symlinks=False)
                version.unlink()
            return True
    return False


def bring_back_missing(path: Path) -> bool:
    """Bring back any version of a missing path, and return whether it exists now."""
    return os.path.lexists(path) or bring_back(path, lambda _: True)


def bring_back_edited(path: Path, edits: Mapping[T, Collection[T]], state_of: Callable[[Path], T]) -> None:
    """Bring back a version to which recorded `edits` lead from the present one. They map old to new states.

    A table thus gets its calls' rows again, unless the script has added rows of its own between them.
    """
    if not versions_of(path):
        return
    present = state_of(path)
    reached = {present}
    pending = [present]
    while pending:
        new = set(edits.get(pending.pop(), ())) - reached
        reached |= new
        pending += new
    if later := reached - {present}:
        bring_back(path, lambda version: state_of(version) in later)
