"""Finds the user's own programs: those on ``PATH`` that are not the system's.

A miner's program of the same name may be another version, so a job gets stand-ins for them.
"""

from __future__ import annotations

import os
import shutil
import site
import sys
import sysconfig
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from noria.client.files.outside import TAKEN, TAKEN_IN_JAIL
from noria.workflows.files.inputs import normal_name
from noria.workflows.jail.orders import ProgramFolder
from noria.workflows.software.activated import launching_prefix

SHELLS: Final = frozenset({"sh", "bash"})
"""A rule runs in the machine's shell, and so do the scripts that it starts."""


class UserPrograms:
    """The programs of a run. Jobs may run `without` some of them, or without their folders.

    If the user has `chosen` the common environment, or none, that replaces the one which runs Snakemake.
    """

    def __init__(self, without: Collection[str], *, has_chosen: bool) -> None:
        self._without = without
        self._has_chosen = has_chosen
        self._launching = launching_prefix()
        self.of_job = cache(self._of_job)

    def _of_job(self, prefix: Path | None, *, is_stated: bool) -> list[ProgramFolder]:
        """Return the programs for a job whose environment has a `prefix` on this machine, if any."""
        is_replaced = is_stated or self._has_chosen
        # To activate an environment takes the previous one off the path.
        former = [os.environ.get("CONDA_PREFIX"), self._has_chosen and self._launching] if is_replaced else []
        groups = defaultdict(list)
        for path in _first_programs({Path(one, "bin") for one in former if one}):
            is_accepted = normal_name(path) in self._without or normal_name(path.parent) in self._without
            is_hiding = not is_replaced and _hides(path, prefix)
            if not is_accepted and _is_own(path) and (is_hiding or not _is_same(path, sys.executable)):
                groups[str(path.parent), not is_hiding].append(path.name)
        return [(folder, names, yields) for (folder, yields), names in groups.items()]


def _first_programs(skipped: Collection[Path]) -> list[Path]:
    """Return the program that a shell would start for each name."""
    found: dict[str, Path] = {}
    folders = (Path(os.path.abspath(entry)) for entry in os.get_exec_path())  # noqa: PTH100 - it keeps links
    for folder in (one for one in folders if one not in skipped):
        with suppress(OSError):
            for path in folder.iterdir():
                if path.name not in found and os.access(path, os.X_OK) and os.path.isfile(path):  # noqa: PTH113
                    found[path.name] = path
    return list(found.values())


def _is_own(path: Path) -> bool:
    text = str(path)
    if TAKEN.match(text) or TAKEN_IN_JAIL.match(text) or path.name in SHELLS or not text.isprintable():
        return False
    return not _is_same(path, shutil.which(path.name, path=os.defpath))


def _hides(path: Path, prefix: Path | None) -> bool:
    """Return whether a program is not the one that a job's environment or packages would give it."""
    if prefix is not None and os.path.lexists(prefix / "bin" / path.name):
        return not _is_same(path, prefix / "bin" / path.name)
    # A job gets Snakemake's Python, and the packages that pip has installed for that.
    installed = Path(sysconfig.get_path("scripts")), Path(site.getuserbase(), "bin")
    return path.parent not in installed and not _is_same(path, sys.executable)


def _is_same(path: Path, other: Path | str | None) -> bool:
    with suppress(OSError):
        return other is not None and path.samefile(other)
    return False
