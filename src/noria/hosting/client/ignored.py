"""Finds the owner's files that ``.gitignore`` lists. They are either private, or the output of a build."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Final
from urllib.parse import unquote

_LINKING: Final = (".html", ".htm", ".css", ".js", ".mjs", ".json", ".svg", ".xml", ".webmanifest")
_LINK_END: Final = re.compile(r"""["'`(=/,]\s*([^"'`()<>=/,?#\\\n]{1,255})""")


@dataclass(frozen=True, slots=True)
class _IgnoreRule:
    """One line of the ``.gitignore`` in `folder`, as gitignore(5) defines it."""

    folder: Path
    parts: tuple[str, ...]
    is_negated: bool
    is_for_folders: bool

    def matches(self, path: Path, *, is_folder: bool) -> bool:
        names = path.parts[len(self.folder.parts) :]
        return (is_folder or not self.is_for_folders) and _matches(self.parts, names)


def ignored_files(folder: Path, names: Iterable[str]) -> list[str]:
    """Return those of a folder's files that its own rules list, or those of the repository around it.

    The owner has named the folder, so a rule that lists it whole, such as ``dist/*``, does not count.
    """
    folder = folder.resolve()
    top = next((each for each in (folder, *folder.parents) if os.path.lexists(each / ".git")), folder)

    @cache
    def rules_for(parent: Path) -> list[_IgnoreRule]:
        rules = _read_rules(parent) if parent == top else rules_for(parent.parent) + _read_rules(parent)
        if parent == folder:
            return [rule for rule in rules if not rule.matches(folder / "any name", is_folder=False)]
        return rules

    @cache
    def is_ignored(path: Path, is_folder: bool) -> bool:
        if path.parent != folder and is_ignored(path.parent, True):
            return True
        matching = [rule for rule in rules_for(path.parent) if rule.matches(path, is_folder=is_folder)]
        return bool(matching) and not matching[-1].is_negated

    return sorted(name for name in names if not name.endswith("/") and is_ignored(folder / name, False))


def unlinked(site: Mapping[str, bytes], ignored: Iterable[str]) -> list[str]:
    """Return the ignored files whose names no published page, style or script of a site has in a link."""
    left = set(ignored) - {"index.html"}
    added = site.keys() - left
    while added and left:
        texts = (site[name].decode(errors="replace") for name in added if name.endswith(_LINKING))
        links = {unquote(link) for text in texts for link in _LINK_END.findall(text)}
        # In `srcset`, and in an attribute without quotes, a space ends the link.
        links |= {link.partition(" ")[0] for link in links}
        added = {name for name in left if links & _link_ends(name)}
        left -= added
    return sorted(left)


def _link_ends(name: str) -> set[str]:
    """Return the last parts of the paths under which a gateway serves a file."""
    last = name.removesuffix("/index.html").rpartition("/")[2]
    return {last, last.removesuffix(".html")}


def _read_rules(folder: Path) -> list[_IgnoreRule]:
    lines = []
    with suppress(OSError):
        lines = (folder / ".gitignore").read_text("utf-8-sig", "replace").splitlines()
    rules = []
    for line in map(str.rstrip, lines):
        if not line or line.startswith("#"):
            continue
        pattern = line.removeprefix("!").rstrip("/").replace("[^", "[!")
        # `fnmatch` escapes with brackets instead of a backslash.
        pattern = re.sub(r"\\(.)", lambda found: f"[{found[1]}]" if found[1] in "*?[" else found[1], pattern)
        parts = pattern.lstrip("/").split("/") if "/" in pattern else ["**", pattern]
        rules.append(_IgnoreRule(folder, tuple(parts), line.startswith("!"), line.endswith("/")))
    return rules


def _matches(parts: Sequence[str], names: Sequence[str]) -> bool:
    if not parts or not names:
        return not parts and not names
    if parts[0] == "**":
        return len(parts) == 1 or any(_matches(parts[1:], names[at:]) for at in range(len(names)))
    return fnmatchcase(names[0], parts[0]) and _matches(parts[1:], names[1:])
