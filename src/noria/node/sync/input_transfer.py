"""Serves and fetches the chunks of certificates' large inputs (protocol 4.5, 8).

A withheld input keeps its download open until the time limit. Downloads therefore share no quota that a
proposer could fill: the lottery limits those of new blocks, each sender has one for older blocks, and range
sync has its own. An honest peer sends only blocks whose input it holds, so its download never sticks.

A block from gossip is urgent, so its download asks many peers and has a fixed time. If the line is too slow
for that, range sync brings the block again. Its download lasts while chunks arrive, and resumes.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import structlog

from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.validity import InputMissing
from noria.network.blob_transfer import INVALID_DATA_PENALTY
from noria.network.errors import Refusal, TransportError
from noria.network.pacing import SLOW_LINE_BYTES_PER_SECOND, progress_limit
from noria.network.peers import PeerId
from noria.network.transport import Request, TransportProtocol
from noria.node.sync.peer_penalties import PeerPenalties
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Hash32
from noria.work.units.ids import BlobId, blob_id

DOWNLOAD_SECONDS: Final = 20.0
"""The limit on the whole download of a block from gossip, and on silence in range sync."""
PEERS_AT_ONCE: Final = 4
"""A download tries no further peers while this many deliver."""
REQUESTS_PER_PEER: Final = 4
SLOW_SECONDS: Final = 1.0
"""Time after which another peer is also asked for an outstanding chunk."""
PAUSE_SECONDS: Final = 0.5
"""Time between two searches for further peers."""
POLL_SECONDS: Final = 0.05
SENDERS_MAX: Final = 64
"""When this many senders have a download, those that have disconnected lose theirs."""

_PRIVATE: Final = random.SystemRandom()
_log = structlog.get_logger(__name__)


class InputTransfer:
    """Exchanges the chunks in a chain's block store with peers, under the name ``protocol``."""

    def __init__(
        self, transport: TransportProtocol, protocol: str, chain: ConsensusChain, penalties: PeerPenalties
    ) -> None:
        self._transport = transport
        self._protocol = protocol
        self._chain = chain
        self._penalties = penalties
        self._senders: dict[str, asyncio.Timeout] = {}
        self._unfinished: dict[BlobId, bytes] = {}
        """The chunks that the last download of range sync has received, if it has failed."""

    async def answer(self, request: Request) -> bytes:
        """Return the chunk with the requested id, or raise `Refusal`."""
        chunk = await asyncio.to_thread(self._chain.store.chunk, BlobId(Hash32(request.data)))
        if chunk is None:
            raise Refusal("no stored block has this chunk")
        return chunk

    async def fetch(self, received: ReceivedBlock) -> tuple[bytes, ...]:
        """Return a block's chunks, and request only those that are not stored.

        Raises
        ------
        InputMissing
            If they do not arrive in time, or the sender already has a download.
        """
        try:
            if received.is_from_range:
                return await self._fetch_patiently(received)
            async with asyncio.timeout(DOWNLOAD_SECONDS) as limit:
                with self._admitted(received, limit):
                    return await self._complete(received, {}, lambda size: None)
        except TimeoutError:
            _log.warning("input_unavailable", block=received.root.hex(), source=received.source)
            raise InputMissing(f"no peer delivered the input within {DOWNLOAD_SECONDS:g} s") from None

    async def _fetch_patiently(self, received: ReceivedBlock) -> tuple[bytes, ...]:
        found = {name: chunk for name, chunk in self._unfinished.items() if name in received.chunk_ids}
        self._unfinished = found
        # Range sync waits for this, so a sender below the rate of a slow line must give way to the next.
        async with progress_limit(DOWNLOAD_SECONDS) as earn:
            chunks = await self._complete(
                received, found, lambda size: earn(size / SLOW_LINE_BYTES_PER_SECOND)
            )
        self._unfinished = {}
        return chunks

    async def _complete(
        self, received: ReceivedBlock, found: dict[BlobId, bytes], on_bytes: Callable[[int], None]
    ) -> tuple[bytes, ...]:
        """Add a block's other chunks to `found`, from the store or from peers, and return all in order."""
        ids = received.chunk_ids
        store = self._chain.store
        found |= await asyncio.to_thread(
            lambda: {name: chunk for name in ids if (chunk := store.chunk(name)) is not None}
        )

        def keep(name: BlobId, chunk: bytes) -> None:
            found[name] = chunk
            on_bytes(len(chunk))

        if missing := [name for name in ids if name not in found]:
            download = _Download(self._transport, self._protocol, self._penalties, missing, keep)
            await download.run(PeerId(received.source), is_urgent=not received.is_from_range)
        return tuple(found[name] for name in ids)

    @contextmanager
    def _admitted(self, received: ReceivedBlock, limit: asyncio.Timeout) -> Iterator[None]:
        # These downloads need no limit per sender: the lottery bounds new blocks.
        if received.block.header.slot >= self._chain.slot - 1:
            yield
            return
        if received.source in self._senders:
            raise InputMissing("the input of the sender's previous block has not arrived yet")
        if len(self._senders) >= SENDERS_MAX:
            for sender in self._senders.keys() - {info.peer for info in self._transport.peers()}:
                if not self._senders[sender].expired():
                    self._senders[sender].reschedule(0)
        self._senders[received.source] = limit
        try:
            yield
        finally:
            del self._senders[received.source]


class _Download:
    """One download of the missing chunks of a block's input.

    It asks the block's sender first, and then the other peers in turn. It asks them repeatedly, because they
    may get the chunks later. Such a peer must deliver one chunk before it counts as a source or reserves any,
    so silent peers delay nothing.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        protocol: str,
        penalties: PeerPenalties,
        ids: Sequence[BlobId],
        keep: Callable[[BlobId, bytes], None],
    ) -> None:
        self._transport = transport
        self._protocol = protocol
        self._penalties = penalties
        self._due = dict.fromkeys(ids, -math.inf)  # The time from which each missing chunk may be requested.
        self._keep = keep
        self._next: deque[PeerId] = deque()
        self._asking: dict[PeerId, float] = {}  # The time of each peer's last delivery.
        self._complete = asyncio.Event()
        self._now = asyncio.get_running_loop().time

    async def run(self, sender: PeerId, *, is_urgent: bool) -> None:
        tasks = BackgroundTasks("input")
        try:
            from_sender = tasks.spawn(self._use(sender, is_sender=True))
            if not is_urgent:
                # On a slow line, the other peers' copies would only delay the sender's.
                await from_sender
            tasks.spawn(self._search(tasks))
            await self._complete.wait()
        finally:
            await tasks.stop()

    async def _search(self, tasks: BackgroundTasks) -> None:
        while True:
            await asyncio.sleep(PAUSE_SECONDS)
            if not self._next:
                peers = [
                    info.peer
                    for info in self._transport.peers()
                    if info.peer not in self._asking and not info.relayed
                ]
                self._next.extend(_PRIVATE.sample(peers, len(peers)))
            for _ in range(min(len(self._next), PEERS_AT_ONCE - self._delivering())):
                tasks.spawn(self._use(self._next.popleft(), is_sender=False))

    def _delivering(self) -> int:
        return sum(self._now() - last < SLOW_SECONDS for last in self._asking.values())

    async def _use(self, peer: PeerId, *, is_sender: bool) -> None:
        self._asking[peer] = -math.inf
        if is_sender or (
            self._due
            and await self._request(peer, _PRIVATE.choice(list(self._due)))
            and self._delivering() <= PEERS_AT_ONCE
        ):
            asked: set[BlobId] = set()
            await asyncio.gather(*(self._ask(peer, asked) for _ in range(REQUESTS_PER_PEER)))
        del self._asking[peer]

    async def _ask(self, peer: PeerId, asked: set[BlobId]) -> None:
        """Request chunks one by one, until the peer fails or has been asked for all missing ones."""
        while left := [name for name in self._due if name not in asked]:
            name = min(left, key=self._due.__getitem__)
            if self._due[name] > self._now():
                await asyncio.sleep(POLL_SECONDS)
                continue
            asked.add(name)
            self._due[name] = self._now() + SLOW_SECONDS
            if not await self._request(peer, name):
                return

    async def _request(self, peer: PeerId, name: BlobId) -> bool:
        try:
            chunk = await self._transport.request(peer, self._protocol, name)
        except TransportError:
            return False
        if blob_id(chunk) != name:
            self._penalties.apply(peer, INVALID_DATA_PENALTY, f"its chunk does not match {name.hex()}")
            return False
        self._asking[peer] = self._now()
        if self._due.pop(name, None) is not None:
            self._keep(name, chunk)
        if not self._due:
            self._complete.set()
        return True
