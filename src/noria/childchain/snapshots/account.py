"""Transfers one account's messages among those that a replica has skipped, each with its path.

Nothing proves that a list is complete, so all nodes are asked, and one honest node suffices.

A request is that of ``outbox.py``, followed by the account. An answer is
``rlp([[[index, [sender, chain, to, value, letter], path], …], index at which to continue])``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from noria._core import InvalidProof
from noria.bindings.portal.letters import Letter
from noria.childchain.messages import OUTBOX_DEPTH, Message
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.outbox import Outbox
from noria.childchain.replica.portal_records import PortalRecords
from noria.childchain.replica.portal_state import PreimageKind
from noria.childchain.snapshots.outbox import (
    decode_range,
    encode_message,
    encode_range,
    letter_of,
    read_message,
    split_hashes,
)
from noria.childchain.snapshots.sources import ACCOUNT, ANSWER_BYTES_MAX, SCAN_ROWS, RpcPeers
from noria.consensus.wire import Reader
from noria.network.peers import PeerId
from noria.network.state.errors import StateUnavailable
from noria.network.state.messages import GONE
from noria.primitives import rlp
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.disk.databases import transaction
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, Address, Hash32

PAGE_LISTED: Final = 64
"""A page has about 100 kB. All nodes send theirs at once, and a slow line must carry that."""
DUST_WEI: Final = 150_000 * 10**9
"""No claim costs less, so a stranger's smaller gifts are not listed, however many there are."""
RETRY_SECONDS: Final = 1.0
"""How long a node that refuses is asked again. Every command waits for this if a keeper is down."""
GRACE_SECONDS: Final = 10.0
"""How long the other nodes may take after the first whole list, which may be the one that hides something."""
LISTING_SECONDS: Final = 300.0
"""The limit for the first list. It suffices to pass over millions of a stranger's gifts."""


class _ListedMessage(NamedTuple):
    """A message with its letter, if it has one, and its path."""

    message: Message
    letter: bytes
    path: Sequence[Hash32]


def answer_account(
    outbox: Outbox, records: PortalRecords, final_messages: int, final_number: int, request: bytes
) -> bytes:
    """Return a page. It omits the withdrawals that were claimed up to the main-chain block `final_number`."""
    indices = decode_range(request[:-ADDRESS_BYTES])
    account = Address(request[-ADDRESS_BYTES:])
    if not indices or indices.stop > final_messages:
        return GONE
    candidates = outbox.involving(account, indices, SCAN_ROWS)
    end = candidates[-1].index + 1 if len(candidates) == SCAN_ROWS else indices.stop
    rows: list[rlp.RlpItem] = []
    for each in candidates:
        letter = letter_of(each, records)
        # A letter that is claimed may still have to be delivered.
        if _concerns(account, each, letter) and (letter or not outbox.is_claimed(each.index, final_number)):
            path = b"".join(outbox.path(each.index, indices.stop))
            rows.append([rlp.integer_to_bytes(each.index), encode_message(each, letter), path])
        if len(rows) == PAGE_LISTED:
            end = each.index + 1
            break
    return rlp.encode([rows, rlp.integer_to_bytes(end)])


async def fetch_account(replica: Replica, peers: RpcPeers, account: Address) -> bool:
    """Store the account's skipped messages that any node lists. Return whether one has finished its list."""
    tasks = [asyncio.create_task(_fetch_from(replica, peers, peer, account)) for peer in peers.ids()]
    try:
        for first in asyncio.as_completed(tasks, timeout=LISTING_SECONDS):
            if await first:
                done, _ = await asyncio.wait(tasks, timeout=GRACE_SECONDS)
                for task in done:
                    task.result()  # It raises if the task could not store its messages.
                return True
    except TimeoutError:
        return False
    finally:
        await stop_tasks(tasks)
    return False


async def _fetch_from(replica: Replica, peers: RpcPeers, peer: PeerId, account: Address) -> bool:
    sources = peers.sources("the account's messages", peer, RETRY_SECONDS)
    indices = replica.skipped_messages
    root = replica.outbox.root(indices.stop)
    while indices:
        verify = partial(_verify, account, indices, root)
        try:
            page, end = await sources.fetch(ACCOUNT, encode_range(indices) + account, verify)
        except StateUnavailable:
            return False
        with transaction(replica.history.database):
            for each in page:
                replica.outbox.put_proven(each.message, each.path, indices.stop)
                if each.letter:
                    replica.portal.put(PreimageKind.SENT, each.letter, each.message.index)
        indices = range(end, indices.stop)
    return True


def _verify(account: Address, indices: range, root: bytes, answer: bytes) -> tuple[list[_ListedMessage], int]:
    fields = Reader.open(answer, "account", max_bytes=ANSWER_BYTES_MAX)
    start = indices.start
    page = []
    for row in fields.lists("messages", max_items=PAGE_LISTED):
        index = row.integer("index", OUTBOX_DEPTH, least=start)
        message, letter = read_message(index, row.list("message"))
        path = split_hashes(row.fixed("path", OUTBOX_DEPTH * HASH_BYTES))
        if message.root(path) != root or not _concerns(account, message, letter):
            raise InvalidProof(f"message {index} does not match the outbox root, or is not the account's")
        page.append(_ListedMessage(message, letter, path))
        start = index + 1
    end = fields.integer("end", OUTBOX_DEPTH, least=start)
    fields.close()
    # Otherwise a node could prolong its list with tiny answers.
    is_whole_turn = len(page) == PAGE_LISTED or end >= min(indices.start + SCAN_ROWS, indices.stop)
    if end > indices.stop or not is_whole_turn:
        raise InvalidProof("a page of the account's messages ends at the wrong index")
    return page, end


def _concerns(account: Address, message: Message, body: bytes) -> bool:
    """Return whether an account has sent a message or its letter, or gets tokens or more than dust."""
    if body and (letter := Letter.decode(body)):
        return letter.sender == account or (letter.recipient == account and letter.tokens is not None)
    return message.sender == account or (message.to == account and message.value > DUST_WEI)
