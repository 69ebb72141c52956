"""The miner's side of packages: it downloads the wheels and conda archives that an agent asks for."""

from __future__ import annotations

import asyncio
import os
import re
import threading
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Executor, Future
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, Protocol, TypeAlias

import msgspec
import structlog

from noria._core import MachineFailure
from noria.cluster.messages import PIECE_BYTES, BadReport
from noria.cluster.native.messages import WHEEL_BYTES_MAX, ArchiveAnswer, WheelAnswer, WheelQuery
from noria.jail.conda.locks import CondaArchive
from noria.jail.packages import PACKAGES_MAX, NoWheel

WAIT_SECONDS: Final = 5.0
_URL: Final = re.compile(r"\w+://\S*")

_log = structlog.get_logger(__name__)


class WheelSource(Protocol):
    """Where a miner gets wheels. `noria.jail.packages.Packages` asks the index."""

    def download(self, line: str, platform: Sequence[str], stop: threading.Event) -> BinaryIO:
        """Open the wheel of a requirement, for the machine that pip's options `platform` describe."""


_Download: TypeAlias = Callable[[threading.Event], BinaryIO]
OpenArchive: TypeAlias = Callable[[str, threading.Event], BinaryIO]
"""Opens the archive of a lock's line, if the owner allows its channel, or raises `MachineFailure`."""


class PackageDownloads:
    """The wheels and conda archives that the miner downloads for one attempt on an agent, one at a time.

    The agent gets only the archives of `lock`. Use it from one event loop.
    """

    def __init__(
        self,
        packages: WheelSource,
        threads: Executor,
        open_archive: OpenArchive | None = None,
        lock: Collection[str] = (),
    ) -> None:
        self._packages = packages
        self._threads = threads
        self._open_archive = open_archive
        self._lock = lock
        self._wanted: WheelQuery | str | None = None
        self._download: Future[BinaryIO] | None = None
        self._waiter: asyncio.Future[BinaryIO] | None = None
        self._stop = threading.Event()
        self._count = 0
        self._bytes = 0

    async def ask(self, data: bytes) -> WheelAnswer:
        """Answer an untrusted `WheelQuery`, or raise `BadReport` or `MachineFailure`."""
        try:
            query = msgspec.msgpack.decode(data, type=WheelQuery)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            # A requester's package may have named the requirement, so the agent is not to blame.
            return WheelAnswer(problem="the miner downloads no wheel with such a name or platform")
        download = partial(self._packages.download, query.line, query.options())
        try:
            file = await self._file_of(query, query.line, download)
        except NoWheel as error:
            # An index's address may hold a token.
            return WheelAnswer(problem=_URL.sub("the index", str(error)))
        return WheelAnswer() if file is None else WheelAnswer(Path(file.name).name, _size_of(file))

    async def ask_archive(self, data: bytes) -> ArchiveAnswer:
        """Answer an untrusted line of a lock, or raise `BadReport` or `MachineFailure`."""
        line = data.decode(errors="replace")
        if self._open_archive is None or line not in self._lock:
            raise BadReport("it has asked for a conda archive that its call does not need")
        file = await self._file_of(line, CondaArchive.of(line).file, partial(self._open_archive, line))
        return ArchiveAnswer(None if file is None else _size_of(file))

    async def _file_of(self, wanted: WheelQuery | str, name: str, download: _Download) -> BinaryIO | None:
        """Return a file, or None if it takes longer. The agent then asks again, so no request stays open."""
        if wanted != self._wanted:
            self._begin(wanted, download)
        waiter = self._waiter
        assert waiter is not None
        await asyncio.wait([waiter], timeout=WAIT_SECONDS)
        if waiter is not self._waiter or not waiter.done():
            return None
        try:
            return waiter.result()
        except (OSError, ValueError) as error:
            _log.warning("wheel_download_failed", requirement=name, reason=str(error))
            raise MachineFailure(f"this miner cannot download {name}: {type(error).__name__}") from None

    async def read(self, offset: int) -> bytes:
        """Return a piece of the last file, or raise `BadReport`."""
        if self._waiter is None or not self._waiter.done() or self._waiter.exception() is not None:
            raise BadReport("it has read a wheel that it was not offered")
        # `close` may come first, and another file may then get the number.
        descriptor = os.dup(self._waiter.result().fileno())
        return await asyncio.shield(asyncio.to_thread(_read_and_close, descriptor, offset))

    def close(self) -> None:
        """Stop the download, and let go of its file."""
        self._stop.set()
        if self._waiter is not None:
            self._waiter.cancel()
        if self._download is not None:
            self._download.add_done_callback(_close_file)
        self._wanted = None
        self._waiter = None
        self._download = None

    def _begin(self, wanted: WheelQuery | str, download: _Download) -> None:
        self.close()
        self._count += 1
        if self._count > (count_max := PACKAGES_MAX + len(self._lock)):
            raise BadReport(f"it has asked for more than {count_max:,} packages for one call")
        self._wanted = wanted
        self._stop = threading.Event()
        self._download = self._threads.submit(self._open, download, self._stop)
        self._waiter = asyncio.wrap_future(self._download)

    def _open(self, download: _Download, stop: threading.Event) -> BinaryIO:
        file = download(stop)
        self._bytes += _size_of(file)
        if self._bytes > WHEEL_BYTES_MAX:
            file.close()
            raise MachineFailure(f"the call's packages exceed {WHEEL_BYTES_MAX >> 30} GiB: use fewer")
        return file


def _size_of(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_size


def _read_and_close(descriptor: int, offset: int) -> bytes:
    try:
        return os.pread(descriptor, PIECE_BYTES, offset)
    finally:
        os.close(descriptor)


def _close_file(download: Future[BinaryIO]) -> None:
    if not download.cancelled() and download.exception() is None:
        download.result().close()
