"""Finds the owner's files that ``.gitignore`` lists. They are either private, or the output of a build."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

from pathspec import GitIgnoreSpec

from noria.primitives.errors import BadArgument


class IgnoredPaths:
    """The rules of the folder `base`, of the folders below it, and of the repository around it.

    As in git, a deeper file overrides a higher one. The user has chosen the folder, so an outer rule that
    lists it whole, such as ``dist/*``, does not count. With `is_output`, neither does one of its own.
    """

    def __init__(self, base: Path, *, is_output: bool = False) -> None:
        self._base = base
        self._is_output = is_output
        self._top = next((each for each in (base, *base.parents) if os.path.lexists(each / ".git")), base)
        self._rules: dict[Path, GitIgnoreSpec] = {}

    def lists(self, path: Path, *, is_folder: bool) -> bool:
        """Return whether a path in an unlisted folder is ignored. Unreadable rules raise `BadArgument`."""
        slash = "/" if is_folder else ""
        for folder in path.parents:
            verdict = self._rules_of(folder).check_file(f"{path.relative_to(folder)}{slash}").include
            if verdict is not None or folder == self._top:
                return bool(verdict)
        return False

    def _rules_of(self, folder: Path) -> GitIgnoreSpec:
        if folder not in self._rules:
            rules = _read_rules(folder)
            if folder in self._base.parents or (self._is_output and folder == self._base):
                inside = str(self._base.relative_to(folder) / "any name")
                rules = GitIgnoreSpec([rule for rule in rules.patterns if rule.match_file(inside) is None])
            self._rules[folder] = rules
        return self._rules[folder]


def ignored_files(folder: Path, names: Iterable[str]) -> list[str]:
    """Return those of a folder's files that deserve a warning, because the rules list them."""
    folder = folder.resolve()
    rules = IgnoredPaths(folder, is_output=True)

    @cache
    def is_ignored(path: Path, is_folder: bool) -> bool:
        if path.parent != folder and is_ignored(path.parent, True):
            return True
        # The files are sent in any case, so unreadable rules must not stop a deployment.
        with suppress(BadArgument):
            return rules.lists(path, is_folder=is_folder)
        return False

    return sorted(name for name in names if not name.endswith("/") and is_ignored(folder / name, False))


def _read_rules(folder: Path) -> GitIgnoreSpec:
    lines = []
    # The later line wins, and git ranks the repository's private list lower.
    for path in folder / ".git/info/exclude", folder / ".gitignore":
        try:
            lines += path.read_text("utf-8-sig", "replace").splitlines()
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError as error:
            raise BadArgument(f"cannot read {path} ({error.strerror}): repair it") from error
    return GitIgnoreSpec.from_lines(filter(_is_valid, lines))


def _is_valid(line: str) -> bool:
    """Return whether a line can be parsed. For git, any other line matches nothing."""
    try:
        GitIgnoreSpec.from_lines([line])
    except (ValueError, re.error):
        return False
    return True
