"""Match glob patterns against the files that a call does not get. A miner may have chosen the patterns."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from fnmatch import fnmatchcase
from functools import cached_property
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final

from noria.client.files.output import expanded
from noria.client.files.outside import script_name
from noria.client.files.renaming import Renaming
from noria.client.files.spellings import DiskSpellings, contrast, folded
from noria.work.files.source import FolderSource

SYSTEM: Final = re.compile(r"/+((usr|s?bin|lib\d*|proc|sys|dev|\.noria)(/|\Z)|(tmp/?)?[*/]*\Z)|[./]*\Z")
"""Patterns that are ignored: system folders, of which a call has its own, and a bare ``.`` or ``/``.

The latter is more likely a part of a name than a path.
"""
WILD: Final = re.compile(r"[*?[]")
CODE: Final = (".py", ".pyc", ".ipynb", "__pycache__")
"""Any project has such files, so they count only for a pattern that ends in the same way."""
ENTRIES_MAX: Final = 20_000
"""Number of names that one search reads from the disk."""
STEPS_MAX: Final = 100_000
"""Number of comparisons with known names in one search."""
PARTS_MAX: Final = 32
TO_APPEND: Final = "name it in both files= and writes= (--files, --writes)"
RESPELL: Final = "use one spelling in the code and for the file"


class MissingFileSearch:
    """One search for files that match a call's patterns, but that are not in its folder.

    A miner may have chosen the patterns, so the search has a fixed allowance of work. Unless `may_list`, it
    lists no folder of the disk. Relative patterns begin at `base`, and enter only the paths `within`.
    """

    def __init__(
        self,
        source: FolderSource | None,
        *,
        may_list: bool = True,
        base: Path = Path(),
        within: Callable[[str], bool] = bool,
    ) -> None:
        self._base = base
        self._within = within
        self._source = source
        self._entries_left = ENTRIES_MAX if may_list else 0
        self._steps_left = STEPS_MAX
        self._spellings = DiskSpellings()

    def here(self, patterns: Iterable[str], skipped: Collection[Path] = ()) -> str:
        """Return a missing file or folder of this machine. No wildcard matches the `skipped` folders."""
        return next(self.unsent(patterns, skipped), "")

    @property
    def entries_read(self) -> int:
        """The number of names that a search which may list has read from the disk."""
        return ENTRIES_MAX - self._entries_left

    @property
    def is_spent(self) -> bool:
        """Whether the search may have overlooked a file, because it has read its allowance of names."""
        return self._entries_left <= 0

    def beside(self, patterns: Iterable[str], renaming: Renaming) -> Iterator[str]:
        """Act like `unsent` for the patterns that begin with an alias, such as a path's neighbours."""
        for pattern in dict.fromkeys(map(posixpath.normpath, patterns)):
            if (original := renaming.original(pattern)) == pattern:
                continue
            for path in self.unsent([original]):
                # Both patterns end alike, so their common end leads from the one to the other.
                end = len(os.path.commonprefix([pattern[::-1], original[::-1]]))  # noqa: RUF071
                name = pattern[: len(pattern) - end] + path[len(original) - end :]
                if name.lstrip("/") not in self._sent:
                    yield path

    def is_sent(self, path: str) -> bool:
        """Return whether the call gets a file or folder under this relative name."""
        return path in self._sent

    def cause(self, path: str) -> str:
        """Explain a missing path that the call gets in another spelling. Return nothing for any other."""
        for other in self._sent_by_folded.get(folded(path), ()):
            if self._spellings.path(Path(path)) == self._spellings.path(Path(other)):
                return f"{contrast(path, other)}, but a call gets only the second"
        return ""

    def saved(self, patterns: Iterable[str], folder: Path, own: Collection[str]) -> str:
        """Return a missing file that calls have saved in an output folder. See `among`."""
        for pattern in _usable(patterns):
            if not pattern.startswith(("/", "~", "..")):
                paths = filter(os.path.isfile, self._matches(f"{folder}/", _parts(pattern), ()))
                names = (path.removeprefix(f"{folder}/") for path in paths)
                if found := self._first(names, pattern, own):
                    return found
        return ""

    def among(self, patterns: Iterable[str], names: Collection[str], own: Collection[str]) -> str:
        """Return a missing file among these. A listing does not miss the `own` files of the call."""
        for pattern in _usable(patterns):
            parts = _parts(pattern)
            is_wild = WILD.search(pattern) and self._steps_left > 0
            exact = [pattern] if pattern in names else []
            candidates = names if is_wild else exact
            matches = (name for name in candidates if self._fits(name.split("/"), parts))
            if not pattern.startswith("/") and (found := self._first(matches, pattern, own)):
                return found
        return ""

    def unsent(self, patterns: Iterable[str], skipped: Collection[Path] = ()) -> Iterator[str]:
        """Yield all that `here` could return."""
        for pattern in _usable(patterns):
            whole = expanded(pattern)
            root = "/" if whole.startswith("/") else ""
            yield from (
                path for path in self._matches(root, _parts(whole), skipped) if path not in self._sent
            )

    def _fits(self, names: Sequence[str], parts: Sequence[str]) -> bool:
        self._steps_left -= 1
        if not names or not parts or self._steps_left < 0:
            return not names and not parts
        if parts[0] == "**":
            return len(parts) == 1 or any(self._fits(names[at:], parts[1:]) for at in range(len(names)))
        return fnmatchcase(names[0], parts[0]) and self._fits(names[1:], parts[1:])

    def _first(self, names: Iterable[str], pattern: str, own: Collection[str]) -> str:
        seen = own if WILD.search(pattern) else ()
        return next((name for name in names if name not in seen and name not in self._sent), "")

    @cached_property
    def _sent(self) -> set[str]:
        sent: set[str] = set()
        # A manifest's paths are normal. `pathlib` would take longer than hashing a small file does.
        for entry in self._source.folder.entries if self._source else ():
            path = script_name(entry.path).removesuffix("/")
            while path not in sent:
                sent.add(path)
                path = path.rpartition("/")[0] or "."
        return sent

    @cached_property
    def _sent_by_folded(self) -> dict[str, list[str]]:
        found: dict[str, list[str]] = {}
        for path in sorted(self._sent):
            found.setdefault(folded(path), []).append(path)
        return found

    def _matches(self, folder: str, parts: Sequence[str], skipped: Collection[Path]) -> Iterator[str]:
        """Yield the paths that match below a folder, whose name is empty or ends with a slash."""
        first, *rest = parts
        if first == "**" and rest:
            yield from self._matches(folder, rest, skipped)
            rest = list(parts)
        for name in self._names(folder, first, skipped):
            if not self._within(folder + name):
                continue
            if not rest:
                yield folder + name
            elif first != "**" or folder.count("/") < PARTS_MAX:
                yield from self._matches(f"{folder}{name}/", rest, skipped)

    def _names(self, folder: str, part: str, skipped: Collection[Path]) -> list[str]:
        with suppress(OSError, ValueError):
            if not WILD.search(part):
                return [part] if os.path.lexists(self._base / folder / part) else []
            with os.scandir(self._base / folder) as entries:
                names = [entry.name for entry in islice(entries, self._entries_left)]
            self._entries_left -= len(names)
            hidden = {one.name for one in skipped if one.parent == Path(folder).absolute()}
            return sorted(name for name in names if _is_listed(name, part) and name not in hidden)
        return []


@contextmanager
def spelling_noted(source: FolderSource | None) -> Iterator[None]:
    """Add the cause to a call's `FileNotFoundError` for a spelling that works only on this disk."""
    try:
        yield
    except FileNotFoundError as error:
        name = error.filename
        if isinstance(name, str | PurePosixPath) and (
            cause := MissingFileSearch(source).cause(posixpath.normpath(name))
        ):
            error.add_note(f"The file was sent: {cause}; {RESPELL}")
        raise


def _usable(patterns: Iterable[str]) -> Iterator[str]:
    for pattern in dict.fromkeys(map(posixpath.normpath, patterns)):
        is_small = len(pattern) < 1024 and pattern.count("/") < PARTS_MAX and pattern.count("**") <= 2
        if is_small and pattern != "~" and "\0" not in pattern and not SYSTEM.match(pattern):
            yield pattern


def _parts(pattern: str) -> list[str]:
    return pattern.strip("/").split("/")


def _is_listed(name: str, part: str) -> bool:
    if name.startswith(".") and not part.startswith("."):
        return False
    if name.endswith(CODE) and not part.endswith(CODE):
        return False
    return fnmatchcase(name, part)
