"""Give a unit the times of its files, and still let it find what a miner has kept of an earlier run.

A miner knows a resumable unit by its id, which covers these details. If a file has only been touched since,
the unit would be paid twice. So each run notes the details that it sends, and a later run's unit takes
earlier ones if a miner has kept it with them. Otherwise it has the present ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from noria.client.files.inputs.details import with_details
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.primitives.voice import warn
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.files.source import FolderSource

EARLIER_MAX: Final = 64
"""The number of earlier details that a unit tries.

A folder's time changes with each file that is added or removed, so every run may have other details, and a
long call can outlast many runs.
"""
KEPT_SECONDS: Final = 30 * 86_400
"""How long a run's notes outlast its call's time limit: well over a week in a queue and a day at a miner."""
NO_ROOM: Final = (
    "a call's files travel without their times and execute bits, because these need one more file, and {}: "
    "send fewer files, or pack them in an archive"
)


@dataclass(frozen=True, slots=True)
class CallDetails:
    """The details of one call's files as they are now, and as earlier runs have sent them."""

    present: bytes
    earlier: Sequence[bytes] = ()

    def added_to(self, files: FolderSource) -> FolderSource:
        """Return an attempt's folder. One that is at a limit stays as it is, with a warning."""
        try:
            return with_details(files, self.present, FOLDER_BYTES_MAX)
        except InvalidFolder as error:
            warn(NO_ROOM.format(error), RuntimeWarning, may_raise=False)
            return files

    def earlier_folders(self, files: FolderSource) -> Iterator[FolderSource]:
        """Yield the folders that the same attempt may have had. The first has no details."""
        yield files
        for each in _with_each(files.folder, tuple(self.earlier)):
            yield replace(files, folder=each.folder, in_memory={**files.in_memory, **each.in_memory})


@lru_cache(1)
def _with_each(folder: Folder, earlier: tuple[bytes, ...]) -> list[FolderSource]:
    """Add each of the details to a folder. The units of a map share these, which take long to build."""
    sources = []
    for details in earlier:
        with suppress(InvalidFolder):
            sources.append(with_details(FolderSource(folder, {}), details, FOLDER_BYTES_MAX))
    return sources
