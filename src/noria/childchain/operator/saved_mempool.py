"""Keeps the waiting transactions on disk, because a sender that has a hash does not send again."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria._core import Transaction, decode_transactions
from noria.childchain.operator.errors import OperatorError
from noria.childchain.operator.execution import ChildExecution
from noria.primitives.disk.databases import Migrations, SharedDatabase
from noria.primitives.disk.storage_faults import is_damaged, remedy

FILE_NAME: Final = "mempool.sqlite"
RELEASED_FILE_NAME: Final = "mempool"
"""Release 0.6.0 wrote the whole pool to this file."""
MIGRATIONS: Final[Migrations] = {
    1: "CREATE TABLE IF NOT EXISTS transactions (hash BLOB PRIMARY KEY, raw BLOB)"
}

_log = structlog.get_logger(__name__)


class MempoolFileError(OperatorError):
    """The file of waiting transactions cannot be read or written."""


class SavedMempool:
    """The copy of a mempool in the operator's folder. Call `restore` first, and `close` at the end.

    A save writes only the changes, because a stranger can fill the pool at no cost.
    """

    def __init__(self, chain: ChildExecution, folder: Path) -> None:
        self._chain = chain
        self._path = folder / FILE_NAME
        self._released_path = folder / RELEASED_FILE_NAME
        self._database: SharedDatabase | None = None
        self._saved: dict[bytes, Transaction] = {}

    def lacks(self, tx_hash: bytes) -> bool:
        """Return whether a transaction waits in the pool and would not survive a crash."""
        return tx_hash in self._chain.mempool and tx_hash not in self._saved

    async def restore(self) -> None:
        """Admit the saved transactions that are still valid, or raise `MempoolFileError`."""
        self._saved = _decode(self._read())
        found = self._saved | _decode(self._read_released())
        if found:
            # In another order, they could exceed the pool's limit for transactions behind a gap.
            ordered = sorted(found.values(), key=lambda each: each.nonce)
            await self._chain.submit_decoded(ordered)
            _log.info("mempool_restored", saved=len(found), valid=len(self._chain.mempool))

    async def save(self) -> None:
        """Make the copy equal to the pool, or raise `MempoolFileError`."""
        waiting = list(self._chain.mempool)
        if waiting or self._saved:
            # In the writer thread, a write that outlives its cancelled caller cannot overtake the next one.
            await self._chain.writing(lambda _: self._write(waiting))

    def readmit_displaced(self) -> None:
        """Bring back the saved transactions that made room for others, after those have been refused."""
        for tx_hash, transaction in self._saved.items():
            departure = self._chain.mempool.departure(tx_hash)
            if departure is not None and departure.kind in ("replaced", "evicted"):
                self._chain.readmit(transaction)

    def close(self) -> None:
        """Close the file."""
        if self._database is not None:
            self._database.close()
            self._database = None

    def _open(self) -> SharedDatabase:
        if self._database is None:
            self._database = SharedDatabase(self._path, MIGRATIONS, synchronous="FULL")
        return self._database

    def _read(self) -> list[bytes]:
        if not self._path.exists():
            return []
        try:
            return [raw for (raw,) in self._open().query("SELECT raw FROM transactions ORDER BY rowid")]
        except (OSError, sqlite3.Error) as error:
            if not is_damaged(error):
                raise self._error(error) from error
            # The operator must start all the same, because it has challenges to answer.
            _log.warning("mempool_not_restored", reason=str(error))
        self.close()
        for suffix in ("-wal", "-shm", ""):
            self._path.with_name(FILE_NAME + suffix).unlink(missing_ok=True)
        return []

    def _read_released(self) -> list[bytes]:
        if not self._released_path.exists():
            return []
        try:
            return msgspec.msgpack.decode(self._released_path.read_bytes(), type=list[bytes])
        except (OSError, msgspec.DecodeError) as error:
            _log.warning("mempool_not_restored", reason=str(error))
            return []

    def _write(self, transactions: list[Transaction]) -> None:
        waiting = {each.hash: each for each in transactions}
        if waiting.keys() == self._saved.keys():
            return
        gone = ((tx_hash,) for tx_hash in self._saved if tx_hash not in waiting)
        new = ((tx_hash, each.raw) for tx_hash, each in waiting.items() if tx_hash not in self._saved)
        try:
            with self._open().transaction() as database:
                database.executemany("DELETE FROM transactions WHERE hash = ?", gone)
                database.executemany("REPLACE INTO transactions VALUES (?, ?)", new)
            self._saved = waiting
            self._released_path.unlink(missing_ok=True)
        except (OSError, sqlite3.Error) as error:
            raise self._error(error) from error

    def _error(self, cause: Exception) -> MempoolFileError:
        return MempoolFileError(f"cannot use {self._path}: {cause}; {remedy(cause, 'restart the operator')}")


def _decode(raws: list[bytes]) -> dict[bytes, Transaction]:
    return {each.hash: each for each in decode_transactions(raws) if isinstance(each, Transaction)}
