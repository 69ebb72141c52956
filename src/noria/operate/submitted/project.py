"""Reads the folder that ``noria job submit`` sends, and finds what its command needs."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from noria.client.files.details import details_of
from noria.client.files.hidden import HiddenNames, is_hidden_entry
from noria.client.files.outside import OutsideNames
from noria.client.files.places import WHOLE, WrittenPlaces
from noria.client.files.protected import is_environment
from noria.client.files.snapshot import RESERVED, hash_trees, source_of
from noria.client.files.spellings import real_path
from noria.client.files.trees import Tree, amount_of, scan
from noria.hosting.client.ignored import IgnoredPaths
from noria.hosting.services.client.packages import choose_packages
from noria.hosting.services.client.programs import ServiceCommandReader, own_path
from noria.hosting.version import CannotHost
from noria.native.calls import FOLDER_BYTES_MAX
from noria.native.client.mirror import mirrored_folder
from noria.primitives.errors import BadArgument, InvalidOption, bad_argument
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder, InvalidFolder
from noria.work.files.source import FolderSource
from noria.work.functions import CannotTravel
from noria.work.units.ids import BlobId, blob_id

CACHE: Final = "__pycache__"
CODE_SUFFIXES: Final = (".py", ".ipynb", ".sh")
CODE_BYTES_MAX: Final = 16 << 20
"""A larger file is data, and is not searched for imports."""
NAMES_SHOWN: Final = 8
RESUMES: Final = re.compile(rb"""\bresume\s*=(?!=)|["']resume["']\s*:|--output-dir\b""")
NO_RESUME: Final = (
    "the code seems to have no resume=: if its machine restarts, the script starts again from the top, and "
    'repeats and pays all its calls. Give its executors a folder, such as resume="sweep"'
)
NO_LEAVING: Final = (
    "a submitted script's calls end with it, so an executor's leave() fails there: read the results"
)


@dataclass(frozen=True, slots=True)
class Project:
    """A folder as it will be sent, with the command that runs in it.

    Attributes
    ----------
    details
        The files' times and execute bits.
    program
        The program that the host itself must have; empty if Python or the packages bring it.
    lines, warnings
        What the user should know before the folder leaves.
    """

    base: Path
    source: FolderSource
    details: bytes
    command: tuple[str, ...]
    program: str
    packages: tuple[str, ...]
    lines: list[str]
    warnings: list[str]


def places_of(base: Path) -> WrittenPlaces:
    """Return the whole project as the place to which files return, or raise `BadArgument`."""
    try:
        mirrored_folder(base)
        return WrittenPlaces(
            [WHOLE], OutsideNames(base, is_native=True, mirror=True), is_native=True, mirror=True
        )
    except InvalidOption as error:
        problem = error.problem.removeprefix(f"names {WHOLE!r}, which ")
        raise BadArgument(f"the script's folder {base} {problem}") from error


def read_project(base: Path, argv: Sequence[str], files: Sequence[str], packages: Sequence[str]) -> Project:
    """List and hash the real folder `base`. `files` names what is sent although it is ignored or hidden.

    Raises
    ------
    BadArgument
        If the folder holds a key or is too large, or if the command cannot work on a member.
    """
    places_of(base)
    try:
        tree, left_out = _list(base, files)
        hash_trees([tree], lambda _done, _total: None)
        source = source_of({"": tree}, FOLDER_BYTES_MAX)
    except CannotTravel as error:
        raise BadArgument(
            f"cannot send {error.what}: {error.reason}. Remedy: {error.remedy}; or list it in .gitignore"
        ) from error
    if argv and argv[0].endswith(CODE_SUFFIXES) and own_path(argv[0]) in left_out:
        raise BadArgument(f".gitignore lists {argv[0]}: send it with --files {argv[0]}")
    code = _code_of(tree, argv)
    # A jail has Noria as a module, but not its program.
    words = ["python", "-m", "noria.cli.main", *argv[1:]] if argv[0] == "noria" else list(argv)
    with bad_argument(CannotHost):
        command = ServiceCommandReader(code).read([_relative(words[0], base), *words[1:]])
        chosen = choose_packages(base, code, [command], packages, has_noria=True)
    program, *arguments = command.words
    # Python looks for modules beside the script.
    script = next((own_path(word) for word in arguments[:2] if own_path(word) in command.scripts), "")
    modules = {posixpath.join(posixpath.dirname(script), name): data for name, data in chosen.files.items()}
    warnings = [line.removeprefix("warning: ") for line in [*chosen.lines, command.warning] if _warns(line)]
    if not any(map(RESUMES.search, [*code.values(), *chosen.files.values(), *map(os.fsencode, argv)])):
        warnings.append(NO_RESUME)
    if any(b"detach" in text and b".leave(" in text for text in code.values()):
        warnings.append(NO_LEAVING)
    return Project(
        base=base,
        source=_with_modules(source, modules),
        details=details_of({"": tree}),
        command=("python3" if program == "python" else program, *arguments),
        program=program if command.is_foreign and "/" not in program else "",
        packages=chosen.pins,
        lines=[*_describe(base, tree, left_out), *(line for line in chosen.lines if not _warns(line))],
        warnings=warnings,
    )


def some_names(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
    more = f" and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(name[:200] for name in names[:NAMES_SHOWN]) + more


def _warns(line: str) -> bool:
    return line.startswith("warning: ")


def _relative(word: str, base: Path) -> str:
    """Shorten a script's absolute name, which shells and editors like to give."""
    path = real_path(word)
    return str(path.relative_to(base)) if word.endswith(CODE_SUFFIXES) and base in path.parents else word


def _list(base: Path, files: Sequence[str]) -> tuple[Tree, list[str]]:
    """Return the files to send, and the names of the ignored ones."""
    with bad_argument(ValueError, prefix="--files: "):
        hidden = HiddenNames(filter(is_hidden_entry, files))
    wanted = [_wanted(base, name) for name in files if not is_hidden_entry(name)]
    rules = IgnoredPaths(base)
    left_out: list[str] = []
    entered: set[Path] = set()
    """The ignored folders that are listed only for the wanted paths in them."""

    def skips(real: str) -> bool:
        path = Path(real)
        if path.name == CACHE:
            return True
        if any(map(path.is_relative_to, wanted)) or base not in path.parents:
            return False
        is_folder = path.is_dir() and not path.is_symlink()
        if not (path.parent in entered or rules.lists(path, is_folder=is_folder) or is_environment(path)):
            return False
        if any(path in each.parents for each in wanted):
            entered.add(path)
            return False
        left_out.append(str(path.relative_to(base)))
        return True

    tree = scan(Path(), base, FOLDER_BYTES_MAX, skips, hidden=hidden)
    if taken := {name.split("/")[1] for name in tree.files}.intersection(RESERVED):
        raise BadArgument(f"a jail uses the name {min(taken)!r} itself: rename it, or list it in .gitignore")
    return tree, sorted(left_out)


def _wanted(base: Path, name: str) -> Path:
    path = Path(os.path.normpath(base / name))
    if not path.is_relative_to(base) or not os.path.lexists(path):
        raise BadArgument(f"--files names {name!r:.80}, which is not in {base}: only this folder is sent")
    if any(part.startswith(".") for part in path.relative_to(base).parts):
        raise BadArgument(f"--files names the hidden {name!r:.80}: write hidden://NAME to send such a file")
    return path


def _code_of(tree: Tree, argv: Sequence[str]) -> dict[str, bytes]:
    """Return all files by their paths, but only the code and the command's program with their contents."""
    code = {}
    for name, file in tree.files.items():
        path = name.removeprefix("/")
        is_code = path.endswith(CODE_SUFFIXES) or path == own_path(argv[0])
        if file.version is not None:
            code[path] = Path(file.real).read_bytes() if is_code and file.size <= CODE_BYTES_MAX else b""
    return code


def _with_modules(source: FolderSource, modules: Mapping[str, bytes]) -> FolderSource:
    """Add the user's modules that lie elsewhere and are on no index."""
    entries = {entry.path: entry for entry in source.folder.entries}
    chunks: dict[BlobId, bytes] = {}
    for path, data in modules.items():
        pieces = [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]
        ids = tuple(map(blob_id, pieces))
        entries.setdefault(path, Entry(path, len(data), ids))
        chunks.update(zip(ids, pieces, strict=True))
    with bad_argument(InvalidFolder, prefix="cannot add your modules to the folder: "):
        return replace(source, folder=Folder(entries.values(), bytes_max=FOLDER_BYTES_MAX), in_memory=chunks)


def _describe(base: Path, tree: Tree, left_out: Sequence[str]) -> list[str]:
    sizes: dict[str, int] = {}
    for name, file in tree.files.items():
        top, slash, _ = name.removeprefix("/").partition("/")
        sizes[top + slash] = sizes.get(top + slash, 0) + file.size
    largest_first = sorted(sizes, key=lambda name: (-sizes[name], name))
    lines = [f"sending {base} ({amount_of([tree])}): {some_names(largest_first)}"]
    if left_out:
        lines.append(f"ignored files stay here, unless --files names them: {some_names(left_out)}")
    if hidden := sorted(name.removeprefix("./") for name in tree.hidden):
        lines.append(f"hidden files stay here: {some_names(hidden)}")
    return lines
