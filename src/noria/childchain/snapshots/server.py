"""Answers ``noria_snapshot``, within the limits of fast sync's server."""

from __future__ import annotations

import asyncio
from contextlib import closing
from functools import partial
from typing import Final

from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checked import CheckedBatch
from noria.childchain.replica.outbox import Outbox
from noria.childchain.replica.portal_records import PortalRecords
from noria.childchain.replica.portal_state import PortalState
from noria.childchain.replica.schema import MIGRATIONS
from noria.childchain.snapshots.account import answer_account
from noria.childchain.snapshots.offers import encode_offer
from noria.childchain.snapshots.outbox import answer_messages
from noria.childchain.snapshots.prefixes import answer_prefixes
from noria.childchain.snapshots.preimages import answer_scan
from noria.childchain.snapshots.sources import ACCOUNT, ANCESTORS, MESSAGES, OFFER, PREFIXES, SCAN, STATE
from noria.network.errors import Refusal
from noria.network.state.answers import ReadQueue, answer_ancestors, answer_state
from noria.network.state.messages import GONE, PART_NAME_BYTES_MAX, PARTS_MAX
from noria.primitives.disk.databases import open_database
from noria.primitives.types import HASH_BYTES

REQUEST_BYTES_MAX: Final = HASH_BYTES + PARTS_MAX * PART_NAME_BYTES_MAX
_PARTS: Final = (OFFER, STATE, ANCESTORS, SCAN, MESSAGES, PREFIXES, ACCOUNT)


class SnapshotServer:
    """Serves the snapshot of a replica's last final batch, and earlier ones while their states remain."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._queue = ReadQueue()

    async def answer(self, client: str, part: str, request: bytes) -> bytes:
        """Return a part, or no bytes if it is missing. Raise `Refusal` for a bad or excessive request."""
        if part not in _PARTS:
            raise Refusal(f"a snapshot has no such part: ask for one of {', '.join(_PARTS)}")
        if len(request) > REQUEST_BYTES_MAX:
            raise Refusal(f"a request for a snapshot has at most {REQUEST_BYTES_MAX:,} bytes")
        if self._replica.history.database.in_transaction:
            raise Refusal("this node's disk is full, so its files may be incomplete: ask another node")
        if (final := self._replica.final_check) is None or self._replica.skipped_messages:
            return GONE
        if part == OFFER:
            self._replica.retention.hold(final.batch.last)
        # A client that hangs up must not free its turn while its thread still runs.
        return await asyncio.shield(self._queue.answer(partial(self._read, final, part), client, request))

    def _read(self, final: CheckedBatch, part: str, request: bytes) -> bytes:
        replica = self._replica
        engine = replica.engine
        if part == OFFER:
            block = engine.block_rlp(final.batch.last_hash) if request == engine.genesis_hash else None
            return GONE if block is None else encode_offer(final.batch, block)
        if part == STATE:
            return answer_state(engine, request)
        if part == ANCESTORS:
            return answer_ancestors(engine, request)
        # The replica's own connection belongs to the event loop.
        with closing(open_database(replica.history.path, MIGRATIONS, synchronous="NORMAL")) as database:
            records = PortalRecords(database, engine, replica.child)
            if part == MESSAGES:
                return answer_messages(Outbox(database), records, final.outbox, request)
            if part == PREFIXES:
                return answer_prefixes(Outbox(database), final.outbox, request)
            if part == ACCOUNT:
                final_number = replica.history.final_number
                return answer_account(Outbox(database), records, final.outbox, final_number, request)
            state = PortalState(engine, request[:HASH_BYTES], replica.child)
            return answer_scan(records, state, request[HASH_BYTES:])
