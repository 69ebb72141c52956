"""Transfers the outbox's tree without its messages: just enough to extend it, and to check each final root.

A request is that of ``outbox.py``. An answer is ``rlp([[[length, hashes], …]])``. Each row extends the tree
to a length with the roots of `subtrees`. The rows end at the next batches that have added messages, and a
last one at the whole length, so each page proves itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from noria._core import InvalidProof
from noria.childchain.messages import EMPTY_ROOTS, OUTBOX_DEPTH
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import GatewayState
from noria.childchain.replica.outbox import Outbox, subtrees
from noria.childchain.snapshots.outbox import decode_range, encode_range, split_hashes
from noria.childchain.snapshots.sources import ANSWER_BYTES_MAX, PREFIXES, RpcPeers
from noria.consensus.wire import Reader
from noria.network.state.messages import GONE
from noria.primitives import rlp
from noria.primitives.disk.databases import transaction
from noria.primitives.hashes import keccak256
from noria.primitives.types import HASH_BYTES, Hash32

PAGE_PREFIXES: Final = 1_024
"""With a million messages in each batch, a page has about a megabyte."""


class _Extension(NamedTuple):
    """The roots of the subtrees that hold a range of messages."""

    indices: range
    hashes: list[Hash32]


def answer_prefixes(outbox: Outbox, final_messages: int, request: bytes) -> bytes:
    """Return a page."""
    indices = decode_range(request)
    if not indices or indices.stop > final_messages:
        return GONE
    rows: list[rlp.RlpItem] = []
    start = indices.start
    for stop in (*outbox.batch_ends(indices, PAGE_PREFIXES), indices.stop):
        hashes = (outbox.node(level, position, stop) for level, position in subtrees(range(start, stop)))
        rows.append([rlp.integer_to_bytes(stop), b"".join(hashes)])
        start = stop
    return rlp.encode([rows])


async def fetch_prefixes(
    replica: Replica,
    peers: RpcPeers,
    start: int,
    state: GatewayState,
    roots: Sequence[bytes],
    progress: Progress,
) -> None:
    """Extend the tree from `start` messages to the state's, or raise `StateUnavailable`.

    It succeeds only if each of the `roots` belongs to a prefix in between, in this order.
    """
    outbox = replica.outbox
    sources = peers.sources("the outbox's tree")
    for done in range(0, len(roots) + 1, PAGE_PREFIXES):
        progress(f"checking outbox root {done + 1:,} of {len(roots) + 1:,}")
        expected = [*roots[done : done + PAGE_PREFIXES], state.outbox_root]
        indices = range(start, state.outbox)
        verify = partial(_verify, indices, outbox.path(start, start), expected)
        page = await sources.fetch(PREFIXES, encode_range(indices), verify)
        with transaction(replica.history.database):
            for each in page:
                for (level, position), node in zip(subtrees(each.indices), each.hashes, strict=True):
                    outbox.put_subtree(level, position, node)
        start = page[-1].indices.start


def _verify(indices: range, path: Sequence[bytes], roots: Sequence[bytes], answer: bytes) -> list[_Extension]:
    """Check a page. `path` has the left siblings of the first message."""
    fields = Reader.open(answer, "prefixes", max_bytes=ANSWER_BYTES_MAX)
    left = dict(enumerate(path))
    start = indices.start
    page = []
    found = []
    for row in fields.lists("prefixes", max_items=PAGE_PREFIXES + 1):
        stop = row.integer("length", OUTBOX_DEPTH, least=start + 1)
        places = subtrees(range(start, stop))
        hashes = split_hashes(row.fixed("hashes", len(places) * HASH_BYTES))
        for (level, position), node in zip(places, hashes, strict=True):
            _append(left, level, position, node)
        page.append(_Extension(range(start, stop), hashes))
        found.append(_root(left, stop))
        start = stop
    fields.close()
    if start != indices.stop or found != roots:
        raise InvalidProof("its outbox does not have the final roots")
    return page


def _append(left: dict[int, bytes], level: int, position: int, node: bytes) -> None:
    """Add a subtree to `left`, which has the last complete left child of each level."""
    while position % 2:
        node = keccak256(left[level] + node)
        level += 1
        position //= 2
    left[level] = node


def _root(left: dict[int, bytes], count: int) -> bytes:
    node = EMPTY_ROOTS[0]
    for level in range(OUTBOX_DEPTH):
        node = keccak256(left[level] + node if count >> level & 1 else node + EMPTY_ROOTS[level])
    return node
