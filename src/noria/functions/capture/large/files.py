"""Name the stored values of a call in the sandbox, and add them to its folder."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from noria.functions.capture.large.stored import StoredValue, store
from noria.work.errors import ArchiveTooLarge
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.files.source import FolderSource

PREFIX: Final = ".noria-"
"""The user's hidden files are never sent, so none can have such a name."""


@dataclass(slots=True)
class ValueFiles:
    """The files of one walk by their names, with their total size and the number of names of each content."""

    named: dict[str, StoredValue] = field(default_factory=dict)
    size: int = 0
    copies: dict[StoredValue, int] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.named)

    def add(self, data: memoryview) -> str:
        """Store a value, and return the name of its file in the unit's folder."""
        value = store([data])
        # Each step removes its file, so equal values need different names. Their chunks travel only once.
        name = f"{PREFIX}{value.name}-{self.copies.setdefault(value, 0)}"
        self.named[name] = value
        self.size += len(value)
        self.copies[value] += 1
        return name

    def popitem(self) -> None:
        """Remove the last file."""
        _, value = self.named.popitem()
        self.size -= len(value)
        self.copies[value] -= 1

    def fork(self) -> ValueFiles:
        """Return a copy to which arguments can add their files."""
        return ValueFiles(dict(self.named), self.size, self.copies.copy())


def with_values(source: FolderSource, values: Mapping[str, StoredValue]) -> FolderSource:
    """Add values to a call's folder by their names, or raise `ArchiveTooLarge`."""
    entries = list(source.folder.entries)
    places = dict(source.places)
    for name, value in values.items():
        entries.append(replace(value.entry, path=name))
        places |= value.places
    try:
        return FolderSource(Folder(entries), places, tuple(values.values()), kept=source.kept)
    except InvalidFolder as error:
        raise ArchiveTooLarge(
            f"the call's large values travel with its files, and {error}; send less, or use NativeExecutor"
        ) from error
