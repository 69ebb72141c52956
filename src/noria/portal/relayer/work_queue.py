"""When the message relayer next looks at each request and letter.

The queue is a temporary file, so a flood does not affect memory. Each start rebuilds it from the logs.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Container
from enum import IntEnum
from typing import NamedTuple

from noria.primitives.types import Hash32


class Lane(IntEnum):
    """Each lane has its own workers, so that what is cheap to send cannot hold up what is paid for."""

    MOVING = 0
    """Somebody has paid for it on the main chain."""
    NEW = 1
    """The child has just logged it."""
    OLD = 2
    """It is history, or it did not pay at the last look."""


class Item(NamedTuple):
    """An id, the time of its last progress, and the first block that may concern it on each chain."""

    id: Hash32
    lane: Lane
    moved: float
    main_block: int
    child_block: int


class WorkQueue:
    """The ids that may need work. Times are Unix seconds."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("", isolation_level=None)
        self._database.executescript(
            "PRAGMA journal_mode = OFF;"
            "CREATE TABLE items (id BLOB PRIMARY KEY, lane, moved, main_block, child_block, due);"
            "CREATE INDEX by_due ON items (lane, due);"
        )

    def close(self) -> None:
        """Delete the file."""
        self._database.close()

    def note(self, item: Item, due: float) -> None:
        """Add an item, or bring it forward."""
        self._database.execute(
            "INSERT INTO items VALUES (?1, ?2, ?3, ?4, ?5, ?6) ON CONFLICT DO UPDATE SET "
            "lane = min(lane, ?2), moved = ?3, main_block = min(main_block, ?4), "
            "child_block = min(child_block, ?5), due = min(coalesce(due, ?6), ?6)",
            (*item, due),
        )

    def take(self, lane: Lane, now: float, most: int, busy: Container[Hash32]) -> list[Item]:
        """Return due items that are not `busy`. They are not due again before `put` or `note`."""
        query = "SELECT * FROM items WHERE lane = ? AND due <= ? ORDER BY due LIMIT ?"
        rows = self._database.execute(query, (lane, now, most)).fetchall()
        items = [Item(row[0], lane, *row[2:5]) for row in rows if row[0] not in busy]
        self._database.executemany("UPDATE items SET due = NULL WHERE id = ?", [each[:1] for each in items])
        return items

    def put(self, item: Item, due: float | None) -> None:
        """Return a taken item, or forget it if `due` is None. A `note` in the meantime prevails."""
        if due is None:
            self._database.execute("DELETE FROM items WHERE id = ? AND due IS NULL", item[:1])
        else:
            query = "UPDATE items SET lane = ?2, moved = ?3, due = ?4 WHERE id = ?1 AND due IS NULL"
            self._database.execute(query, (*item[:3], due))
