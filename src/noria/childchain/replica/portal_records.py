"""The bodies of a child's letters and requests, which must outlive the blocks that logged them.

Each is stored under its hash. The outbox and the state decide which count, so a rollback deletes nothing.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.json import decode

from noria._core import Engine
from noria.bindings.access import EventLog
from noria.bindings.access_json import LogJson, decode_log
from noria.bindings.portal.events import Asked, Closed, Delivered, Written, decode_event
from noria.bindings.portal.letters import Letter
from noria.childchain.hub.events import decode_message
from noria.childchain.messages import Batch, Message
from noria.childchain.replica.portal_state import PortalState, PreimageKind, encode_request
from noria.childchain.replica.store import ReplicaError
from noria.childchain.rules import MAX_WORK
from noria.execution.system_contracts import GATEWAY, PORTAL
from noria.primitives.disk.databases import transaction
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32

PAGE_BLOCKS: Final = 32
"""Blocks whose logs are in memory at once. One block can log about a megabyte."""
PAGE_ROWS: Final = 1_000
_LETTER_ID: Final = slice(96, 128)


def portal_logs(engine: Engine, batch: Batch) -> Iterator[list[EventLog]]:
    """Yield the logs of `Portal` and `Gateway` in a stored batch, which need not be canonical. It blocks."""
    hashes: list[bytes] = []
    block_hash: bytes = batch.last_hash
    for _ in range(batch.count):
        if (header := engine.header(block_hash)) is None:
            raise ReplicaError(f"a block of batch {batch.n} is missing: name an empty folder with --dir")
        hashes.insert(0, block_hash)
        block_hash = header.parent_hash
    for start in range(0, len(hashes), PAGE_BLOCKS):
        found = engine.logs_json(hashes[start : start + PAGE_BLOCKS], [PORTAL, GATEWAY], [], MAX_WORK)
        if logs := decode(found, type=list[LogJson]):
            yield [decode_log(log) for log in logs]


class PortalRecords:
    """The table of preimages. A `key` selects those with this id or hash.

    Attributes
    ----------
    is_deployed
        Whether the child has `Portal`.
    """

    def __init__(self, database: sqlite3.Connection, engine: Engine, child: int) -> None:
        self._database = database
        self._engine = engine
        self._child = child
        self.is_deployed = bool(engine.code(engine.genesis_hash, PORTAL))

    # ------------------------------------------------------------ reading

    def body(self, key: bytes) -> bytes:
        """Return the preimage of a hash, or no bytes."""
        row = self._database.execute("SELECT body FROM preimages WHERE hash = ?", (key,)).fetchone()
        return b"" if row is None else bytes(row[0])

    def sent_letters(self, key: Hash32 | None) -> Iterator[tuple[int, Letter]]:
        """Yield letters with the indices of their messages, even those of removed batches."""
        for found, index in self._find("message IS NOT NULL", key):
            if (letter := Letter.decode(self.body(found))) is not None:
                yield index, letter

    def open_requests(self, block_hash: bytes, key: Hash32 | None = None) -> list[Asked]:
        """Return the requests that are open after a block."""
        state = PortalState(self._engine, block_hash, self._child)
        return [
            asked for body in self._bodies(PreimageKind.REQUEST, key) if (asked := state.open_request(body))
        ]

    def failed_letters(self, block_hash: bytes, key: Hash32 | None = None) -> list[Letter]:
        """Return the letters of expired requests whose callbacks can be repeated after a block."""
        state = PortalState(self._engine, block_hash, self._child)
        failed = (
            body for body in self._bodies(PreimageKind.LOCAL, key) if state.needs(PreimageKind.LOCAL, body)
        )
        return [letter for letter in map(Letter.decode, failed) if letter is not None]

    def needed_by(self, state: PortalState) -> Iterator[tuple[int, bytes]]:
        """Yield the kinds and the bodies that a state needs, in the order of their hashes."""
        after = b""
        while rows := self.candidates(after, PAGE_ROWS):
            yield from ((kind, body) for _, kind, body in rows if state.needs(kind, body))
            after = rows[-1][0]

    def candidates(self, after: bytes, limit: int) -> list[tuple[bytes, int, bytes]]:
        """Return the hashes, kinds and bodies that a state may need, in the order of the hashes."""
        query = "SELECT hash, kind, body FROM preimages WHERE kind != 0 AND hash > ? ORDER BY hash LIMIT ?"
        return self._database.execute(query, (after, limit)).fetchall()

    def _bodies(self, kind: PreimageKind, key: Hash32 | None) -> Iterator[bytes]:
        return (self.body(found) for found, _ in self._find(f"kind = {kind.value}", key))

    def _find(self, condition: str, key: Hash32 | None) -> list[tuple[bytes, int]]:
        keyed = "?1 IS NULL" if key is None else "(hash = ?1 OR id = ?1)"
        query = f"SELECT hash, message FROM preimages WHERE {condition} AND {keyed} ORDER BY +message"
        return self._database.execute(query, (key,)).fetchall()

    # ------------------------------------------------------------ writing

    def put(self, kind: int, body: bytes, message: int | None = None) -> None:
        """Store a preimage. A letter in the outbox has the index of its `message`."""
        letter_id = body[_LETTER_ID] if kind in (PreimageKind.SENT, PreimageKind.LOCAL) else None
        row = (keccak256(body), kind, letter_id, message, body)
        self._database.execute("REPLACE INTO preimages VALUES (?, ?, ?, ?, NULL, ?)", row)

    def apply(self, logs: Sequence[EventLog]) -> None:
        """Store what the next logs of a true batch reveal."""
        with transaction(self._database) as database:
            for log in logs:
                match decode_event(log) or decode_message(log):
                    case Asked() as asked:
                        self.put(PreimageKind.REQUEST, encode_request(self._child, asked))
                        self.put(PreimageKind.ACCOUNT, asked.requester)
                        self.put(PreimageKind.ACCOUNT, asked.refund_to)
                    case Written(letter=letter) if letter.target == self._child:
                        self.put(PreimageKind.LOCAL, letter.encode())
                    case Written(letter=letter):
                        self.put(PreimageKind.SENT, letter.encode())
                        self.put(PreimageKind.ACCOUNT, letter.sender)
                    case Message() as message if message.sender == PORTAL:
                        query = "UPDATE preimages SET message = ? WHERE hash = ?"
                        database.execute(query, (message.index, message.chain.to_bytes(32)))
                    case Closed(id=key) | Delivered(hash=key, success=True):
                        query = "UPDATE preimages SET ended = ? WHERE hash = ?"
                        database.execute(query, (log.block_number, key))

    def forget_ended(self) -> None:
        """Delete some requests and local letters that no stored state needs."""
        engine = self._engine
        oldest = engine.canonical_hash(engine.first_state)
        query = "SELECT hash, kind, body FROM preimages WHERE ended <= ? LIMIT ?"
        rows = self._database.execute(query, (engine.first_state, PAGE_ROWS)).fetchall()
        if oldest is None or not rows:
            return
        state = PortalState(engine, oldest, self._child)
        with transaction(self._database) as database:
            for key, kind, body in rows:
                if state.needs(kind, body):  # The batch that ended it was removed.
                    database.execute("UPDATE preimages SET ended = NULL WHERE hash = ?", (key,))
                else:
                    database.execute("DELETE FROM preimages WHERE hash = ?", (key,))
