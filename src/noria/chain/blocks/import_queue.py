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
from noria.work.units.ids import BlobId

BLOCKS_MAX: Final = 512
BYTES_MAX: Final = 64 << 20
COPIES_MAX: Final = 3
"""Maximum number of queued copies per root."""
PER_SOURCE_MAX: Final = 128
WAIT_SECONDS: Final = 60.0

IN_FLIGHT_BLOCKS_MAX: Final = 256
IN_FLIGHT_BYTES_MAX: Final = 64 << 20
IN_FLIGHT_SHARE: Final = 4
"""Each sender may use 1/IN_FLIGHT_SHARE of both in-flight limits."""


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
    is_from_range
        Whether range sync imports the block as part of a peer's chain, so that gossip's limits do not apply.
    """

    block: Block
    root: Hash32
    data: bytes
    input: bytes | None
    source: str
    is_from_range: bool = False

    @property
    def chunk_ids(self) -> tuple[BlobId, ...]:
        """The chunks that the node must hold before it imports the block."""
        return self.block.certificate.chunks if self.block.certificate else ()

    @property
    def key(self) -> Hash32:
        """A hash that distinguishes this copy from others with the same root."""
        return blake3(self.data + (b"" if self.input is None else b"\x01" + self.input))

    @property
    def size(self) -> int:
        """Size of the block and its input, in bytes."""
        return len(self.data) + len(self.input or b"")


@dataclass(frozen=True, slots=True)
class _Queued:
    """A queued block, its missing dependency and the time at which it was queued."""

    received: ReceivedBlock
    missing: Missing
    since: float


class ImportQueue:
    """Blocks that cannot be validated yet, oldest first."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[Hash32, _Queued] = OrderedDict()
        self._by_root: dict[Hash32, set[Hash32]] = {}
        self._children: dict[Hash32, set[Hash32]] = {}
        self._sources: dict[str, int] = {}
        self.size_bytes = 0
        """Total size of the queued blocks and their inputs."""

    def __len__(self) -> int:
        """Return the number of queued blocks."""
        return len(self._waiting)

    def has(self, root: Hash32) -> bool:
        """Return whether any copy of a block is queued."""
        return root in self._by_root

    def waits(self, received: ReceivedBlock) -> bool:
        """Return whether this exact copy is queued."""
        return received.key in self._waiting

    def has_children(self, root: Hash32) -> bool:
        """Return whether a child of the block is queued."""
        return root in self._children

    def ancestor(self, root: Hash32) -> Hash32:
        """Follow parent links from ``root`` and return the first root that is not queued."""
        seen: set[Hash32] = set()
        while (keys := self._by_root.get(root)) and root not in seen:
            seen.add(root)
            root = self._waiting[next(iter(keys))].received.block.header.parent_root
        return root

    def add(self, received: ReceivedBlock, missing: Missing, now: float) -> list[ReceivedBlock]:
        """Queue a block. Return the blocks dropped to stay within the limits, possibly including this one."""
        key = received.key
        if key in self._waiting:
            return []
        if len(self._by_root.get(received.root, ())) >= COPIES_MAX:
            return [received]
        if received.source and self._sources.get(received.source, 0) >= PER_SOURCE_MAX:
            return [received]
        self._waiting[key] = _Queued(received, missing, now)
        self._by_root.setdefault(received.root, set()).add(key)
        self._children.setdefault(received.block.header.parent_root, set()).add(key)
        self._sources[received.source] = self._sources.get(received.source, 0) + 1
        self.size_bytes += received.size
        gone = []
        while len(self._waiting) > BLOCKS_MAX or self.size_bytes > BYTES_MAX:
            gone.append(self._remove(next(iter(self._waiting))))
        return gone

    def children(self, parent: Hash32) -> list[ReceivedBlock]:
        """Remove and return the queued children of a block."""
        return [self._remove(key) for key in list(self._children.get(parent, ()))]

    def descendants(self, root: Hash32) -> list[ReceivedBlock]:
        """Remove and return the queued descendants of a block."""
        found = []
        todo = [root]
        while todo:
            for received in self.children(todo.pop()):
                found.append(received)
                todo.append(received.root)
        return found

    def copies(self, root: Hash32) -> list[ReceivedBlock]:
        """Remove and return all copies of a block."""
        return [self._remove(key) for key in list(self._by_root.get(root, ()))]

    def due(self, slot: int) -> list[ReceivedBlock]:
        """Remove and return the blocks that wait for a slot or a snapshot and can be retried in ``slot``."""
        keys = [
            key
            for key, waiting in self._waiting.items()
            if waiting.missing in (Missing.SLOT, Missing.SNAPSHOT)
            and waiting.received.block.header.slot <= slot
        ]
        return [self._remove(key) for key in keys]

    def expire(self, now: float, final_slot: int) -> list[ReceivedBlock]:
        """Remove and return the blocks that have timed out or are not after the final slot."""
        keys = [
            key
            for key, waiting in self._waiting.items()
            if now - waiting.since > WAIT_SECONDS or waiting.received.block.header.slot <= final_slot
        ]
        return [self._remove(key) for key in keys]

    def clear(self) -> list[ReceivedBlock]:
        """Remove and return all blocks."""
        return [self._remove(key) for key in list(self._waiting)]

    def _remove(self, key: Hash32) -> ReceivedBlock:
        received = self._waiting.pop(key).received
        self.size_bytes -= received.size
        _discard(self._by_root, received.root, key)
        _discard(self._children, received.block.header.parent_root, key)
        left = self._sources[received.source] - 1
        if left:
            self._sources[received.source] = left
        else:
            del self._sources[received.source]
        return received


class InFlightBlocks:
    """Counts the blocks that are being validated or await import, in total and per sender.

    Without a limit, a peer could exhaust memory by sending blocks faster than the node validates them, or
    during a long write.
    """

    def __init__(self) -> None:
        self._sources: dict[str, tuple[int, int]] = {}
        self._count = 0
        self.size_bytes = 0
        """Total size of the blocks in flight and their inputs."""

    def __len__(self) -> int:
        """Return the number of blocks in flight."""
        return self._count

    def has_room(self, received: ReceivedBlock) -> bool:
        """Return whether a block fits the limits. A sender's first block only has to fit the total."""
        if self._count >= IN_FLIGHT_BLOCKS_MAX or self.size_bytes + received.size > IN_FLIGHT_BYTES_MAX:
            return False
        count, size = self._sources.get(received.source, (0, 0))
        return not count or (
            count < IN_FLIGHT_BLOCKS_MAX // IN_FLIGHT_SHARE
            and size + received.size <= IN_FLIGHT_BYTES_MAX // IN_FLIGHT_SHARE
        )

    def begin(self, received: ReceivedBlock) -> None:
        """Start counting a block."""
        self._add(received, 1)

    def end(self, received: ReceivedBlock) -> None:
        """Stop counting a block."""
        self._add(received, -1)

    def _add(self, received: ReceivedBlock, sign: int) -> None:
        self._count += sign
        self.size_bytes += sign * received.size
        count, size = self._sources.get(received.source, (0, 0))
        if count + sign:
            self._sources[received.source] = count + sign, size + sign * received.size
        else:
            del self._sources[received.source]


def _discard(groups: dict[Hash32, set[Hash32]], name: Hash32, key: Hash32) -> None:
    group = groups[name]
    group.discard(key)
    if not group:
        del groups[name]
