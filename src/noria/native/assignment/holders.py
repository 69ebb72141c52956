"""Remember which miners have returned or received which large files, in all jobs of this process.

The memory is only a hint for placing calls. A miner may have evicted a file, and itself says what it lacks.
It holds *marks*: a few chunks of each file, of which each stands for the bytes up to the next.
"""

from __future__ import annotations

import math
import threading
from collections import OrderedDict
from collections.abc import Mapping
from typing import Final

from noria.jail.protocol.large_files import large_files
from noria.primitives.types import Address
from noria.work.files.manifest import CHUNK_BYTES, Folder
from noria.work.units.ids import BlobId

CHUNKS_PER_MARK: Final = 16
MARKS_MAX: Final = 32_768
"""Most pairs of a miner and a mark. They take about 10 MB, and stand for at least 32 GiB."""
SAMPLE_MAX: Final = 64
"""Most marks by which a call compares miners, so that placing it costs the same for any folder."""


def marks_of(folder: Folder) -> dict[BlobId, int]:
    """Return the marks of a folder's large files, with the bytes for which each stands."""
    return {
        entry.chunks[index]: min(CHUNKS_PER_MARK * CHUNK_BYTES, entry.size - index * CHUNK_BYTES)
        for entry in large_files(folder)
        for index in range(0, len(entry.chunks), CHUNKS_PER_MARK)
    }


def sample_of(folder: Folder) -> dict[BlobId, int]:
    """Return at most `SAMPLE_MAX` marks, which are spread evenly over a folder's bytes."""
    marks = marks_of(folder)
    if len(marks) <= SAMPLE_MAX:
        return marks
    step = math.ceil(sum(marks.values()) / SAMPLE_MAX)
    sample = {}
    passed = 0
    for mark, size in marks.items():
        steps, passed = divmod(passed + size, step)
        if steps:
            sample[mark] = steps * step
    return sample


class FileHolders:
    """The marks that each miner has got, of which the oldest are forgotten. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._held = OrderedDict[tuple[Address, BlobId], None]()

    def note(self, miner: Address, folder: Folder) -> None:
        """Record that a miner has a folder's files."""
        for mark in marks_of(folder):
            with self._lock:
                self._held[miner, mark] = None
                self._held.move_to_end((miner, mark))
                if len(self._held) > MARKS_MAX:
                    self._held.popitem(last=False)

    def held_bytes(self, miner: Address, marks: Mapping[BlobId, int]) -> int:
        """Return about how many of the bytes behind these marks a miner has."""
        return sum(size for mark, size in marks.items() if (miner, mark) in self._held)


HOLDERS: Final = FileHolders()
