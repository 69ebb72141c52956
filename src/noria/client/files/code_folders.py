"""Withhold the names of the current folder and those above it from the file names of a native call's code.

Each such folder gets the same placeholder, so the tree keeps its shape and ``..`` leads where it did::

    /home/ada/lib/fit.py    /.noria/withheld-folder/withheld-folder/lib/fit.py    in /home/ada/study
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from typing import Final

from noria.client.files.renaming import RENAMED, Renaming
from noria.primitives.differences import Allowed

PLACEHOLDER: Final = "withheld-folder"
WITHHELD: Final = f"/{RENAMED}/{PLACEHOLDER}"
"""The start of every name that has lost a folder."""


class CodeFolders:
    """Replaces the user's folders with placeholders in the file names of sent code, and restores them.

    It hides the given `folders` and those above them. `places` hold copies of the whole tree.
    """

    def __init__(self, folders: Iterable[Path] = (), places: Iterable[str] = ()) -> None:
        aliases = {Path("/"): Path("/", RENAMED)}
        for number, folder in enumerate(folders):
            for step in reversed([folder, *folder.parents[:-1]]):
                name = f"{PLACEHOLDER}-{number + 1}" if number else PLACEHOLDER
                aliases.setdefault(step, aliases[step.parent] / name)
        del aliases[Path("/")]
        # The deepest folder comes first.
        self._aliases = [(str(step), str(aliases[step])) for step in sorted(aliases, reverse=True)]
        self._renaming = Renaming(placeholders=(PLACEHOLDER,))
        for place in ("", *places):
            for step, alias in aliases.items():
                top, *rest = alias.parts[2:]
                self._renaming.add(step, Path(f"{place}/{RENAMED}", top), Path("/"), Path(*rest))

    def hide(self, name: str) -> str:
        """Return a file's name in a call."""
        for folder, alias in self._aliases:
            if f"{name}/".startswith(f"{folder}/"):
                return alias + name.removeprefix(folder)
        return name

    def original(self, text: str) -> str:
        """Return a text with the real names of the files in it."""
        return self._renaming.original(text)

    def restoring(self, output: bytes, allowed: Allowed) -> AbstractContextManager[None]:
        """Act like `Renaming.restoring`. That slows the decoder, so only for an output that needs it."""
        return self._renaming.restoring(allowed) if PLACEHOLDER.encode() in output else nullcontext()


SHOWN: Final = CodeFolders()
"""The instance that withholds no folder, and so changes no name."""


def current_folders() -> list[Path]:
    """Return the current folder, and the shell's name for it, which may lead through a link."""
    folders = []
    # A program whose current folder was deleted can still make calls.
    with suppress(OSError):
        folders.append(Path.cwd())
        shells = Path(os.environ.get("PWD", ""))
        if shells.root == "/" and shells.samefile(folders[0]):
            folders.append(shells)
    return folders
