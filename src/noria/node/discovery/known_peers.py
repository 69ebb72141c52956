"""The file of peers that a node dials at its next start."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import structlog

from noria.network.discovery.outbound import OutboundPolicy, named_peer
from noria.network.discovery.peer_lists import SocketAddress, read_address, socket_of
from noria.network.errors import TransportError
from noria.network.peers import PeerInfo
from noria.network.transport import Transport
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.disk.files import write_atomically

KNOWN_MAX: Final = 32
FILE_BYTES_MAX: Final = 16 << 10
DIALS_AT_ONCE: Final = 16
SAVE_SECONDS: Final = 2.0
FIRST_DIAL_SECONDS: Final = 0.3
"""Bootstrap addresses go first, because a dial to a peer's old address blocks other dials to that peer."""
REDIAL_SECONDS: Final = 10.0

_log = structlog.get_logger(__name__)


class KnownPeers:
    """Stores the addresses of connected nodes, and dials them at the start and while no node is connected.

    Parameters
    ----------
    path
        A file with one multiaddress per line. It holds only hints, so the node skips damaged lines.
    transport, policy
        The node's transport, and its rules for outbound peers.
    nodes
        Returns the connected peers that are nodes, the most trusted first.

    Attributes
    ----------
    addresses
        The stored multiaddresses, those of the latest outbound peers first.
    """

    def __init__(
        self,
        path: Path,
        transport: Transport,
        policy: OutboundPolicy,
        nodes: Callable[[], Sequence[PeerInfo]],
    ) -> None:
        self._path = path
        self._transport = transport
        self._policy = policy
        self._all_nodes = nodes
        self.addresses = read_known_peers(path)

    async def keep_dialling(self) -> None:
        """Dial the stored peers until cancelled."""
        await asyncio.sleep(FIRST_DIAL_SECONDS)
        while True:
            waiting = list(self.addresses)
            while waiting and (missing := self._policy.wanted - len(self._nodes())) > 0:
                count = min(missing, DIALS_AT_ONCE)
                await asyncio.gather(*map(self._dial, waiting[:count]))
                del waiting[:count]
            await asyncio.sleep(REDIAL_SECONDS)
            while self._nodes():
                await asyncio.sleep(REDIAL_SECONDS)

    async def keep_saving(self) -> None:
        """Store new peers until cancelled."""
        while True:
            await next_tick(SAVE_SECONDS)
            self.save()

    def save(self) -> None:
        """Add the connected nodes to the file, if that changes it."""
        nodes = self._nodes()
        stored = {named_peer(text): text for text in self.addresses}
        current = {info.peer: address.text(info.peer) for info in nodes if (address := listen_address(info))}
        outbound = [info.peer for info in nodes if info.outbound and info.peer in current]
        # Inbound peers come after the first half of the file, so that they cannot replace all of it.
        order = dict.fromkeys((*outbound, *list(stored)[: KNOWN_MAX // 2], *current, *stored))
        before = self.addresses
        self.addresses = tuple(current.get(peer) or stored[peer] for peer in order)[:KNOWN_MAX]
        if set(before) == set(self.addresses):
            return
        lines = "".join(f"{address}\n" for address in self.addresses)
        try:
            write_atomically(self._path, lines.encode(), sync="nothing")
        except OSError as error:
            _log.warning("known_peers_not_saved", file=str(self._path), reason=str(error))

    def _nodes(self) -> Sequence[PeerInfo]:
        """Return the nodes that count. On a public network, those are the chosen ones other than seeds."""
        nodes = self._all_nodes()
        seeds = self._policy.seeds
        if not seeds:
            return nodes
        return [info for info in nodes if self._policy.is_chosen(info) and info.peer not in seeds]

    async def _dial(self, address: str) -> None:
        self._policy.choose(named_peer(address), self._transport.peers())
        try:
            await self._transport.dial(address)
        except TransportError as error:
            _log.debug("known_peer_not_found", address=address, reason=str(error))


def read_known_peers(path: Path) -> tuple[str, ...]:
    """Return the well-formed addresses in a file, or none if the file is unreadable."""
    try:
        with path.open("rb") as file:
            lines = file.read(FILE_BYTES_MAX).decode("ascii", errors="replace").split()
    except OSError:
        return ()
    return tuple(line for line in lines if "/p2p/" in line and socket_of(line))[:KNOWN_MAX]


def listen_address(info: PeerInfo) -> SocketAddress | None:
    """Return the address to dial a connected peer at. The peer chooses its port, but not its IP address."""
    seen = read_address(info.address)
    if seen is None or info.outbound:
        return seen
    advertised = sorted(filter(None, map(socket_of, info.listens)), key=lambda address: address.ip != seen.ip)
    return SocketAddress(seen.ip, advertised[0].port) if advertised else None
