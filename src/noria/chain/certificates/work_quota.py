"""The disk quota of a miner's work archive.

A batch stays for the whole credit window, and its requester chooses its size. With one limit for all batches,
a stranger could fill the archive with large inputs that cost almost no fuel, and every later batch would lose
a fifth of its block rewards. Half of the quota is therefore kept for batches with much weight per byte.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.primitives.errors import Error

FUEL_PER_BYTE: Final = 10**6
"""The weight per byte from which a batch may use the second half. A unit of 0.2 s has it with 4 kB of input.
Filling 4 GiB at this rate takes more than two days of a core's paid work."""
FILE_OVERHEAD_BYTES: Final = 8_192
"""Added to the size of each file, for its last block and its folder, so that tiny batches count too."""


class WorkQuotaExceeded(Error):
    """The work archive has no room for a batch."""


@dataclass(slots=True)
class WorkReservation:
    """The weight of a batch that is being written, and the bytes that it has taken so far."""

    weight: int
    size: int = 0


class WorkQuota:
    """Counts the bytes of files, each once however many names it has. `None` is no limit. Thread-safe."""

    def __init__(self, quota_bytes: int | None) -> None:
        self.used_bytes = 0
        self._quota_bytes = quota_bytes
        self._lock = threading.Lock()

    def count(self, folder: Path) -> None:
        """Begin with the files that a folder has. They may exceed the quota."""
        files = (path.stat() for path in folder.rglob("*") if path.is_file())
        self.used_bytes = sum({file.st_ino: file.st_size + FILE_OVERHEAD_BYTES for file in files}.values())

    @contextmanager
    def writing(self, path: Path, reservation: WorkReservation) -> Iterator[Callable[[int], None]]:
        """Yield a function that reserves further bytes of a file, or raises `WorkQuotaExceeded`.

        The caller creates or replaces the file atomically, so an exception frees the bytes again.
        """
        replaced_bytes = _freed_bytes(path)
        file_bytes = 0

        def reserve(size: int) -> None:
            nonlocal file_bytes
            self._reserve(reservation, size)
            file_bytes += size

        try:
            reserve(FILE_OVERHEAD_BYTES)
            yield reserve
        except BaseException:
            self._free(file_bytes)
            raise
        self._free(replaced_bytes)

    def link(self, name: Path, target: Path) -> None:
        """Give a file another name. The lock keeps `delete` from taking the old one for its last."""
        with self._lock:
            name.hardlink_to(target)

    def delete(self, path: Path) -> None:
        """Delete a name of a file, if it exists."""
        with self._lock:
            size = _freed_bytes(path)
            path.unlink(missing_ok=True)
            self.used_bytes -= size

    def _reserve(self, reservation: WorkReservation, size: int) -> None:
        with self._lock:
            if self._quota_bytes is not None:
                is_bulky = (reservation.size + size) * FUEL_PER_BYTE > reservation.weight
                room = self._quota_bytes // 2 if is_bulky else self._quota_bytes
                if self.used_bytes + size > room:
                    raise WorkQuotaExceeded(_refusal(room, is_bulky))
            self.used_bytes += size
            reservation.size += size

    def _free(self, size: int) -> None:
        with self._lock:
            self.used_bytes -= size


def _freed_bytes(path: Path) -> int:
    """Return the bytes that become free when a name disappears."""
    with suppress(FileNotFoundError):
        file = path.stat()
        if file.st_nlink == 1:
            return file.st_size + FILE_OVERHEAD_BYTES
    return 0


def _refusal(room: int, is_bulky: bool) -> str:
    limit = "limit for batches with little fuel per byte" if is_bulky else "limit"
    return (
        f"the work archive would exceed its {limit}, {room >> 20:,} MiB. The batch is still paid, but earns"
        " less in blocks. Room returns as batches leave the credit window; raise work_storage_mb for more"
    )
