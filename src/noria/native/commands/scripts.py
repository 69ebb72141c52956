"""Find what the Python scripts of a command import.

The search begins at the files that the command's words name. It follows their imports, and the names of
further scripts in them. It decides only which packages a command gets.
"""

from __future__ import annotations

import ast
import posixpath
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import Final

from noria.client.files.outside import script_name
from noria.client.files.unit_files import UnitFiles
from noria.primitives.syntax import parse_quietly
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import ChunkUnavailable

SCRIPT_BYTES_MAX: Final = 1 << 20
SCRIPTS_MAX: Final = 1000
SHELL_WORD: Final = re.compile(r"""[^\s;&|()<>"']+""")
_SCRIPT_NAME: Final = re.compile(r"[\w./-]{1,200}\.(?:py|sh)\b")
_PYTHON_START: Final = re.compile(rb"#![^\n]*python")
_TESTS: Final = re.compile(r"(^|/)(tests?/|test_|conftest\.py|setup\.py)")


def imported_by(
    command: Sequence[str], files: UnitFiles, base: Path, script: Mapping[str, bytes] | None = None
) -> frozenset[str]:
    """Return the top-level modules that a command's scripts import, and that are not among its files.

    If the words lead to no Python script, as with ``make``, all that are sent count. A `script` on
    standard input has a name with the suffix of its language.
    """
    search = _ScriptSearch(files, base)
    search.contents |= script or {}
    search.follow(script or ())
    search.follow(search.named_in([word for whole in command for word in SHELL_WORD.findall(whole)], ""))
    if not search.has_python and files.source is not None:
        search.follow(_sent_scripts(files.source.folder))
    return frozenset(search.modules - sys.stdlib_module_names - {"noria", "__main__"})


class _ScriptSearch:
    """Reads the files that one command sees, by their names relative to its folder `base`."""

    def __init__(self, files: UnitFiles, base: Path) -> None:
        self._files = files
        self._base = base
        self._sent = _small_files(files.source.folder) if files.source else {}
        self.contents: dict[str, bytes | None] = {}
        self._seen: set[str] = set()
        self._folders = {""}
        """Where a script may be started, or may look for modules."""
        self.modules: set[str] = set()
        self.has_python = False

    def named_in(self, words: Sequence[str], folder: str) -> Iterator[str]:
        """Yield the paths that the words of a shell may mean, if they stand in a script in `folder`."""
        for before, word in pairwise(["", *words]):
            if before == "cd":
                self._folders.add(word)
            stem = word.replace(".", "/")
            names = (f"{stem}.py", f"{stem}/__main__.py", f"{stem}/__init__.py") if before == "-m" else [word]
            yield from (posixpath.join(one, name) for one in {folder, *self._folders} for name in names)

    def follow(self, paths: Iterable[str]) -> None:
        """Note the imports of these files, and of all scripts that they lead to."""
        waiting = list(paths)
        for path in map(posixpath.normpath, waiting):
            if path in self._seen or len(self._seen) >= SCRIPTS_MAX or not (content := self._read(path)):
                continue
            folder = posixpath.dirname(path)
            if path.endswith(".py") or _PYTHON_START.match(content):
                self._seen.add(path)
                self._folders.add(folder)
                self.has_python = True
                modules, words = _uses(content)
                waiting += [file for level, name in modules for file in self._import(level, name, folder)]
                waiting += self.named_in(words, folder)
            elif path.endswith(".sh") or content.startswith(b"#!"):
                self._seen.add(path)
                waiting += self.named_in(SHELL_WORD.findall(content.decode(errors="replace")), folder)

    def _import(self, level: int, name: str, folder: str) -> list[str]:
        """Return the command's files that an import runs. If there are none, note the module."""
        parts = name.split(".")
        folders = [posixpath.join(folder, *[".."] * (level - 1))] if level else sorted(self._folders)
        stems = (posixpath.join(one, *parts[: at + 1]) for one in folders for at in range(len(parts)))
        paths = (posixpath.normpath(stem + end) for stem in stems for end in (".py", "/__init__.py"))
        found = [path for path in paths if self._read(path) is not None]
        if not found and not level:
            self.modules.add(parts[0])
        return found

    def _read(self, path: str) -> bytes | None:
        if path not in self.contents:
            self.contents[path] = None
            # The upload reports a sent file that has changed.
            with suppress(ChunkUnavailable, OSError, ValueError):
                self.contents[path] = self._content(posixpath.normpath(self._base / path))
        return self.contents[path]

    def _content(self, path: str) -> bytes | None:
        # A map's inputs are many, and reading each would delay its calls.
        if posixpath.splitext(path)[1] not in ("", ".py", ".sh", ".bash"):
            return None
        entry = self._sent.get(posixpath.relpath(path, self._base))
        if entry is not None and self._files.source is not None:
            return b"".join(map(self._files.source.read, entry.chunks))
        file = Path(path)
        is_served = any(path.startswith(f"{root}/") for root in self._files.roots) and file.is_file()
        return file.read_bytes() if is_served and file.stat().st_size <= SCRIPT_BYTES_MAX else None


@lru_cache(maxsize=SCRIPTS_MAX)
def _uses(content: bytes) -> tuple[list[tuple[int, str]], list[str]]:
    """Return a script's imports with their numbers of leading dots, and the scripts that its strings name."""
    modules: list[tuple[int, str]] = []
    texts: list[str] = []
    try:
        tree = parse_quietly(content.decode("utf-8-sig", errors="replace"))
    except (SyntaxError, ValueError, RecursionError):
        return [], []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            modules += [(0, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            modules += [(node.level, f"{node.module or ''}.{one.name}".lstrip(".")) for one in node.names]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            texts += _SCRIPT_NAME.findall(node.value)
    return modules, texts


@lru_cache(maxsize=8)
def _small_files(folder: Folder) -> Mapping[str, Entry]:
    return {script_name(entry.path): entry for entry in folder.entries if entry.size <= SCRIPT_BYTES_MAX}


@lru_cache(maxsize=8)
def _sent_scripts(folder: Folder) -> list[str]:
    return [path for path in _small_files(folder) if path.endswith(".py") and not _TESTS.search(path)]
