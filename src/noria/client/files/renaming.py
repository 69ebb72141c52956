"""The paths of one call that have other names there, and the way back for those in its result."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from noria.client.files.errors import FileNotSent
from noria.functions.results.decoder import strings_through
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.encoder import MAX_BYTES

RENAMED: Final = ".noria"
"""The top-level folder of a call for the paths that cannot keep their names."""
CURRENT: Final = Path("/", RENAMED, "current-folder")
OUTER: Final = Path("/", RENAMED, "outer-folder")
"""The aliases of the current folder, and of one above it."""
JAIL_FOLDER: Final = Path("/job")
"""The working folder of a native call, which cannot write below the aliases."""
NEXT_PART: Final = re.compile(r"/[^/]+")
RELATIVE: Final = "pass a relative path from a folder further up, or pass the name as another argument"


@dataclass(slots=True, eq=False)
class Renaming:
    """The paths of one call that have other names there, in both directions. `PathNames.choose` makes it.

    Attributes
    ----------
    existing
        All paths of the call that exist, in the order of the arguments.
    names
        The call's name for each path that needs one.
    originals
        The script's name for each of these names, and for their folders up to the alias.
    placeholders
        The names that stand for a folder.
    """

    existing: tuple[Path, ...] = ()
    names: dict[Path, Path] = field(default_factory=dict)
    originals: dict[str, str] = field(default_factory=dict)
    placeholders: tuple[str, ...] = (CURRENT.name, OUTER.name)
    _starts: set[str] = field(default_factory=set)

    def add(self, path: Path, alias: Path, root: Path, rest: Path) -> None:
        """Note that a path arrives as `rest` below an alias, which stands for `root`."""
        self.names[path] = alias / rest
        steps = [rest, *rest.parents]
        if alias.parent.name != RENAMED:
            # A jail's working folder is too ordinary a name to be replaced wherever it stands.
            steps.pop()
        original = path
        for step in steps:
            self.originals.setdefault(str(alias / step), str(original))
            # The script's spelling lasts for as long as it has the same folders.
            original = original.parent if original.name == step.name else root / step.parent
        self._starts.add(str(alias / steps[-1]))

    def original(self, name: str) -> str:
        """Return the script's name for a path or a pattern of the call."""
        return "".join(self._pieces(name, self._pattern())) if self.names else name

    @contextmanager
    def restoring(self, allowed: Allowed = NOTHING_ALLOWED) -> Iterator[None]:
        """Give the paths and strings of a result that is decoded meanwhile the script's names.

        Raise `FileNotSent` if an alias remains, as it does in ``path.parent.name``, unless that is allowed.
        """
        if not self.names:
            yield
            return
        pattern = self._pattern()
        room = 2 * MAX_BYTES
        left: list[str] = []

        def restore(text: str) -> str:
            nonlocal room
            pieces = []
            for piece in self._pieces(text, pattern):
                room -= len(piece)
                if room < 0:
                    raise MalformedValue("malformed result: it is too large with the full names of its paths")
                pieces.append(piece)
            # Every second piece is the script's own name.
            if not left:
                left.extend(name for name in self.placeholders for one in pieces[::2] if name in one)
            return "".join(pieces)

        with strings_through(restore):
            yield
        if left:
            allowed.check(
                FileNotSent,
                f"a result has {left[0]!r} in place of the name of one of your folders, which a path loses "
                f"in a call: {RELATIVE}",
            )

    def alias_in(self, pieces: Iterable[bytes]) -> str:
        """Return a name in a file's content that only the call has for a path, or an empty text."""
        # A pattern would be many times slower than these plain searches.
        aliases = [os.fsencode(name) for name in (*sorted(self._starts), *self.placeholders)]
        overlap = max(map(len, aliases))
        window = b""
        for piece in pieces:
            window = window[-overlap:] + piece
            if found := next((alias for alias in aliases if alias in window), None):
                return os.fsdecode(found)
        return ""

    def _pattern(self) -> re.Pattern[str]:
        starts = "|".join(map(re.escape, sorted(self._starts, key=len, reverse=True)))
        return re.compile(rf"(?<![\w.])({starts})(?![\w-])")

    def _pieces(self, text: str, pattern: re.Pattern[str]) -> Iterator[str]:
        """Yield in turn a piece of a string that stays, and the original of the longest name after it."""
        done = 0
        while found := pattern.search(text, done):
            start, end = found.span()
            while (part := NEXT_PART.match(text, end)) and text[start : part.end()] in self.originals:
                end = part.end()
            original = self.originals[text[start:end]]
            yield text[done:start]
            yield original.rstrip("/") if text.startswith("/", end) else original
            done = end
        yield text[done:]


UNCHANGED: Final = Renaming()
"""The renaming of a call whose paths all keep their names."""


def unaliased(name: str) -> str:
    """Return the relative name of a path in a manifest that may lie below `CURRENT`."""
    return name.removeprefix(f"{RENAMED}/{CURRENT.name}/")


def without_alias(files: dict[str, bytes]) -> dict[str, bytes]:
    """Name the files that a call wrote below `CURRENT` by their relative paths, unless it wrote those too."""
    relative = {name: unaliased(name) for name in files}
    return {name if relative[name] in files else relative[name]: data for name, data in files.items()}
