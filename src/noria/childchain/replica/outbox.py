"""A child's messages and their Merkle tree, in the replica's database."""

from __future__ import annotations

import sqlite3
from collections.abc import Container, Sequence
from typing import Final

from msgspec.json import decode, encode

from noria._core import Engine
from noria.bindings.access_json import LogJson, decode_log
from noria.childchain.hub.events import decode_message
from noria.childchain.messages import EMPTY_ROOTS, OUTBOX_DEPTH, Message
from noria.childchain.replica.schema import LETTER_RECIPIENT, LETTER_SENDER
from noria.childchain.rules import MAX_WORK
from noria.execution.contract import Gateway
from noria.execution.system_contracts import GATEWAY
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32

_INVOLVING: Final = f"""
SELECT message FROM messages WHERE id IN (
    SELECT id FROM messages WHERE sender = ?1 AND id >= ?2 AND id < ?3
    UNION SELECT id FROM messages WHERE recipient = ?1 AND id >= ?2 AND id < ?3
    UNION SELECT message FROM preimages WHERE {LETTER_SENDER} = ?1 AND message >= ?2 AND message < ?3
    UNION SELECT message FROM preimages WHERE {LETTER_RECIPIENT} = ?1 AND message >= ?2 AND message < ?3
    ORDER BY 1 LIMIT ?4
) ORDER BY id
"""


def block_messages(engine: Engine, block_hash: bytes) -> list[Message]:
    """Return the messages that a stored block sends, in order."""
    found = engine.logs_json([block_hash], [GATEWAY], [[Gateway.topic("Sent")]], MAX_WORK)
    logs = map(decode_log, decode(found, type=list[LogJson]))
    return [message for message in map(decode_message, logs) if message is not None]


def subtrees(indices: range) -> list[tuple[int, int]]:
    """Return the levels and positions of the fewest complete subtrees that hold these messages, in order."""
    found = []
    start = indices.start
    while start < indices.stop:
        level = (indices.stop - start).bit_length() - 1
        while start % (1 << level):
            level -= 1
        found.append((level, start >> level))
        start += 1 << level
    return found


class Outbox:
    """Stores messages and the roots of complete subtrees.

    Readers say how many messages count. A rollback therefore deletes nothing: later messages overwrite.

    A customer's snapshot may skip messages. The tree then has the roots of their subtrees, which suffice to
    extend it, and the paths of those messages that `put_proven` adds.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    @property
    def whole_count(self) -> int:
        """The number of first messages that the last download has left without a gap."""
        row = self._database.execute("SELECT count FROM outbox_download").fetchone()
        return 0 if row is None else int(row[0])

    @property
    def has_skipped(self) -> bool:
        """Whether the last download has skipped messages. Otherwise `whole_count` may be outdated."""
        return bool(self._database.execute("SELECT 1 FROM outbox_download WHERE goal IS NULL").fetchone())

    def begin_download(self, known: int, goal: bytes, final_roots: Container[bytes]) -> None:
        """Set `whole_count` for a download from `known` messages to the root `goal`. Use a transaction.

        An earlier download counts if its goal is still final, which a reset of the main chain can undo. It
        must not have begun after `known`, or true roots would look false for lack of their `batch_ends`.
        """
        query = "SELECT count, goal FROM outbox_download WHERE start <= ?"
        row = self._database.execute(query, (known,)).fetchone()
        count = max(known, row[0]) if row and row[1] in final_roots else known
        self._database.execute("DELETE FROM skipped_batch_ends WHERE count > ?", (count,))
        self._database.execute("DELETE FROM outbox_download")
        self._database.execute("INSERT INTO outbox_download VALUES (?, ?, ?)", (count, known, goal))

    def mark_whole(self, count: int) -> None:
        """Record that a download has stored so many first messages."""
        self._database.execute("UPDATE outbox_download SET count = ?", (count,))

    def skip_from(self, start: int) -> None:
        """Give up the download's goal, because the messages from `start` on are skipped."""
        self._database.execute("UPDATE outbox_download SET goal = NULL")
        # Removed batches may have left messages, which nothing will overwrite now.
        self._database.execute("DELETE FROM messages WHERE id >= ?", (start,))

    def put(self, message: Message) -> None:
        """Store a message after all earlier ones."""
        self._put_row(message)
        self.put_subtree(0, message.index, message.leaf)

    def put_subtree(self, level: int, position: int, node: Hash32) -> None:
        """Store the root of a complete subtree after all earlier ones, and the roots that it completes."""
        self._put_node(level, position, node)
        if position % 2:
            left = self.node(level, position - 1, position << level)
            self.put_subtree(level + 1, position // 2, keccak256(left + node))

    def put_proven(self, message: Message, path: Sequence[Hash32], count: int) -> None:
        """Store a skipped message with its path in the tree of the first `count` messages."""
        self._put_row(message)
        for level, sibling in enumerate(path):
            position = (message.index >> level) ^ 1
            if (position + 1) << level <= count:
                self._put_node(level, position, sibling)

    def put_batch_end(self, count: int) -> None:
        """Record that a final batch before a snapshot ends with so many messages."""
        self._database.execute("INSERT INTO skipped_batch_ends VALUES (?)", (count,))

    def batch_ends(self, indices: range, limit: int = -1) -> list[int]:
        """Return the first numbers of messages with which batches end strictly inside a range."""
        query = (
            "SELECT outbox FROM checks WHERE outbox > ?1 AND outbox < ?2 "
            "UNION SELECT count FROM skipped_batch_ends WHERE count > ?1 AND count < ?2 ORDER BY 1 LIMIT ?3"
        )
        return [count for (count,) in self._database.execute(query, (indices.start, indices.stop, limit))]

    def involving(self, account: Address, indices: range, limit: int) -> list[Message]:
        """Return the first messages in a range that name an account, or whose letters may."""
        rows = self._database.execute(_INVOLVING, (account, indices.start, indices.stop, limit))
        return [decode(row[0], type=Message) for row in rows]

    def is_claimed(self, index: int, through: int) -> bool:
        """Return whether a message was claimed up to a main-chain block."""
        query = "SELECT 1 FROM claims WHERE id = ? AND block <= ?"
        return self._database.execute(query, (index, through)).fetchone() is not None

    def find(
        self, indices: range, sender: Address | None, to: Address | None, unclaimed: bool, limit: int
    ) -> list[Message]:
        """Return the first messages in a range that meet all given conditions."""
        if not indices:
            return []
        conditions = {
            "id >= ?": indices.start,
            "id < ?": indices.stop,
            "sender = ?": sender,
            "recipient = ?": to,
        }
        given = {condition: value for condition, value in conditions.items() if value is not None}
        where = " AND ".join(given) + (" AND id NOT IN (SELECT id FROM claims)" if unclaimed else "")
        query = f"SELECT message FROM messages WHERE {where} ORDER BY id LIMIT ?"
        return [
            decode(row[0], type=Message) for row in self._database.execute(query, (*given.values(), limit))
        ]

    def root(self, count: int) -> Hash32:
        """Return the root of the first `count` messages."""
        return self.node(OUTBOX_DEPTH, 0, count)

    def path(self, index: int, count: int) -> tuple[Hash32, ...]:
        """Return a message's siblings, from the leaf up, in the tree of the first `count` messages."""
        return tuple(self.node(level, (index >> level) ^ 1, count) for level in range(OUTBOX_DEPTH))

    def node(self, level: int, position: int, count: int) -> Hash32:
        """Return the root of a subtree in the tree of the first `count` messages."""
        if position << level >= count:
            return EMPTY_ROOTS[level]
        if (position + 1) << level > count:
            left, right = (self.node(level - 1, 2 * position + side, count) for side in (0, 1))
            return keccak256(left + right)
        query = "SELECT hash FROM nodes WHERE level = ? AND position = ?"
        return Hash32(self._database.execute(query, (level, position)).fetchone()[0])

    def _put_row(self, message: Message) -> None:
        row = (message.index, message.sender, message.to, encode(message))
        self._database.execute("REPLACE INTO messages VALUES (?, ?, ?, ?)", row)

    def _put_node(self, level: int, position: int, node: Hash32) -> None:
        self._database.execute("REPLACE INTO nodes VALUES (?, ?, ?)", (level, position, node))
