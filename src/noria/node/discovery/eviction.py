"""Makes room for newcomers: a node with too many inbound peers drops some, without a ban.

The transport accepts more connections than the node keeps, so a newcomer gets in before anybody is dropped.
No places are reserved for newcomers, because one address could fill them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, zip_longest
from typing import Final

import structlog

from noria.network.config import TransportLimits
from noria.network.discovery.outbound import PER_GROUP_MAX, group_of, remote_ip
from noria.network.errors import TransportError
from noria.network.peers import PeerEvent, PeerEventKind, PeerId, PeerInfo, follow_peers
from noria.network.transport import TransportProtocol
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import loop_time

GRACE_SECONDS: Final = 10.0
"""Time in which a newcomer can get addresses, or open its assignment."""
PAUSE_SECONDS: Final = (5.0, 600.0)
"""First and longest time for which a dropped peer is preferred as the next one to drop. Nodes redial a
bootstrap address within a second, and each return would otherwise push out another peer."""
REMEMBERED_MAX: Final = 4_096
CLOSING_SECONDS: Final = 2.0
"""Time for which a dropped peer no longer counts, although the transport may still list it."""
CONNECTIONS_PER_PEER: Final = 4
"""The transport's limit. The node cannot see how many of them a peer uses."""
SPARE_CONNECTIONS: Final = 32
"""Connections beyond those of the kept peers. The transport gives three quarters to inbound ones."""

Ranking = Callable[[], Iterable[str]]
"""Returns the IDs of the peers that are useful in one way, the most useful first."""

_log = structlog.get_logger(__name__)


def limits_with_room(limits: TransportLimits, max_peers: int) -> TransportLimits:
    """Return transport limits that leave room for newcomers, whatever the kept peers do."""
    return replace(
        limits,
        connections=CONNECTIONS_PER_PEER * max_peers + SPARE_CONNECTIONS,
        # Silent connections occupy the handshakes, and two addresses could fill the default number.
        pending_connections=max(limits.pending_connections, 2 * max_peers),
    )


def inbound_limit(max_peers: int, outbound: int) -> int:
    """Return the number of inbound peers to keep.

    They get the places that outbound peers leave, but at least a quarter and at most three quarters of all.
    """
    return min(max(max_peers - outbound, max_peers // 4), max_peers * 3 // 4)


def choose_victim(
    inbound: Sequence[PeerInfo], useful: Sequence[Sequence[str]], waits: Mapping[PeerId, float]
) -> PeerInfo:
    """Return the inbound peer to drop.

    Parameters
    ----------
    inbound
        The inbound peers, at least one.
    useful
        For each way of being useful, the IDs of such peers, the most useful first.
    waits
        For each peer that has had its turn before, the seconds until its next one, or 0.
    """
    spared = _spared(inbound, useful)
    rest = [info for info in inbound if info.peer not in spared]
    groups = Counter(map(group_of, rest))
    addresses = Counter(map(remote_ip, rest))
    in_use = set(chain.from_iterable(useful))
    # Peers from crowded networks and addresses go first, so a flood of connections only replaces its own. Up
    # to two peers do not count as a crowd, because a requester connects once for its job and once as a light
    # client. Among equals the youngest goes, which keeps the network's older links.
    return max(
        rest,
        key=lambda info: (
            max(groups[group_of(info)], PER_GROUP_MAX),
            max(addresses[remote_ip(info)], PER_GROUP_MAX),
            info.peer not in in_use and waits.get(info.peer, 0.0) > 0,
            info.connected_seconds >= GRACE_SECONDS,
            info.peer not in in_use,
            info.peer in waits,
            -info.connected_seconds,
        ),
    )


def _spared(inbound: Sequence[PeerInfo], useful: Sequence[Sequence[str]]) -> set[PeerId]:
    """Take up to half of the peers from the rankings in turn, so that no single merit can buy them all."""
    by_id: dict[str, PeerInfo] = {info.peer: info for info in inbound}
    rankings = [[by_id[peer] for peer in ranking if peer in by_id] for ranking in useful]
    rankings.append(sorted(inbound, key=lambda info: -info.connected_seconds))
    spared: set[PeerId] = set()
    groups: Counter[bytes] = Counter()
    for info in filter(None, chain.from_iterable(zip_longest(*rankings))):
        if len(spared) >= len(inbound) // 2:
            break
        if info.peer not in spared and groups[group_of(info)] < PER_GROUP_MAX:
            spared.add(info.peer)
            groups[group_of(info)] += 1
    return spared


class Evictor:
    """The task that disconnects inbound peers when a node has more than `inbound_limit` allows.

    Attributes
    ----------
    rankings
        The node's services add the peers that they want to keep.
    dropped
        Number of peers dropped since the start.
    """

    def __init__(self, transport: TransportProtocol, max_peers: int) -> None:
        self._transport = transport
        self._max_peers = max_peers
        self._closing: dict[PeerId, float] = {}
        self._pauses: dict[PeerId, Backoff] = {}
        self._has_newcomer = asyncio.Event()
        self.rankings: list[Ranking] = []
        self.dropped = 0

    async def run(self) -> None:
        """Drop the excess after each new connection, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(follow_peers(self._transport, self._has_newcomer.set, self._peer_changed))
            while True:
                await self._has_newcomer.wait()
                self._has_newcomer.clear()
                with suppress(TransportError):
                    self._drop_excess()

    def with_neighbours(self, peers: Sequence[str]) -> list[str]:
        """Return a ranking, and then all peers at its addresses, such as requesters' light clients."""
        connected = self._transport.peers()
        ranked = set(peers)
        addresses = {remote_ip(info) for info in connected if info.peer in ranked}
        return [*peers, *(info.peer for info in connected if remote_ip(info) in addresses)]

    def _peer_changed(self, event: PeerEvent) -> None:
        if event.kind is PeerEventKind.CONNECTED:
            self._has_newcomer.set()
        elif event.kind is PeerEventKind.DISCONNECTED:
            self._closing.pop(event.peer, None)

    def _drop_excess(self) -> None:
        now = loop_time()
        self._closing = {peer: until for peer, until in self._closing.items() if until > now}
        peers = [info for info in self._transport.peers() if info.peer not in self._closing]
        inbound = [info for info in peers if not info.outbound]
        excess = len(inbound) - inbound_limit(self._max_peers, len(peers) - len(inbound))
        if excess <= 0:
            return
        useful = [list(dict.fromkeys(ranking())) for ranking in self.rankings]
        waits = {
            info.peer: max(pause.due - now, 0.0) for info in inbound if (pause := self._pauses.get(info.peer))
        }
        for _ in range(excess):
            victim = choose_victim(inbound, useful, waits)
            if victim.connected_seconds >= GRACE_SECONDS:
                self._pause(victim.peer, now)
            inbound.remove(victim)
            self._transport.disconnect(victim.peer)
            self._closing[victim.peer] = now + CLOSING_SECONDS
            self.dropped += 1
            _log.debug("peer_dropped", peer=victim.peer, address=victim.address)

    def _pause(self, peer: PeerId, now: float) -> None:
        pause = self._pauses.pop(peer, Backoff(*PAUSE_SECONDS))
        pause.delay(now)
        self._pauses[peer] = pause
        if len(self._pauses) > REMEMBERED_MAX:
            del self._pauses[next(iter(self._pauses))]
