"""Uncommitted blocks on their way from the operator to a follower, which executes each one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from noria._core import Header, InvalidBlock, InvalidKey, split_blocks
from noria.childchain.operator.backlog import Announced, stored_header
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import read_gateway
from noria.childchain.rules import MAX_BATCH_BYTES, MAX_BLOCK_ENTRIES
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey, recover_address
from noria.primitives.types import HASH_BYTES, Hash32

TAG: Final = b"noria/child-block/1"
PAGE_BLOCKS: Final = 64
PAGE_BYTES: Final = 256 * 1024
UNCOMMITTED_MAX: Final = 65_536
"""Blocks that a follower stores on the operator's word between two commits."""


class FalseAnnouncement(Error):
    """An announced block is malformed, invalid, or not signed by the operator."""


class SignedBlock(msgspec.Struct, frozen=True):
    """A block in ``noria_signedBlocks``. `anchor` is a main-chain block's number; the rest is hexadecimal."""

    parent: str
    anchor: Annotated[int, msgspec.Meta(ge=0)]
    posted: str
    signature: str


def block_digest(chain_id: int, block_hash: bytes) -> Hash32:
    """Return the hash that the operator signs."""
    return keccak256(TAG + chain_id.to_bytes(32) + block_hash)


def sign_page(key: PrivateKey, chain_id: int, blocks: Sequence[Announced]) -> list[SignedBlock]:
    """Sign the first blocks that fit into one answer."""
    page = []
    size = 0
    for block in blocks[:PAGE_BLOCKS]:
        if (size := size + len(block.posted)) > PAGE_BYTES:
            break
        parent = block.header.parent_hash
        signature = key.sign(block_digest(chain_id, block.header.hash))
        page.append(
            SignedBlock(
                format_data(parent), block.anchor.number, format_data(block.posted), format_data(signature)
            )
        )
    return page


class FollowerHead:
    """Keeps a follower's head at the last committed block, or at a signed block that extends it."""

    def __init__(self, chain: ChildExecution, replica: Replica) -> None:
        self._chain = chain
        self._replica = replica
        self._safe = replica.safe
        self._signer: bytes | None = None
        self._stored = 0

    async def follow_parent(self) -> None:
        """After a sync: drop the uncommitted blocks if the hub can no longer accept them."""
        replica = self._replica
        engine = self._chain.engine
        previous = self._safe
        self._safe = replica.safe
        if previous.hash != self._safe.hash:
            self._stored = 0
        following = engine.canonical_hash(self._safe.number + 1)
        if not (
            following is not None
            and engine.is_canonical(self._safe.hash)
            and previous.number <= self._safe.number
            and self._signer is not None
            and self._signer == replica.history.operator
            and self._is_committable(stored_header(engine, following).timestamp)
        ):
            await self._chain.switch_to(self._safe.hash)

    async def accept(self, page: Sequence[SignedBlock]) -> None:
        """Execute the blocks that this follower can already check. Raise `FalseAnnouncement` at a bad one."""
        for block in page[:PAGE_BLOCKS]:
            try:
                await self._accept(block)
            except (ValueError, InvalidBlock, InvalidKey) as error:
                raise FalseAnnouncement(f"an announced block is invalid: {error.args[-1]}") from None

    async def _accept(self, signed: SignedBlock) -> None:
        engine = self._chain.engine
        history = self._replica.history
        posted = parse_data(signed.posted, max_bytes=MAX_BATCH_BYTES)
        _, block_hash, time, taken = split_blocks(posted)[0]
        signer = recover_address(block_digest(engine.chain_id, block_hash), parse_data(signed.signature))
        if signer != history.operator:
            raise FalseAnnouncement("an announced block is not signed by the child's operator")
        parent = engine.header(parse_data(signed.parent, size=HASH_BYTES))
        if parent is None or not self._extends_safe(parent) or engine.is_canonical(block_hash):
            return
        if signed.anchor > history.head.number or not self._is_committable(time):
            return
        start = read_gateway(engine, parent.hash).inbox
        entries = history.entries(start, start + min(taken, MAX_BLOCK_ENTRIES))
        anchor = await self._replica.anchor(signed.anchor)
        block = await self._chain.read(engine.execute_child, parent.hash, anchor, entries, posted)
        if engine.header(block_hash) is None:
            await self._chain.store(block.executed)
            self._stored += 1
        await self._chain.switch_to(block_hash)
        self._signer = signer

    def _extends_safe(self, parent: Header) -> bool:
        is_above = parent.number >= self._safe.number and self._chain.engine.is_canonical(parent.hash)
        # The hub's limit on work does not cover these blocks, so they must not use up the disk.
        return is_above and self._stored < UNCOMMITTED_MAX and self._replica.capacity.warning is None

    def _is_committable(self, time: int) -> bool:
        oldest = self._replica.history.head.timestamp - self._replica.limits.lag_seconds
        return time >= oldest and self._replica.fault is None
