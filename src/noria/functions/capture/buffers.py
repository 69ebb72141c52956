"""The large data of an archive, kept outside its steps so that each miner needs it only once."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from noria.functions.capture.large.refusals import NATIVE_TIER
from noria.functions.capture.origins import CannotTravel
from noria.work.guest.container import MAX_ARCHIVE_BYTES
from noria.work.science_guest.layout import padded

BUFFER_MIN: Final = 64 << 10
"""Smallest value that gets a buffer, in bytes."""
GROUP_BUFFER_MIN: Final = 512
"""The same in a group of calls, which may repeat an argument thousands of times."""
WRAPPER_VALUES_MAX: Final = 32
"""A container up to this length is searched for values that calls share. A longer one stays whole."""


class DataTooLarge(CannotTravel):
    """Data does not fit in an archive. The error gathers the value's path, and becomes `ArchiveTooLarge`."""

    def __init__(self, size: int, limit: int = MAX_ARCHIVE_BYTES) -> None:
        reason = f"{size} bytes of data; at most {limit} can be sent"
        super().__init__("data", reason, f"send slices, or use float32. {NATIVE_TIER}", "")


class Buffer(NamedTuple):
    """One large value of an archive, such as an array's elements, kept outside the steps."""

    size: int
    """The length of `data` without its padding."""
    data: bytes

    def __hash__(self) -> int:
        # Hashing every byte would take longer than all other work on a large array.
        return hash((self.size, self.data[:: self.size >> 12 | 1]))

    @classmethod
    def of(cls, content: bytes) -> Buffer:
        """Pad content."""
        return cls(len(content), padded(content))


@dataclass(slots=True)
class Buffers:
    """The buffers of one archive, each content once."""

    smallest: int = BUFFER_MIN
    numbers: dict[Buffer, int] = field(default_factory=dict)
    size: int = 0
    written: dict[int, tuple[object, bytes, Buffer]] = field(default_factory=dict)
    """Arrays and tables by `id`, as (object, encoding up to the buffer's number, buffer)."""

    def __len__(self) -> int:
        return len(self.numbers)

    def add(self, buffer: Buffer) -> int:
        """Return a buffer's number, adding the buffer if it is new."""
        if buffer not in self.numbers:
            if self.size + buffer.size > MAX_ARCHIVE_BYTES:
                raise DataTooLarge(self.size + buffer.size)
            self.size += buffer.size
        return self.numbers.setdefault(buffer, len(self.numbers))

    def popitem(self) -> None:
        """Remove the last buffer."""
        self.size -= self.numbers.popitem()[0].size

    def fork(self, smallest: int) -> Buffers:
        """Return a copy to which arguments can add their buffers."""
        return Buffers(smallest, dict(self.numbers), self.size)
