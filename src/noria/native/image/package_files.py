"""Choose the data files of the user's packages, and pack the packages that miners cannot install."""

from __future__ import annotations

import io
import os
import re
import stat
import sys
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.metadata import Distribution, distributions
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from noria.functions.capture.analysis.bytecode import TEXT_MAX
from noria.functions.capture.origins import CannotTravel
from noria.functions.package_metadata import plugin_file, plugins_of
from noria.native.dependencies import imports
from noria.native.dependencies.requirements import places
from noria.native.image.origins import namespace
from noria.native.image.plan import ImageContents, ImagePlan
from noria.native.image.walk import texts_in

BYTES_MAX: Final = 32 << 20
FILES_MAX: Final = 16_384
PATTERNS_MAX: Final = 16
RESOURCES: Final = frozenset({"resources", "get_data", "resource_filename"})
"""The names with which code finds the files of any package."""
CODE_SUFFIXES: Final = (".py", ".pyc", ".pyi", ".pyx", *EXTENSION_SUFFIXES)
IMPORT: Final = re.compile(rb"^[ \t]*(?:import|from)[ \t]+([A-Za-z_]\w*)", re.MULTILINE)


class DataFiles(NamedTuple):
    """The data files of a call's packages.

    Attributes
    ----------
    folders
        The folders of the packages that have some.
    left
        All files in these folders that are not sent.
    """

    folders: tuple[str, ...]
    files: dict[str, bytes]
    left: list[str]


class PackedPackage(NamedTuple):
    """An installed package as a zip file, with the names of its modules and of what they import."""

    data: bytes
    modules: tuple[str, ...]
    imports: frozenset[str]


def data_files(plan: ImagePlan, reach: ImageContents) -> DataFiles:
    """Return all data files of the packages that an option names, and of the others those that code names."""
    chosen: list[tuple[int, int, str]] = []
    folders: list[str] = []
    everything: list[str] = []
    is_imported = any(
        name.startswith(("importlib.resources", "importlib_resources")) for name in reach.imports
    )
    uses_resources = is_imported or not RESOURCES.isdisjoint(reach.names)
    for package in sorted({name.partition(".")[0] for name in (*reach.copies, *reach.running)}):
        origins = plan.origins
        is_named = (
            package in origins.packages.modules or package in plan.libraries or origins.is_fresh(package)
        )
        is_reading = package in reach.readers or uses_resources
        if not (is_named or is_reading or reach.notes.paths):
            continue
        for folder in map(str, imports.folders_of(package)):
            inside = {
                os.path.normpath(path) for path in reach.notes.paths if f"{path}/".startswith(f"{folder}/")
            }
            if is_named or is_reading or inside:
                files = [
                    file for file in islice(_walk(folder), FILES_MAX) if not file.endswith(CODE_SUFFIXES)
                ]
                wanted = files if is_named else _named(files, folder, _texts(reach), inside)
                if found := [entry for file in wanted if (entry := _entry(file))]:
                    chosen += found
                    folders.append(folder)
                    everything += files
    contents: dict[str, bytes] = {}
    room = BYTES_MAX
    # The smallest files go first, so that as many as possible fit.
    for size, changed_ns, file in sorted(chosen):
        room -= size
        if room >= 0:
            contents[file] = _content(file, changed_ns, size)
    return DataFiles(tuple(folders), contents, [file for file in everything if file not in contents])


def _texts(reach: ImageContents) -> set[str]:
    held = (text for value in reach.values for text in texts_in(value))
    return reach.texts | {text for text in held if len(text) <= TEXT_MAX}


def _named(files: list[str], folder: str, texts: set[str], paths: set[str]) -> Iterator[str]:
    """Yield the files that a string names or matches, and those at or below one of the paths."""
    names = {text.rstrip("/").rpartition("/")[2] for text in texts}
    # The start of a name that code completes, such as f"tables/{name}".
    names |= {text.strip("./").partition("/")[0] for text in texts if "/" in text}
    names.discard("")
    patterns = [name for name in names if "*" in name and " " not in name][:PATTERNS_MAX]
    below = tuple(f"{path}/" for path in paths - {folder})
    for file in files:
        parts = file[len(folder) + 1 :].split("/")
        is_named = not names.isdisjoint([*parts, "." + parts[-1].rpartition(".")[2]])
        if is_named or f"{file}/".startswith(below) or any(fnmatchcase(parts[-1], one) for one in patterns):
            yield file


def _walk(folder: str) -> Iterator[str]:
    """Yield the files below a folder, except those in hidden folders and caches."""
    for current, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if name[0] != "." and name != "__pycache__")
        yield from (f"{current}/{name}" for name in sorted(names))


def _entry(file: str) -> tuple[int, int, str] | None:
    """Return a readable file's size, time and path. Hidden files and links may be secret, and have none."""
    with suppress(OSError):
        status = os.lstat(file)
        if stat.S_ISREG(status.st_mode) and file.rpartition("/")[2][0] != "." and os.access(file, os.R_OK):
            return status.st_size, status.st_mtime_ns, file
    return None


@lru_cache(maxsize=256)
def _content(file: str, changed_ns: int, size: int) -> bytes:
    return Path(file).read_bytes()


def pack_installed(top: str) -> PackedPackage:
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
        raise CannotTravel(f"package {top}", str(error), "install it again", "") from error


@lru_cache(maxsize=64)
def _packed(top: str, roots: tuple[tuple[Path, int], ...]) -> PackedPackage:
    files: dict[str, bytes] = {}
    for root, _ in roots:
        listed = (file for file in _walk(str(root)) if not file.endswith((".pyc", *EXTENSION_SUFFIXES)))
        found = map(Path, filter(_entry, listed)) if root.is_dir() else [root]
        files |= {str(file.relative_to(root.parent)): file.read_bytes() for file in found}
        files |= _metadata(top, root.parent)
    sources = [name for name in files if name.endswith(".py") and "tests" not in name.split("/")]
    modules = (name.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for name in sources)
    imported = {found.decode() for name in sources for found in IMPORT.findall(files[name])}
    return PackedPackage(_zipped(files.items()), tuple(modules), frozenset(imported))


def _metadata(top: str, folder: Path) -> dict[str, bytes]:
    """Return the files in which a package finds its own version and entry points."""
    for distribution in distributions(path=[str(folder)]):
        files = distribution.files or []
        if any(file.parts[0] in (top, f"{top}.py") for file in files):
            wanted = (file for file in files if file.name in ("METADATA", "entry_points.txt"))
            return {str(file): file.read_binary() for file in wanted if file.parts[0].endswith(".dist-info")}
    return {}


@lru_cache(maxsize=64)
def pack_editable(name: str, distribution: Distribution, modules: frozenset[str]) -> bytes:
    """Pack an editable package's metadata, with the plugins that a call can load from these modules."""
    folder = f"{name.replace('-', '_')}-{distribution.version}.dist-info"
    # The description follows the fields, and can be long.
    fields = (distribution.read_text("METADATA") or "").partition("\n\n")[0]
    plugins = plugin_file(one for one in plugins_of(distribution) if one.module in modules)
    return _zipped([(f"{folder}/METADATA", f"{fields}\n".encode()), (f"{folder}/entry_points.txt", plugins)])


def _zipped(files: Iterable[tuple[str, bytes]]) -> bytes:
    with zipfile.ZipFile(file := io.BytesIO(), "w") as archive:
        for name, data in files:
            archive.writestr(zipfile.ZipInfo(name), data, zipfile.ZIP_DEFLATED)
    return file.getvalue()
