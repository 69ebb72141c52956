"""Transfers the blocks of a kept batch in pages, each of which proves itself against the batch's root.

A page is some consecutive blocks in their posted form. Unless it ends the batch, they follow the path of the
last one, as an RLP string. A whole batch is therefore a valid first page.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from noria._core import InvalidBlock, InvalidEncoding, InvalidProof, split_blocks
from noria.bindings.access import ChainAccessError
from noria.childchain.messages import BLOCKS_DEPTH, Batch, BlockLeaf, MerkleTree
from noria.childchain.rules import MAX_KEPT_BYTES
from noria.childchain.snapshots.sources import ChildRpc
from noria.network.peers import PeerId
from noria.network.state.errors import StateUnavailable
from noria.network.state.messages import GONE
from noria.network.state.sources import Sources
from noria.primitives import rlp
from noria.primitives.concurrency.background import loop_time
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Hash32

PAGE_BYTES: Final = 64 << 10
"""A page ends with the block that reaches this size, so a node cannot prolong a download with tiny answers.
A line of 1 Mbit/s carries the pages of seven keepers at once within the limit of a call."""
FETCH_SECONDS: Final = 120.0
"""Nearly four times what the largest batch needs at 1 Mbit/s. It limits a node that trickles."""
SPLIT_BATCHES: Final = 4
"""The batches whose trees a server remembers. An operator commits four at once."""
MISMATCH: Final = "do not match what the keepers have signed"
_PATH_BYTES: Final = BLOCKS_DEPTH * HASH_BYTES
_PATH_HEADER: Final = rlp.encode(bytes(_PATH_BYTES))[:-_PATH_BYTES]


class _PostedBlock(NamedTuple):
    """A block's posted form, and its leaf in the batch's tree."""

    posted: bytes
    leaf: Hash32


def answer_page(blocks: bytes, first: int) -> bytes | None:
    """Return the page that begins with a batch's block at the position `first`, or None if there is none."""
    try:
        split, tree = _split_batch(blocks)
    except (InvalidBlock, InvalidEncoding):
        return None
    page = b""
    for index in range(first, len(split)):
        if len(page) >= PAGE_BYTES:
            return rlp.encode(b"".join(tree.path(index - 1))) + page
        page += split[index].posted
    return page or None


class KeptDownload:
    """The pages of one batch that have arrived. They remain for the next `run` if one fails.

    It is also the transport of its own `Sources`, with the nodes' URLs as the ids of peers.

    Attributes
    ----------
    waits
        For the URL of each node that the last run has asked, the seconds of its longest call.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        self.waits: dict[str, float] = {}
        self._blocks: list[_PostedBlock] = []
        self._nodes: dict[PeerId, ChildRpc] = {}
        self._problems: dict[str, str] = {}

    async def run(self, nodes: Sequence[ChildRpc]) -> bytes:
        """Return the blocks with the batch's root, or raise `ChainAccessError`. The best node is first."""
        self._nodes = {PeerId(node.url): node for node in nodes}
        self._problems = {}
        self.waits = {}
        try:
            async with asyncio.timeout(FETCH_SECONDS):
                return await self._fetch_pages()
        except StateUnavailable as failed:
            raise ChainAccessError("; ".join(self._problems.values())) from failed
        except TimeoutError as error:
            raise ChainAccessError(
                f"only {len(self._blocks):,} of {self.batch.count:,} blocks have arrived in "
                f"{FETCH_SECONDS:g} s, so this machine's line or the nodes are too slow"
            ) from error

    async def request(self, peer: PeerId, protocol: str, data: bytes) -> bytes:
        """Return a node's valid page, or `GONE`. A node that fails is not asked again in this run."""
        page = await self._ask(self._nodes[peer], int.from_bytes(data))
        if not page:
            return GONE
        # `Sources` would log a liar at each of a follower's attempts, so it gets only valid pages.
        try:
            await asyncio.to_thread(self._check, self._blocks, page)
        except InvalidProof as error:
            self.score(peer, 0, str(error))
            return GONE
        return page

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        """Note that a node's bytes are invalid."""
        self._problems[peer] = f"the bytes from {peer} {MISMATCH}"

    async def _fetch_pages(self) -> bytes:
        sources = Sources(self, lambda: self._nodes, FETCH_SECONDS)
        sources.turn_to(f"the blocks of batch {self.batch.n}")
        while len(self._blocks) < self.batch.count:
            first = len(self._blocks).to_bytes(8)
            self._blocks = self._blocks + await sources.fetch("", first, _split_page)
        return b"".join(each.posted for each in self._blocks)

    async def _ask(self, node: ChildRpc, first: int) -> bytes:
        root = format_data(self.batch.blocks_root)
        began = loop_time()
        longest = self.waits.get(node.url, 0)
        self.waits[node.url] = FETCH_SECONDS  # It stays so if the run ends before this call.
        try:
            answer = await node.ask("noria_keptBlocks", self.batch.n, root, first, kind=str | None)
            if answer is None:
                self._problems[node.url] = f"{node.url} lacks them"
            elif found := parse_data(answer, max_bytes=MAX_KEPT_BYTES):
                return found
            else:
                self.score(PeerId(node.url), 0, "a page is empty")
        except ChainAccessError as error:
            self._problems[node.url] = str(error)
        except ValueError:
            self._problems[node.url] = f"the answer of {node.url} is malformed or too long"
        finally:
            self.waits[node.url] = max(longest, loop_time() - began)
        return GONE

    def _check(self, earlier: list[_PostedBlock], page: bytes) -> None:
        """Raise `InvalidProof` unless a page continues the earlier blocks."""
        start = _blocks_start(page)
        is_last = start == 0
        try:
            blocks = earlier + _split_page(page)
        except (InvalidBlock, InvalidEncoding) as error:
            raise InvalidProof("a page of blocks is malformed") from error
        if len(blocks) > min(self.batch.count, 2**BLOCKS_DEPTH):
            raise InvalidProof("a page has too many blocks")
        if sum(len(each.posted) for each in blocks) > MAX_KEPT_BYTES:
            raise InvalidProof("the blocks are too long")
        if is_last != (len(blocks) == self.batch.count) or (not is_last and len(page) - start < PAGE_BYTES):
            raise InvalidProof("a page has too few blocks")
        tree = MerkleTree(BLOCKS_DEPTH, (each.leaf for each in blocks))
        root = tree.root() if is_last else _root(tree, blocks[-1].leaf, page[len(_PATH_HEADER) : start])
        if root != self.batch.blocks_root:
            raise InvalidProof("a page does not match the batch's root")


def _blocks_start(page: bytes) -> int:
    return len(_PATH_HEADER) + _PATH_BYTES if page.startswith(_PATH_HEADER) else 0


def _split_page(page: bytes) -> list[_PostedBlock]:
    return _split(page[_blocks_start(page) :])


def _split(blocks: bytes) -> list[_PostedBlock]:
    return [
        _PostedBlock(posted, BlockLeaf(Hash32(block_hash), keccak256(posted)).hash)
        for posted, block_hash, _, _ in split_blocks(blocks)
    ]


@lru_cache(SPLIT_BATCHES)
def _split_batch(blocks: bytes) -> tuple[list[_PostedBlock], MerkleTree]:
    split = _split(blocks)
    return split, MerkleTree(BLOCKS_DEPTH, (each.leaf for each in split))


def _root(tree: MerkleTree, last_leaf: Hash32, path: bytes) -> Hash32:
    """Return the root above a tree's last leaf. Its left siblings are the tree's, so all leaves count."""
    index = len(tree) - 1
    node = last_leaf
    for height, left in enumerate(tree.path(index)):
        right = path[height * HASH_BYTES : (height + 1) * HASH_BYTES]
        node = keccak256(left + node if index >> height & 1 else node + right)
    return node
