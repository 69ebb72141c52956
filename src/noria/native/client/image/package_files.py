"""Choose the data files of the user's packages, and pack the packages that miners cannot install."""

from __future__ import annotations

import io
import os
import re
import sys
import zipfile
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from functools import lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.metadata import distributions
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from noria.native.client import imports
from noria.native.client.image.origins import namespace
from noria.native.client.image.plan import Plan, Reach
from noria.native.client.requirements import places
from noria.work.capture.origins import CannotTravel

BYTES_MAX: Final = 32 << 20
FILES_MAX: Final = 16_384
READERS: Final = frozenset({"__file__", "__path__", "resources", "files", "get_data", "resource_filename"})
"""The names with which code finds the files of its package."""
CODE_SUFFIXES: Final = (".py", ".pyc", ".pyi", ".pyx", *EXTENSION_SUFFIXES)
IMPORT: Final = re.compile(rb"^[ \t]*(?:import|from)[ \t]+([A-Za-z_]\w*)", re.MULTILINE)


class DataFiles(NamedTuple):
    """The data files of a call's packages.

    Attributes
    ----------
    folders
        The folders of the packages that have some.
    too_large
        The files that found no room.
    left
        All files in these folders that stay behind.
    """

    folders: tuple[str, ...]
    files: dict[str, bytes]
    too_large: list[str]
    left: list[str]


class Packed(NamedTuple):
    """An installed package as a zip file, with the names of its modules and of what they import."""

    data: bytes
    modules: tuple[str, ...]
    imports: frozenset[str]


def data_files(plan: Plan, reach: Reach) -> DataFiles:
    """Return all data files of the packages that an option names, and of the others those that code names."""
    is_reading = not READERS.isdisjoint(reach.names)
    chosen: dict[Path, str] = {}
    for package in sorted({name.partition(".")[0] for name in (*reach.copies, *reach.running)}):
        is_named = (
            package in plan.origins.packages.modules
            or plan.origins.is_fresh(package)
            or package in plan.libraries
        )
        if not (is_named or is_reading or reach.notes.paths):
            continue
        for folder in imports.folders_of(package):
            inside = [Path(path) for path in reach.notes.paths if f"{path}/".startswith(f"{folder}/")]
            if is_named or is_reading or inside:
                targets = {Path(os.path.normpath(path)) for path in inside} - {folder}
                for file in _files_in(folder, CODE_SUFFIXES):
                    if is_named or _is_named(file, folder, reach.texts, targets):
                        chosen[file] = str(folder)
    files: dict[str, bytes] = {}
    too_large = []
    room = BYTES_MAX
    for file, status in sorted(((file, file.stat()) for file in chosen), key=lambda pair: pair[1].st_size):
        room -= status.st_size
        if room < 0:
            too_large.append(str(file))
        else:
            files[str(file)] = _content(file, status.st_mtime_ns, status.st_size)
    folders = tuple(sorted(set(chosen.values())))
    everything = (file for folder in folders for file in _everything_in(folder))
    left = [file for file in islice(everything, FILES_MAX) if file not in files]
    return DataFiles(folders, files, too_large, left)


def _everything_in(folder: str) -> Iterator[str]:
    for current, _, names in os.walk(folder):
        yield from (f"{current}/{name}" for name in names if not name.endswith(CODE_SUFFIXES))


def _is_named(file: Path, folder: Path, texts: set[str], targets: set[Path]) -> bool:
    """Whether a variable points to a file or a folder above it, or a text names or matches one."""
    if file in targets or not targets.isdisjoint(file.parents):
        return True
    parts = file.relative_to(folder).parts
    for text in texts:
        last = text.rstrip("/").rpartition("/")[2]
        if last in parts or (last == file.suffix != "") or ("*" in last and fnmatchcase(file.name, last)):
            return True
        # The start of a name that code completes, such as f"tables/{name}".
        if "/" in text and text.strip("./").partition("/")[0] in parts[:-1]:
            return True
    return False


def _files_in(folder: Path, skipped: tuple[str, ...]) -> Iterator[Path]:
    """Yield the readable files below a folder, except hidden ones and links, which may be secret."""
    for current, folders, names in islice(os.walk(folder), FILES_MAX):
        folders[:] = sorted(name for name in folders if name[0] != "." and name != "__pycache__")
        for name in sorted(names)[:FILES_MAX]:
            file = Path(current, name)
            is_wanted = name[0] != "." and not name.endswith(skipped)
            if is_wanted and file.is_file() and not file.is_symlink() and os.access(file, os.R_OK):
                yield file


@lru_cache(maxsize=256)
def _content(file: Path, changed_ns: int, size: int) -> bytes:
    return file.read_bytes()


def pack_installed(top: str) -> Packed:
    """Pack an installed package with its data and metadata.

    Raises
    ------
    CannotTravel
        If it needs a compiled module.
    """
    roots = [Path(place) for place in places(top)]
    for name in [name for name in sys.modules.copy() if name.partition(".")[0] == top]:
        if str(namespace(sys.modules[name]).get("__file__")).endswith(tuple(EXTENSION_SUFFIXES)):
            raise imports.unreadable(name, imports.COMPILED)
    if any(root.is_file() and root.suffix != ".py" for root in roots):
        raise imports.unreadable(top, imports.COMPILED)
    try:
        return _packed(top, tuple((root, root.stat().st_mtime_ns) for root in roots))
    except OSError as error:
        raise CannotTravel(f"package {top}", str(error), "install it again", "") from None


@lru_cache(maxsize=64)
def _packed(top: str, roots: tuple[tuple[Path, int], ...]) -> Packed:
    files: dict[str, bytes] = {}
    for root, _ in roots:
        found = _files_in(root, (".pyc", *EXTENSION_SUFFIXES)) if root.is_dir() else [root]
        files |= {str(file.relative_to(root.parent)): file.read_bytes() for file in found}
        files |= _metadata(top, root.parent)
    sources = [name for name in files if name.endswith(".py") and "tests" not in name.split("/")]
    modules = (name.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for name in sources)
    imported = {found.decode() for name in sources for found in IMPORT.findall(files[name])}
    return Packed(_zipped(files.items()), tuple(modules), frozenset(imported))


def _metadata(top: str, folder: Path) -> dict[str, bytes]:
    """Return the files in which a package finds its own version and entry points."""
    for distribution in distributions(path=[str(folder)]):
        files = distribution.files or []
        if any(file.parts[0] in (top, f"{top}.py") for file in files):
            wanted = (file for file in files if file.name in ("METADATA", "entry_points.txt"))
            return {str(file): file.read_binary() for file in wanted if file.parts[0].endswith(".dist-info")}
    return {}


def _zipped(files: Iterable[tuple[str, bytes]]) -> bytes:
    with zipfile.ZipFile(file := io.BytesIO(), "w") as archive:
        for name, data in files:
            archive.writestr(zipfile.ZipInfo(name), data, zipfile.ZIP_DEFLATED)
    return file.getvalue()
