"""Tells which paths of a project ``.gitignore`` lists. The library `pathspec` reads the rules."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from pathspec import GitIgnoreSpec

from noria.primitives.errors import BadArgument


class IgnoredPaths:
    """The rules of the folder `base`, of the folders below it, and of the repository around it.

    As in git, a deeper file overrides a higher one. The caller must not enter a listed folder.
    """

    def __init__(self, base: Path) -> None:
        self._base = base
        self._top = next((each for each in (base, *base.parents) if os.path.lexists(each / ".git")), base)
        self._rules: dict[Path, GitIgnoreSpec] = {}

    def lists(self, path: Path) -> bool:
        """Return whether a path below the folder is ignored, or raise `BadArgument` for a broken rule."""
        slash = "/" if path.is_dir() and not path.is_symlink() else ""
        for folder in path.parents:
            verdict = self._rules_of(folder).check_file(f"{path.relative_to(folder)}{slash}").include
            if verdict is not None or folder == self._top:
                return bool(verdict)
        return False

    def _rules_of(self, folder: Path) -> GitIgnoreSpec:
        if folder not in self._rules:
            self._rules[folder] = self._read(folder)
        return self._rules[folder]

    def _read(self, folder: Path) -> GitIgnoreSpec:
        lines = []
        try:
            # The later line wins, and git ranks the repository's private list lower.
            for name in (".git/info/exclude", ".gitignore"):
                with suppress(FileNotFoundError, NotADirectoryError):
                    lines += (folder / name).read_text("utf-8-sig", "replace").splitlines()
            rules = GitIgnoreSpec.from_lines(lines)
        except (OSError, ValueError) as error:
            raise BadArgument(f"cannot use {folder / '.gitignore'} ({error}): repair it") from error
        if folder not in self._base.parents:
            return rules
        # The user has chosen this folder, so an outer rule that lists it whole, such as `runs/`, is void.
        inside = f"{self._base.relative_to(folder)}/any name"
        return GitIgnoreSpec([rule for rule in rules.patterns if rule.match_file(inside) is None])
