"""Memory limits for blocks that have been received but not imported.

`ImportQueue` holds blocks that wait for their slot, parent, input or snapshot. Copies of a block can differ
in bytes that the root does not cover, such as the signature, so the queue keeps a few copies per root.
`InFlightBlocks` counts the blocks that are being validated or wait for the chain's lock.

Neither class does I/O or reads a clock.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass
from enum import Enum
from typing import Final

from noria.consensus.blocks import Block
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32

BLOCKS_MAX: Final = 512
BYTES_MAX: Final = 64 << 20
COPIES_MAX: Final = 3
"""Maximum number of queued copies per root."""
PER_SOURCE_MAX: Final = 128
WAIT_SECONDS: Final = 60.0


class Missing(Enum):
    """The dependency that a queued block waits for."""

    PARENT = "parent"
    SLOT = "slot"
    INPUT = "input"
    SNAPSHOT = "snapshot"


@dataclass(frozen=True, slots=True)
class ReceivedBlock:
    """A decoded block with its original bytes and its sender.

    Attributes
    ----------
    block, root
        The decoded block and its root.
    data
        The block's encoding, as received.
    input
        The certificate input that accompanied the block, if any.
    source
        The sender's peer id; empty for a local block.
    """

    block: Block
    root: Hash32
    data: bytes
    input: bytes | None
    source: str

    @property
    def key(self) -> Hash32:
        """A hash that distinguishes this copy from others with the same root."""
        return blake3(self.data + (self.input or b""))

    @property
    def size(self) -> int:
        """Size of the block and its input, in bytes."""
        return len(self.data) + len(self.input or b"")


@dataclass(frozen=True, slots=True)
class Waiting:
    """A queued block, its missing dependency and the time at which it was queued."""

    arrival: ReceivedBlock
    missing: Missing
    since: float


class ImportQueue:
    """Blocks that cannot be validated yet, oldest first."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[Hash32, Waiting] = OrderedDict()
        self._by_root: dict[Hash32, set[Hash32]] = {}
        self._children: dict[Hash32, set[Hash32]] = {}
        self._sources: dict[str, int] = {}
        self._bytes = 0

    def __len__(self) -> int:
        """Return the number of queued blocks."""
        return len(self._waiting)

    @property
    def size_bytes(self) -> int:
        """Total size of the queued blocks and their inputs."""
        return self._bytes

    def has(self, root: Hash32) -> bool:
        """Return whether any copy of a block is queued."""
        return root in self._by_root

    def waits(self, arrival: ReceivedBlock) -> bool:
        """Return whether this exact copy is queued."""
        return arrival.key in self._waiting

    def has_children(self, root: Hash32) -> bool:
        """Return whether a child of the block is queued."""
        return root in self._children

    def ancestor(self, root: Hash32) -> Hash32:
        """Follow parent links from ``root`` and return the first root that is not queued."""
        seen: set[Hash32] = set()
        while (keys := self._by_root.get(root)) and root not in seen:
            seen.add(root)
            root = self._waiting[next(iter(keys))].arrival.block.header.parent_root
        return root

    def add(self, arrival: ReceivedBlock, missing: Missing, now: float) -> list[ReceivedBlock]:
        """Queue a block. Return the blocks dropped to stay within the limits, possibly including this one."""
        key = arrival.key
        if key in self._waiting:
            return []
        if len(self._by_root.get(arrival.root, ())) >= COPIES_MAX:
            return [arrival]
        if arrival.source and self._sources.get(arrival.source, 0) >= PER_SOURCE_MAX:
            return [arrival]
        self._waiting[key] = Waiting(arrival, missing, now)
        self._by_root.setdefault(arrival.root, set()).add(key)
        self._children.setdefault(arrival.block.header.parent_root, set()).add(key)
        self._sources[arrival.source] = self._sources.get(arrival.source, 0) + 1
        self._bytes += arrival.size
        gone = []
        while len(self._waiting) > BLOCKS_MAX or self._bytes > BYTES_MAX:
            gone.append(self._remove(next(iter(self._waiting))))
        return gone

    def children(self, parent: Hash32) -> list[ReceivedBlock]:
        """Remove and return the queued children of a block."""
        return [self._remove(key) for key in list(self._children.get(parent, ()))]

    def descendants(self, root: Hash32) -> list[ReceivedBlock]:
        """Remove and return the queued descendants of a block."""
        found, todo = [], [root]
        while todo:
            for arrival in self.children(todo.pop()):
                found.append(arrival)
                todo.append(arrival.root)
        return found

    def copies(self, root: Hash32) -> list[ReceivedBlock]:
        """Remove and return all copies of a block."""
        return [self._remove(key) for key in list(self._by_root.get(root, ()))]

    def due(self, slot: int) -> list[ReceivedBlock]:
        """Remove and return the blocks that wait for a slot or a snapshot and can be retried in ``slot``."""
        keys = [
            key
            for key, waiting in self._waiting.items()
            if waiting.missing is not Missing.PARENT
            and waiting.missing is not Missing.INPUT
            and waiting.arrival.block.header.slot <= slot
        ]
        return [self._remove(key) for key in keys]

    def expire(self, now: float, final_slot: int) -> list[ReceivedBlock]:
        """Remove and return the blocks that have timed out or are not after the final slot."""
        keys = [
            key
            for key, waiting in self._waiting.items()
            if now - waiting.since > WAIT_SECONDS or waiting.arrival.block.header.slot <= final_slot
        ]
        return [self._remove(key) for key in keys]

    def clear(self) -> list[ReceivedBlock]:
        """Remove and return all blocks."""
        return [self._remove(key) for key in list(self._waiting)]

    def _remove(self, key: Hash32) -> ReceivedBlock:
        arrival = self._waiting.pop(key).arrival
        self._bytes -= arrival.size
        _discard(self._by_root, arrival.root, key)
        _discard(self._children, arrival.block.header.parent_root, key)
        left = self._sources[arrival.source] - 1
        if left:
            self._sources[arrival.source] = left
        else:
            del self._sources[arrival.source]
        return arrival


def _discard(groups: dict[Hash32, set[Hash32]], name: Hash32, key: Hash32) -> None:
    group = groups[name]
    group.discard(key)
    if not group:
        del groups[name]
