"""The block store: blocks, their certificate inputs, finality and verdicts in one SQLite file.

The node writes a block atomically, after the engine has stored its payload. After ``kill -9`` the engine is
therefore never behind this store, and its extra payloads are unreferenced. A power cut may lose blocks from
peers, which the node can fetch again. A locally produced block is on disk before `put` returns.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.consensus.validity import InputMissing
from noria.consensus.votes.messages import Checkpoint
from noria.primitives.disk.databases import Migrations, open_database, open_to_read, transaction
from noria.primitives.disk.storage_faults import StorageFault, database_files, is_damaged, may_pass, remedy
from noria.primitives.types import Address, Hash32
from noria.work.units.ids import BlobId, blob_id

RANGE_MAX: Final = 1024
"""Maximum number of blocks per read."""
_INTEGER_END: Final = 1 << 63
"""Exclusive upper bound of SQLite's integers."""
_KEEPS_ALL: Final = 1
_PRUNABLE: Final = 3
"""The values of the row ``schema`` in the table ``meta``. Releases have also stored 2 for a prunable file."""

_SET_META: Final = "INSERT OR REPLACE INTO meta VALUES (?, ?)"
_TABLES: Final = """
CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS blocks (
    root BLOB PRIMARY KEY,
    parent BLOB NOT NULL,
    slot INTEGER NOT NULL,
    height INTEGER NOT NULL,
    payload BLOB NOT NULL,
    final INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_height ON blocks (height);
CREATE INDEX IF NOT EXISTS by_payload ON blocks (payload);
CREATE INDEX IF NOT EXISTS by_final_slot ON blocks (final, slot);
CREATE TABLE IF NOT EXISTS bodies (root BLOB PRIMARY KEY, block BLOB NOT NULL, input BLOB);
CREATE TABLE IF NOT EXISTS finals (epoch INTEGER PRIMARY KEY, root BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS verdicts (
    receipt BLOB PRIMARY KEY, is_right INTEGER NOT NULL, slot INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS chunks (id BLOB PRIMARY KEY, data BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS chunk_uses (root BLOB, id BLOB, PRIMARY KEY (root, id)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_chunk ON chunk_uses (id);
CREATE TRIGGER IF NOT EXISTS release_chunks AFTER DELETE ON bodies
    BEGIN DELETE FROM chunk_uses WHERE root = old.root; END;
CREATE TRIGGER IF NOT EXISTS delete_unused_chunk AFTER DELETE ON chunk_uses
    WHEN NOT EXISTS (SELECT 1 FROM chunk_uses WHERE id = old.id)
    BEGIN DELETE FROM chunks WHERE id = old.id; END;
CREATE TABLE IF NOT EXISTS mismatches (
    receipt BLOB PRIMARY KEY, result BLOB NOT NULL, proposer BLOB NOT NULL, slot INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS by_proposer ON mismatches (proposer);
CREATE TABLE IF NOT EXISTS extracts (height INTEGER PRIMARY KEY, data BLOB NOT NULL);
"""
"""Blocks share the ``chunks`` of large inputs, and a chunk goes with its last block. ``verdicts`` are
certain, whereas ``mismatches`` has the receipts that only the first engine has contradicted so far."""
MIGRATIONS: Final[Migrations] = {1: _TABLES}


class BlockStoreError(StorageFault):
    """The block store is unusable. The message gives the reason and the remedy."""


class BlockStoreForeign(BlockStoreError):
    """The file belongs to another chain, or is not a block store."""


@dataclass(frozen=True, slots=True)
class StoredBlock:
    """The index entry of a stored block.

    Attributes
    ----------
    root, parent, slot, height
        The block's position in the chain. The height counts blocks since genesis.
    payload
        Hash of the execution payload.
    final
        Whether the block is final.
    """

    root: Hash32
    parent: Hash32
    slot: int
    height: int
    payload: Hash32
    final: bool


@dataclass(frozen=True, slots=True)
class BlockBody:
    """An encoded block, and the input of its certificate's unit if it has a certificate.

    A large input is in `chunks` instead. `BlockStore.body` omits them: read them with `BlockStore.chunks`.
    """

    block: bytes
    input: bytes | None
    chunks: tuple[bytes, ...] = ()


class BlockStore:
    """The stored blocks of one chain. Thread-safe: one lock serialises reads and writes.

    Parameters
    ----------
    path
        The SQLite file, created if missing.
    genesis_root
        Identifies the chain that the file must belong to.
    durable
        Whether ``put(durable=True)`` survives a power cut. All writes survive a killed process.
    read_only
        Open for reading only. Another process may write at the same time. The file is not migrated, so an
        earlier release's file offers only its blocks, their inputs and finality.

    Raises
    ------
    BlockStoreForeign
        If the file belongs to another chain or is not a block store.
    BlockStoreError
        If the file cannot be opened.
    NewerData
        If a newer release has written the file.
    """

    def __init__(
        self, path: Path, genesis_root: Hash32, *, durable: bool = True, read_only: bool = False
    ) -> None:
        self.path = path
        self._durable = durable
        self._lock = threading.Lock()
        try:
            if read_only:
                self._db = open_to_read(path, MIGRATIONS)
            else:
                path.parent.mkdir(parents=True, exist_ok=True)
                self._db = open_database(path, MIGRATIONS, synchronous="NORMAL")
        except (OSError, sqlite3.OperationalError) as error:
            raise BlockStoreError(f"{path} cannot be opened: {error}; {remedy(error)}") from error
        except sqlite3.DatabaseError as error:
            raise _failure(path, error) from error
        try:
            if not read_only:
                with self._transaction() as db:
                    rows = [("schema", _KEEPS_ALL.to_bytes(4, "big")), ("genesis", genesis_root)]
                    db.executemany("INSERT OR IGNORE INTO meta VALUES (?, ?)", rows)
            self._check(genesis_root)
        except sqlite3.DatabaseError as error:
            self._db.close()
            raise _failure(path, error) from error
        except BaseException:
            self._db.close()
            raise

    def _check(self, genesis_root: Hash32) -> None:
        if (found := self._meta("genesis")) != genesis_root:
            raise BlockStoreForeign(
                f"{self.path} holds the chain 0x{found.hex()}, not 0x{genesis_root.hex()}: use its"
                " specification or another folder"
            )

    def close(self) -> None:
        """Close the file."""
        with self._lock:
            self._db.close()

    # ------------------------------------------------------------ writing

    def put(self, blocks: Iterable[tuple[StoredBlock, BlockBody]], *, durable: bool = False) -> None:
        """Store blocks atomically. Blocks that are already stored stay unchanged.

        Parameters
        ----------
        blocks
            The index entry and the body of each block.
        durable
            Flush these blocks and all earlier writes to disk before returning.
        """
        with self._transaction(durable=durable) as db:
            _insert(db, blocks)

    def finalise(self, checkpoint: Checkpoint, final: Sequence[Hash32], dropped: Iterable[Hash32]) -> None:
        """Record a final checkpoint, mark its chain as final and delete the conflicting blocks."""
        with self._transaction() as db:
            db.execute("INSERT OR REPLACE INTO finals VALUES (?, ?)", (checkpoint.epoch, checkpoint.root))
            db.executemany("UPDATE blocks SET final = 1 WHERE root = ?", [(root,) for root in final])
            for root in dropped:
                db.execute("DELETE FROM blocks WHERE root = ? AND final = 0", (root,))
                db.execute(
                    "DELETE FROM bodies WHERE root = ? AND root NOT IN (SELECT root FROM blocks)", (root,)
                )

    def rewind_finality(self, checkpoint: Checkpoint | None) -> None:
        """Mark the blocks above a checkpoint as not final, or all blocks if the checkpoint is `None`."""
        with self._transaction() as db:
            height = 0
            if checkpoint is not None:
                row = db.execute("SELECT height FROM blocks WHERE root = ?", (checkpoint.root,)).fetchone()
                height = row[0] if row else 0
            db.execute("UPDATE blocks SET final = 0 WHERE height > ?", (height,))
            db.execute("DELETE FROM finals WHERE epoch > ?", (checkpoint.epoch if checkpoint else -1,))

    def put_verdict(self, receipt: Hash32, is_right: bool, slot: int) -> None:
        """Store whether re-execution confirmed a receipt."""
        with self._transaction() as db:
            db.execute("INSERT OR REPLACE INTO verdicts VALUES (?, ?, ?)", (receipt, int(is_right), slot))

    def put_mismatch(self, receipt: Hash32, result: Hash32, proposer: Address, slot: int) -> None:
        """Store the digest of a result that contradicts a receipt, and who showed that receipt when."""
        row = (receipt, result, proposer, slot)
        with self._transaction() as db:
            db.execute("INSERT OR REPLACE INTO mismatches VALUES (?, ?, ?, ?)", row)

    def delete_mismatch(self, receipt: Hash32) -> None:
        """Delete a mismatch that the second engine did not confirm."""
        with self._transaction() as db:
            db.execute("DELETE FROM mismatches WHERE receipt = ?", (receipt,))

    def forget_verdicts(self, before_slot: int) -> None:
        """Delete the verdicts and mismatches of blocks before a slot."""
        with self._transaction() as db:
            db.execute("DELETE FROM mismatches WHERE slot < ?", (before_slot,))
            db.execute("DELETE FROM verdicts WHERE slot < ?", (before_slot,))

    # ------------------------------------------------------------ starting at a checkpoint

    def begin_at(
        self, epoch: int, block: StoredBlock, body: BlockBody, snapshots: Mapping[int, bytes]
    ) -> None:
        """Durably replace all blocks with a final checkpoint and the encoded snapshots that precede it."""
        with self._transaction(durable=True) as db:
            _clear(db, _PRUNABLE)
            _insert(db, [(block, body)])
            db.execute("INSERT INTO finals VALUES (?, ?)", (epoch, block.root))
            for name in ("first_height", "first_state"):
                db.execute(_SET_META, (name, block.height.to_bytes(8, "big")))
            db.executemany(_SET_META, [(f"snapshot {each}", data) for each, data in snapshots.items()])

    def clear(self) -> None:
        """Undo `begin_at`."""
        with self._transaction(durable=True) as db:
            _clear(db, _KEEPS_ALL)

    def prepend(self, blocks: Sequence[tuple[StoredBlock, BlockBody]], *, signed: bool) -> None:
        """Store the oldest block's ancestors, newest first, and whether their signatures are verified."""
        with self._transaction() as db:
            _insert(db, blocks)
            db.execute(_SET_META, ("first_height", blocks[-1][0].height.to_bytes(8, "big")))
            if not signed:
                above = (blocks[0][0].height + 1).to_bytes(8, "big")
                db.execute("INSERT OR IGNORE INTO meta VALUES ('first_signed', ?)", (above,))

    @property
    def first_signed(self) -> int:
        """The height from which every block is stored and has a verified signature."""
        return max(self.first_height, self._number("first_signed"))

    def snapshot(self, epoch: int) -> bytes:
        """Return a snapshot that `begin_at` has stored, or empty bytes."""
        return self._meta(f"snapshot {epoch}")

    # ------------------------------------------------------------ pruning

    @property
    def prunable(self) -> bool:
        """Whether `enable_pruning` was called on this file."""
        return self._number("schema") > _KEEPS_ALL

    @property
    def first_height(self) -> int:
        """The height of the oldest block; 1 if the store has all of them."""
        return self._number("first_height") or 1

    @property
    def first_needed_state(self) -> int:
        """The last height passed to `release_states`, or 0."""
        return self._number("first_state")

    def enable_pruning(self) -> None:
        """Permit `prune`."""
        if self.prunable:
            return
        with self._transaction(durable=True) as db:
            db.execute(_SET_META, ("schema", _PRUNABLE.to_bytes(4, "big")))

    def release_states(self, first_state: int) -> None:
        """Record that the engine may delete the states below a height.

        This flushes the final checkpoint to disk. A power cut could otherwise return the store to a
        checkpoint whose states are gone.
        """
        with self._transaction(durable=True) as db:
            db.execute(_SET_META, ("first_state", first_state.to_bytes(8, "big")))

    def prune(self, first_height: int, limit: int) -> bool:
        """Delete the oldest ``limit`` heights below a final height, and return whether none remain."""
        if not self.prunable:
            raise BlockStoreError(f"{self.path} keeps all blocks: run `noria chain compact` first")
        start = self.first_height
        end = min(first_height, start + limit)
        if end > start:
            with self._transaction() as db:
                db.execute(
                    "DELETE FROM bodies WHERE root IN (SELECT root FROM blocks WHERE height < ?)", (end,)
                )
                db.execute("DELETE FROM blocks WHERE height < ?", (end,))
                db.execute(
                    "DELETE FROM finals WHERE epoch <"
                    " (SELECT epoch FROM finals CROSS JOIN blocks USING (root) ORDER BY epoch LIMIT 1)"
                )
                db.execute(_SET_META, ("first_height", end.to_bytes(8, "big")))
        return end == first_height

    def put_extracts(self, extracts: Sequence[tuple[int, bytes]]) -> None:
        """Store packed extracts by height. The write is durable, because their blocks may be deleted next."""
        with self._transaction(durable=True) as db:
            db.executemany("INSERT OR IGNORE INTO extracts VALUES (?, ?)", extracts)

    def extract(self, height: int) -> bytes | None:
        """Return the packed extract of a height, if it is stored."""
        row = self._row("SELECT data FROM extracts WHERE height = ?", height)
        return None if row is None else bytes(row[0])

    @property
    def first_extract(self) -> int | None:
        """The height of the oldest extract, if there is one."""
        row = self._row("SELECT height FROM extracts ORDER BY height LIMIT ?", 1)
        return None if row is None else int(row[0])

    def used_bytes(self) -> int:
        """Return the size of the file's pages that hold records."""
        with self._locked():
            pages, free, size = (
                int(self._db.execute(f"PRAGMA {name}").fetchone()[0])
                for name in ("page_count", "freelist_count", "page_size")
            )
        return (pages - free) * size

    def compact(self) -> None:
        """Rewrite the file atomically without its free pages."""
        with self._lock:
            try:
                self._db.execute("VACUUM")
            except sqlite3.DatabaseError as error:
                raise BlockStoreError(
                    f"{self.path} cannot be compacted: {error}; if the temporary folder is full, name"
                    " another one in SQLITE_TMPDIR"
                ) from error

    # ------------------------------------------------------------ reading

    @property
    def is_empty(self) -> bool:
        """Whether the store holds no blocks."""
        return self._one("") is None

    def block(self, root: Hash32) -> StoredBlock | None:
        """Look up a block by its root."""
        return self._one("WHERE root = ?", root)

    def by_payload(self, payload_hash: Hash32) -> StoredBlock | None:
        """Look up a block by its payload hash."""
        return self._one("WHERE payload = ?", payload_hash)

    def final_checkpoints(self) -> Iterator[Checkpoint]:
        """Return the final checkpoints after genesis, highest first."""
        below = 1 << 62
        query = "SELECT epoch, root FROM finals WHERE epoch < ? ORDER BY epoch DESC LIMIT 1"
        while row := self._row(query, below):
            below = row[0]
            yield Checkpoint(row[0], Hash32(row[1]))

    def last_final_before(self, slot: int) -> StoredBlock | None:
        """Return the last final block before a slot, or `None` if that block is genesis or pruned."""
        return self._one("WHERE final = 1 AND slot < ? ORDER BY slot DESC", slot)

    def not_final(self) -> Iterator[StoredBlock]:
        """Yield the blocks that are not final, parents first. Reads page by page and sees later writes."""
        slot = -1
        root = Hash32(b"")
        where = "WHERE final = 0 AND (slot, root) > (?, ?) ORDER BY slot, root LIMIT ?"
        while part := self._many(where, (slot, root, RANGE_MAX)):
            yield from part
            slot = part[-1].slot
            root = part[-1].root

    def final_range(self, first_height: int, count: int) -> list[StoredBlock]:
        """Return up to ``count`` final blocks (at most `RANGE_MAX`) in order, starting at a height."""
        if first_height >= _INTEGER_END:
            return []
        return self._many(
            "WHERE final = 1 AND height >= ? ORDER BY height LIMIT ?", (first_height, min(count, RANGE_MAX))
        )

    def body(self, root: Hash32) -> BlockBody | None:
        """Return a block's encoding and input, or `None` if the block is unknown."""
        row = self._row("SELECT block, input FROM bodies WHERE root = ?", root)
        return None if row is None else BlockBody(*row)

    def chunk(self, name: BlobId) -> bytes | None:
        """Return a chunk of a large input, or `None` if it is missing or damaged."""
        row = self._row("SELECT data FROM chunks WHERE id = ?", name)
        return row[0] if row is not None and blob_id(row[0]) == name else None

    def chunks(self, ids: Iterable[BlobId]) -> tuple[bytes, ...]:
        """Return the chunks of a large input, or raise `InputMissing`."""
        found = []
        for name in ids:
            if (chunk := self.chunk(name)) is None:
                raise InputMissing(f"chunk {name.hex()} of the certificate's input is missing or damaged")
            found.append(chunk)
        return tuple(found)

    def verdict(self, receipt: Hash32) -> bool | None:
        """Return whether re-execution confirmed a receipt, or `None` if no verdict is stored."""
        row = self._row("SELECT is_right FROM verdicts WHERE receipt = ?", receipt)
        return None if row is None else bool(row[0])

    def mismatch(self, receipt: Hash32) -> Hash32 | None:
        """Return the digest of the result that contradicts a receipt, if one is stored."""
        row = self._row("SELECT result FROM mismatches WHERE receipt = ?", receipt)
        return None if row is None else Hash32(row[0])

    def is_offender(self, proposer: Address) -> bool:
        """Return whether a proposer has shown a receipt with a stored mismatch."""
        return self._row("SELECT 1 FROM mismatches WHERE proposer = ? LIMIT 1", proposer) is not None

    # ------------------------------------------------------------ internals

    def _number(self, name: str) -> int:
        return int.from_bytes(self._meta(name), "big")

    def _meta(self, name: str) -> bytes:
        row = self._row("SELECT value FROM meta WHERE name = ?", name)
        return b"" if row is None else bytes(row[0])

    def _row(self, query: str, key: object) -> Any:
        with self._locked():
            return self._db.execute(query, (key,)).fetchone()

    def _one(self, where: str, *arguments: object) -> StoredBlock | None:
        found = self._many(f"{where} LIMIT 1", arguments)
        return found[0] if found else None

    def _many(self, where: str, arguments: Sequence[object]) -> list[StoredBlock]:
        query = f"SELECT root, parent, slot, height, payload, final FROM blocks {where}"
        with self._locked():
            rows = self._db.execute(query, tuple(arguments)).fetchall()
        return [
            StoredBlock(Hash32(root), Hash32(parent), slot, height, Hash32(payload), bool(final))
            for root, parent, slot, height, payload, final in rows
        ]

    @contextmanager
    def _transaction(self, *, durable: bool = False) -> Iterator[sqlite3.Connection]:
        durable = durable and self._durable
        with self._locked():
            if durable:
                self._db.execute("PRAGMA synchronous = FULL")
            try:
                with transaction(self._db):
                    yield self._db
            finally:
                if durable:
                    self._db.execute("PRAGMA synchronous = NORMAL")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except sqlite3.DatabaseError as error:
                if not (is_damaged(error) or isinstance(error, sqlite3.OperationalError)):
                    raise
                raise _failure(self.path, error) from error


def _failure(path: Path, error: sqlite3.Error) -> BlockStoreError:
    if may_pass(error):
        return BlockStoreError(f"{path}: {error}; {remedy(error)}")
    return BlockStoreForeign(f"{path} is damaged or is not a block store ({error}): {_renewal(path)}")


def _renewal(path: Path) -> str:
    return (
        f"stop the node, delete {database_files(path)} and the folder {path.with_name('store')}, and start it"
        " to fetch the chain from its peers; keep all other files, which include its keys. If no other node"
        " has the chain, restore both from a backup instead"
    )


def _clear(db: sqlite3.Connection, schema: int) -> None:
    for rows in ("blocks", "bodies", "finals", "extracts", "meta WHERE name != 'genesis'"):
        db.execute(f"DELETE FROM {rows}")
    db.execute(_SET_META, ("schema", schema.to_bytes(4, "big")))


def _insert(db: sqlite3.Connection, blocks: Iterable[tuple[StoredBlock, BlockBody]]) -> None:
    for block, body in blocks:
        db.execute(
            "INSERT OR IGNORE INTO blocks VALUES (?, ?, ?, ?, ?, ?)",
            (block.root, block.parent, block.slot, block.height, block.payload, int(block.final)),
        )
        db.execute("INSERT OR IGNORE INTO bodies VALUES (?, ?, ?)", (block.root, body.block, body.input))
        for chunk in body.chunks:
            name = blob_id(chunk)
            db.execute("INSERT OR IGNORE INTO chunk_uses VALUES (?, ?)", (block.root, name))
            # The update repairs a damaged copy.
            db.execute(
                "INSERT INTO chunks VALUES (?, ?)"
                " ON CONFLICT (id) DO UPDATE SET data = excluded.data WHERE data != excluded.data",
                (name, chunk),
            )
