"""Finds the owner's files that ``.gitignore`` lists. They are either private, or the output of a build."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path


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
