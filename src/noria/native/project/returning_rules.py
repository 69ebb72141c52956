"""Which of a call's changes may enter the project. A miner may have invented them all.

By default, ordinary data does, and code does not. ``writes=`` and ``outputs=`` admit code in their paths, and
nothing outside them. No option lets a move or a link give another name to what a miner must not read.
"""

from __future__ import annotations

import os
import re
import stat
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import chain, islice
from pathlib import Path
from typing import Final

from noria.client.files.declared import DeclaredOutputs, could_be_imported, is_reserved
from noria.client.files.delivery.backups import Backups, digest_of, is_open_for_writing
from noria.client.files.delivery.transaction import read_below, read_end, status_at
from noria.client.files.inputs.selection import ENVIRONMENT_MARKS, OVERLAP_BYTES, FileSearch
from noria.client.files.inputs.withheld import IGNORE_FILE
from noria.client.files.partials import is_partial
from noria.client.files.places import WHOLE, WrittenPlaces
from noria.client.files.protected import could_shadow
from noria.client.files.spellings import folded
from noria.functions.capture.secret_values import secrets_for_files
from noria.native.project.rules import TOOL_STATE, FolderRules, Standing
from noria.native.project.source import ProjectSource

GIT_HEAD: Final = "head"
"""Git takes a folder with this file for a repository, and a shell's prompt runs what its ``config`` says."""
CODE_PATH: Final = re.compile(
    r"(\.(py[cwdx]?|so(\.[\d.]+)?|dylib|egg|whl|ipynb|(ba|z|k|c|fi)?sh|sbatch|slurm|pbs|awk|r|rmd|qmd|jl|m|"
    r"p[lm]|rb|lua|[mc]?js|nf|[cw]dl|smk|mk|cmake|[ch](c|pp|xx)?|cuh?|f(9[05])?|rs|go|java|jar)|"
    rf"/({GIT_HEAD}|((gnu)?make|snake|just|docker|pip)file|makefile\.(am|in|inc)|cmakelists\.txt|latexmkrc|"
    r"(pyproject|cargo|pixi|uv|pytest)\.toml|(pixi|uv|poetry)\.lock|setup\.cfg|(tox|pytest)\.ini|"
    r"package\.json|nextflow\.config|requirements[\w-]*\.txt|(environment|dvc|(docker-)?compose)\.ya?ml|"
    r"bin/activate|site-packages/[^/]*\.pth|profiles(/default(/[^/]*\.yaml)?)?))\Z"
)
"""What a later command is likely to run or obey. Snakemake's profile could also lie behind a link."""
TREE_MAX: Final = 200_000
"""The names that are examined below all of one call's moved and linked folders, and for its hard links."""

# Why a change stays out. Each completes "because it ...", and ends with the remedy.
DISCARDED: Final = "is a tool's state"
UNNAMED: Final = "lies outside writes= (--writes): name it there"
CODE: Final = "could be run as code: name it, and all else that the call writes, in writes= (--writes)"
SHADOWS: Final = "could be imported in place of another module: choose another name"
WITHHELD: Final = f"is hidden or withheld: choose another name, or add the line !NAME to {IGNORE_FILE}"
OUTSIDE: Final = "lies outside the project: name its folder in files= (--files)"
PROTECTED: Final = "belongs to an environment, a search path or the run itself: choose another place"
EXPOSES: Final = (
    "would give another name to a withheld file, or to a very large folder: do that in the script"
)
LEAVES: Final = "is a link that leaves the project: copy the file, or make the link in the script"
TO_CODE: Final = "is a link through which code could be overwritten: copy the file instead"
BEHIND: Final = "is or lies behind a link here, which the call got as a copy: write to the link's target"
TWINNED: Final = (
    "has a hard link that no call may change, or that was not found in the project: replace it with a copy"
)
APART: Final = "would move to another disk, or across the border of writes=: copy its files instead"


class ReturnRules:
    """Judges the paths of one call that sees `roots` and works in `base`. They are absolute and normal.

    Attributes
    ----------
    is_restricted
        Whether only the named paths change.
    """

    def __init__(
        self,
        source: ProjectSource,
        roots: Sequence[str],
        base: Path,
        places: WrittenPlaces | None,
        declared: DeclaredOutputs | None,
        *,
        backups: Backups,
        is_restricted: bool,
        inputs: Sequence[Path] = (),
    ) -> None:
        self._inputs = inputs
        self._backups = backups
        self._linked: dict[tuple[int, int], set[str]] = {}
        self._unsearched = list(roots)
        self._searched: set[str] = set()
        self._names_left = TREE_MAX
        self._source = source
        self._roots = roots
        self._base = base
        self._places = None if declared else places
        self.declared = declared
        self.is_restricted = is_restricted
        located = declared.locate() if declared else {}
        if self._places is not None:
            located = {name: self._places.path(name) for name in self._places.names if name != WHOLE}
        # A place may be a link, so the call may know it by either name.
        self._named = {str(real): (str(real), name) for name, real in located.items()}
        self._named |= {os.path.normpath(base / name): (str(real), name) for name, real in located.items()}

    def named_as(self, path: str) -> str:
        """Return the name of the place or output that is or holds a path, or nothing."""
        return self._named[top][1] if (top := self._top(path)) else ""

    def old_output(self, path: str) -> list[str]:
        """Return all paths at and below a declared output; none for any other path."""
        if self.declared is None or path not in self._named or (status := self.status(path)) is None:
            return []
        real = self._named[path][0]
        levels = os.walk(real) if stat.S_ISDIR(status.st_mode) else ()
        return [
            path,
            *(f"{path}{top[len(real) :]}/{name}" for top, *names in levels for name in chain(*names)),
        ]

    def locate(self, path: str) -> tuple[bytes, bytes] | None:
        """Return a folder that no call can have replaced, and the path's real name below it."""
        disk = self._source.disk
        if top := self._top(path):
            path = self._named[top][0] + path[len(top) :]
        real = disk.real(path)
        roots = [root for root in map(disk.real, self._roots) if f"{real}/".startswith(f"{root}/")]
        if not roots and top:
            roots = [str(next(filter(os.path.isdir, Path(self._named[top][0]).parents)))]
        return (os.fsencode(min(roots, key=len)), os.fsencode(real)) if roots else None

    def status(self, path: str | None) -> os.stat_result | None:
        """Return the status of a path that has no link on its way."""
        located = self.locate(path) if path else None
        return located and status_at(*located)

    def problem(self, path: str, *, is_program: bool = False, is_folder: bool = False) -> str:
        """Return why a path may be neither made, changed nor removed; empty if it may."""
        top = self._top(path)
        standing = self._standing(path, top)
        if standing == "absent":
            return DISCARDED
        name = os.path.relpath(path, self._base)
        is_covered = bool(top) or (self._places is not None and self._places.covers(name))
        if self.is_restricted and not is_covered:
            return UNNAMED
        if standing != "served":
            return OUTSIDE if standing == "outside" else WITHHELD
        if not top and is_covered and self._places is not None and self._places.protects(name):
            return PROTECTED
        if not set(ENVIRONMENT_MARKS).isdisjoint(_names(path[len(top) :] if top else name)):
            return PROTECTED
        if path == top or is_folder or not (is_program or _is_code(path)):
            return ""
        if not is_covered:
            return CODE
        return SHADOWS if self._could_shadow(path, top) else ""

    def is_program(self, path: str, mode: int) -> bool:
        """Return whether a file is a script, or a mode makes it executable. Some disks show every file so."""
        located = self.locate(path)
        with suppress(OSError):
            is_file = stat.S_ISREG(getattr(self.status(path), "st_mode", 0))
            if located and is_file and re.match(rb"#! ?/", next(read_below(*located, piece_bytes=4), b"")):
                return True
        return bool(mode & 0o111) and not (located and _shows_all_as_programs(located[0]))

    def holds_run(self, path: str) -> bool:
        """Return whether a root or the current folder would go with a path."""
        return any(f"{each}/".startswith(f"{path}/") for each in (str(self._base), *self._source.disk.roots))

    def holds_secret(self, path: str, *, at_end: bool = False) -> bool:
        """Return whether any part of a file, or only its end, is withheld or cannot be examined."""
        status = self.status(path)
        if status is None or not stat.S_ISREG(status.st_mode):
            return False
        with suppress(OSError):
            place = self.locate(path) or (b"", b"")
            search = FileSearch(path, secrets_for_files())
            return any(map(search.add, [read_end(*place, OVERLAP_BYTES)] if at_end else read_below(*place)))
        return True

    def is_own_backup(self, path: str, status: os.stat_result) -> bool:
        """Return whether a closed file is a hard link of its backup, from which a rename must part it."""
        real = Path(self._source.disk.real(path))
        name = os.path.relpath(real, self._base)
        return self._backups.shares(name, digest_of(real), real) and not is_open_for_writing(status)

    def twins(self, path: str, status: os.stat_result) -> set[str]:
        """Return a file's other hard links; none unless all are served. The search begins beside it."""
        disk = self._source.disk
        names = self._linked.setdefault((status.st_dev, status.st_ino), set())
        self._unsearched.append(path.rpartition("/")[0])
        while self._unsearched and self._names_left > 0 and len(names) < status.st_nlink:
            folder = self._unsearched.pop()
            if folder in self._searched or disk.standing(folder) != "served":
                continue
            self._searched.add(folder)
            with suppress(OSError), os.scandir(disk.real(folder)) as listed:
                for entry in islice(listed, self._names_left):
                    self._names_left -= 1
                    inner, found = f"{folder}/{entry.name}", entry.stat(follow_symlinks=False)
                    if stat.S_ISDIR(found.st_mode):
                        self._unsearched.append(inner)
                    elif found.st_nlink > 1:
                        self._linked.setdefault((found.st_dev, found.st_ino), set()).add(inner)
        # Two spellings of one name must not pass for two links.
        is_whole = len({folded(disk.real(name)) for name in names}) == status.st_nlink
        return names - {path} if is_whole and path in names else set()

    def move_problem(self, old: str, new: str) -> str:
        """Return why something may not get a `new` name, given that both names may change."""
        disk = self._source.disk
        if disk.standing(old) != "served" or self.locate(old) is None:
            return EXPOSES
        for rest, mode in self._tree(old):
            if mode is None or (rest and disk.standing(old + rest) != disk.standing(new + rest)):
                return EXPOSES
            # A list would rule over what a second move puts beside it, and a run's records may be in use.
            name = _names(rest)[-1]
            if self.holds_secret(old + rest) or (name.startswith(".noria") and not is_partial(name)):
                return EXPOSES
            if stat.S_ISLNK(mode):
                target = os.readlink(disk.real(old + rest))  # noqa: PTH115
                goal = _goal(new + rest, target)
                is_inner = bool(rest) and f"{goal}/".startswith(f"{new}/") and not target.startswith("/")
                if problem := "" if is_inner else self.link_problem(new + rest, target):
                    return problem
            is_program = stat.S_ISREG(mode) and self.is_program(old + rest, mode)
            if stat.S_ISDIR(mode) or not (is_program or _is_code(old + rest) or _is_code(new + rest)):
                continue
            problems = {self.problem(each + rest, is_program=is_program) for each in (old, new)}
            if problems & {CODE, SHADOWS, PROTECTED}:
                return min(problems & {CODE, SHADOWS, PROTECTED})
        return ""

    def link_problem(self, path: str, target: str, former: str | None = None) -> str:
        """Return why a link may not be made. A later call that gets it as a `Path` gets its target.

        `former` is the name that the target has until the call's moves are made.
        """
        disk = self._source.disk
        goal = _goal(path, target)
        # A rule often links its output to an outside file that it was sent, which tells the miner nothing.
        is_declared = bool(self.declared and self._top(path)) and os.path.isfile(goal)  # noqa: PTH113
        if is_declared and os.path.realpath(goal) in map(os.path.realpath, self._inputs):
            return ""
        real = self._source.locate(Path(former or goal), self._roots) if goal and disk.root_of(goal) else None
        if real is None:
            return LEAVES
        if self._standing(goal, self._top(goal)) != "served" or self.holds_secret(str(real)):
            return EXPOSES
        mode = getattr(self.status(str(real)), "st_mode", 0)
        is_file = stat.S_ISREG(mode)
        is_program = is_file and self.is_program(str(real), mode)
        # The script could later write a call's result to the link.
        is_code = (is_program or _is_code(str(real))) and not stat.S_ISDIR(mode)
        if is_code and not is_declared and self.problem(str(real), is_program=True):
            return TO_CODE
        if disk.standing(str(real)) != "served" and (str(real) != goal or os.path.lexists(real)):
            return EXPOSES
        for rest, inner in self._tree(str(real)):
            standing = disk.standing(f"{real}{rest}") if rest else "served"
            if inner is None or (rest and str(real) != goal and standing != disk.standing(goal + rest)):
                return EXPOSES
            if standing != "served" and disk.standing(path + rest) == "served":
                return EXPOSES
            if stat.S_ISLNK(inner) and self._source.locate(Path(f"{real}{rest}"), self._roots) is None:
                return LEAVES
        # The folder may get its ``__init__.py`` later.
        return SHADOWS if not is_file and could_shadow(Path(path, "__init__.py"), self._base) else ""

    def _top(self, path: str) -> str:
        step = path
        while step and step not in self._named:
            step = step.rpartition("/")[0]
        # A declared file never returns as a folder, because ``json/__init__.py`` is code and ``json`` is not.
        return "" if self.declared and step not in ("", path) and self._named[step][1][-1] != "/" else step

    def _standing(self, path: str, top: str) -> Standing:
        """Judge a path. The user has chosen the names up to `top`, and a miner those below."""
        if path == top:
            return "withheld" if _names(path)[-1] == IGNORE_FILE else "served"
        disk = self._source.disk
        below = _names(path[len(top) :])
        if top and self.declared:
            if any(TOOL_STATE.fullmatch(name) or is_reserved(name) for name in below if name != IGNORE_FILE):
                return "absent"
            is_free = IGNORE_FILE not in below and (disk.standing(path) != "absent" or disk.fact(top) is None)
            return "served" if is_free else "withheld"
        standing = disk.standing(path) if self.locate(path) else "outside"
        if top and disk.standing(top) != "served":
            standings = (FolderRules().standing(name, is_folder=False) for name in below)
            return next((each for each in standings if each != "served"), "served")
        return standing

    def _could_shadow(self, path: str, top: str) -> bool:
        if not _names(path)[-1].endswith((".py", ".pyc", ".pyw", ".pyd", ".so")) or self.status(path):
            return False
        is_declared = self.declared is not None and could_be_imported(Path(top), self._base)
        return is_declared or could_shadow(Path(path), self._base)

    def _tree(self, top: str) -> Iterator[tuple[str, int | None]]:
        """Yield the rest of each path at and below `top` with its mode; None if there is more to know."""
        status = self.status(top)
        pending = [("", status.st_mode)] if status else []
        for rest, mode in pending:
            yield rest, mode
            if stat.S_ISDIR(mode) and (not rest or self._source.disk.standing(top + rest) == "served"):
                try:
                    with os.scandir(self._source.disk.real(top + rest)) as listed:
                        entries = islice(listed, max(self._names_left, 1))
                        found = [(f"{rest}/{one.name}", one.stat(follow_symlinks=False)) for one in entries]
                except OSError:
                    yield rest, None
                    return
                pending += [(inner, each.st_mode) for inner, each in found]
                self._names_left -= len(found)
                if found and self._names_left <= 0:
                    yield rest, None


def _goal(link: str, target: str) -> str:
    """Return where a link leads; empty if a ``..`` follows a name, which could be or become a link."""
    steps = [step for step in target.split("/") if step not in ("", ".")]
    if not target or "\0" in target or ".." in steps[steps.count("..") :]:
        return ""
    return os.path.normpath(os.path.join(link.rpartition("/")[0], target))  # noqa: PTH118


def _names(path: str) -> list[str]:
    """Return a path's names. Some disks ignore case and final dots."""
    return [folded(name).rstrip(". ") for name in path.split("/") if name] or [""]


def _is_code(path: str) -> bool:
    """Return whether a file is code by its name, or is the running script or an archive on `sys.path`."""
    if CODE_PATH.search("/" + "/".join(_names(path)[-3:])):
        return True
    script = getattr(sys.modules.get("__main__"), "__file__", None) or "."
    return folded(path) in _real_names((script, *sys.path))


@lru_cache(4)
def _real_names(paths: tuple[str, ...]) -> frozenset[str]:
    return frozenset(folded(os.path.realpath(path)) for path in paths)


@lru_cache(16)
def _shows_all_as_programs(root: bytes) -> bool:
    with suppress(OSError), tempfile.TemporaryFile(prefix=b".noria-", dir=root) as probe:
        return bool(os.fstat(probe.fileno()).st_mode & 0o111)
    return False
