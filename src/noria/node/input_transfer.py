"""Serves and fetches the chunks of certificates' large inputs (protocol 4.5, 8).

A withheld input keeps its download open until the time limit. Downloads therefore share no quota that a
proposer could fill: the lottery limits those of new blocks, each sender has one for older blocks, and range
sync has its own. An honest peer sends only blocks whose input it holds, so its download never sticks.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import structlog

from noria.chain.consensus_chain import ConsensusChain
from noria.chain.import_queue import ReceivedBlock
from noria.consensus.validity import InputMissing
from noria.network.blob_transfer import INVALID_DATA_PENALTY
from noria.network.errors import Refusal, TransportError
from noria.network.peers import PeerId
from noria.network.transport import Request, TransportProtocol
from noria.node.peer_penalties import PeerPenalties
from noria.primitives.types import Hash32
from noria.work.ids import BlobId, blob_id

DOWNLOAD_SECONDS: Final = 20.0
PEERS_AT_ONCE: Final = 4
REQUESTS_PER_PEER: Final = 4
SLOW_SECONDS: Final = 1.0
"""Time after which another peer is also asked for an outstanding chunk."""
PAUSE_SECONDS: Final = 0.25
"""Delay before the next peer replaces one that has failed."""
POLL_SECONDS: Final = 0.05
SENDERS_MAX: Final = 64
"""Number of senders with a download from which those that have disconnected lose theirs."""

_log = structlog.get_logger(__name__)


class InputTransfer:
    """Exchanges the chunks in a chain's block store with peers, under the name ``protocol``."""

    def __init__(
        self, transport: TransportProtocol, protocol: str, chain: ConsensusChain, penalties: PeerPenalties
    ) -> None:
        self._transport, self._protocol, self._chain, self._penalties = transport, protocol, chain, penalties
        self._senders: dict[str, asyncio.Timeout] = {}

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
        ids, store = received.chunk_ids, self._chain.store
        try:
            async with asyncio.timeout(DOWNLOAD_SECONDS) as limit:
                with self._admitted(received, limit):
                    found = await asyncio.to_thread(
                        lambda: {name: chunk for name in ids if (chunk := store.chunk(name)) is not None}
                    )
                    if missing := [name for name in ids if name not in found]:
                        download = _Download(self._transport, self._protocol, self._penalties, missing)
                        found |= await download.run(PeerId(received.source))
        except TimeoutError:
            _log.warning("input_unavailable", block=received.root.hex(), source=received.source)
            raise InputMissing(f"no peer delivered the input within {DOWNLOAD_SECONDS:g} s") from None
        return tuple(found[name] for name in ids)

    @contextmanager
    def _admitted(self, received: ReceivedBlock, limit: asyncio.Timeout) -> Iterator[None]:
        if received.is_from_range or received.block.header.slot >= self._chain.slot - 1:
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
    """Asks the connected peers in turn until all chunks have arrived. A peer may get them at any time."""

    def __init__(
        self, transport: TransportProtocol, protocol: str, penalties: PeerPenalties, ids: Sequence[BlobId]
    ) -> None:
        self._transport, self._protocol, self._penalties = transport, protocol, penalties
        self._due = dict.fromkeys(ids, -math.inf)  # The time from which each missing chunk may be requested.
        self._found: dict[BlobId, bytes] = {}
        self._next: deque[PeerId] = deque()
        self._asking: set[PeerId] = set()
        self._complete = asyncio.Event()

    async def run(self, sender: PeerId) -> dict[BlobId, bytes]:
        self._next.append(sender)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._ask_in_turn()) for _ in range(PEERS_AT_ONCE)]
            await self._complete.wait()
            for task in tasks:
                task.cancel()
        return self._found

    async def _ask_in_turn(self) -> None:
        while self._due:
            if not self._next:
                peers = [info.peer for info in self._transport.peers() if info.peer not in self._asking]
                self._next.extend(random.SystemRandom().sample(peers, len(peers)))
            if self._next:
                peer = self._next.popleft()
                self._asking.add(peer)
                asked: set[BlobId] = set()
                failed = asyncio.Event()
                await asyncio.gather(*(self._ask(peer, asked, failed) for _ in range(REQUESTS_PER_PEER)))
                self._asking.remove(peer)
            await asyncio.sleep(PAUSE_SECONDS)

    async def _ask(self, peer: PeerId, asked: set[BlobId], failed: asyncio.Event) -> None:
        while self._due and not failed.is_set():
            now = asyncio.get_running_loop().time()
            free = [name for name, due in self._due.items() if due <= now and name not in asked]
            if not free:
                await asyncio.sleep(POLL_SECONDS)
                continue
            name = min(free, key=self._due.__getitem__)
            asked.add(name)
            before, self._due[name] = self._due[name], now + SLOW_SECONDS
            if (chunk := await self._request(peer, name)) is None:
                failed.set()
                if name in self._due:
                    self._due[name] = before
            elif name in self._due:
                self._found[name] = chunk
                del self._due[name]
                if not self._due:
                    self._complete.set()

    async def _request(self, peer: PeerId, name: BlobId) -> bytes | None:
        try:
            chunk = await self._transport.request(peer, self._protocol, name)
        except TransportError:
            return None
        if blob_id(chunk) != name:
            self._penalties.apply(peer, INVALID_DATA_PENALTY, f"its chunk does not match {name.hex()}")
            return None
        return chunk
