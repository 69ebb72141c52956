"""Lists the folders on the way to a job's outside paths, so that the job cannot miss their entries unnoticed.

These folders often hold other projects. So a miner learns names there, but a miss makes no file travel.
"""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Collection, Iterable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from noria.client.files.outside import SHARED_FOLDERS
from noria.workflows.files.listing import ENTRIES_MAX, ProjectListing, entries_of, is_skipped, is_wide, row_of
from noria.workflows.jail.orders import CLOSED, FENCED, Listed


@dataclass(slots=True)
class Fence:
    """The `rows` of a `JobOrder`'s fence, by their real paths. It ends at the folder that `overflows`.

    If a job has looked into one of the `openers`, its repeat *opens* that one's folder, and is then also
    shown the entries of the subfolders, and of the folders on the way from there to links' targets.
    `real_folders` and `real_traps` are as in a `ProjectListing`.
    """

    rows: list[Listed] = field(default_factory=list)
    openers: dict[str, str] = field(default_factory=dict)
    real_folders: set[str] = field(default_factory=set)
    real_traps: set[str] = field(default_factory=set)
    overflows: str = ""


def folders_to_fence(holders: Iterable[Path], others: Iterable[Path]) -> set[str]:
    """Return the folders on the way from the project to some real ones, and these themselves.

    A folder such as ``/scratch`` has all users' entries, and ``/net`` mounts each one that is examined. So
    those directly in the root count only if they are `holders` of a file.
    """
    project = Path.cwd()
    folders = {one for one in holders if not one.is_relative_to(project)}
    passed: set[Path] = set()
    for end in folders | {one for one in others if not one.is_relative_to(project)}:
        turn = common_folder(end)
        way = [end, *end.parents] if is_wide(turn) else [end, *end.parents, *project.parents]
        passed.update(one for one in way if one.is_relative_to(turn) and one.parent != Path("/"))
    return {str(one) for one in folders | passed if not is_wide(one)}


def common_folder(path: Path) -> Path:
    """Return the lowest folder that holds both the project and an absolute path."""
    return Path(os.path.commonpath([Path.cwd(), path]))


def levels_of(paths: Iterable[str]) -> set[int]:
    """Return how far above the project the folders lie that a jail must mount to show some real paths."""
    tops = [f"{one}/" for one in (Path.cwd(), *Path.cwd().parents) if one not in SHARED_FOLDERS]
    levels = {next((n for n, top in enumerate(tops) if f"{path}/".startswith(top)), -1) for path in paths}
    # A jail keeps any other path at the top of its mount, which a job then cannot list. So that lies higher.
    if -1 in levels:
        levels.add(max(0, *levels) + 1)
    return {level for level in levels if 0 < level < len(tops)}


def ways_to(paths: Iterable[str], listed: Set[str], without: Collection[str]) -> dict[str, bool]:
    """Return the `ways` of a job that has some real outside `paths`, and rows for the `listed` folders."""
    project = Path.cwd()
    holders = {project.parent, Path.home().resolve(), *(Path(path).parent for path in paths)}
    folders = {one for holder in holders for one in (holder, *holder.parents)}
    # Steps search /tmp for their own scratch files, so it counts only as the project's parent.
    folders -= set(SHARED_FOLDERS) - {project.parent}
    names = {str(one) for one in folders if not one.is_relative_to(project)}
    return {name: name in listed for name in sorted(names.difference(map(os.path.realpath, without)))}


def with_contents(without: Iterable[str]) -> set[str]:
    """Return those paths `without` of which a job may also miss the modules and scratch files.

    A user names a folder such as the home folder, or one above the project, to let jobs list it in part.
    """
    reals = {name: Path(name).resolve() for name in without}
    return {name for name, real in reals.items() if not is_wide(real) and real not in Path.cwd().parents}


def build_fence(
    folders: Set[str], opened: Set[str], listing: ProjectListing, products: Set[str], without: Collection[str]
) -> Fence:
    """List those `folders` that the `listing` lacks, but neither the `products` nor the paths `without`."""
    fence = Fence()
    accepted = set(map(os.path.realpath, without))
    pending = deque(sorted(folders))
    while pending:
        folder = pending.popleft()
        if folder in listing.real_folders or folder in fence.real_folders:
            continue
        # An unreadable one counts too, since a link may lead through it.
        fence.real_folders.add(folder)
        room = max(ENTRIES_MAX - len(listing.rows) - len(fence.rows), 0)
        entries = [] if folder in accepted else entries_of(folder, room + 1)
        if entries is None:
            continue
        if len(entries) > room:
            fence.overflows = folder
            break
        is_open = folder in opened and folder in folders
        shown = [one for one in entries if one.path not in products and not is_skipped(one)]
        subfolders = [one.path for one in shown if one.is_dir(follow_symlinks=False)]
        fence.real_traps.update(subfolders)
        if folder in folders and not is_open:
            fence.openers |= dict.fromkeys([*subfolders, folder], folder)
        else:
            # A job may examine any of the project's links, so none may lead into a trap that stays.
            pending += [one for one in subfolders if is_open or one in listing.target_ways]
        pending += accepted.intersection(subfolders)
        with suppress(OSError):
            fence.rows.append(row_of(folder, Path(folder).stat()))
        for entry in (one for one in shown if one.path not in accepted):
            fence.rows += _rows_of(entry, is_open=is_open)
    return fence


def _rows_of(entry: os.DirEntry[str], *, is_open: bool) -> list[Listed]:
    """Return a file's row, or a folder's trap. An open folder needs traps only for unreadable ones."""
    if entry.is_dir(follow_symlinks=False):
        return [(entry.path, CLOSED if is_open else FENCED, 0, 0)]
    with suppress(OSError):
        status = entry.stat()
        if stat.S_ISREG(status.st_mode):
            return [row_of(entry.path, status)]
        if stat.S_ISDIR(status.st_mode):
            return [(entry.path, CLOSED, 0, 0)]
    return []
