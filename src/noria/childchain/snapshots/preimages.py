"""Transfers the open requests and the failed local letters, and proves that none is missing.

The keys of a storage trie are hashes, so only a slot's value shows what it holds. In `Portal`, only the head
of an open request exceeds 160 bits, so these can be counted. A failed letter's slot holds 2, but so can a
counter or an amount. The letters are therefore complete once the key of every slot with a 2 is known. That is
why a node also sends the addresses of such counters and amounts.

A request is a block's hash and the hash after which to continue, or zeros. An answer to ``scan`` is
``rlp([[[kind, preimage], …], hash after which to continue])``, in the order of the hashes. The last has no
hash. Every account that has ever used `Portal` is a row of the server's table, so a scan may find nothing.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from noria._core import InvalidProof
from noria.bindings.portal.letters import Letter
from noria.bindings.portal.tokens import child_address
from noria.childchain.messages import EntryKind
from noria.childchain.parent import ParentHistory
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.portal_records import PAGE_ROWS, PortalRecords
from noria.childchain.replica.portal_state import (
    FAILED,
    LETTERS,
    MAIN_TOKENS,
    OWED,
    PortalState,
    PreimageKind,
    slot_of,
)
from noria.childchain.replica.pruning import HOLD_SECONDS
from noria.childchain.snapshots.sources import ANSWER_BYTES_MAX, BODY_BYTES_MAX, SCAN, SCAN_ROWS, RpcPeers
from noria.consensus.wire import Reader
from noria.network.peers import PeerId
from noria.network.state.errors import StateUnavailable
from noria.primitives import rlp
from noria.primitives.disk.databases import transaction
from noria.primitives.hashes import keccak256
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, UINT256_MAX, ZERO_HASH, Address

PAGE_PREIMAGES: Final = 512
"""With the longest requests, a page has less than a megabyte."""
HEAD_MIN: Final = 2**160
"""A smaller head needs a requester whose address begins with 96 zero bits, which nobody can find."""
SCANS_MAX: Final = 10_000
"""The most answers that are taken from one node. They cover 100 million rows, for which a stranger would
need all of a child's gas for two months at the default rate."""
TURN_SECONDS: Final = 60.0
"""After this time the next node gets a turn, so that one with endless answers cannot hide an honest one."""
_SUBJECT: Final = "the open requests"
_LETTER_SOURCE: Final = slice(32, 64)


class _PreimagePage(NamedTuple):
    """The kinds and bodies in an answer, and the hash after which to continue, which the last one lacks."""

    rows: list[tuple[int, bytes]]
    end: bytes


def answer_scan(records: PortalRecords, state: PortalState, after: bytes) -> bytes:
    """Return the needed preimages among the next `SCAN_ROWS`, up to a full page."""
    rows: list[rlp.RlpItem] = []
    for _ in range(0, SCAN_ROWS, PAGE_ROWS):
        candidates = records.candidates(after, min(PAGE_ROWS, SCAN_ROWS))
        if not candidates:
            return rlp.encode([rows, b""])
        for after, kind, body in candidates:
            if state.needs(kind, body):
                rows.append([rlp.integer_to_bytes(kind), body])
            if len(rows) == PAGE_PREIMAGES:
                return rlp.encode([rows, after])
    return rlp.encode([rows, after])


async def fetch_preimages(
    replica: Replica, peers: RpcPeers, first: PeerId, state: PortalState, progress: Progress
) -> None:
    """Ask the nodes in turns until nothing is missing, or raise `StateUnavailable`."""
    requests = await replica.in_thread(state.count, HEAD_MIN, UINT256_MAX)
    failures = await replica.in_thread(state.count, FAILED, FAILED)
    if not requests and not failures:
        return
    from_inbox = {slot for slot in _inbox_slots(replica.history) if state.read(slot) == FAILED}
    order = sorted(peers.ids(), key=lambda peer: peer != first)
    scans = deque(_NodeScan(replica, peers, peer, state) for peer in order)
    while scans:
        scan = scans.popleft()
        with suppress(StateUnavailable):
            if not await scan.take_turn(progress):
                scans.append(scan)
            elif _count_known(replica.portal, state, from_inbox) == (requests, failures):
                return
            else:
                peers.problems[scan.peer] = "it withholds open requests or failed letters"
    raise StateUnavailable("no node serves all open requests and failed letters")


class _NodeScan:
    """The progress through one node's table. Nothing proves where an answer ends, so each has its own."""

    def __init__(self, replica: Replica, peers: RpcPeers, peer: PeerId, state: PortalState) -> None:
        self.peer = peer
        self._replica = replica
        self._peers = peers
        self._state = state
        self._sources = peers.sources(_SUBJECT, peer)
        self._after: bytes = ZERO_HASH
        self._count = 0
        # No node promises to keep the state for longer.
        self._deadline = time.monotonic() + HOLD_SECONDS

    async def take_turn(self, progress: Progress) -> bool:
        """Store the next pages, and return whether the last was among them. Raise `StateUnavailable`."""
        turn_ends = time.monotonic() + TURN_SECONDS
        while self._count < SCANS_MAX and time.monotonic() < self._deadline:
            progress(f"loading the open requests: {int.from_bytes(self._after) / UINT256_MAX:.0%}")
            page = await self._fetch()
            self._store(page)
            self._count += 1
            self._after = page.end
            if not page.end or time.monotonic() >= turn_ends:
                return not page.end
        self._peers.problems[self.peer] = "its list of open requests does not end"
        raise StateUnavailable("a node's list of open requests does not end")

    async def _fetch(self) -> _PreimagePage:
        self._sources.turn_to(_SUBJECT)  # The turns of other nodes must not use up its patience.
        verify = partial(_verify, self._state, self._after)
        return await self._sources.fetch(SCAN, self._state.block_hash + self._after, verify)

    def _store(self, page: _PreimagePage) -> None:
        records = self._replica.portal
        with transaction(self._replica.history.database):
            for kind, body in page.rows:
                records.put(kind, body)
                # A later refund can leave this account owed 2 wei, and no log names it again.
                if kind == PreimageKind.REQUEST and (asked := self._state.open_request(body)):
                    records.put(PreimageKind.ACCOUNT, asked.refund_to)


def _decode(answer: bytes) -> _PreimagePage:
    fields = Reader.open(answer, "preimages", max_bytes=ANSWER_BYTES_MAX)
    rows = [
        (row.integer("kind", 8), row.blob("preimage", max_bytes=BODY_BYTES_MAX))
        for row in fields.lists("preimages", max_items=PAGE_PREIMAGES)
    ]
    end = fields.blob("end", max_bytes=HASH_BYTES)
    fields.close()
    return _PreimagePage(rows, end)


def _verify(state: PortalState, after: bytes, answer: bytes) -> _PreimagePage:
    page = _decode(answer)
    last = after
    for kind, body in page.rows:
        if keccak256(body) <= last or not state.needs(kind, body):
            raise InvalidProof("a request or letter is repeated, or does not match Portal's state")
        last = keccak256(body)
    if page.end and (len(page.end) != HASH_BYTES or page.end < last or page.end == after):
        raise InvalidProof("its list of open requests does not advance")
    return page


def _count_known(records: PortalRecords, state: PortalState, from_inbox: set[int]) -> tuple[int, int]:
    """Count the known open requests, and the slots with a 2 whose keys are known."""
    requests = 0
    slots = set(from_inbox)
    for kind, body in records.needed_by(state):
        requests += kind == PreimageKind.REQUEST
        slots.update(slot for slot in state.slots(kind, body) if state.read(slot) == FAILED)
    return requests, len(slots)


def _inbox_slots(history: ParentHistory) -> Iterator[int]:
    """Yield the slots to which a letter from another chain can have written a 2."""
    yield slot_of(MAIN_TOKENS, child_address(Address(FAILED.to_bytes(ADDRESS_BYTES))))
    for start in range(0, history.inbox_count(), PAGE_ROWS):
        for entry in history.entries(start, start + PAGE_ROWS):
            if entry.kind != EntryKind.LETTER:
                continue
            # The contract also accepts encodings that `Letter` refuses.
            yield slot_of(LETTERS, entry.raw[_LETTER_SOURCE], keccak256(entry.raw))
            if (letter := Letter.decode(entry.raw)) and (answer := letter.answer):
                yield slot_of(OWED, answer.courier)
