"""Mirrors the hub's logs for one child into a database, across reorganisations and restarts.

The mirror reads pages of blocks. One database transaction applies a page's logs and stores a mark: the page's
last block, and a digest of all logs so far. If a mark leaves the canonical chain, its page is undone.

A query for a range of blocks does not say which branch answered it. Pages are therefore read once more when
their blocks are final, and undone if the digest differs. A missed challenge would cost an operator its bond.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from noria.bindings.access import ChainAccessError, EventLog, Head, HistoryAccess
from noria.bindings.logs import Topics
from noria.childchain.hub.events import child_topic, small_topics
from noria.childchain.messages import Batch
from noria.childchain.parent_tables import HubTables, ParentChanged
from noria.execution.system_contracts import CHAIN_HUB
from noria.network.pacing import BatchPace
from noria.primitives.concurrency.background import loop_time
from noria.primitives.disk.databases import transaction
from noria.primitives.hashes import keccak256

PAGE_BLOCKS: Final = 4_096
PAGE_BYTES: Final = 2 << 20
"""Pages shrink while their logs are larger than this, or than the line carries in a few seconds."""
RECENT_BLOCKS: Final = 256
"""Of the confirmed marks that are older than this, one remains for each `PAGE_BLOCKS`."""
ATTEMPTS_MAX: Final = 5

Progress = Callable[[str], None]


class _LogScanMark(NamedTuple):
    """A main-chain block up to which the hub's logs are mirrored, with a digest of all logs so far.

    It is *confirmed* once its logs have been read from final blocks.
    """

    number: int
    hash: bytes | None
    """None if the node had pruned the block."""
    digest: bytes
    is_confirmed: bool


_START: Final = _LogScanMark(-1, None, b"", True)


class LogMirror:
    """Keeps a child's `HubTables` in step with the canonical logs."""

    def __init__(self, access: HistoryAccess, database: sqlite3.Connection, child: int) -> None:
        self._access = access
        self._database = database
        self._tables = HubTables(database)
        self._child = child_topic(child)
        self._span = PAGE_BLOCKS
        self._pace = BatchPace(PAGE_BYTES, PAGE_BYTES)

    async def sync(self, progress: Progress | None = None) -> tuple[Head, int]:
        """Read up to the head. Return it and the last final block's number, or raise `ChainAccessError`."""
        for _ in range(ATTEMPTS_MAX - 1):
            try:
                return await self._sync(progress)
            except ParentChanged:
                continue
        return await self._sync(progress)

    def skip_to(self, batch: Batch) -> None:
        """Leave out the unread batches in the main-chain blocks before that of `batch`."""
        self.restore_after(batch.n)
        first = self._mark().number + 1
        with transaction(self._database) as database:
            if first < batch.number:
                database.execute("INSERT INTO gaps VALUES (?, ?, ?)", (batch.n, first, batch.number - 1))

    def restore_after(self, n: int) -> bool:
        """Rewind so that `sync` reads the missing batches after `n`. Return whether there are any."""
        query = (
            "SELECT first FROM gaps WHERE n > ?1 UNION SELECT 0 FROM pruned WHERE n > ?1 ORDER BY 1 LIMIT 1"
        )
        row = self._database.execute(query, (n,)).fetchone()
        if row is None:
            return False
        self._undo(self._mark("number < ?", row[0]))
        for table in ("gaps", "pruned"):
            self._database.execute(f"DELETE FROM {table} WHERE n > ?", (n,))
        return True

    async def _sync(self, progress: Progress | None) -> tuple[Head, int]:
        final = await self._access.finalised_number()
        head = await self._access.head()
        final = min(final, head.number)
        await self._undo_orphans(head, final)
        await self._confirm(final)
        while (mark := self._mark()).number < head.number:
            if progress is not None and head.number - mark.number > self._span:
                progress(f"reading block {mark.number + 1:,} of {head.number:,} of the main chain")
            await self._advance(mark, head, final)
        return head, final

    async def _advance(self, mark: _LogScanMark, head: Head, final: int) -> None:
        logs, last = await self._page(mark.number + 1, final if mark.number < final else head.number)
        block = head if last == head.number else await self._block(last, final)
        # The head was canonical before the earlier marks were checked. If it still is, all is one chain.
        current = await self._access.block(head.number)
        if current is None or current.hash != head.hash:
            raise _reorganising()
        is_confirmed = mark.is_confirmed and last <= final
        is_kept = last // PAGE_BLOCKS != mark.number // PAGE_BLOCKS
        try:
            with transaction(self._database) as database:
                for log in logs:
                    self._tables.apply(log)
                database.execute(
                    "INSERT INTO marks VALUES (?, ?, ?, ?, ?)",
                    (last, block and block.hash, _digest(mark.digest, logs), is_confirmed, is_kept),
                )
                oldest = self._mark("is_confirmed").number - RECENT_BLOCKS
                database.execute("DELETE FROM marks WHERE number < ? AND NOT is_kept", (oldest,))
        except ParentChanged:
            self._undo(self._mark("is_confirmed"))
            raise

    async def _page(self, first: int, limit: int) -> tuple[list[EventLog], int]:
        """Return the logs of as many blocks as the node serves at once, and the last of these blocks."""
        topics, limit = self._filter(first, limit)
        while True:
            last = min(first + self._span - 1, limit)
            began = loop_time()
            try:
                logs = await self._access.logs([CHAIN_HUB], topics, first, last)
            except ChainAccessError:
                if last == first:
                    raise
                # Nodes word their limits in different ways, so any failure shrinks the page. That comes
                # first, because on a slow line the next call waits behind this page, and fails too.
                self._span = max((last - first + 1) // 4, 1)
                await self._access.head()
                continue
            size = sum(len(log.data) for log in logs)
            self._pace.record(size, loop_time() - began)
            if size > self._pace.size_bytes:
                self._span = max((last - first + 1) // 2, 1)
            else:
                self._span = min(self._span + self._span // 2 + 1, PAGE_BLOCKS)
            return logs, last

    def _filter(self, first: int, limit: int) -> tuple[Topics, int]:
        """Return the topics to read in block `first`, and the last block up to `limit` with the same ones."""
        query = "SELECT first, last FROM gaps WHERE last >= ? ORDER BY first LIMIT 1"
        gap_first, gap_last = self._database.execute(query, (first,)).fetchone() or (limit + 1, limit)
        if first < gap_first:
            return [None, [self._child]], min(limit, gap_first - 1)
        return [small_topics(), [self._child]], min(limit, gap_last)

    async def _undo_orphans(self, head: Head, final: int) -> None:
        latest = self._mark()
        mark = self._mark("number <= ?", head.number)
        depth = 1
        while mark is not _START:
            block = head if mark.number == head.number else await self._block(mark.number, final)
            # `_confirm` decides about a pruned block.
            if block is None or mark.hash in (None, block.hash):
                break
            mark = self._mark("number <= ?", mark.number - depth)
            depth = 2 * depth
        if mark != latest:
            self._undo(mark)

    async def _confirm(self, final: int) -> None:
        confirmed = self._mark("is_confirmed")
        target = self._mark("number <= ?", final)
        if target.is_confirmed:
            return
        last = confirmed.number
        digest = confirmed.digest
        while last < target.number:
            logs, last = await self._page(last + 1, target.number)
            digest = _digest(digest, logs)
        if digest == target.digest:
            self._database.execute(
                "UPDATE marks SET is_confirmed = 1 WHERE number BETWEEN ? AND ?", (confirmed.number, last)
            )
        else:
            self._undo(confirmed)

    async def _block(self, number: int, final: int) -> Head | None:
        """Return a block below the head, or None if it is final and pruned."""
        block = await self._access.block(number)
        if block is None and number > final:
            raise _reorganising()
        return block

    def _mark(self, condition: str = "1", *values: int) -> _LogScanMark:
        """Return the latest mark that meets a condition."""
        query = f"SELECT number, hash, digest, is_confirmed FROM marks WHERE {condition} ORDER BY number DESC"
        row = self._database.execute(f"{query} LIMIT 1", values).fetchone()
        return _START if row is None else _LogScanMark(*row)

    def _undo(self, mark: _LogScanMark) -> None:
        with transaction(self._database) as database:
            self._tables.undo(mark.number)
            database.execute("DELETE FROM marks WHERE number > ?", (mark.number,))


def _reorganising() -> ParentChanged:
    return ParentChanged("the main chain keeps reorganising while it is read: try again when it has settled")


def _digest(digest: bytes, logs: Sequence[EventLog]) -> bytes:
    for log in logs:
        number = log.block_number.to_bytes(8, "big")
        digest = keccak256(b"".join((digest, number, log.transaction, *log.topics, log.data)))
    return digest
