"""The option ``writes``: the places to which files return under their own paths. A miner names the files."""

from __future__ import annotations

import fnmatch
import json
import os
import shutil
import stat
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import Final, TypeAlias, TypeVar

from noria.client.files.output import (
    DIRECTORY,
    Content,
    DiskRoom,
    OutputFolder,
    Streamed,
    expanded,
    guarded_folders,
    has_content,
    saved_names,
    staged,
    streamed,
    warn_of_unsafe_names,
)
from noria.client.files.renaming import RENAMED
from noria.client.files.snapshot import RESERVED, steps_of
from noria.client.files.spellings import DiskSpellings, real_path, relative_name
from noria.primitives.errors import InvalidOption
from noria.work.files.manifest import Entry, Folder
from noria.work.files.paths import RESERVED_NAMES
from noria.work.files.source import FolderSource
from noria.work.functions import MalformedResult

T = TypeVar("T")
Deliver: TypeAlias = Callable[[Mapping[str, Content], bytes], object]
"""Gets a call's files and its unit's id."""

REPLACED: Final = ".noria-replaced"
"""Keeps the last replaced version of each file. It is hidden, so no call gets it or can write to it."""
WRITABLE: Final = f"{RENAMED}/writable"
"""Has an empty folder for each place whose sent files a jail must copy, so that the call can change them."""
CREATED: Final = f"{RENAMED}/created"
"""Has the folders that a jail must create, because no manifest may begin a path with their names."""
SUBFOLDERS_MAX: Final = 4096
"""The most subfolders that a call gets. They take a quarter of a manifest's entries."""
ADVISED_MAX: Final = 8
"""Number of places that fit in the line of a message."""
ABANDONED_SECONDS: Final = 3600
"""A partial file that has not grown for so long is a killed run's. No write or flush takes this time."""
AS_FOLDER: Final = "{!r} does not exist, so the calls get it as a folder; if it is a file, create it"
AS_FILE: Final = "{!r} does not exist, so the calls must create it; if it is a folder, end its name with /"


class WrittenPlaces:
    """The files and folders below `base` that one executor's calls may create and replace. Thread-safe.

    Attributes
    ----------
    names
        The places, relative to `base`.
    spelled
        The same, with the final slashes that the user has written.
    assumed
        What the user must know of each missing place that may be a file or a folder. A folder must exist
        before the call starts, so nothing that the call does can settle this.

    Raises
    ------
    TypeError, InvalidOption
        If a place cannot be named.
    """

    def __init__(
        self, writes: Iterable[str | os.PathLike[str]], base: Path, room: DiskRoom, *, is_native: bool
    ) -> None:
        if isinstance(writes, str | bytes | os.PathLike) or not isinstance(writes, Iterable):
            raise TypeError(f'writes must be a list of paths, such as ["plots"], not {writes!r:.80}')
        self.base = base
        self.room = room
        self._lock = threading.Lock()
        self._spellings = DiskSpellings()
        self._writers: dict[Path, object] = {}
        """The call that has written each file, by the disk's spelling."""
        guarded = guarded_folders()
        texts = [os.fsdecode(place) for place in writes]
        given = {_checked(text, base, guarded, is_native=is_native): text for text in texts}
        self.names = given.keys()
        marked = {name for name, text in given.items() if text.endswith("/")}
        unknown = [name for name in given if name not in marked and not (base / name).exists()]
        self._new_folders = marked.union(name for name in unknown if not Path(name).suffix)
        self.assumed = {
            name: (AS_FOLDER if name in self._new_folders else AS_FILE).format(name) for name in unknown
        }
        self.spelled = [f"{name}/" if name in marked else name for name in given]
        self._swept: set[tuple[str, ...]] = set()

    def covers(self, name: str) -> bool:
        """Return whether a normal, relative path is one of the places or lies in one."""
        return not self.names.isdisjoint(steps_of(name))

    def is_named_folder(self, path: Path) -> bool:
        """Return whether a path is one of the places, and a folder."""
        return os.path.isdir(path) and relative_name(path, self.base) in self.names  # noqa: PTH112

    def split(self, files: Mapping[str, T]) -> tuple[dict[str, T], dict[str, T]]:
        """Return the files in the places, and the others."""
        inside = {name: file for name, file in files.items() if self.covers(name)}
        return inside, {name: file for name, file in files.items() if name not in inside}

    def folders(self) -> frozenset[str]:
        """Return the folders that a call needs: the places, their subfolders, and those of named files."""
        existing = [name for name in self.names if (self.base / name).is_dir()]
        new = (name for name in self._new_folders if not (self.base / name).exists())
        parents = (name.rpartition("/")[0] for name in self.names if "/" in name)
        return frozenset([*existing, *new, *parents, *islice(self._subfolders(existing), SUBFOLDERS_MAX)])

    def writable_marks(self, source: FolderSource) -> set[str]:
        """Return the folders below `WRITABLE` for a native call with these files."""
        sent = paths_of(source.folder)
        outermost = (name for name in sent & self.names if not self.covers(name.rpartition("/")[0]))
        return {f"{WRITABLE}/{name}" for name in outermost}

    def receiver(self, elsewhere: Deliver) -> Deliver:
        """Return what writes the files of one call, and passes those outside the places on."""
        call = object()

        def deliver(files: Mapping[str, Content], unit: bytes) -> None:
            inside, outside = self.split(files)
            self.write(inside, call)
            if outside:
                elsewhere(outside, unit)

        return deliver

    def write(self, files: Mapping[str, Content], call: object) -> None:
        """Write those of a call's files that lie in the places. Their paths must come from a manifest.

        Raises
        ------
        MalformedResult
            If a path crosses a link. Nothing is written then.
        FileExistsError
            If another call has written one of the files. That one stays, and the others are written.
        OSError
            If the disk stays full, or fails otherwise.
        """
        wanted = {name: saved for name, saved in saved_names(files).items() if self.covers(saved)}
        clashes = []
        with self._lock:
            for name in wanted.values():
                if link := _link_in(self.base, name):
                    raise MalformedResult(
                        f"the returned file {name!r} would cross the link {link!r}, so no file of this call "
                        "is written; remove the link"
                    )
            for name, saved in wanted.items():
                # Equal contents clash too, because both calls may have appended the same row.
                if self._writers.get(self._on_disk(saved), (call, name)) != (call, name):
                    clashes.append(saved)
                    continue
                self.room.retry(partial(self._replace, saved, streamed(files[name])), saved, self.base)
                self._writers[self._on_disk(saved)] = call, name
        if clashes:
            more = f" and {len(clashes) - 1:,} more files" if len(clashes) > 1 else ""
            raise FileExistsError(
                f"two calls wrote {clashes[0]!r}{more}, and only the first one's version is saved, because "
                "each call has its own copy: give each call its own file names, or return the data and write "
                "it in the script. To replace the files of earlier calls, open a new executor or pool"
            )
        warn_of_unsafe_names(files, self.base)

    def keep(self, names: Iterable[str]) -> bool:
        """Reserve a reused call's files. Return False if one is missing, or another call has written it."""
        with self._lock:
            paths = [self._on_disk(saved) for saved in saved_names(names).values()]
            is_intact = all(path.is_file() and path not in self._writers for path in paths)
            if is_intact:
                self._writers.update(dict.fromkeys(paths))
        return is_intact

    def _on_disk(self, name: str) -> Path:
        path = self.base
        for part in name.split("/"):
            path /= self._spellings.listed(path, part)
        return path

    def _subfolders(self, tops: Iterable[str]) -> Iterator[str]:
        """Yield the visible folders below these, the upper ones first."""
        pending = list(tops)
        for folder in pending:
            found = []
            with suppress(OSError):
                status = (self.base / folder).lstat()
                # A folder with two links has no subfolder. Listing it would slow each call by all results.
                if stat.S_ISDIR(status.st_mode) and status.st_nlink != 2:
                    with os.scandir(self.base / folder) as entries:
                        found = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
            for name in sorted(found):
                if name.isprintable() and not name.startswith("."):
                    pending.append(f"{folder}/{name}")
                    yield pending[-1]

    def _replace(self, name: str, data: Streamed) -> None:
        *parents, last = name.split("/")
        with _opened(self.base, parents) as folder:
            if tuple(parents) not in self._swept:
                self._swept.add(tuple(parents))
                _remove_abandoned(folder)
            if has_content(folder, last, data):
                return
            with staged(folder, data) as finished:
                with suppress(FileNotFoundError):
                    mode = os.lstat(last, dir_fd=folder).st_mode
                    if stat.S_ISREG(mode):
                        # A private file stays private, but a miner's bytes never become a program.
                        os.chmod(finished, mode & 0o666, dir_fd=folder)
                        self._back_up(folder, parents, last)
                os.rename(finished, last, src_dir_fd=folder, dst_dir_fd=folder)

    def _back_up(self, folder: int, parents: list[str], name: str) -> None:
        """Keep a file below `REPLACED`. It also stays in its place, so that a reader never misses it."""
        with _opened(self.base, [REPLACED, *parents], mode=0o700) as kept:
            with suppress(FileNotFoundError):
                os.unlink(name, dir_fd=kept)
            try:
                os.link(name, name, src_dir_fd=folder, dst_dir_fd=kept, follow_symlinks=False)
            except OSError:
                # The disk has no hard links, or the place lies on another one.
                path = Path(*parents, name)
                shutil.copyfile(self.base / path, self.base / REPLACED / path, follow_symlinks=False)


def saved_paths(
    names: Iterable[str], output: OutputFolder | None, places: WrittenPlaces | None
) -> dict[str, Path]:
    """Return where a call's files lie on this machine, by the names that the call gave them."""
    paths = {}
    for name, saved in saved_names(names).items():
        if places is not None and places.covers(name):
            paths[name] = places.base / saved
        elif output is not None:
            paths[name] = output.path / saved
    return paths


def places_for(files: Iterable[str]) -> list[str]:
    """Return the top-level names that ``writes`` needs for these files, as far as it takes them."""
    slashes = dict(name.partition("/")[:2] for name in files)
    tops = (name for name, saved in saved_names(slashes.keys() - RESERVED).items() if name == saved)
    return sorted(name + slashes[name] if Path(name).suffix else name for name in tops)


def writes_option(needed: Collection[str], places: WrittenPlaces | None) -> str:
    """Spell the option ``writes`` with its present places and further ones."""
    present = places.spelled if places else []
    lists = [[*map(_quoted, names)] for names in (present, needed)]
    shown = (names if len(names) <= ADVISED_MAX else [*names[:ADVISED_MAX], "..."] for names in lists)
    return f"writes=[{', '.join(name for names in shown for name in names)}]"


def with_folders(source: FolderSource, folders: frozenset[str]) -> FolderSource:
    """Add empty folders to a call's files, or raise `InvalidFolder`."""
    return FolderSource(_with_folders(source.folder, folders), source.places, source.owners)


@lru_cache(4)
def paths_of(folder: Folder) -> frozenset[str]:
    """Return the paths of all files and folders in a manifest."""
    return frozenset(step for entry in folder.entries for step in steps_of(entry.path))


@lru_cache(4)
def _with_folders(folder: Folder, names: frozenset[str]) -> Folder:
    reserved = {name for name in names if name.partition("/")[0] in RESERVED_NAMES}
    names = (names - reserved) | {f"{CREATED}/{name}" for name in reserved}
    # A manifest lists only the leaves of its tree.
    new = names - paths_of(folder)
    inner = {step for name in new for step in steps_of(name)[:-1]}
    entries = [entry for entry in folder.entries if not (entry.path[-1] == "/" and entry.path[:-1] in inner)]
    entries += [Entry(f"{name}/", 0, ()) for name in new - inner]
    return Folder(entries, bytes_max=folder.size)


def _remove_abandoned(folder: int) -> None:
    """Remove the beginnings of files that killed runs have left in an open folder."""
    for name in fnmatch.filter(os.listdir(folder), ".noria-*.partial"):
        with suppress(OSError):
            if time.time() - os.lstat(name, dir_fd=folder).st_mtime > ABANDONED_SECONDS:
                os.unlink(name, dir_fd=folder)


def _quoted(name: str) -> str:
    return json.dumps(name, ensure_ascii=not name.isprintable())


def _checked(text: str, base: Path, guarded: Mapping[Path, str], *, is_native: bool) -> str:
    """Return a place relative to the current folder, or raise `InvalidOption`."""
    if not text.isprintable() or "*" in text:
        raise InvalidOption("writes", f"takes plain names, not {text!r:.80}: name the folder, or each file")
    name = relative_name(expanded(text), base)
    if name is None:
        problem = f"is outside the current folder {base}: start the program in a folder above it"
    elif link := _link_in(base, name):
        problem = f"leads through the link {link!r}: name a real folder"
    elif what := guarded.get(real_path(base / name)):
        problem = (
            f"is or holds {what}, where a returned file could be run as code: name each file, or a folder "
            'of its own, such as "plots"'
        )
    elif saved_names([name]).get(name) != name:
        problem = "is hidden or could be run as code: choose another name"
    elif name.partition("/")[0] in RESERVED and not is_native:
        problem = "begins with a name that the sandbox uses: choose another name, or use a native executor"
    elif not _is_writable(base / name):
        problem = "does not lie in a writable folder: choose another place"
    else:
        return name
    raise InvalidOption("writes", f"names {text!r}, which {problem}")


def _is_writable(path: Path) -> bool:
    folder = path if path.is_dir() else next(filter(Path.exists, path.parents))
    return folder.is_dir() and os.access(folder, os.W_OK | os.X_OK)


def _link_in(base: Path, name: str) -> str:
    """Return the first link on a relative path, or nothing."""
    return next((step for step in steps_of(name) if os.path.islink(base / step)), "")  # noqa: PTH114


@contextmanager
def _opened(base: Path, parts: Iterable[str], mode: int = 0o777) -> Iterator[int]:
    """Create and open a folder step by step, so that no link can slip in."""
    folder = os.open(base, DIRECTORY)
    try:
        for part in parts:
            with suppress(FileExistsError):
                os.mkdir(part, mode, dir_fd=folder)
            outer = folder
            folder = os.open(part, DIRECTORY | os.O_NOFOLLOW, dir_fd=outer)
            os.close(outer)
        yield folder
    finally:
        os.close(folder)
