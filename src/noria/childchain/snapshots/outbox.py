"""Transfers the outbox in pages, each of which proves itself.

A request is 32 unused bytes, the first index and the outbox's length, in 8 bytes each. An answer is
``rlp([[[sender, chain, to, value, letter], …], path of the last message])``. Every page but the last is full,
so a node cannot prolong a download with tiny answers.
"""

from __future__ import annotations

import struct
from collections.abc import Container, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from noria._core import InvalidProof, InvalidRequest
from noria.childchain.messages import EMPTY_ROOTS, OUTBOX_DEPTH, Message
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.outbox import Outbox
from noria.childchain.replica.portal_records import PortalRecords
from noria.childchain.replica.portal_state import PreimageKind
from noria.childchain.snapshots.sources import ANSWER_BYTES_MAX, BODY_BYTES_MAX, MESSAGES, RpcPeers
from noria.consensus.wire import Reader
from noria.execution.system_contracts import PORTAL
from noria.network.state.messages import GONE
from noria.primitives import rlp
from noria.primitives.disk.databases import transaction
from noria.primitives.hashes import keccak256
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, ZERO_HASH, Address, Hash32

PAGE_MESSAGES: Final = 256
"""With the longest letters, a page has about a megabyte."""
_REQUEST: Final = struct.Struct(">32sQQ")


@dataclass(frozen=True, slots=True)
class _ProvenMessage:
    """A message with its letter, if it has one, and the root of the outbox that ends with it."""

    message: Message
    letter: bytes
    root: bytes


def encode_range(indices: range) -> bytes:
    """Return the request for the messages from an index to the outbox's end."""
    return _REQUEST.pack(ZERO_HASH, indices.start, indices.stop)


def decode_range(request: bytes) -> range:
    """Return the indices that a request names, or raise `InvalidRequest`."""
    if len(request) != _REQUEST.size:
        raise InvalidRequest(f"a request names its range of messages in {_REQUEST.size} bytes")
    _, start, count = _REQUEST.unpack(request)
    return range(start, count)


def letter_of(message: Message, records: PortalRecords) -> bytes:
    """Return the letter that a message carries, or no bytes."""
    return records.body(message.chain.to_bytes(32)) if message.sender == PORTAL else b""


def encode_message(message: Message, letter: bytes) -> rlp.RlpItem:
    """Return a message's row."""
    chain = rlp.integer_to_bytes(message.chain)
    return [message.sender, chain, message.to, rlp.integer_to_bytes(message.value), letter]


def split_hashes(data: bytes) -> list[Hash32]:
    """Return the hashes that were joined."""
    return [Hash32(data[at : at + HASH_BYTES]) for at in range(0, len(data), HASH_BYTES)]


def answer_messages(outbox: Outbox, records: PortalRecords, final_messages: int, request: bytes) -> bytes:
    """Return a page. It needs no state, so it stays available however long a download takes."""
    indices = decode_range(request)
    if not indices or indices.stop > final_messages:
        return GONE
    found = outbox.find(indices, None, None, False, PAGE_MESSAGES)
    rows = [encode_message(each, letter_of(each, records)) for each in found]
    return rlp.encode([rows, b"".join(outbox.path(indices.start + len(rows) - 1, indices.stop))])


async def fetch_messages(
    replica: Replica,
    peers: RpcPeers,
    count: int,
    root: bytes,
    final_roots: Container[bytes],
    progress: Progress,
) -> None:
    """Continue the outbox's download up to `count` messages with this root, or raise `StateUnavailable`.

    It records the ends of the prefixes that have one of the `final_roots`.
    """
    outbox = replica.outbox
    sources = peers.sources("the outbox")
    for start in range(outbox.whole_count, count, PAGE_MESSAGES):
        progress(f"loading message {start + 1:,} of {count:,}")
        indices = range(start, count)
        verify = partial(_verify, indices, root, outbox.path(start, start))
        page = await sources.fetch(MESSAGES, encode_range(indices), verify)
        with transaction(replica.history.database):
            for each in page:
                outbox.put(each.message)
                if each.root in final_roots:
                    outbox.put_batch_end(each.message.index + 1)
                if each.letter:
                    replica.portal.put(PreimageKind.SENT, each.letter, each.message.index)
            outbox.mark_whole(start + len(page))


def _verify(indices: range, root: bytes, path: Sequence[bytes], answer: bytes) -> list[_ProvenMessage]:
    """Check a page. `path` has the left siblings of its first message."""
    fields = Reader.open(answer, "messages", max_bytes=ANSWER_BYTES_MAX)
    left = list(path)
    page = []
    for index, row in enumerate(fields.lists("messages", max_items=PAGE_MESSAGES), indices.start):
        message, letter = read_message(index, row)
        page.append(_ProvenMessage(message, letter, _append(message, left, EMPTY_ROOTS)))
    if len(page) != min(PAGE_MESSAGES, len(indices)):
        raise InvalidProof("a page of the outbox has the wrong number of messages")
    right = split_hashes(fields.fixed("path", OUTBOX_DEPTH * HASH_BYTES))
    fields.close()
    if _append(page[-1].message, left, right) != root:
        raise InvalidProof("the messages do not match the outbox root")
    return page


def read_message(index: int, row: Reader) -> tuple[Message, bytes]:
    """Return a row's message and letter, or raise `InvalidMessage` or `InvalidProof`."""
    sender = Address(row.fixed("sender", ADDRESS_BYTES))
    chain = row.integer("chain", 256)
    to = Address(row.fixed("to", ADDRESS_BYTES))
    value = row.integer("value", 256)
    letter = row.blob("letter", max_bytes=BODY_BYTES_MAX if sender == PORTAL else 0)
    row.close()
    if sender == PORTAL and int.from_bytes(keccak256(letter)) != chain:
        raise InvalidProof(f"the letter of message {index} has the wrong hash")
    return Message(index, sender, chain, to, value), letter


def _append(message: Message, left: list[bytes], right: Sequence[bytes]) -> bytes:
    """Return the root above a message, and update `left` for the next one, as `Gateway` does."""
    node = message.leaf
    for height in range(OUTBOX_DEPTH):
        if message.index >> height & 1:
            node = keccak256(left[height] + node)
        else:
            left[height] = node
            node = keccak256(node + right[height])
    return node
