"""The option ``writes``: the places to which files return under their own paths. A miner names the files."""

from __future__ import annotations

import errno
import json
import os
import sys
import time
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import Final, TypeAlias, TypeVar

from noria.client.files.inputs.hashing import COARSE_TICK_NS
from noria.client.files.inputs.selection import is_environment
from noria.client.files.inputs.snapshot import RESERVED, steps_of
from noria.client.files.output import (
    DIRECTORY,
    Content,
    OutputFolder,
    expanded,
    guarded_folders,
    saved_names,
    version_of,
)
from noria.client.files.outside import OutsideNames, script_name, without_levels
from noria.client.files.protected import ProtectedPaths, could_shadow
from noria.client.files.renaming import RENAMED, unaliased
from noria.client.files.spellings import real_path, relative_name
from noria.primitives.errors import InvalidOption
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.manifest import Entry, Folder
from noria.work.files.paths import RESERVED_NAMES
from noria.work.files.source import FolderSource, version_digest

T = TypeVar("T")
Deliver: TypeAlias = Callable[[Mapping[str, Content], bytes], object]
"""Gets a call's files and its unit's id."""

WRITABLE: Final = f"{RENAMED}/writable"
"""Has an empty folder for each place whose sent files a jail must copy, so that the call can change them."""
CREATED: Final = f"{RENAMED}/created"
"""Has the folders that a jail must create, because no manifest may begin a path with their names."""
SUBFOLDERS_MAX: Final = 4096
"""The most subfolders that a call gets. They take a quarter of a manifest's entries."""
ADVISED_MAX: Final = 8
"""Number of places that fit in the line of a message."""
WHOLE: Final = "."
"""The current folder as a place. It leaves out the `ProtectedPaths`."""
AS_FOLDER: Final = "{!r} does not exist, so the calls get it as a folder; if it is a file, create it"
AS_FILE: Final = "{!r} does not exist, so the calls must create it; if it is a folder, end its name with /"


class WrittenPlaces:
    """The files and folders that one executor's calls may create and replace. `PlaceWriter` does that.

    Attributes
    ----------
    names
        The places, relative to the current folder `base`. Their links are resolved once, at the start.
    spelled
        The same, as the user has written them.
    is_native, mirror
        Whether the calls run in a jail, and whether their execute bits return.
    protected
        What the place `WHOLE` leaves out.
    is_of_command
        Whether messages must spell the options as the command line does.
    new_folders
        The places that count as folders, even if they are missing.
    assumed
        What the user must know of each missing place that may be a file or a folder. A folder must exist
        before the call starts, so nothing that the call does can settle this.

    Raises
    ------
    TypeError, InvalidOption
        If a place cannot be named.
    """

    def __init__(
        self,
        writes: Iterable[str | os.PathLike[str]],
        outside: OutsideNames,
        *,
        is_native: bool,
        mirror: bool = False,
        has_view: bool = False,
    ) -> None:
        if isinstance(writes, str | bytes | os.PathLike) or not isinstance(writes, Iterable):
            raise TypeError(f'writes must be a list of paths, such as ["plots"], not {writes!r:.80}')
        self.base = base = outside.base
        self.is_native = is_native
        self.mirror = mirror
        self.is_of_command = False
        guarded = guarded_folders()
        texts = [os.fsdecode(place) for place in writes]
        check = partial(_checked, is_native=is_native, mirror=mirror, has_view=has_view)
        given = {check(text, outside, guarded): text for text in texts}
        self.names = given.keys()
        self.protected = ProtectedPaths(base)
        marked = {name for name, text in given.items() if text.endswith("/")}
        unknown = [name for name in given if name not in marked and not (base / name).exists()]
        self.new_folders = marked.union(name for name in unknown if not Path(name).suffix)
        self.assumed = {
            name: (AS_FOLDER if name in self.new_folders else AS_FILE).format(name) for name in unknown
        }
        self.spelled = list(given.values())
        self._roots = {name: _root_of(real_path(base / name), base) for name in given}
        self._steps = {step for name in given for step in steps_of(name)}
        self._listings: dict[str, tuple[int, list[str]]] = {}

    def covers(self, name: str) -> bool:
        """Return whether a normal, relative path is one of the places or lies in one."""
        if WHOLE in self.names and name.partition("/")[0] not in ("", "..", RENAMED):
            return True
        return not self.names.isdisjoint(steps_of(name))

    def protects(self, name: str) -> bool:
        """Return whether a covered path must stay as it is, because only `WHOLE` covers it."""
        return WHOLE in self.names and self.names.isdisjoint(steps_of(name)) and self.protected.holds(name)

    def leads_to(self, name: str) -> bool:
        """Return whether a normal, relative path is covered, or holds a place."""
        return name in self._steps or self.covers(name)

    def saved(self, names: Iterable[str], own: Container[str] = ()) -> dict[str, str]:
        """Return the name on the disk of each of these files that may arrive. See `own_code` for `own`."""
        found = {}
        for name in names:
            for below, saved in saved_names([without_levels(name)]).items():
                found[name] = name if name in own else name.removesuffix(below) + saved
        covered = ((name, saved) for name, saved in found.items() if self.covers(saved))
        return {name: saved for name, saved in covered if not any(map(self.protects, {name, saved}))}

    def renamed(self, names: Iterable[str]) -> list[str]:
        """Return those of these files that get a suffix, unless they are `own_code`."""
        return [name for name, saved in self.saved(names).items() if saved != name and self.covers(name)]

    def own_code(self, files: Mapping[str, Content], sent: Folder) -> set[str]:
        """Return the Python files that keep their names, because the call has only copied or moved them."""
        code = self.renamed(files)
        known = {(Path(name).name, version) for name, version in versions_in(sent).items()} if code else ()
        copies = (name for name in code if (Path(name).name, version_of(files[name])) in known)
        return {name for name in copies if not could_shadow(self.path(name), self.base)}

    def locate(self, name: str) -> tuple[Path, list[str]]:
        """Return a real folder above a covered path, and the names from there, which must not be links."""
        place = next((step for step in reversed(steps_of(name)) if step in self._roots), None)
        if place is None:
            return self._roots[WHOLE][0], name.split("/")
        root, parts = self._roots[place]
        return root, [*parts, *name.removeprefix(place).split("/")[1:]]

    def path(self, name: str) -> Path:
        """Return where a covered path lies."""
        root, parts = self.locate(name)
        return root.joinpath(*parts)

    def link_in(self, name: str) -> str:
        """Return the first link on the way to a covered path that the user has not named, or nothing."""
        root, parts = self.locate(name)
        return next((step for step in steps_of("/".join(parts)) if os.path.islink(root / step)), "")  # noqa: PTH114

    @contextmanager
    def parent_of(self, name: str) -> Iterator[int]:
        """Create and open the folder of a covered path step by step, so that no link can slip in."""
        root, parts = self.locate(name)
        if not parts:
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), name)
        folder = os.open(root, DIRECTORY | os.O_NOFOLLOW)
        try:
            for part in parts[:-1]:
                with suppress(FileExistsError):
                    os.mkdir(part, dir_fd=folder)
                outer = folder
                folder = os.open(part, DIRECTORY | os.O_NOFOLLOW, dir_fd=outer)
                os.close(outer)
            yield folder
        finally:
            os.close(folder)

    def is_named_folder(self, path: Path) -> bool:
        """Return whether a path is one of the places, and a folder, which a result may yet create."""
        name = os.path.relpath(path, self.base)
        if os.path.isdir(path):  # noqa: PTH112
            return (relative_name(path, self.base) or name) in self.names
        return name in self.new_folders and not os.path.isfile(path)  # noqa: PTH113

    def split(self, files: Mapping[str, T]) -> tuple[dict[str, T], dict[str, T]]:
        """Return the files in the places, and the others."""
        inside = {name: file for name, file in files.items() if self.covers(name)}
        return inside, {name: file for name, file in files.items() if name not in inside}

    def folders(self) -> frozenset[str]:
        """Return the folders that a call needs: the places, their subfolders, and those of named files."""
        existing = [name for name in self.names if (self.base / name).is_dir()]
        # A result may create one of these at any moment, so it counts whether or not it exists.
        new = (name for name in self.new_folders if not (self.base / name).is_file())
        parents = (name.rpartition("/")[0] for name in self.names if "/" in name)
        subfolders = islice(self._subfolders(existing), SUBFOLDERS_MAX)
        return frozenset([*existing, *new, *parents, *subfolders]) - {WHOLE}

    def writable_marks(self, source: FolderSource) -> set[str]:
        """Return the folders below `WRITABLE` for a native call with these files."""
        sent = paths_of(source.folder)
        places = filter(self.covers, sent) if WHOLE in self.names else sent & self.names
        outermost = [name for name in places if not self.covers(name.rpartition("/")[0])]
        if WHOLE in self.names and len(outermost) > SUBFOLDERS_MAX:
            # So many marks may not fit in a manifest. This one stands for all files, also outside ones.
            return {WRITABLE}
        return {f"{WRITABLE}/{sent_name(name)}" for name in outermost}

    def _subfolders(self, tops: Iterable[str]) -> Iterator[str]:
        """Yield the visible folders below these, the upper ones first."""
        pending = list(tops)
        for folder in pending:
            with suppress(OSError):
                for name in self._folders_in(folder):
                    path = name if folder == WHOLE else f"{folder}/{name}"
                    if not self.protects(path):
                        pending.append(path)
                        yield path

    def _folders_in(self, folder: str) -> list[str]:
        """List a folder only if it may have other subfolders now. A folder of results may be large."""
        path = self.path(folder)
        status = path.lstat()
        if folder in self._listings:
            changed_ns, names = self._listings[folder]
            # Two links mean no subfolder only on a disk that counts them. An SMB share gives each folder two.
            parent = path.parent.stat()
            is_leaf = status.st_nlink == 2 < parent.st_nlink and status.st_dev == parent.st_dev
            if changed_ns == status.st_ctime_ns or (is_leaf and not names):
                return names
        with os.scandir(path) as entries:
            found = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
        names = sorted(name for name in found if name.isprintable() and not name.startswith("."))
        is_settled = time.time_ns() - status.st_ctime_ns > COARSE_TICK_NS
        self._listings[folder] = status.st_ctime_ns if is_settled else -1, names
        return names


def saved_paths(
    names: Iterable[str], output: OutputFolder | None, places: WrittenPlaces | None, own: Container[str] = ()
) -> dict[str, Path]:
    """Return where a call's files lie on this machine, by the names that the call gave them."""
    placed, others = places.split(dict.fromkeys(names)) if places else ({}, dict.fromkeys(names))
    paths = {name: places.path(saved) for name, saved in places.saved(placed, own).items()} if places else {}
    return paths | (
        {name: output.path / saved for name, saved in saved_names(others).items()} if output else {}
    )


def places_for(files: Iterable[str]) -> list[str]:
    """Return the top-level names that ``writes`` needs for these files, as far as it takes them."""
    needed = set()
    for file in files:
        below = without_levels(file)
        top, slash, _ = below.partition("/")
        if top in RESERVED or saved_names([top]).get(top) != top:
            continue
        # Outside the current folder, the top-level name may be a whole disk.
        name = top if below == file else file.rpartition("/")[0] if slash else file
        needed.add(name + slash if Path(name).suffix else name)
    return sorted(needed)


def writes_option(needed: Collection[str], places: WrittenPlaces | None) -> str:
    """Spell the option ``writes`` with its present places and further ones."""
    present = places.spelled if places else []
    lists = [[*map(_quoted, names)] for names in (present, needed)]
    shown = (names if len(names) <= ADVISED_MAX else [*names[:ADVISED_MAX], "..."] for names in lists)
    return f"writes=[{', '.join(name for names in shown for name in names)}]"


def with_folders(source: FolderSource, folders: frozenset[str]) -> FolderSource:
    """Add empty folders to a call's files, or raise `InvalidFolder`."""
    return replace(source, folder=_with_folders(source.folder, folders))


@lru_cache(4)
def paths_of(folder: Folder) -> frozenset[str]:
    """Return the relative paths of all files and folders in a manifest."""
    return frozenset(script_name(step) for entry in folder.entries for step in steps_of(entry.path))


@lru_cache(4)
def versions_in(folder: Folder) -> Mapping[str, str]:
    """Return the `version_digest` of each file in a manifest, by its `name_of`."""
    return {name_of(entry): version_digest(entry.chunks) for entry in folder.entries if entry.path[-1] != "/"}


def name_of(entry: Entry) -> str:
    """Return the path from the current folder to the file that a manifest's entry stands for."""
    return script_name(unaliased(entry.path))


@lru_cache(4)
def _with_folders(folder: Folder, names: frozenset[str]) -> Folder:
    reserved = {name for name in names if name.partition("/")[0] in RESERVED_NAMES}
    names = (names - reserved) | {f"{CREATED}/{name}" for name in reserved}
    # A manifest lists only the leaves of its tree.
    new = {sent_name(name) for name in names if script_name(name) not in paths_of(folder)}
    inner = {step for name in new for step in steps_of(name)[:-1]}
    entries = [entry for entry in folder.entries if not (entry.path[-1] == "/" and entry.path[:-1] in inner)]
    entries += [Entry(f"{name}/", 0, ()) for name in new - inner]
    return Folder(entries, bytes_max=folder.size)


def _quoted(name: str) -> str:
    return json.dumps(name, ensure_ascii=not name.isprintable())


def _checked(
    text: str,
    outside: OutsideNames,
    guarded: Mapping[Path, str],
    *,
    is_native: bool,
    mirror: bool,
    has_view: bool,
) -> str:
    """Return a place relative to the current folder, or raise `InvalidOption`."""
    if not text.isprintable() or "*" in text:
        raise InvalidOption("writes", f"takes plain names, not {text!r:.80}: name the folder, or each file")
    try:
        name = outside.add(expanded(text))
    except ValueError as error:
        raise InvalidOption("writes", f"names {text!r}, which {error}") from None
    real = real_path(outside.base / name)
    # The rules hold for a link's target too.
    forms = [without_levels(form) for form in (name, os.path.relpath(real, outside.base))]
    if has_view:
        # A call may return the code that the user has named, but nothing hidden.
        forms = [f"{form}/" for form in forms]
    is_whole = name == WHOLE and bool(text)
    if is_whole and real_path(Path.home()).is_relative_to(real):
        problem = "is or holds the home folder: work in a folder of its own"
    elif is_whole and (is_environment(real) or real == real_path(sys.prefix)):
        problem = "is a Python environment: work in a folder of its own"
    elif is_whole and not (is_native and mirror):
        problem = (
            "is the current folder, and only native calls with mirror=True (--mirror) may change all of it: "
            'pass that, or name each file, or a folder of its own, such as "plots"'
        )
    elif not is_whole and (what := guarded.get(real)):
        problem = (
            f"is or holds {what}, where a returned file could be run as code: name each file, or a folder "
            'of its own, such as "plots"'
        )
    elif not is_whole and any(saved_names(forms).get(form) != form for form in forms):
        problem = "is hidden or could be run as code: choose another name"
    elif name.partition("/")[0] in RESERVED and not is_native:
        problem = "begins with a name that the sandbox uses: choose another name, or use a native executor"
    elif not _is_writable(real):
        problem = "does not lie in a writable folder: choose another place"
    else:
        return name
    raise InvalidOption("writes", f"names {text!r}, which {problem}")


def _is_writable(path: Path) -> bool:
    folder = path if path.is_dir() else next(filter(Path.exists, path.parents))
    return folder.is_dir() and os.access(folder, os.W_OK | os.X_OK)


def _root_of(real: Path, base: Path) -> tuple[Path, tuple[str, ...]]:
    """Split a place into a folder that can be opened, and the rest. A shared disk's top may be unreadable."""
    nearest = (folder for folder in (real.parent, real, *real.parents) if os.access(f"{folder}/", os.R_OK))
    root = base if real.is_relative_to(base) else next(nearest)
    return root, real.relative_to(root).parts
