"""Finds what a job has changed without declaring it, and packs the files that may return."""

from __future__ import annotations

import hashlib
import mmap
import os
import shutil
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, TypeAlias

from noria.workflows.jail.links import moved_folders
from noria.workflows.jail.orders import FOLDER, REMOVED, Change

OWN_FOLDERS: Final = (".snakemake", ".noria", "__pycache__")
"""Files in these folders do not count as a job's results."""
UNDECLARED_MAX: Final = 20_000
PACKED_MAX: Final = 4096
PACKED_BYTES_MAX: Final = 4 << 30
"""A quarter of what a call can return, so that litter leaves room for the outputs."""

Versions: TypeAlias = dict[str, tuple[int, int]]
"""The size and the time of each path, by its name from the working folder. A folder has neither."""


def statuses(tops: Iterable[str], skipped: tuple[str, ...] = ()) -> dict[str, os.stat_result]:
    """Return the status of each path at or below the `tops`, without following a link."""
    found = {}
    pending = list(tops)
    while pending:
        name = pending.pop()
        with suppress(OSError):
            found[name] = os.lstat(name)
            if stat.S_ISDIR(found[name].st_mode):
                pending += [f"{name}/{one}" for one in os.listdir(name) if one not in skipped]
    return found


def versions(mount: str) -> Versions:
    """Return the versions of all that lies in the folder to which the link `mount` leads."""
    top = os.readlink(mount)
    return {
        os.path.relpath(path): (FOLDER, 0) if stat.S_ISDIR(one.st_mode) else (one.st_size, one.st_mtime_ns)
        for path, one in statuses([top, *moved_folders(top)], OWN_FOLDERS).items()
    }


def changes_of(
    before: Versions, after: Versions, gone: Iterable[str], laid: Iterable[str], products: Iterable[str]
) -> list[Change]:
    """Return the paths beside the `products` that the steps have written, or that are `gone`.

    The folders that hold a `laid` path or a product are no news.
    """
    own = tuple(f"{_real_name(name)}/" for name in products)
    known = set()
    for name in map(_real_name, [*laid, *products]):
        while name and name not in known:
            known.add(name)
            name = os.path.dirname(name)
    changes: list[Change] = [(name, REMOVED, 0, "") for name in dict.fromkeys(gone)]
    for name, version in sorted(after.items()):
        if before.get(name) != version and not (version[0] == FOLDER and name in known):
            text = os.readlink(name) if os.path.islink(name) else ""
            changes.append((name, version[0], os.lstat(name).st_mode & 0o777, text))
    changes = [change for change in changes if not f"{change[0]}/".startswith(own)]
    if odd := [name for name, _, _, text in changes if not (name + text).isprintable()]:
        raise RuntimeError(
            f"it writes {odd[0]!r:.200}, but a name with a control character or of another encoding than "
            "UTF-8 cannot return: rename it, and check the line ends of your tables"
        )
    if len(changes) > UNDECLARED_MAX:
        raise RuntimeError(
            f"it leaves over {UNDECLARED_MAX:,} undeclared files, which later rules miss: declare their "
            "folder as an output, or write them to $TMPDIR"
        )
    return changes


def digests_of(names: Iterable[str]) -> dict[str, tuple[int, bytes]]:
    """Return the size and the hash of some files."""
    return {name: (os.path.getsize(name), _digest(name, os.path.getsize(name))) for name in names}


def grown(digests: Mapping[str, tuple[int, bytes]]) -> dict[str, int]:
    """Return the former sizes of those files that have only got a new end."""
    longer = {name: one for name, one in digests.items() if os.path.isfile(name)}
    longer = {name: one for name, one in longer.items() if os.path.getsize(name) > one[0]}
    return {name: size for name, (size, digest) in longer.items() if _digest(name, size) == digest}


def pack_changes(changes: list[Change], former_sizes: Mapping[str, int], side_folder: str) -> list[str]:
    """Put the changed files into the `side_folder`, the smallest first. Return those that have only grown."""
    starts = {_real_name(name): size for name, size in former_sizes.items()}
    files = [(size, index, name) for index, (name, size, _, text) in enumerate(changes) if not text]
    files = [(size - starts.get(name, 0), index, name) for size, index, name in files if os.path.isfile(name)]
    room = PACKED_BYTES_MAX
    for size, index, name in sorted(files)[:PACKED_MAX]:
        room -= size
        if room >= 0:
            with suppress(PermissionError):
                _pack(name, starts.get(name), f"{side_folder}/{index}")
    return [name for _, _, name in files if name in starts]


def _digest(name: str, size: int) -> bytes:
    with open(name, "rb") as file, mmap.mmap(file.fileno(), size, access=mmap.ACCESS_READ) as start:
        return hashlib.sha256(start).digest()


def _pack(name: str, start: int | None, place: str) -> None:
    if start is None:
        # The file also stays, since an output may be a link to it.
        os.link(name, place)
        return
    with open(name, "rb") as source, open(place, "xb") as target:
        source.seek(start)
        shutil.copyfileobj(source, target)


def _real_name(name: str) -> str:
    """Return the name that `versions` gives a path. One outside the project may lie behind a link."""
    parent, last = os.path.split(name)
    return os.path.relpath(os.path.join(os.path.realpath(parent), last))
