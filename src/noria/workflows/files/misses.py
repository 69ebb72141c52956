"""Learns from a job's error which files and folders it has missed, so that its repeat gets them.

The error comes from a miner, so it only chooses among the files that the user's workflow offers anyway.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import PurePosixPath
from typing import Any, Final

import msgspec

from noria.workflows.jail.orders import FOLDER, TRAPS, FailureReport, Listed, Missed

REPEATS_MAX: Final = 10
"""A program often ends at the first file that it misses, so each further folder can cost a repeat."""
NEIGHBOURS_MAX: Final = 256
NEIGHBOUR_BYTES_MAX: Final = 16 << 20
"""A job that reads one file of a folder often reads the next. So few cost less than a further repeat."""
COMMON_MAX: Final = 16
COMMON_BYTES_MAX: Final = 64 << 10


def missed_by(error: BaseException) -> Missed:
    """Return what a failed job says that it has lacked."""
    try:
        return msgspec.convert(vars(error), Missed)
    except msgspec.ValidationError:
        return Missed(files=[], folders=[], programs=[])


def report_of(error: BaseException) -> FailureReport:
    """Return what a failed job says that it has left and looked for."""
    try:
        return msgspec.convert(vars(error), FailureReport)
    except msgspec.ValidationError:
        return FailureReport(scratch=[], lookups=[], absent=[], listed_settings=[], builds={})


class MissedPaths:
    """The paths that jobs have missed. They get these, or for a listed folder all names in it.

    Attributes
    ----------
    opened
        The folders of fences that jobs have looked into.
    """

    def __init__(self) -> None:
        self._of_job: dict[Any, set[str]] = {}
        self._first_of_rule: dict[str, set[str]] = {}
        self._common: set[str] = set()
        self._repeats = Counter[Any]()
        self.opened: frozenset[str] = frozenset()

    def of(self, job: Any) -> set[str]:
        """Return a job's paths. It also gets those of the first job of its rule, but not of all others."""
        return self._of_job.get(job.jobid, set()) | self._first_of_rule.get(job.name, set()) | self._common

    def learn(
        self,
        job: Any,
        missed: Missed,
        listed: list[Listed],
        expected: list[str],
        is_offered: Callable[[str], bool],
        openers: Mapping[str, str],
    ) -> bool:
        """Note which `listed` or `expected` paths, or `openers` of its fence, a job has missed.

        Return whether to repeat it.
        """
        sizes = {name: size for name, size, _, _ in listed}
        files = set(missed["files"])
        folders = set(missed["folders"])
        if not (files or folders) or self._repeats[job.jobid] >= REPEATS_MAX:
            return False
        opened = {openers[name] for name in folders if name in openers}
        folders.difference_update(openers)
        if not all(sizes.get(name) in (FOLDER, *TRAPS) for name in folders):
            return False
        is_known = all(sizes.get(name, 0) > 0 or name in expected for name in files)
        if not is_known or not all(map(is_offered, files)):
            return False
        self._repeats[job.jobid] += 1
        self.opened |= opened
        own = self._of_job.setdefault(job.jobid, set())
        own |= files | folders | set(_neighbours(files, sizes, is_offered))
        self._first_of_rule.setdefault(job.name, own)
        # All rules often read the same small file of settings, such as .Rprofile.
        if len(self._common) < COMMON_MAX:
            self._common = self._common | {
                name for name in files if 0 < sizes.get(name, 0) <= COMMON_BYTES_MAX
            }
        return True


def _neighbours(files: set[str], sizes: dict[str, int], is_offered: Callable[[str], bool]) -> Iterable[str]:
    """Yield the smallest offered files in the folders of some `files`."""
    parents = {PurePosixPath(name).parent for name in files if name in sizes}
    near = (name for name, size in sizes.items() if size > 0 and PurePosixPath(name).parent in parents)
    room = NEIGHBOUR_BYTES_MAX
    for count, name in enumerate(filter(is_offered, sorted(near, key=sizes.__getitem__))):
        room -= sizes[name]
        if room < 0 or count == NEIGHBOURS_MAX:
            return
        yield name
