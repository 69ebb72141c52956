"""Encrypt the input of a confidential unit, and decrypt its result."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache, lru_cache
from typing import Final

from noria.market.messages import BLOB_BYTES_MAX
from noria.market.requester.units import Part, make_part
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.work.errors import ArchiveTooLarge
from noria.work.files.source import FolderSource
from noria.work.units.logs import SEALED_LOG_BYTES_MAX, marked
from noria.work.units.sealing import CLOSING_PART_BYTES, DATA_BYTES_MAX, JobKey, sealed_part_bytes
from noria.work.workers import Outcome

FOLDERS_MAX: Final = 4
"""Number of sealed folders that later units can share."""


@dataclass(frozen=True, slots=True)
class Prefix(Part):
    """The plain first part of many units. `seal_input` seals it once, so miners see that they share it."""

    sealed: dict[Part | None, Part] = field(default_factory=dict, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class SealedFolder(Part):
    """A folder's manifest and chunks, as the first part of its units."""


class SealedFolders:
    """Seals each folder of a job once, so that a miner gets it once. Any thread may call the methods."""

    def __init__(self, key: JobKey) -> None:
        @lru_cache(FOLDERS_MAX)
        def seal(source: FolderSource) -> SealedFolder:
            part = make_part(key.seal_folder(source), is_shared=True)
            return SealedFolder(part.data, part.blob)

        self._lock = threading.Lock()
        self._seal = seal
        self.clear = seal.cache_clear

    def part(self, source: FolderSource) -> SealedFolder:
        """Return a folder's part, or raise `ChunkUnavailable` if a file has changed."""
        with self._lock:
            return self._seal(source)


def seal_input(
    key: JobKey, parts: tuple[Part, ...], folder: SealedFolder | None = None
) -> tuple[tuple[Part, ...], Callable[[int], Part]]:
    """Return a unit's sealed parts, and a function that gives their closing part for a fuel limit.

    Raises
    ------
    ArchiveTooLarge
        If the padded input is larger than miners accept.
    """
    sealed: list[Part] = [folder] if folder else []
    sizes = [len(part.data) for part in parts]
    folder_bytes = len(folder.data) if folder else 0
    room = BLOB_BYTES_MAX - CLOSING_PART_BYTES - folder_bytes
    if sum(sizes) > DATA_BYTES_MAX or sum(map(sealed_part_bytes, sizes)) > room:
        raise ArchiveTooLarge(
            f"an input of {sum(sizes) + folder_bytes:,} bytes is too large for a confidential call, whose "
            f"function, arguments and files may have about {DATA_BYTES_MAX >> 20} MiB in all: split the work"
        )
    for plain in parts:
        known = plain.sealed if isinstance(plain, Prefix) else {}
        if (part := known.get(folder)) is None:
            data = key.seal_part(plain.data, [each.data for each in sealed])
            known.clear()
            part = known[folder] = make_part(data, is_shared=isinstance(plain, Prefix))
        sealed.append(part)

    # A second closing part for one limit would be a new unit, which a host could start three more times.
    @cache
    def closing(fuel_limit: int) -> Part:
        return make_part(key.closing_part([part.data for part in sealed], fuel_limit))

    return tuple(sealed), closing


def open_result(key: JobKey, result: VerifiedResult) -> Outcome:
    """Decrypt a result. `KeyCustody.check` has already rejected any that cannot be decrypted."""
    output = key.unseal_output(result.unit_id, result.output)
    log = marked(key.unseal_log(result.unit_id, result.log), SEALED_LOG_BYTES_MAX)
    return Outcome(result.status, output, log, result.fuel, result.seconds)
