"""The folders of a user's replicas, and what a command can do with one that it has not opened.

A replica from a snapshot has its own folder, so a command that skips nothing never relies on it.
"""

from __future__ import annotations

import asyncio
import shutil
import sqlite3
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Final

from noria.childchain.client.names import KnownChild, child_folder
from noria.childchain.replica.schema import MIGRATIONS
from noria.childchain.replica.store import store_errors
from noria.primitives.disk.databases import open_database, open_to_read
from noria.primitives.disk.file_lock import try_lock
from noria.primitives.voice import Once

DATABASE: Final = "history.sqlite"
STORE: Final = "chain"
BLOCKS: Final = f"{STORE}/data.mdb"
ROOT_PAGES_BYTES: Final = 2 * 65_536
"""Covers the two pages in which LMDB records each commit, with the largest page size."""
STALLED_SECONDS: Final = 120.0
"""A command that changes no file for this long may be suspended. A batch or a copy usually takes less."""
PATIENT_SECONDS: Final = 2.0
"""A shorter wait is not worth a message."""
POLL_SECONDS: Final = 0.05


def whole_folder(child: KnownChild) -> Path:
    """Return the folder of the replica that executes every batch."""
    return child_folder(child.parent, child.number) / "user"


def snapshot_folder(child: KnownChild) -> Path:
    """Return the folder of the replica that starts from snapshots."""
    return child_folder(child.parent, child.number) / "user-snapshot"


def checked_batches(folder: Path) -> int:
    """Return the number of the last batch that a folder's replica has accepted."""
    return _read_number(folder, "SELECT max(n) FROM checks")


def has_false_root(folder: Path) -> bool:
    """Return whether a folder's replica has passed a false outbox root."""
    return _read_number(folder, "SELECT count(*) FROM checks WHERE has_false_root") > 0


@asynccontextmanager
async def taking_turns(folder: Path, announce: Callable[[], None]) -> AsyncIterator[None]:
    """Wait while another command updates or copies a replica, and then keep others waiting.

    The turns only save work, and `copy_replica` is safe without them. So a stalled command is ignored.
    """
    with store_errors(folder):
        folder.mkdir(parents=True, exist_ok=True)
        lock = (folder / "turn.lock").open("a")
    with lock:
        began = moved = time.monotonic()
        seen = None
        once = Once()
        while not try_lock(lock) and time.monotonic() < moved + STALLED_SECONDS:
            if (changed := _last_change(folder)) != seen:
                seen = changed
                moved = time.monotonic()
            if time.monotonic() > began + PATIENT_SECONDS and once.claim():
                announce()
            await asyncio.sleep(POLL_SECONDS)
        yield


def copy_replica(source: Path, target: Path) -> bool:
    """Copy a replica that another command has open into a new folder. Return False if that fails.

    LMDB never overwrites the pages of its last commit, so the copy is whole unless another commit follows.
    """
    try:
        before = _root_pages(source)
        target.mkdir()
        with (
            closing(open_to_read(source / DATABASE, MIGRATIONS)) as database,
            closing(sqlite3.connect(target / DATABASE)) as copy,
        ):
            database.backup(copy)
        # Reading the lock file of LMDB would end a lock that this process holds on it.
        shutil.copytree(source / STORE, target / STORE, ignore=shutil.ignore_patterns("lock.mdb"))
        is_whole = _root_pages(source) == before
    except (OSError, sqlite3.Error):
        is_whole = False
    if not is_whole and target.exists():
        shutil.rmtree(target)
    return is_whole


def _root_pages(folder: Path) -> bytes:
    with (folder / BLOCKS).open("rb") as file:
        return file.read(ROOT_PAGES_BYTES)


def _last_change(folder: Path) -> int:
    latest = 0
    for name in (BLOCKS, DATABASE, f"{DATABASE}-wal"):
        with suppress(OSError):
            latest = max(latest, (folder / name).stat().st_mtime_ns)
    return latest


def _read_number(folder: Path, query: str) -> int:
    with store_errors(folder / DATABASE):
        if not (folder / DATABASE).exists():
            return 0
        with closing(open_database(folder / DATABASE, MIGRATIONS, synchronous="NORMAL")) as database:
            return int(database.execute(query).fetchone()[0] or 0)
