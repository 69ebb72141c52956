"""The hub's history of one child, as the main chain's logs tell it. Nothing here executes a block."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, Self, TypeVar

from msgspec.json import decode

from noria.bindings.access import Head, HistoryAccess
from noria.childchain.hub.events import Challenged
from noria.childchain.hub.views import read_parameters
from noria.childchain.messages import Batch, BlocksSummary, Entry
from noria.childchain.parent_logs import LogMirror, Progress
from noria.childchain.parent_tables import ParentChanged
from noria.childchain.replica.store import open_store, store_errors
from noria.childchain.rules import MAX_BLOCK_ENTRIES
from noria.execution.spec.hub_parameters import HubParameters
from noria.primitives.disk.databases import transaction
from noria.primitives.types import Address, Hash32

_OPEN: Final = "closed IS NULL AND removed IS NULL"
_T = TypeVar("_T")


class ParentHistory:
    """The operator, inbox, batches, challenges and claims of a child, as of the last `sync`.

    The history lives in a database, so its length does not affect memory. Removed batches are left out,
    unless a method says otherwise. Use `open`, and call all methods from one event loop.

    Attributes
    ----------
    head, final_number
        The main chain's head and the number of its last final block.
    terms
        The hub's periods and limits.
    """

    def __init__(
        self, access: HistoryAccess, child: int, path: Path, terms: HubParameters, head: Head
    ) -> None:
        self.child = child
        self.path = path
        self.terms = terms
        self.head = head
        self.final_number = 0
        self.database = open_store(path, access.genesis_root, child)
        self._mirror = LogMirror(access, self.database, child)
        self._syncing = asyncio.Lock()

    @classmethod
    async def open(cls, access: HistoryAccess, child: int, path: Path) -> Self:
        """Open the history in a file. Raise `ChainAccessError` or `ReplicaError`."""
        return cls(access, child, path, await read_parameters(access), await access.head())

    def close(self) -> None:
        """Close the database."""
        self.database.close()

    async def sync(self, progress: Progress | None = None) -> None:
        """Read the logs up to the main chain's head. Raise `ChainAccessError` or `ReplicaError`."""
        async with self._syncing:
            with store_errors(self.path):
                self.head, self.final_number = await self._mirror.sync(progress)

    @property
    def operator(self) -> Address | None:
        """The operator, if the child has one."""
        return self._value(Address, "SELECT operator FROM operators ORDER BY rowid DESC")

    def operators(self) -> set[Address]:
        """Return all accounts that have ever operated the child."""
        query = "SELECT DISTINCT operator FROM operators WHERE operator IS NOT NULL"
        return {Address(operator) for (operator,) in self.database.execute(query)}

    # ------------------------------------------------------------ batches

    @property
    def last_batch(self) -> Batch | None:
        """The last batch, true or false; None before the first."""
        return self._batch("removed IS NULL ORDER BY n DESC")

    def final_count(self, through: int | None = None) -> int:
        """Return how many batches the hub has finalised, optionally up to a main-chain block."""
        query = "SELECT n FROM finals WHERE ?1 IS NULL OR block <= ?1 ORDER BY n DESC"
        return self._value(int, query, through) or 0

    def batch(self, n: int) -> Batch | None:
        """Return the batch with this number. The first is 1. Those before a snapshot may be missing."""
        return self._batch("removed IS NULL AND n = ?", n)

    def batch_by_hash(self, batch_hash: bytes) -> Batch | None:
        """Return a batch, even a removed one."""
        return self._batch("hash = ?", batch_hash)

    def posted(self, batch: Batch) -> bytes | None:
        """Return a batch's posted blocks, or None if it is an escape block. A kept batch posts 0 bytes."""
        return self._value(bytes, "SELECT blocks FROM batches WHERE hash = ?", batch.hash)

    def final_roots(self, after: int, through: int) -> dict[bytes, int]:
        """Map the outbox roots of final batches, even skipped ones, to the first batch with each root."""
        rows = self.database.execute(
            "SELECT finals.n, root, batch FROM finals LEFT JOIN final_roots USING (n) "
            "LEFT JOIN batches ON removed IS NULL AND batches.n = finals.n "
            "WHERE finals.n > ? AND finals.n <= ? ORDER BY finals.n",
            (after, through),
        )
        roots: dict[bytes, int] = {}
        count = 0
        for n, root, batch in rows:
            # Older releases have stored every batch, but no root.
            roots.setdefault(root if batch is None else decode(batch, type=Batch).outbox_root, n)
            count += 1
        if count != through - after:
            raise ParentChanged(
                "the main chain's node has left out a finalisation: use a node that has all logs of the hub"
            )
        return roots

    # ------------------------------------------------------------ kept batches

    def summary(self, batch: Batch) -> BlocksSummary | None:
        """Return what the keepers have signed about a batch's blocks, or None if the batch is not kept."""
        found = self._value(bytes, "SELECT summary FROM summaries WHERE hash = ?", batch.hash)
        return None if found is None else decode(found, type=BlocksSummary)

    def has_kept_batch(self) -> bool:
        """Return whether keepers have signed any batch that this history holds."""
        return self._value(int, "SELECT 1 FROM summaries") is not None

    def kept_blocks(self, n: int, root: bytes) -> bytes | None:
        """Return the stored blocks of a kept batch `n` with this root."""
        return self._value(bytes, "SELECT blocks FROM kept_blocks WHERE n = ? AND root = ?", n, root)

    def store_kept_blocks(self, batch: Batch, blocks: bytes) -> None:
        """Store a kept batch's blocks until they are pruned."""
        row = (batch.n, batch.blocks_root, blocks)
        self.database.execute("REPLACE INTO kept_blocks VALUES (?, ?, ?)", row)

    def commit_block(self, n: int, proposed_hash: bytes) -> int | None:
        """Return the first main-chain block that committed a proposed batch, even if it was removed later."""
        query = (
            "SELECT batch FROM batches WHERE removed IS NULL AND n = ?1 "
            "UNION ALL SELECT batch FROM batches WHERE removed >= 0 AND n = ?1"
        )
        batches = (decode(row[0], type=Batch) for row in self.database.execute(query, (n,)))
        return min((each.number for each in batches if each.proposed.hash == proposed_hash), default=None)

    # ------------------------------------------------------------ skipping and pruning

    def skip_to(self, batch: Batch) -> None:
        """Let `sync` read only the hub's small events up to a final batch."""
        self._mirror.skip_to(batch)

    def restore_after(self, n: int) -> bool:
        """Let `sync` read the skipped or pruned batches after `n`. Return whether there are any."""
        return self._mirror.restore_after(n)

    @property
    def pruned_count(self) -> int:
        """The last batch whose posted blocks are deleted."""
        return self._value(int, "SELECT n FROM pruned") or 0

    def prune_through(self, n: int) -> None:
        """Delete the posted blocks up to batch `n`."""
        with transaction(self.database) as database:
            database.execute(
                "UPDATE batches SET blocks = x'' "
                "WHERE removed IS NULL AND n > ? AND n <= ? AND blocks IS NOT NULL",
                (self.pruned_count, n),
            )
            database.execute("DELETE FROM kept_blocks WHERE n <= ?", (n,))
            database.execute("DELETE FROM pruned")
            database.execute("INSERT INTO pruned VALUES (?)", (n,))

    # ------------------------------------------------------------ inbox and claims

    @property
    def inbox_taken(self) -> int:
        """The number of entries that the batches have taken."""
        last = self.last_batch
        return 0 if last is None else last.inbox

    def inbox_count(self, through: int | None = None) -> int:
        """Return how many entries were ever queued, optionally up to a main-chain block."""
        query = "SELECT id + 1 FROM entries WHERE ?1 IS NULL OR block <= ?1 ORDER BY id DESC"
        return self._value(int, query, through) or 0

    def inbox_hash(self, count: int) -> Hash32:
        """Return the inbox hash after so many entries, or zero if there are not that many."""
        return self._value(Hash32, "SELECT hash FROM entries WHERE id = ?", count - 1) or Hash32(bytes(32))

    def entries(self, start: int, stop: int) -> list[Entry]:
        """Return the entries from index `start` to before `stop`. The first index is 0."""
        query = "SELECT entry FROM entries WHERE id >= ? AND id < ? ORDER BY id"
        return [decode(entry, type=Entry) for (entry,) in self.database.execute(query, (start, stop))]

    def next_entries(self, start: int, stop: int | None = None) -> list[Entry]:
        """Return the entries to offer to the next block. `Engine.build_child` takes those that fit."""
        most = start + MAX_BLOCK_ENTRIES
        return self.entries(start, most if stop is None else min(stop, most))

    def entry_block(self, index: int) -> int | None:
        """Return the number of the main-chain block that queued an entry."""
        return self._value(int, "SELECT block FROM entries WHERE id = ?", index)

    def last_letter_block(self, through: int) -> int | None:
        """Return the number of the last main-chain block up to `through` that queued a letter."""
        return self._value(int, "SELECT max(block) FROM letter_blocks WHERE block <= ?", through)

    def queued_at(self, index: int) -> tuple[int, int] | None:
        """Return the time and the main-chain block at which an entry's periods begin."""
        block = self.entry_block(index)
        return None if block is None else (self.entries(index, index + 1)[0].time, block)

    def find_entry(self, transaction: bytes) -> int | None:
        """Return the index of the first entry of a main-chain transaction. A reorganisation may change it."""
        return self._value(int, "SELECT id FROM entries WHERE sent = ? ORDER BY id", transaction)

    def claimed_in(self, message_index: int) -> Hash32 | None:
        """Return the main-chain transaction that claimed a message."""
        return self._value(Hash32, "SELECT sent FROM claims WHERE id = ?", message_index)

    # ------------------------------------------------------------ challenges

    def each_open_challenge(self) -> Iterator[Challenged]:
        """Yield the open challenges, earliest deadline first. Do not await while you iterate."""
        return self._challenges(f"{_OPEN} ORDER BY due")

    def open_challenges(self, limit: int = 1_000) -> list[Challenged]:
        """Return the open challenges with the earliest deadlines."""
        return list(itertools.islice(self.each_open_challenge(), limit))

    def open_challenge_count(self, batch: Batch | None = None) -> int:
        """Return the number of open challenges to one batch, or to all."""
        query = f"SELECT count(*) FROM challenges WHERE {_OPEN} AND (?1 IS NULL OR batch = ?1)"
        return self._value(int, query, batch and batch.hash) or 0

    def last_open_challenge(self, n: int) -> Challenged | None:
        """Return the open challenge with the latest deadline among the batches up to `n`."""
        return next(self._challenges(f"{_OPEN} AND n <= ? ORDER BY due DESC LIMIT 1", n), None)

    def challenge(self, batch: Batch, index: int) -> Challenged | None:
        """Return the challenge to a block, open or not."""
        return next(self._challenges("batch = ? AND position = ?", batch.hash, index), None)

    def challenges_to(self, batch: Batch) -> list[Challenged]:
        """Return all challenges to a batch, open or not."""
        return list(self._challenges("batch = ?", batch.hash))

    def last_challenge_by(self, challenger: Address) -> Challenged | None:
        """Return an account's newest challenge, whatever its outcome."""
        return next(self._challenges("challenger = ? ORDER BY block DESC LIMIT 1", challenger), None)

    def refundable(self, challenger: Address) -> Iterator[Challenged]:
        """Yield an account's unrefunded challenges to removed batches. Do not await while you iterate."""
        return self._challenges("closed IS NULL AND removed IS NOT NULL AND challenger = ?", challenger)

    def _challenges(self, condition: str, *values: object) -> Iterator[Challenged]:
        for (event,) in self.database.execute(f"SELECT event FROM challenges WHERE {condition}", values):
            yield decode(event, type=Challenged)

    def _batch(self, condition: str, *values: object) -> Batch | None:
        found = self._value(bytes, f"SELECT batch FROM batches WHERE {condition}", *values)
        return None if found is None else decode(found, type=Batch)

    def _value(self, kind: Callable[[Any], _T], query: str, *values: object) -> _T | None:
        try:
            row = self.database.execute(f"{query} LIMIT 1", values).fetchone()
        except OverflowError:
            return None  # A user has asked for a number beyond 64 bits.
        return None if row is None or row[0] is None else kind(row[0])
