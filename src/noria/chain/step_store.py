"""The anchors and steps that a node serves, in an SQLite file beside the block store.

The file is separate so that it can be deleted: the node records the steps again for the states that it has.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from noria.chain.blocks.store import BlockStoreError
from noria.light.anchors import Anchor
from noria.light.step_messages import Wanted
from noria.light.steps import Step
from noria.primitives.disk.databases import Migrations, open_database
from noria.primitives.disk.storage_faults import NewerData, database_files, remedy
from noria.primitives.types import Hash32

FILE_NAME: Final = "steps.sqlite"
MILESTONES_MAX: Final = 256
"""Old steps that stay because the miners changed at them."""
_TABLES: Final = """
CREATE TABLE IF NOT EXISTS chain (genesis BLOB PRIMARY KEY);
CREATE TABLE IF NOT EXISTS steps (
    epoch INTEGER PRIMARY KEY, milestone INTEGER NOT NULL, finality BLOB NOT NULL, anchor BLOB NOT NULL
);
"""
MIGRATIONS: Final[Migrations] = {1: _TABLES}


class StepStore:
    """The steps of one chain. Thread-safe. The first use opens the file; any can raise `BlockStoreError`."""

    def __init__(self, block_store: Path, genesis_root: Hash32) -> None:
        self.path = block_store.with_name(FILE_NAME)
        self._genesis_root = genesis_root
        self._lock = threading.Lock()
        self._db: sqlite3.Connection | None = None
        self._closed = False

    def close(self) -> None:
        """Close the file."""
        with self._lock:
            self._closed = True
            if self._db is not None:
                self._db.close()

    def put(self, anchor: Anchor, finality: bytes) -> None:
        """Store an anchor. ``finality`` is empty if no step leads to it."""
        epoch = anchor.checkpoint.epoch
        self._run("INSERT OR REPLACE INTO steps VALUES (?, 0, ?, ?)", epoch, finality, anchor.encoded)

    def newest(self, wanted: Wanted) -> tuple[bytes, bytes]:
        """Return the anchor and the finality that answer a request; both are empty if there is none."""
        rows = self._run(
            "SELECT anchor, finality FROM steps WHERE epoch BETWEEN ? AND ? AND (? OR length(finality))"
            " ORDER BY epoch DESC LIMIT 1",
            wanted.first,
            wanted.last,
            wanted.anchor_only,
        )
        anchor, finality = rows[0] if rows else (b"", b"")
        return anchor, b"" if wanted.anchor_only else finality

    def step_after(self, epoch: int) -> tuple[bytes, bytes] | None:
        """Return the first step after an epoch."""
        query = (
            "SELECT anchor, finality FROM steps WHERE epoch > ? AND length(finality) ORDER BY epoch LIMIT 1"
        )
        return next(iter(self._run(query, epoch)), None)

    def epochs_before(self, epoch: int) -> list[int]:
        """Return the stored epochs before one in ascending order, except the milestones."""
        query = "SELECT epoch FROM steps WHERE epoch < ? AND NOT milestone ORDER BY epoch"
        return [row[0] for row in self._run(query, epoch)]

    def delete(self, epoch: int) -> None:
        """Delete an epoch's anchor and step."""
        self._run("DELETE FROM steps WHERE epoch = ?", epoch)

    def make_milestone(self, epoch: int) -> None:
        """Keep a step until `MILESTONES_MAX` newer milestones exist."""
        self._run("UPDATE steps SET milestone = 1 WHERE epoch = ?", epoch)
        self._run(
            "DELETE FROM steps WHERE epoch <="
            " (SELECT epoch FROM steps WHERE epoch <= ? ORDER BY epoch DESC LIMIT 1 OFFSET ?)",
            epoch,
            MILESTONES_MAX,
        )

    def _run(self, statement: str, *arguments: object) -> list[Any]:
        with self._lock:
            if self._closed:
                raise BlockStoreError(f"{self.path} is closed")
            try:
                self._db = self._db or open_database(
                    self.path, MIGRATIONS, synchronous="NORMAL", prepare=self._prepare
                )
                return self._db.execute(statement, arguments).fetchall()
            except NewerData as error:
                raise BlockStoreError(str(error)) from error
            except sqlite3.Error as error:
                advice = f"stop the node and delete this file only, {database_files(self.path)}"
                raise BlockStoreError(f"{self.path}: {error}; {remedy(error, advice)}") from error

    def _prepare(self, db: sqlite3.Connection) -> None:
        if db.execute("SELECT genesis FROM chain").fetchall() != [(self._genesis_root,)]:
            # Peers would ban this node for the steps of a chain that the folder held before.
            db.executescript("DELETE FROM steps; DELETE FROM chain;")
            db.execute("INSERT INTO chain VALUES (?)", (self._genesis_root,))


def keep_steps(block_store: Path, genesis_root: Hash32, steps: Iterable[Step]) -> None:
    """Store the steps that a new node followed, so that it can serve them. Raise `BlockStoreError`."""
    with closing(StepStore(block_store, genesis_root)) as store:
        for step in steps:
            store.put(step.anchor, step.finality)
