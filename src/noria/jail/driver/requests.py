"""Answers the requests with which an owner looks at its drivers, stops them and deletes their folders.

They need no money and no membership, so an expelled owner still gets its files. A signer sees only its own
drivers, and so a stranger causes no work on the disk.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, TypeAlias

import structlog

from noria.jail.driver import terms
from noria.jail.driver.collection import WrittenFiles, list_changes, read_piece, read_written
from noria.jail.driver.supervisor import Driver
from noria.market.messages import SCRIPT_FILES_MAX, AskScript, ScriptAnswer
from noria.market.miner.admission import Declined
from noria.primitives.concurrency.background import BackgroundTasks

REQUESTS_MAX: Final = 4
"""Most requests of one owner that use the disk at once. Each takes one of the node's few threads."""
LISTING_SECONDS: Final = 5.0
"""A request waits this long for the hashes, and is then told to ask again."""
PAGE_BYTES_MAX: Final = 512 << 10
"""Most bytes of paths in one answer, so that it fits a message."""
CANCELLED: Final = "it was cancelled"

Key: TypeAlias = tuple[bytes, str]
"""The owner's account and the driver's name."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _OpenListing:
    """A listing that is being made or read. It `is_final` if the script had ended before it began."""

    driver: Driver
    is_final: bool
    task: asyncio.Task[WrittenFiles] = field(init=False)
    is_dropped: threading.Event = field(default_factory=threading.Event)
    was_sent: bool = False

    def make(self, bytes_max: int) -> WrittenFiles:
        """List the project. This blocks."""
        folder = self.driver.folder
        return list_changes(folder.kept, folder.sent(), bytes_max, self._check)

    def _check(self) -> None:
        if self.is_dropped.is_set():
            raise Declined("busy", "a later request has replaced this list of files: try again")


class ScriptRequests:
    """Serves `AskScript` for the `drivers` of a host. A listing reads at most `bytes_max`."""

    def __init__(self, drivers: dict[Key, Driver], bytes_max: int) -> None:
        self._drivers = drivers
        self._bytes_max = bytes_max
        self._snapshots: dict[Key, _OpenListing] = {}
        self._busy = Counter[bytes]()
        self._tasks = BackgroundTasks("scripts' files", expected=(OSError, Declined))

    async def close(self) -> None:
        """Stop listing files."""
        for key in list(self._snapshots):
            self._drop(key)
        await self._tasks.stop()

    async def answer(self, owner: bytes, request: AskScript) -> ScriptAnswer:
        """Serve a request that `owner` has signed, or raise `Declined`."""
        key = owner, request.name
        if (driver := self._drivers.get(key)) is None:
            if request.action in ("state", "delete"):
                return ScriptAnswer()
            raise Declined("no-script", f"this miner has no script {request.name} of yours")
        if request.action == "stop":
            driver.end(CANCELLED, may_clean_up=True)
        if request.action == "delete":
            if not driver.has_ended:
                raise Declined("running", "the script has not ended: cancel it first")
            await self.delete(key)
            return ScriptAnswer()
        # Until then, the folder has nothing of the script's, and a missing file is not a deleted one.
        if request.action in ("state", "stop") or not driver.stored.is_unpacked:
            return ScriptAnswer(driver.state())
        with self._using_disk(owner):
            if request.action == "files":
                return await self._files(key, driver, request.offset)
            return await self._read(driver, request)

    async def delete(self, key: Key) -> None:
        """Delete the folder of a driver that has ended."""
        self._drop(key)
        if (driver := self._drivers.pop(key, None)) is None:
            return
        try:
            await asyncio.to_thread(driver.folder.remove)
        except OSError as error:
            _log.warning("script_not_deleted", folder=str(driver.folder.path), reason=str(error))

    @contextmanager
    def _using_disk(self, owner: bytes) -> Iterator[None]:
        if self._busy[owner] >= REQUESTS_MAX:
            raise Declined("busy", "too many concurrent AskScript requests: try again later")
        self._busy[owner] += 1
        try:
            yield
        except OSError as error:
            # The error's file name would show a path on this machine.
            raise Declined("machine", f"the file cannot be read: {error.strerror or error}") from error
        finally:
            self._busy[owner] -= 1

    async def _read(self, driver: Driver, request: AskScript) -> ScriptAnswer:
        # The state comes first. If it says that the script has ended, the data after it is complete.
        state = driver.state()
        kept = driver.folder.kept
        if request.action == "log":
            data, has_more = await asyncio.to_thread(read_piece, kept, terms.LOG, request.offset)
        else:
            data, has_more = await asyncio.to_thread(read_written, kept, request.path, request.offset)
        return ScriptAnswer(state, data=data, next_offset=request.offset + len(data) if has_more else None)

    async def _files(self, key: Key, driver: Driver, offset: int) -> ScriptAnswer:
        snapshot = self._snapshots.get(key)
        if not offset and (snapshot is None or snapshot.was_sent or snapshot.is_final != driver.has_ended):
            snapshot = self._begin(key, driver)
        if snapshot is None or (offset and not snapshot.was_sent):
            raise Declined("stale", "the list of files has changed: collect again")
        await asyncio.wait([snapshot.task], timeout=LISTING_SECONDS)
        if not snapshot.task.done() or snapshot.task.cancelled():
            raise Declined("busy", "this miner is still reading the script's files: try again")
        snapshot.was_sent = True
        listing = snapshot.task.result()
        page = []
        room = PAGE_BYTES_MAX
        for file in listing.files[offset : offset + SCRIPT_FILES_MAX]:
            if (room := room - len(file.path.encode())) < 0:
                break
            page.append(file)
        end = offset + len(page)
        return ScriptAnswer(
            files=tuple(page),
            omitted=() if offset else tuple(listing.omitted),
            next_offset=end if end < len(listing.files) else None,
        )

    def _begin(self, key: Key, driver: Driver) -> _OpenListing:
        """Start a listing. An owner has only a few, since each takes a thread and then much memory."""
        self._drop(key)
        for oldest in [each for each in self._snapshots if each[0] == key[0]][: 1 - REQUESTS_MAX]:
            self._drop(oldest)
        snapshot = self._snapshots[key] = _OpenListing(driver, is_final=driver.has_ended)
        snapshot.task = self._tasks.spawn(asyncio.to_thread(snapshot.make, self._bytes_max))
        return snapshot

    def _drop(self, key: Key) -> None:
        if (snapshot := self._snapshots.pop(key, None)) is not None:
            snapshot.is_dropped.set()
