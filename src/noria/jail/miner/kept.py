"""The outcomes of native calls, which a miner keeps until their requester has saved them.

A result is a row of the journal and one file: the chunks of the new files, then the output, then the log. The
file is on disk before the row. The mark that a result is paid shares a transaction with its receipt, so no
crash separates them. A small result without new files lies in its row, and so shares the journal's syncs.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Callable, Set
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, TypeAlias

import msgspec

from noria.jail.protocol.large_files import FILE_BYTES_MIN, large_files
from noria.jail.protocol.outputs import split_result, spooled
from noria.market.miner.storage import journal_records
from noria.market.miner.storage.journal import MinerJournal
from noria.market.miner.storage.returned import ReturnedChunks
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.disk.files import sync_folder
from noria.primitives.system.storage import sync_descriptor
from noria.work.errors import MalformedResult
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId, blob_id
from noria.work.units.receipts import Status

KEPT_MAX: Final = 5_120
ROW_BYTES_MAX: Final = 4 << 10
"""Most output and log in a row. All rows are in memory, and each is written several times."""
SHARE_FACTOR: Final = 3
"""An account may hold this many times the room that is still free. Absent users thus leave room for others,
and an offer can list all results of one account."""
KEEP_SECONDS: Final = 24 * 3600
"""How long a result outlasts its job."""

Key: TypeAlias = tuple[bytes, bytes]
"""The requester's account and the unit's id."""


class KeptResult(msgspec.Struct):
    """The journal's row for an outcome.

    Attributes
    ----------
    file, chunk_bytes, output_bytes, log_bytes
        The name of its file, and the sizes of that file's parts.
    assignment
        The journal's id of the assignment that has ordered it last.
    ended_seconds
        The Unix time at which that assignment's job was first seen to be over; 0 until then.
    is_spare
        Whether it is acknowledged, but stays while there is room.
    ticket
        That of the agent that has run the call, if any.
    content
        The output and the log, if it has no file.
    owner
        The owner of the driver that has ordered it, against whose share of the room it counts.
    """

    file: str
    chunk_bytes: int
    output_bytes: int
    log_bytes: int
    output_id: bytes
    status: Status
    fuel: int
    milliseconds: int
    is_resumable: bool
    assignment: int
    ended_seconds: int = 0
    is_paid: bool = False
    is_acknowledged: bool = False
    is_spare: bool = False
    ticket: str | None = None
    content: bytes | None = None
    owner: bytes | None = None

    @property
    def size(self) -> int:
        """The bytes of its file."""
        return self.chunk_bytes + self.output_bytes + self.log_bytes

    @property
    def worth(self) -> tuple[bool, bool, int]:
        """Lowest for the result to delete first. The requester of a paid one would pay for a second run."""
        return not self.is_spare, self.is_paid, self.ended_seconds


class KeptResults:
    """A miner's kept results. Use it from one event loop, except for the methods that block."""

    def __init__(
        self, folder: Path, journal: MinerJournal, bytes_max: int, clock: Callable[[], float]
    ) -> None:
        self._folder = folder
        self._journal = journal
        self._bytes_max = bytes_max
        self._clock = clock
        self._tasks = BackgroundTasks("kept results")
        self.results: dict[Key, KeptResult] = {}
        self.size = 0
        self._counts = Counter[bytes]()
        self._sizes = Counter[bytes]()
        self._caching: dict[str, asyncio.Task[None]] = {}
        """The tasks that still read files, by the files' names."""

    async def open(self) -> None:
        """Load the rows and delete the files that have none, or raise `MinerJournalError` or `OSError`."""
        for requester, unit, row in await self._journal.kept_results():
            self.results[requester, unit] = kept = msgspec.msgpack.decode(row, type=KeptResult)
            self._count(requester, kept, 1)
        await asyncio.to_thread(self._clean, {kept.file for kept in self.results.values()})

    async def close(self) -> None:
        """Stop deleting files. The next start deletes the rest."""
        await self._tasks.stop()

    def _clean(self, wanted: Set[str]) -> None:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in self._folder.iterdir():
            if path.name not in wanted:
                path.unlink()

    def has_room(self, account: bytes) -> bool:
        """Return whether an account's call may start. Running calls can take the results beyond the limit."""
        count_max = SHARE_FACTOR * (KEPT_MAX - len(self.results))
        bytes_max = SHARE_FACTOR * (self._bytes_max - self.size)
        return self._counts[account] < count_max and self._sizes[account] < bytes_max

    def _count(self, requester: bytes, kept: KeptResult, change: int) -> None:
        account = kept.owner or requester
        self.size += change * kept.size
        self._sizes[account] += change * kept.size
        self._counts[account] += change

    # ------------------------------------------------------------ rows

    def add(self, key: Key, kept: KeptResult) -> None:
        """Keep a result whose file is complete."""
        self.results[key] = kept
        self._count(key[0], kept, 1)
        self.save(key)

    def save(self, key: Key) -> None:
        """Queue a result's row, unless it has been deleted."""
        if (kept := self.results.get(key)) is not None:
            self._journal.write_soon(journal_records.save_kept_result(*key, msgspec.msgpack.encode(kept)))

    def rename(self, former: Key, key: Key) -> None:
        """Give a result to another unit of its requester, unless it is gone or was acknowledged."""
        if former in self.results and not self.results[former].is_acknowledged:
            self.results[key] = self.results.pop(former)
            self._journal.write_soon(journal_records.delete_kept_result(*former))
            self.save(key)

    def delete(self, key: Key) -> None:
        """Delete a result, if it exists."""
        if (kept := self.results.pop(key, None)) is not None:
            self._count(key[0], kept, -1)
            written = self._journal.write_soon(journal_records.delete_kept_result(*key))
            if kept.content is None:
                self._tasks.spawn(self._delete_file(written, kept.file))

    async def _delete_file(self, written: asyncio.Future[None], file: str) -> None:
        await asyncio.wait([written])
        if file in self._caching:
            await asyncio.wait([self._caching[file]])
        await asyncio.to_thread(self.remove, self._folder / file)

    def cache(self, kept: KeptResult, returned: ReturnedChunks) -> None:
        """Begin to copy a result's large files to where later calls find their inputs."""
        if kept.chunk_bytes >= FILE_BYTES_MIN:
            self._caching[kept.file] = self._tasks.spawn(self._cache(kept, returned))

    async def _cache(self, kept: KeptResult, returned: ReturnedChunks) -> None:
        try:
            # The requester learns of the damage when it reads the result.
            with suppress(OSError, MalformedResult):
                await returned.keep(*await asyncio.to_thread(self._large_chunks, kept))
        finally:
            del self._caching[kept.file]

    def sweep(self, open_assignments: Set[int], needed: Set[Key], waiting: Set[bytes]) -> None:
        """Delete the results that no order has `needed` and that are acknowledged, too old or in the way.

        The accounts in `waiting` have queued calls.
        """
        now = int(self._clock())
        for key, kept in list(self.results.items()):
            # The result's job has just ended, or a job that seemed over is open again.
            if (kept.assignment in open_assignments) == bool(kept.ended_seconds):
                kept.ended_seconds = 0 if kept.ended_seconds else now
                self.save(key)
            if key not in needed and (kept.is_acknowledged or 0 < kept.ended_seconds <= now - KEEP_SECONDS):
                self.delete(key)
        for account in waiting:
            if not self.has_room(account):
                self._make_room(account, needed)

    def _make_room(self, account: bytes, needed: Set[Key]) -> None:
        """Delete results of ended jobs early, the least valuable first, until an account's call may start."""
        for key, kept in sorted(self.results.items(), key=lambda item: item[1].worth):
            is_full = len(self.results) >= KEPT_MAX or self.size >= self._bytes_max
            if (kept.owner or key[0]) != account and kept.is_paid and not (kept.is_spare or is_full):
                continue  # Only the account's own results are in its way.
            if (kept.ended_seconds or kept.is_spare) and key not in needed and not self.has_room(account):
                self.delete(key)

    # ------------------------------------------------------------ files; these methods block

    def new_file(self) -> Path:
        """Return an unused path for a call's spool, without disk access."""
        return self._folder / os.urandom(16).hex()

    def complete(self, spool: Path, output: bytes, log: bytes) -> int:
        """Append the output and the log to a spool, sync it and return their offset, or raise `OSError`."""
        with spool.open("ab") as file:
            offset = file.tell()
            file.writelines((output, log))
            file.flush()
            sync_descriptor(file.fileno())
        sync_folder(self._folder)
        return offset

    def remove(self, spool: Path) -> None:
        """Delete a file if possible."""
        with suppress(OSError):
            spool.unlink()

    def load(self, kept: KeptResult) -> tuple[bytes, bytes]:
        """Return the verified output and the log, or raise `OSError`."""
        output = self.piece(kept, 0, kept.output_bytes)
        if blob_id(output) != kept.output_id:
            raise OSError(f"{self._folder / kept.file} is damaged")
        return output, self._after_chunks(kept, kept.output_bytes, kept.log_bytes)

    def piece(self, kept: KeptResult, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of the output, or raise `OSError`."""
        offset = min(offset, kept.output_bytes)
        return self._after_chunks(kept, offset, min(size, kept.output_bytes - offset))

    def _after_chunks(self, kept: KeptResult, offset: int, size: int) -> bytes:
        if kept.content is not None:
            return kept.content[offset : offset + size]
        return _read(self._folder / kept.file, kept.chunk_bytes + offset, size)

    def chunk(self, kept: KeptResult, chunk: BlobId) -> bytes | None:
        """Return a verified chunk of the new files, or None if they have no such chunk.

        Raises
        ------
        OSError, MalformedResult, ChunkUnavailable
            If the file is damaged.
        """
        if not kept.chunk_bytes:
            return None
        files = _files(self._folder / kept.file, kept.status, kept.chunk_bytes, kept.output_bytes)
        return files.read(chunk) if chunk in files.folder.chunks else None

    def _large_chunks(self, kept: KeptResult) -> tuple[FolderSource, dict[BlobId, int]]:
        files = _files(self._folder / kept.file, kept.status, kept.chunk_bytes, kept.output_bytes)
        sizes = files.folder.chunks
        return files, {chunk: sizes[chunk] for entry in large_files(files.folder) for chunk in entry.chunks}


@lru_cache(maxsize=8)
def _files(path: Path, status: Status, offset: int, output_bytes: int) -> FolderSource:
    return spooled(split_result(status, _read(path, offset, output_bytes))[1], path)


def _read(path: Path, offset: int, size: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        data = file.read(size)
    if len(data) < size:
        raise OSError(f"{path} is truncated")
    return data
