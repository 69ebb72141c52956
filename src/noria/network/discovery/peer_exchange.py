"""Peer exchange, which lets a node discover the network from a single address.

Peer lists are untrusted hints. The node dials each address with the listed peer ID, so no other peer can
complete the connection. The limits below bound the number and rate of dials across all sources. The node
stops asking a source that lists only unreachable peers.
"""

from __future__ import annotations

import asyncio
import random
from collections import OrderedDict
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import structlog

from noria.consensus.wire import InvalidMessage
from noria.network.discovery.outbound import OutboundPolicy
from noria.network.discovery.peer_lists import (
    PEERS_MAX,
    PeerRecord,
    SocketAddress,
    connection_scope,
    decode_peers,
    decode_peers_request,
    encode_peers,
    encode_peers_request,
    shareable_peers,
    spread,
)
from noria.network.errors import (
    InvalidAddress,
    Refusal,
    RequestFailed,
    TransportBusy,
    TransportError,
    decoded,
)
from noria.network.peers import PeerEvent, PeerEventKind, PeerId, PeerInfo, follow_peers, penalise
from noria.network.transport import Request, TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks, loop_time

USED_PER_LIST_MAX: Final = 8
"""Maximum number of peers used from one list."""
TRIES_MAX: Final = 2
"""Maximum number of addresses dialled per peer."""
DIALS_AT_ONCE: Final = 4
DIALS_PER_MINUTE: Final = 30
"""Rate limit for dials to listed peers, across all sources."""
DIALS_WAITING: Final = 64
"""Maximum number of queued and running dials. The node drops the excess, which later lists will repeat."""
UNREACHABLE_MAX: Final = 8
"""Consecutive unreachable peers from one source after which the node suspends that source."""
MALFORMED_PENALTY: Final = -100.0
"""Score change for a malformed peer list."""
UNREACHABLE_PENALTY: Final = -10.0
"""Score change for a source that lists only unreachable peers."""
TRACKED_MAX: Final = 1_024
"""Capacity of the table of sources, and of the table of recently tried peers and addresses."""


@dataclass(frozen=True, slots=True)
class ExchangeIntervals:
    """The intervals of peer exchange, in seconds.

    Attributes
    ----------
    check
        Time between checks of the peer count.
    ask
        Minimum time between requests to the same source.
    retry
        Minimum time between dials to the same listed peer or address.
    suspension
        How long the node skips a source that listed only unreachable peers.
    """

    check: float = 5.0
    ask: float = 30.0
    retry: float = 300.0
    suspension: float = 3_600.0


INTERVALS: Final = ExchangeIntervals()

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _PeerListSource:
    """The record of a peer that supplies peer lists.

    `ask_from` is the loop time from which it may be asked again. `unreachable` counts the consecutive peers
    from its lists that could not be dialled.
    """

    ask_from: float = 0.0
    unreachable: int = 0


class PeerExchange:
    """Serves peer lists, and discovers peers while the node has too few.

    Parameters
    ----------
    transport
        A transport configured with `protocol`.
    protocol
        Name of the peer exchange protocol.
    policy
        Decides when discovery pauses, whose lists count, and which addresses the node dials.
    intervals
        The delays between checks, requests and dials.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        protocol: str,
        *,
        policy: OutboundPolicy,
        intervals: ExchangeIntervals = INTERVALS,
    ) -> None:
        self._transport = transport
        self._protocol = protocol
        self._policy = policy
        self._intervals = intervals
        self._sources: OrderedDict[PeerId, _PeerListSource] = OrderedDict()
        self._tried: OrderedDict[PeerId | SocketAddress, float] = OrderedDict()
        self._dials: list[float] = []
        self._dialling = asyncio.Semaphore(DIALS_AT_ONCE)
        self._wakeup = asyncio.Event()
        self._random = random.SystemRandom()
        self._tasks = BackgroundTasks("peer exchange")
        self._dialling_tasks = BackgroundTasks("peer exchange, dialling")

    def start(self) -> None:
        """Start serving peer lists and discovering peers."""
        self._transport.serve(self._protocol, self._answer)
        self._tasks.spawn(follow_peers(self._transport, self._wakeup.set, self._peer_changed))
        self._tasks.spawn(self._discover())

    async def stop(self) -> None:
        """Stop discovery and cancel pending dials."""
        await self._tasks.stop()
        await self._dialling_tasks.stop()

    # ------------------------------------------------------------ serving

    async def _answer(self, request: Request) -> bytes:
        count = decoded(decode_peers_request, request.data)
        peers = self._transport.peers()
        asker = next((info for info in peers if info.peer == request.peer), None)
        if asker is None:
            raise Refusal("not connected")
        # Networks take turns, so that many peers in a few networks cannot fill the head of the list.
        records = shareable_peers(spread(self._random.sample(peers, len(peers))), asker)
        return encode_peers(records[:count])

    # ------------------------------------------------------------ discovery

    def _peer_changed(self, event: PeerEvent) -> None:
        if event.kind is PeerEventKind.IDENTIFIED:
            self._wakeup.set()

    async def _discover(self) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._intervals.check):
                    await self._wakeup.wait()
            self._wakeup.clear()
            for info in self._due_sources():
                self._source(info.peer).ask_from = loop_time() + self._intervals.ask
                self._tasks.spawn(self._ask(info))

    def _due_sources(self) -> list[PeerInfo]:
        peers = self._transport.peers()
        if not self._policy.is_short(peers):
            return []
        now = loop_time()
        advisers = self._policy.advisers(peers)
        return [info for info in advisers if info.agent and self._source(info.peer).ask_from <= now]

    async def _ask(self, source: PeerInfo) -> None:
        try:
            answer = await self._transport.request(
                source.peer, self._protocol, encode_peers_request(PEERS_MAX)
            )
            records = decode_peers(answer)
        except (RequestFailed, TransportBusy) as error:
            _log.debug("peers_not_told", peer=source.peer, reason=str(error))
            return
        except TransportError as error:
            _log.debug("peers_not_asked", peer=source.peer, reason=str(error))
            return
        except InvalidMessage as error:
            penalise(self._transport, source.peer, MALFORMED_PENALTY, str(error))
            return
        peers = self._transport.peers()
        # Seeds have their own dialler, which may have released them.
        skipped = {self._transport.peer_id, *self._policy.seeds, *(info.peer for info in peers)}
        used = 0
        for record in records:
            if used == USED_PER_LIST_MAX or len(self._dialling_tasks) >= DIALS_WAITING:
                return
            if record.peer in skipped or self._was_tried(record.peer):
                continue
            addresses = [each for each in self._usable(record, source) if self._policy.wants(each, peers)]
            if addresses:
                used += 1
                self._mark_tried(record.peer)
                self._dialling_tasks.spawn(self._dial(source.peer, record.peer, addresses))

    def _usable(self, record: PeerRecord, source: PeerInfo) -> list[SocketAddress]:
        """Return the addresses that were not dialled recently and are no more local than the source's."""
        least = connection_scope(source)
        return [
            address
            for address in record.addresses
            if (scope := address.scope) is not None and scope >= least and not self._was_tried(address)
        ][:TRIES_MAX]

    # ------------------------------------------------------------ dialling

    async def _dial(self, source: PeerId, peer: PeerId, addresses: list[SocketAddress]) -> None:
        async with self._dialling:
            for address in addresses:
                connected = self._transport.peers()
                if not self._policy.wants(address, connected) or any(info.peer == peer for info in connected):
                    return
                if not self._may_dial() or self._was_tried(address):
                    return
                self._mark_tried(address)
                self._policy.choose(peer, connected)
                try:
                    await self._transport.dial(address.text(peer))
                except InvalidAddress as error:
                    penalise(self._transport, source, MALFORMED_PENALTY, f"listed an invalid peer: {error}")
                    return
                except TransportError as error:
                    _log.debug("told_peer_not_found", peer=peer, teller=source, reason=str(error))
                else:
                    self._source(source).unreachable = 0
                    return
        if any(info.peer == peer for info in self._transport.peers()):
            return  # The peer has connected to this node in the meantime.
        if source in self._policy.seeds:
            return  # Strangers choose the addresses that a seed lists, and it may be the only source.
        state = self._source(source)
        state.unreachable += 1
        if state.unreachable >= UNREACHABLE_MAX:
            state.unreachable = 0
            state.ask_from = loop_time() + self._intervals.suspension
            penalise(
                self._transport,
                source,
                UNREACHABLE_PENALTY,
                f"listed {UNREACHABLE_MAX} unreachable peers in a row",
            )

    def _may_dial(self) -> bool:
        now = loop_time()
        self._dials = [at for at in self._dials if at > now - 60.0]
        if len(self._dials) >= DIALS_PER_MINUTE:
            return False
        self._dials.append(now)
        return True

    def _was_tried(self, target: PeerId | SocketAddress) -> bool:
        return self._tried.get(target, float("-inf")) > loop_time() - self._intervals.retry

    def _mark_tried(self, target: PeerId | SocketAddress) -> None:
        self._tried[target] = loop_time()
        self._tried.move_to_end(target)
        while len(self._tried) > TRACKED_MAX:
            self._tried.popitem(last=False)

    # ------------------------------------------------------------ sources

    def _source(self, peer: PeerId) -> _PeerListSource:
        found = self._sources.setdefault(peer, _PeerListSource())
        self._sources.move_to_end(peer)
        while len(self._sources) > TRACKED_MAX:
            self._sources.popitem(last=False)
        return found
