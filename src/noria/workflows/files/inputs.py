"""Chooses a job's files: its input, and the project's files that it very likely reads without declaring them.

A wrong guess costs an upload or a failure that names the missing file, but never changes a result.
"""

from __future__ import annotations

import glob
import json
import os
import re
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.inputs.snapshot import steps_of
from noria.workflows.files.listing import folders_outside, is_inside

INDEX_SUFFIXES: Final = (
    ".fai",
    ".gzi",
    ".bai",
    ".csi",
    ".crai",
    ".tbi",
    ".idx",
    ".dict",
    ".shx",
    ".dbf",
    ".prj",
)
CODE_SUFFIXES: Final = (".py", ".R", ".r", ".Rmd", ".sh", ".jl", ".pl", ".pm", ".awk", ".rs")
DOCUMENT_SUFFIXES: Final = (".ipynb", ".qmd", ".rmd")
"""These hold code too, but no script imports them."""
WORD: Final = re.compile(r"""[^\s"'`=,;:|&<>(){}\x00]+""")
QUOTED: Final = re.compile(r""""([^"\n\x00]+)"|'([^'\n\x00]+)'""")
PATTERN: Final = re.compile(r"(?=.*[*?])(?=.*[./])(?=.*\w)")
"""A word with a wildcard that is more than an operator."""
AT_HOME: Final = re.compile(r"(~|\$HOME)/+(.*)")
RETURN: Final = re.compile(r"/\.\.(?=/|\Z)")
SEPARATOR: Final = re.compile(r"[/._-]")
MATCHES_MAX: Final = 1000
CODE_BYTES_MAX: Final = 1 << 20
NOTEBOOK_BYTES_MAX: Final = 64 << 20
"""A notebook also stores its figures."""
PATH_LENGTH_MAX: Final = 1024


@dataclass(slots=True)
class NamedPaths:
    """The normal paths that a job's code names, and that exist on this machine.

    Attributes
    ----------
    files, folders
        Those in the project, and the code beside its scripts.
    listed
        The project's folders that it may list, because a word or a pattern names them.
    code
        The scripts among the files, without those that only lie beside one.
    outside
        The others. They are not sent, because they may be the machine's own, or a data set that it offers.
    passed
        The folders that a path enters, and leaves again with ``..``.
    above
        The folders that hold the project.
    searched
        The outside folders in which its Python looks for modules.
    words
        All that may be a name in the code, whether or not it exists.
    """

    files: set[str] = field(default_factory=set)
    folders: set[str] = field(default_factory=set)
    listed: set[str] = field(default_factory=set)
    code: set[str] = field(default_factory=set)
    outside: set[str] = field(default_factory=set)
    passed: set[str] = field(default_factory=set)
    above: set[str] = field(default_factory=set)
    searched: set[str] = field(default_factory=set)
    words: set[str] = field(default_factory=set)

    def add_code(self, name: str) -> None:
        """Add a source file, and the paths that it quotes."""
        self.files.add(name)
        quoted = quoted_in(read_code(Path(name)))
        self.words |= names_in(quoted)
        for word in quoted:
            _add_word(self, word)
            _add_word(self, str(Path(name).parent / word))

    def add_modules(self, modules: set[str]) -> None:
        """Add the files and folders that the code imports. A hidden one stays here, so its job must fail."""
        self.files.update(filter(os.path.isfile, modules))
        self.folders.update(filter(os.path.isdir, modules))
        self.listed |= folders_outside(modules)
        self.outside.update(name for name in modules if is_hidden(name) and not is_inside(name))


def normal_name(path: object) -> str:
    """Return a path's normal form, which is relative if it lies in the working folder."""
    return os.path.normpath(str(path)).removeprefix(f"{Path.cwd()}/")


def is_hidden(name: str) -> bool:
    """Return whether a normal path is hidden, or lies in a hidden folder."""
    return any(part.startswith(".") and part != ".." for part in name.split("/"))


def is_plain_path(path: str) -> bool:
    """Return whether a path from a miner is absolute, normal and short."""
    is_normal = path == "/" + os.path.normpath(path).lstrip("/") and path != "/"
    return is_normal and path.isprintable() and len(path) <= PATH_LENGTH_MAX


def words_of(command: str) -> set[str]:
    """Return what may be a path in a shell's text."""
    command = command.replace("${HOME}", "$HOME")
    return {*WORD.findall(command), *quoted_in(command)}


def quoted_in(source: str) -> set[str]:
    """Return the quoted strings of a program."""
    return {double or single for double, single in QUOTED.findall(source)}


def names_in(texts: Iterable[str]) -> set[str]:
    """Return the texts and their words as normal names. Of ``data/{sample}.csv``, one is ``data``."""
    words = {word for text in texts if len(text) <= PATH_LENGTH_MAX for word in (text, *WORD.findall(text))}
    return {normal_name(word.partition("*")[0]).lstrip("/") for word in words} - {"", ".", ".."}


def strings_in(value: object) -> Iterator[str]:
    """Yield the strings and paths in some plain data."""
    if isinstance(value, str | Path):
        yield str(value)
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from strings_in(item)


def strings_under(value: object, keys: Container[str]) -> Iterator[str]:
    """Yield those of `strings_in` that some `keys` reach in nested dictionaries."""
    if not isinstance(value, dict):
        yield from strings_in(value)
        return
    for key, item in value.items():
        if str(key) in keys:
            yield from strings_under(item, keys)


def starts_of(name: str) -> set[str]:
    """Return a name and its beginnings up to each separator, such as ``a``, ``a/b`` and ``a/b_``."""
    return {name, *(name[:end] for found in SEPARATOR.finditer(name) for end in found.span())}


def named_paths(
    words: Iterable[str], scripts: Iterable[str], inputs: Iterable[str], is_written: Callable[[str], bool]
) -> NamedPaths:
    """Return the paths that `words` name, the code near these and `scripts`, and the indexes of `inputs`.

    Code that `is_written` by a rule, in any run, names nothing, or a miner could choose its own files.
    """
    named = NamedPaths()
    words = set(words)
    for word in words:
        _add_word(named, word)
    named.words |= names_in(words)
    for name in inputs:
        stems = {name, str(Path(name).with_suffix(""))} if Path(name).name not in ("", "..") else ()
        indexes = (stem + suffix for stem in stems for suffix in INDEX_SUFFIXES)
        named.files.update(filter(os.path.isfile, indexes))
    started = (name for name in named.files if name.endswith(CODE_SUFFIXES + DOCUMENT_SUFFIXES))
    code = {*map(normal_name, scripts), *started}
    named.code.update(name for name in code if not any(map(is_written, steps_of(name))))
    named.files |= code
    for name in named.code:
        named.files.update(code_in(Path(name).parent.absolute()))
        named.add_code(name)
    return named


def read_code(path: Path) -> str:
    """Return the start of a source file, or of a notebook's code; nothing if it cannot be read."""
    with suppress(OSError), path.open(errors="replace") as file:
        if path.suffix == ".ipynb":
            return cells_of(file.read(NOTEBOOK_BYTES_MAX))
        return file.read(CODE_BYTES_MAX)
    return ""


def cells_of(notebook: str) -> str:
    """Return the start of a Jupyter notebook's code; nothing if it is malformed."""
    with suppress(ValueError, LookupError, TypeError, RecursionError):
        cells = (cell for cell in json.loads(notebook)["cells"] if cell["cell_type"] == "code")
        return "\n".join("".join(cell["source"]) for cell in cells)[:CODE_BYTES_MAX]
    return ""


def sendable(named: NamedPaths, is_steady: Callable[[str], bool]) -> set[str]:
    """Return the named files and folders that may travel. `is_steady` tells that no job will change one."""
    return {name for name in named.files | named.folders if not is_hidden(name) and is_steady(name)}


def around_links(name: str, is_made: Callable[[str], bool], above: tuple[str, ...] = ()) -> list[str]:
    """Return a path, or the parts of a folder that has links, since a link travels only if it is named.

    `above` has the real folders on the way here. A link back to one of them is a loop, and is left out.
    """
    real = os.path.realpath(name)
    if real in above:
        return []
    try:
        entries = list(os.scandir(name))
    except OSError:
        return [name]
    # Only a folder that a job has made travels with its hidden files, and not one to which it has linked.
    is_whole = is_made(name) and not any(map(os.path.islink, filter(is_made, steps_of(name))))
    visible = [one for one in entries if is_whole or not one.name.startswith(".")]
    parts = {
        one.path: around_links(one.path, is_made, (*above, real)) if one.is_dir() else [one.path]
        for one in visible
        if one.is_dir() or one.is_file()
    }
    if not any(one.is_symlink() for one in visible) and all(part == [path] for path, part in parts.items()):
        return [name]
    return [normal_name(path) for part in parts.values() for path in part]


def _add_word(named: NamedPaths, word: str) -> None:
    if len(word) > PATH_LENGTH_MAX or not word.isprintable():
        return
    if found := AT_HOME.match(word):
        # If the home folder is a link, the project has the name of its target.
        real = normal_name(Path.home().resolve() / found[2])
        word = f"{Path.cwd()}/{real}" if is_inside(real) else f"{Path.home()}/{found[2]}"
    named.passed.update(normal_name(word[: found.start()]) for found in RETURN.finditer(word))
    for path in _matches(word):
        name = normal_name(path)
        if not is_inside(name):
            if Path.cwd().is_relative_to(os.path.abspath(name)):  # noqa: PTH100 - it keeps links
                named.above.add(name)
            # A word such as /run/ is more often a pattern of awk or sed.
            if name.strip("/").count("/"):
                named.outside.add(name)
        elif os.path.isfile(name):  # noqa: PTH113 - it never raises
            named.files.add(name)
        else:
            named.listed.add(name)
            # A bare word, such as data, too often means something else.
            if path == word and "/" in word:
                named.folders.add(name)
        if path != word and PATTERN.match(word):
            named.listed.add(str(Path(name).parent))


def _matches(word: str) -> list[str]:
    """Return the paths that a word names: itself, its pattern's matches, or the files with its prefix."""
    if os.path.exists(word):  # noqa: PTH110 - it never raises
        return [word]
    if PATTERN.match(word):
        return list(islice(glob.iglob(word), MATCHES_MAX))  # noqa: PTH207
    if "/" in word.strip("/") and not word.endswith("/"):
        return list(islice(glob.iglob(f"{glob.escape(word)}.*"), MATCHES_MAX))  # noqa: PTH207
    return []


@lru_cache(256)
def code_in(folder: Path) -> tuple[str, ...]:
    """Return the source files in a script's folder, and in the packages there."""
    return tuple(map(normal_name, islice(_walk_code(folder), MATCHES_MAX)))


def _walk_code(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.glob("[!.]*")):
        if path.suffix in CODE_SUFFIXES and path.is_file():
            yield path
        elif not path.is_symlink() and os.path.isfile(path / "__init__.py"):  # noqa: PTH113
            yield from _walk_code(path)
