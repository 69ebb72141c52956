"""Status and block sync messages in strict, size-bounded RLP (protocol 8)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.consensus.parameters import ChainParameters
from noria.consensus.sent_block import sent_block_bytes_max
from noria.consensus.wire import FieldOutOfRange, Reader, TooManyItems, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.types import HASH_BYTES, ZERO_HASH, Hash32

STATUS_BYTES_MAX: Final = 5 * (HASH_BYTES + 1) + 4 * 9 + 7 + 4
SPEC_BYTES_MAX: Final = 1 << 20
"""Maximum size of a specification that a node sends. A group's is far smaller."""
RANGE_BYTES: Final = 16
BLOCKS_MAX: Final = 64
"""Maximum number of blocks per request."""
ROOTS_BYTES_MAX: Final = BLOCKS_MAX * (HASH_BYTES + 1) + 4
ANSWER_BYTES: Final = 4 << 20
"""A server adds no more blocks once its response exceeds this size, so one block always fits."""


@dataclass(frozen=True, slots=True)
class ForkId:
    """A summary of a node's schedule of upgrades (protocol 8). Zeros stand for no upgrade.

    Attributes
    ----------
    past
        The digest of the last upgrade whose time has come by the node's clock.
    next_seconds, next
        The Unix time and the digest of the following upgrade.
    """

    past: Hash32 = ZERO_HASH
    next_seconds: int = 0
    next: Hash32 = ZERO_HASH


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The chain state that a node reports (protocol 8).

    Attributes
    ----------
    genesis_root
        The root that identifies the node's chain.
    final_epoch, final_root
        The node's latest finalised checkpoint.
    head_slot, head_height, head_root
        The node's head block.
    milliseconds
        The node's clock, in milliseconds of Unix time.
    forks
        The node's schedule of forks.
    """

    genesis_root: Hash32
    final_epoch: int
    final_root: Hash32
    head_slot: int
    head_height: int
    head_root: Hash32
    milliseconds: int
    forks: ForkId


@dataclass(frozen=True, slots=True)
class RangeRequest:
    """A request for consecutive blocks of the server's canonical chain."""

    first_height: int
    count: int


def blocks_bytes_max(parameters: ChainParameters) -> int:
    """Return the maximum size in bytes of a response with blocks."""
    return ANSWER_BYTES + sent_block_bytes_max(parameters) + BLOCKS_MAX * 8


def encode_status(status: PeerStatus) -> bytes:
    """Encode a status as an RLP list of its fields in declaration order."""
    return rlp.encode(
        [
            status.genesis_root,
            integer_to_bytes(status.final_epoch),
            status.final_root,
            integer_to_bytes(status.head_slot),
            integer_to_bytes(status.head_height),
            status.head_root,
            integer_to_bytes(status.milliseconds),
            status.forks.past,
            integer_to_bytes(status.forks.next_seconds),
            status.forks.next,
        ]
    )


def decode_status(data: bytes) -> PeerStatus:
    """Decode a status, or raise `InvalidMessage`."""
    reader = Reader.open(data, "status", max_bytes=STATUS_BYTES_MAX)
    status = PeerStatus(
        genesis_root=Hash32(reader.fixed("genesis_root", HASH_BYTES)),
        final_epoch=reader.integer("final_epoch", 64),
        final_root=Hash32(reader.fixed("final_root", HASH_BYTES)),
        head_slot=reader.integer("head_slot", 64),
        head_height=reader.integer("head_height", 64),
        head_root=Hash32(reader.fixed("head_root", HASH_BYTES)),
        milliseconds=reader.integer("milliseconds", 64),
        forks=_read_fork_id(reader),
    )
    reader.close()
    return status


def _read_fork_id(reader: Reader) -> ForkId:
    return ForkId(
        past=Hash32(reader.fixed("past_forks", HASH_BYTES)),
        next_seconds=reader.integer("next_fork_seconds", 41),
        next=Hash32(reader.fixed("next_forks", HASH_BYTES)),
    )


def encode_range(request: RangeRequest) -> bytes:
    """Encode a range request as the RLP list ``[first_height, count]``."""
    return rlp.encode([integer_to_bytes(request.first_height), integer_to_bytes(request.count)])


def decode_range(data: bytes) -> RangeRequest:
    """Decode a range request, or raise `InvalidMessage`."""
    reader = Reader.open(data, "range", max_bytes=RANGE_BYTES)
    # Height 0 is the genesis block, which nodes never send.
    first = reader.integer("first_height", 64, least=1)
    count = reader.integer("count", 8, least=1)
    reader.close()
    if count > BLOCKS_MAX:
        raise FieldOutOfRange(f"range: {count} blocks requested, but the limit is {BLOCKS_MAX}")
    return RangeRequest(first, count)


def encode_roots(roots: Sequence[Hash32]) -> bytes:
    """Encode a request for blocks by root as an RLP list."""
    return rlp.encode(list[rlp.RlpItem](roots))


def decode_roots(data: bytes) -> tuple[Hash32, ...]:
    """Decode a request for blocks by root, or raise `InvalidMessage`."""
    reader = Reader.open(data, "roots", max_bytes=ROOTS_BYTES_MAX)
    roots: list[Hash32] = []
    while not reader.at_end:
        if len(roots) == BLOCKS_MAX:
            raise TooManyItems(f"roots: more than {BLOCKS_MAX}")
        roots.append(Hash32(reader.fixed(f"root[{len(roots)}]", HASH_BYTES)))
    if not roots:
        raise FieldOutOfRange("roots: the list is empty")
    return tuple(roots)


def encode_blocks(sent: Sequence[bytes]) -> bytes:
    """Encode a response as an RLP list of blocks that `noria.consensus.sent_block` has encoded."""
    return rlp.encode(list[rlp.RlpItem](sent))


def decode_blocks(data: bytes, parameters: ChainParameters) -> tuple[bytes, ...]:
    """Split a response into encoded blocks, or raise `InvalidMessage`."""
    reader = Reader.open(data, "blocks", max_bytes=blocks_bytes_max(parameters))
    blocks: list[bytes] = []
    while not reader.at_end:
        if len(blocks) == BLOCKS_MAX:
            raise TooManyItems(f"blocks: more than {BLOCKS_MAX}")
        blocks.append(
            reader.blob(f"block[{len(blocks)}]", max_bytes=sent_block_bytes_max(parameters), min_bytes=1)
        )
    return tuple(blocks)
