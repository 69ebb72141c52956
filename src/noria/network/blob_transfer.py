"""Downloads a blob from several untrusted peers at once.

A leaf list that hashes to the blob's ID can still be false: it may consist of inner tree nodes, which match
no piece. Each peer must therefore send its own list first. If two lists hash to the ID, the shorter one is
false and its sender is at fault. So is a peer whose piece does not match its own list.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Final, NoReturn

from noria._core import blake3_root
from noria.network.blobs import (
    BLOB_BYTES_MAX,
    LIST,
    PAGE,
    PAGE_LEAVES,
    PIECE,
    PIECE_BYTES,
    PROTOCOL,
    REQUEST,
    UNPAGED_BYTES_MAX,
    BlobName,
    leaf,
    piece_count,
    read_piece,
    span,
)
from noria.network.errors import RequestFailed, RequestRefused, TransportBusy
from noria.network.peers import PeerId
from noria.network.retry import request_with_retry
from noria.network.transport import TransportProtocol
from noria.primitives.concurrency.background import loop_time, race, stop_tasks
from noria.primitives.errors import Error
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.types import HASH_BYTES

INVALID_DATA_PENALTY: Final = -1_000.0
"""Score change for provably invalid data. It bans the peer."""
FAILURES_MAX: Final = 3
"""Consecutive failed requests after which the transfer gives up on a peer."""
PAUSE_SECONDS: Final = 0.5
"""Delay before a retry."""
PAUSES_MAX: Final = 60
"""Retries after `OverBudget`. The limit is high because a transfer requests many pieces."""
PIECES_AT_ONCE: Final = 2
"""Concurrent piece requests per peer. This bounds the memory of a transfer."""
SLOW_SECONDS: Final = 3.0
"""Time after which an idle peer is also asked for a piece that is still outstanding."""
SLOW_REQUESTS_MAX: Final = 12
"""Concurrent requests to peers that have not proved quick. At 1 Mbit/s, each stays above the floor."""
IDLE_SECONDS: Final = 120.0
"""Time without a new piece after which a transfer fails. At the floor, a piece needs 32 s."""


class BlobUnavailable(Error):
    """No peer delivered the blob. The message gives each peer's failure."""


class BlobTooLong(Error):
    """The blob exceeds the size limit."""


class _InvalidData(Exception):
    """A peer sent provably invalid data."""


async def fetch(
    transport: TransportProtocol,
    name: BlobName,
    peers: Sequence[PeerId],
    path: Path,
    *,
    bytes_max: int,
    progress: Callable[[int, int], None] | None = None,
    idle_seconds: float = IDLE_SECONDS,
    connect: Callable[[PeerId], Awaitable[None]] | None = None,
) -> None:
    """Download a blob and verify it. The file appears at `path` only when it is complete.

    If the transfer fails or is cancelled, the received pieces stay in ``<path>.partial`` and a later call
    resumes from there. The transfer bans a peer that sends invalid data and continues with the others.

    Parameters
    ----------
    transport
        A transport configured with `PROTOCOL`.
    name
        Kind and ID of the blob.
    peers
        The peers to download from. Without `connect`, they must be connected.
    path
        Destination file. Its folder must exist, and no other transfer may use the same path.
    bytes_max
        Maximum size of the blob in bytes.
    progress
        Called after each new piece with the stored bytes and the total, both rounded up to whole pieces.
    idle_seconds
        How long to wait for a new piece.
    connect
        Dials a peer that is not connected, also after a lost connection, or raises `RequestFailed`.

    Raises
    ------
    BlobUnavailable
        If no peer delivers the blob.
    BlobTooLong
        If the blob exceeds `bytes_max`.
    OSError
        If the file cannot be written.
    """
    partial = path.with_name(path.name + ".partial")
    file = await asyncio.to_thread(_open_partial, partial)
    try:
        transfer = _Transfer(name, file, min(bytes_max, BLOB_BYTES_MAX), progress, connect)
        errors = await race(
            _fetch_from_all(transport, transfer, peers), _fail_if_idle(transfer, idle_seconds)
        )
        if not transfer.complete.is_set():
            if any(isinstance(error, BlobTooLong) for error in errors.values()):
                raise BlobTooLong(f"blob {name.id.hex()} is longer than {transfer.bytes_max} bytes")
            reasons = "; ".join(f"{peer}: {error}" for peer, error in errors.items()) or "no peers to ask"
            raise BlobUnavailable(f"blob {name.id.hex()} is unavailable: {reasons}")
        await asyncio.to_thread(_finish, file, transfer.end, partial, path)
    finally:
        file.close()


@dataclass(slots=True)
class _Transfer:
    """The state of one blob's download, which the tasks of all its peers share.

    `leaves` is the list of the pieces' hashes. `requested` says which peers were asked for a piece, and when.
    `end` is the blob's size, once its last piece has arrived. `piece_seconds` has the time that each peer
    took for its last piece.
    """

    name: BlobName
    file: BinaryIO
    bytes_max: int
    progress: Callable[[int, int], None] | None = None
    connect: Callable[[PeerId], Awaitable[None]] | None = None
    piece_seconds: dict[PeerId, float] = field(default_factory=dict)
    slow_places: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(SLOW_REQUESTS_MAX))
    advanced_at: float = field(default_factory=loop_time)
    leaves: bytes = b""
    missing: set[int] = field(default_factory=set)
    requested: dict[int, dict[PeerId, float]] = field(default_factory=dict)
    end: int = 0
    complete: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def count(self) -> int:
        return len(self.leaves) // HASH_BYTES

    def matches(self, index: int, piece: bytes) -> bool:
        """Return whether a piece matches the leaf hash at its index."""
        wanted = self.leaves[index * HASH_BYTES : (index + 1) * HASH_BYTES]
        return leaf(self.name, index, piece, self.count) == wanted

    def write(self, index: int, piece: bytes) -> None:
        os.pwrite(self.file.fileno(), piece, span(index, self.name.kind)[0])

    def done(self, index: int, size: int) -> None:
        self.missing.discard(index)
        if index == self.count - 1:
            self.end = span(index, self.name.kind)[0] + size
        self.advanced_at = loop_time()
        if not self.missing:
            self.complete.set()

    def reserve(self, peer: PeerId) -> int | None:
        """Pick the next piece for a peer: an unrequested one, or one that another peer is slow to send."""
        now = loop_time()
        # If this peer is no quicker, our line is the bottleneck, and a second request adds to it.
        patience = max(SLOW_SECONDS, 2 * self.piece_seconds.get(peer, 0))
        free = next((index for index in self.missing if index not in self.requested), None)
        if free is None:
            slow = (
                index
                for index, sources in self.requested.items()
                if index in self.missing and peer not in sources and max(sources.values()) + patience < now
            )
            free = min(slow, default=None)
        if free is not None:
            self.requested.setdefault(free, {})[peer] = now
        return free

    def release(self, index: int, peer: PeerId) -> None:
        if (sources := self.requested.get(index)) is not None:
            sources.pop(peer, None)
            if not sources:
                del self.requested[index]


def _open_partial(partial: Path) -> BinaryIO:
    return os.fdopen(os.open(partial, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), "r+b", buffering=0)


def _finish(file: BinaryIO, size: int, partial: Path, path: Path) -> None:
    os.ftruncate(file.fileno(), size)
    sync_descriptor(file.fileno())
    partial.replace(path)


async def _fail_if_idle(transfer: _Transfer, seconds: float) -> NoReturn:
    while (left := transfer.advanced_at + seconds - loop_time()) > 0:
        await asyncio.sleep(max(left, PAUSE_SECONDS))
    raise BlobUnavailable(f"blob {transfer.name.id.hex()} is unavailable: no data received for {seconds:g} s")


async def _fetch_from_all(
    transport: TransportProtocol, transfer: _Transfer, peers: Sequence[PeerId]
) -> dict[PeerId, Exception]:
    """Download from all peers until the blob is complete or all have failed, and return their errors."""
    errors: dict[PeerId, Exception] = {}

    async def ask(peer: PeerId) -> None:
        try:
            await _fetch_from(transport, transfer, peer)
        except _InvalidData as invalid:
            errors[peer] = invalid
            transport.score(peer, INVALID_DATA_PENALTY, f"invalid blob data: {invalid}")
        except (RequestFailed, TransportBusy, BlobTooLong) as error:
            errors[peer] = error

    tasks = [asyncio.create_task(ask(peer)) for peer in dict.fromkeys(peers)]
    try:
        await asyncio.gather(*tasks)
    finally:
        await stop_tasks(tasks)
    return errors


async def _fetch_from(transport: TransportProtocol, transfer: _Transfer, peer: PeerId) -> None:
    """Download from one peer until the blob is complete."""
    await race(_download(transport, transfer, peer), transfer.complete.wait())


async def _download(transport: TransportProtocol, transfer: _Transfer, peer: PeerId) -> None:
    await _check_leaves(transfer, await _request_leaves(transport, transfer, peer))
    # The first piece comes alone, so that a silent peer takes only one place from the others.
    await _download_next(transport, transfer, peer)
    workers = [
        asyncio.create_task(_download_pieces(transport, transfer, peer)) for _ in range(PIECES_AT_ONCE)
    ]
    try:
        await asyncio.gather(*workers)
    finally:
        await stop_tasks(workers)


async def _request_leaves(transport: TransportProtocol, transfer: _Transfer, peer: PeerId) -> bytes:
    try:
        return await _request(transport, transfer, peer, LIST)
    except RequestRefused:
        # A server refuses the whole list of a large blob, and sends it only in pages.
        if transfer.bytes_max <= UNPAGED_BYTES_MAX:
            raise
    pages = []
    for index in range(piece_count(transfer.bytes_max, transfer.name.kind) // PAGE_LEAVES + 1):
        pages.append(await _request(transport, transfer, peer, PAGE, index))
        if len(pages[-1]) != PAGE_LEAVES * HASH_BYTES:
            return b"".join(pages)
    raise BlobTooLong(f"more than {transfer.bytes_max} bytes")


async def _check_leaves(transfer: _Transfer, leaves: bytes) -> None:
    valid = False
    with suppress(ValueError):
        valid = blake3_root(leaves) == transfer.name.id
    if not valid:
        raise _InvalidData("the leaf list does not hash to the blob ID")
    if len(leaves) // HASH_BYTES > piece_count(transfer.bytes_max, transfer.name.kind):
        raise BlobTooLong(f"about {len(leaves) // HASH_BYTES * PIECE_BYTES} bytes")
    if len(leaves) < len(transfer.leaves):
        raise _InvalidData("the leaf list consists of inner nodes")
    if len(leaves) > len(transfer.leaves):
        # The shorter list was false, so start again with this one.
        transfer.leaves = leaves
        transfer.missing = set(range(transfer.count))
        transfer.requested.clear()
        await _resume(transfer)


async def _resume(transfer: _Transfer) -> None:
    """Keep the valid pieces that the partial file already holds."""
    leaves = transfer.leaves
    for index in range(transfer.count):
        piece = await asyncio.to_thread(read_piece, transfer.file, transfer.name, index)
        if not piece:
            return
        matches = await asyncio.to_thread(transfer.matches, index, piece)
        if transfer.leaves is not leaves:
            return
        if matches:
            transfer.done(index, len(piece))


async def _download_pieces(transport: TransportProtocol, transfer: _Transfer, peer: PeerId) -> None:
    while not transfer.complete.is_set():
        await _download_next(transport, transfer, peer)


async def _download_next(transport: TransportProtocol, transfer: _Transfer, peer: PeerId) -> None:
    # Only slow peers share the limit on open requests, so they cannot hold up a quick one.
    is_quick = transfer.piece_seconds.get(peer, SLOW_SECONDS) < SLOW_SECONDS
    async with nullcontext() if is_quick else transfer.slow_places:
        if (index := transfer.reserve(peer)) is not None:
            try:
                return await _download_piece(transport, transfer, peer, index)
            finally:
                transfer.release(index, peer)
    # All missing pieces are requested. Wait in case one of those requests fails.
    await asyncio.sleep(PAUSE_SECONDS)


async def _download_piece(
    transport: TransportProtocol, transfer: _Transfer, peer: PeerId, index: int
) -> None:
    leaves = transfer.leaves
    began = loop_time()
    piece = await _request(transport, transfer, peer, PIECE, index)
    transfer.piece_seconds[peer] = loop_time() - began
    matches = await asyncio.to_thread(transfer.matches, index, piece)
    # Another peer has replaced a false list meanwhile, so this comparison proves nothing.
    if transfer.leaves is not leaves:
        return
    if not matches:
        raise _InvalidData(f"piece {index} does not match its hash")
    end = span(index, transfer.name.kind)[0] + len(piece)
    if end > transfer.bytes_max:
        raise BlobTooLong(f"{end} bytes")
    if index in transfer.missing:
        await asyncio.to_thread(transfer.write, index, piece)
        transfer.done(index, len(piece))
        if transfer.progress is not None:
            stored = transfer.count - len(transfer.missing)
            transfer.progress(stored * PIECE_BYTES, transfer.count * PIECE_BYTES)


async def _request(
    transport: TransportProtocol, transfer: _Transfer, peer: PeerId, part: int, index: int = 0
) -> bytes:
    """Request a part of a blob, with a bounded number of retries."""
    data = REQUEST.pack(transfer.name.kind.value, part, transfer.name.id, index)
    failures = 0
    while True:
        if transfer.connect is not None and not transport.is_connected(peer):
            await transfer.connect(peer)
        try:
            return await request_with_retry(transport, peer, PROTOCOL.name, data, pauses_max=PAUSES_MAX)
        except RequestRefused:
            raise
        except (RequestFailed, TransportBusy):
            failures += 1
            if failures >= FAILURES_MAX:
                raise
        await asyncio.sleep(PAUSE_SECONDS)
