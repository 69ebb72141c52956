"""Answers the requests with which an owner looks at its drivers, stops them and deletes their folders.

They need no money and no membership, so an expelled owner still gets its files. A signer sees only its own
drivers, and so a stranger causes no work on the disk.
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final, TypeAlias

import structlog

from noria.jail.driver import terms
from noria.jail.driver.store import file_hash, fingerprint
from noria.jail.driver.supervisor import Driver
from noria.jail.driver.terms import HOME_PREFIX
from noria.jail.opening import open_as
from noria.jail.usage import DEPTH_MAX, INODES_MAX
from noria.market.messages import (
    OMITTED_MAX,
    PIECE_BYTES_MAX,
    SCRIPT_FILES_MAX,
    SCRIPT_PATH_MAX,
    AskScript,
    ScriptAnswer,
    ScriptFile,
)
from noria.market.miner.admission import Declined
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.disk.files import write_atomically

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
        stored = self.driver.stored
        before = stored.is_resetting, stored.starts
        listing = list_changes(folder.kept, folder.sent(), bytes_max, self._check)
        if stored.is_resetting or before != (False, stored.starts):
            listing.files = [each for each in listing.files if not each.is_deleted]
        return listing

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
            if request.action == "cancel":
                # One file, so that no number of requests fills the disk.
                path = driver.folder.signals / terms.CANCEL
                await asyncio.to_thread(
                    write_atomically, path, request.path.encode(), sync="nothing", shared=True
                )
                path.chmod(0o644)
                return ScriptAnswer(driver.state())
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
        if request.action == "read-many":
            return ScriptAnswer(state, contents=await asyncio.to_thread(read_many, kept, request.paths))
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


# Reads what a script has written, for its owner. All functions here block.
#
# The script is hostile, and may be running. So each name is opened on its own, below an open folder and
# without following a link, and only the open descriptor says what it is. Pipes and devices are never opened
# for reading. A listing is bounded in entries, depth and bytes, and names what it leaves out.


ENTRIES_MAX: Final = 2 * INODES_MAX
"""A script is stopped at half of this, but can create more files before it is measured again."""
_SHOWN_CHARACTERS: Final = 200


@dataclass(slots=True)
class WrittenFiles:
    """The new, changed, deleted and omitted files and folders, and sentences about the omitted ones."""

    files: list[ScriptFile] = field(default_factory=list)
    omitted: list[str] = field(default_factory=list)


def read_written(kept: Path, path: str, offset: int) -> tuple[bytes, bool]:
    """Like `read_piece`, for a path of a `WrittenFiles`."""
    folder = terms.HOME if path.startswith(HOME_PREFIX) else terms.PROJECT
    return read_piece(kept / folder, path.removeprefix(HOME_PREFIX), offset)


def read_many(kept: Path, paths: Iterable[str]) -> tuple[bytes, ...]:
    """Return `ScriptAnswer.contents`."""
    contents = []
    room = PIECE_BYTES_MAX
    for path in paths:
        try:
            data, _ = read_written(kept, path, 0)
        except OSError:
            data = b""
        if (room := room - len(data)) < 0:
            break
        contents.append(data)
    return tuple(contents)


def read_piece(folder: Path, path: str, offset: int) -> tuple[bytes, bool]:
    """Return a piece of a regular file below a folder, and whether more follows, or raise `OSError`."""
    *parents, name = parts = path.split("/")
    if len(parents) > DEPTH_MAX or "\0" in path or {"", ".", ".."}.intersection(parts):
        raise OSError(errno.EINVAL, "the path is not plain")
    with ExitStack() as stack:
        parent = stack.enter_context(open_as(str(folder), None, stat.S_IFDIR))
        for each in parents:
            parent = stack.enter_context(open_as(each, parent, stat.S_IFDIR))
        descriptor = stack.enter_context(open_as(name, parent, stat.S_IFREG))
        size = os.fstat(descriptor).st_size
        data = os.pread(descriptor, PIECE_BYTES_MAX, offset) if offset < size else b""
        return data, bool(data) and offset + len(data) < size


def list_changes(
    kept: Path, sent: Mapping[str, bytes], bytes_max: int, check: Callable[[], None]
) -> WrittenFiles:
    """Compare a script's project and home with `DriverFolder.sent`, or raise `OSError`.

    At most `bytes_max` are read, since a sparse file can have any size. `check` may raise to end the work.
    """
    walk = _Walk(sent, bytes_max, check)
    for folder, prefix in (terms.PROJECT, ""), (terms.HOME, HOME_PREFIX):
        with open_as(str(kept / folder), None, stat.S_IFDIR) as top:
            walk.visit(top, prefix)
    return walk.finish()


def _is_text(name: str) -> bool:
    """Return whether a name is UTF-8. Any other has surrogates, which no message can carry."""
    return not any("\ud800" <= character <= "\udfff" for character in name)


class _Walk:
    """One pass over a project."""

    def __init__(self, sent: Mapping[str, bytes], bytes_max: int, check: Callable[[], None]) -> None:
        self._sent = sent
        self._check = check
        self._bytes_left = bytes_max
        self._entries_left = ENTRIES_MAX
        self._listing = WrittenFiles()
        self._unseen = set(sent)
        self._unknown: set[str] = set()
        """The paths that were not examined. Sent files at or below them do not count as deleted."""
        self._omitted_count = 0

    def visit(self, folder: int, prefix: str) -> None:
        """Add all that lies below an open folder. `prefix` is its path with a final slash, or empty."""
        with os.scandir(folder) as found:
            entries = islice(found, self._entries_left + 1)
            names = sorted((entry.name, entry.is_dir(follow_symlinks=False)) for entry in entries)
        if len(names) > self._entries_left:
            self._omit(prefix.removesuffix("/"), f"the project has more than {ENTRIES_MAX:,} files")
            del names[-1]
        self._entries_left -= len(names)
        for name, is_folder in names:
            self._check()
            if prefix == HOME_PREFIX and name.startswith("."):
                continue
            try:
                self._add(folder, name, prefix + name, is_folder=is_folder)
            except FileNotFoundError:  # A running script has removed it.
                continue
            except OSError as error:
                self._omit(prefix + name, error.strerror or "it cannot be read")

    def _add(self, folder: int, name: str, path: str, *, is_folder: bool) -> None:
        if not _is_text(name):
            raise OSError(errno.EINVAL, "its name is not UTF-8")
        if f"{path}/" == HOME_PREFIX:
            raise OSError(errno.EINVAL, "its name is reserved")
        if len(path.encode()) + is_folder > SCRIPT_PATH_MAX or path.count("/") >= DEPTH_MAX:
            raise OSError(errno.ENAMETOOLONG, "its path is too long")
        with open_as(name, folder, stat.S_IFDIR if is_folder else stat.S_IFREG) as descriptor:
            if is_folder:
                self._note(ScriptFile(f"{path}/"), b"")
                self.visit(descriptor, f"{path}/")
                return
            status = os.fstat(descriptor)
            size = status.st_size
            if size > self._bytes_left:
                raise OSError(errno.EFBIG, "the files are larger than the machine's storage")
            self._bytes_left -= size
            found = file_hash(descriptor, size, self._check)
        file = ScriptFile(path, size, found, is_executable=bool(status.st_mode & stat.S_IXUSR))
        self._note(file, fingerprint(found, status.st_mode))

    def _note(self, file: ScriptFile, found: bytes) -> None:
        self._unseen.discard(file.path)
        if found != self._sent.get(file.path):
            self._listing.files.append(file)

    def _omit(self, path: str, reason: str) -> None:
        self._unknown.add(path)
        self._omitted_count += 1
        if self._omitted_count < OMITTED_MAX:
            shown = ascii(path or ".")[:_SHOWN_CHARACTERS]
            self._listing.omitted.append(f"{shown} cannot return: {reason}")

    def finish(self) -> WrittenFiles:
        """Add the omitted and the deleted files, and return the result."""
        listing = self._listing
        for path in sorted(self._unknown):
            # No earlier listing can have had a path that fits no message.
            if _is_text(path) and len(path.encode()) <= SCRIPT_PATH_MAX:
                listing.files.append(ScriptFile(path, is_omitted=True))
        for path in sorted(self._unseen):
            parts = path.split("/")
            above = ("/".join(parts[:count]) for count in range(len(parts) + 1))
            if self._unknown.isdisjoint(above) and len(path) <= SCRIPT_PATH_MAX:
                listing.files.append(ScriptFile(path, is_deleted=True))
        if more := self._omitted_count - len(listing.omitted):
            listing.omitted.append(f"{more:,} more cannot return")
        return listing
