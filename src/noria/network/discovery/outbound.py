"""Decides which peers a node has chosen itself, and whether it needs more of them.

Anybody can connect to a node, so inbound peers may all belong to one attacker. A node therefore keeps
dialling until it has enough outbound peers, and counts only two in each *address group*: addresses in
one group are cheap to get together, while addresses in many groups are not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address
from typing import Final

from noria.network.discovery.peer_lists import RELAY_AGENT, Scope, SocketAddress, socket_of
from noria.network.peers import CIRCUIT, PeerId, PeerInfo

OUTBOUND_WANTED: Final = 8
PER_GROUP_MAX: Final = 2
CHOSEN_MAX: Final = 1_024
"""Number of chosen peers at which the node forgets those that are not connected."""


@lru_cache(maxsize=1_024)
def address_group(address: SocketAddress | None) -> bytes:
    """Return the /16 of a public IPv4 address, the /32 of a public IPv6 address, or a private one whole."""
    if address is None:
        return b""
    if address.scope is not Scope.PUBLIC:
        return address.ip.packed
    return address.ip.packed[: 2 if address.ip.version == 4 else 4]


def remote_address(info: PeerInfo) -> SocketAddress | None:
    """Return the address of a peer's connection. A circuit hides it, so the relay's stands for it."""
    return socket_of(info.address.removesuffix(CIRCUIT))


def remote_ip(info: PeerInfo) -> IPv4Address | IPv6Address | None:
    """Return the IP address of `remote_address`."""
    address = remote_address(info)
    return None if address is None else address.ip


def group_of(info: PeerInfo) -> bytes:
    """Return the address group of a connected peer."""
    return address_group(remote_address(info))


def named_peer(address: str) -> PeerId:
    """Return the peer ID at the end of a multiaddress, or an empty one."""
    return PeerId(address.partition("/p2p/")[2])


class OutboundPolicy:
    """The rules for dialling, which peer exchange, the stored peers and the seeds share.

    Parameters
    ----------
    wanted
        Number of peers in either direction below which the node dials any address.
    bootstrap
        The addresses that the operator has named.

    Attributes
    ----------
    seeds
        The peer IDs of a public network's seeds. A node that has any gives inbound peers no say.
    """

    def __init__(self, wanted: int, bootstrap: Iterable[str] = ()) -> None:
        self.wanted = wanted
        self.seeds: frozenset[PeerId] = frozenset()
        self._bootstrap = frozenset(map(socket_of, bootstrap))
        self._chosen: set[PeerId] = set()

    def choose(self, peer: PeerId, connected: Sequence[PeerInfo]) -> None:
        """Record that the node is about to dial a peer of its own accord."""
        if len(self._chosen) >= CHOSEN_MAX:
            self._chosen.intersection_update(info.peer for info in connected)
        self._chosen.add(peer)

    def is_chosen(self, info: PeerInfo) -> bool:
        """Return whether a connected peer is a seed, or a node that this node has chosen to dial."""
        if info.relayed or info.agent == RELAY_AGENT:
            return False
        if not self.seeds:
            return info.outbound
        if info.peer in self.seeds:
            return True
        # The direction alone proves no choice: the transport redials any peer that breaks its gossip.
        return info.outbound and (info.peer in self._chosen or remote_address(info) in self._bootstrap)

    def count(self, peers: Iterable[PeerInfo]) -> int:
        """Return the number of chosen peers other than seeds, with at most two from each group."""
        return sum(min(size, PER_GROUP_MAX) for size in self._groups(peers).values())

    def is_short(self, peers: Sequence[PeerInfo]) -> bool:
        """Return whether the node needs more peers, or more outbound ones."""
        return len(peers) < self.wanted or self.count(peers) < min(self.wanted, OUTBOUND_WANTED)

    def wants(self, address: SocketAddress, peers: Sequence[PeerInfo]) -> bool:
        """Return whether a connection to an address would reduce a shortage."""
        if len(peers) < self.wanted:
            return True
        return self.is_short(peers) and self._groups(peers)[address_group(address)] < PER_GROUP_MAX

    def advisers(self, peers: Sequence[PeerInfo]) -> list[PeerInfo]:
        """Return the peers whose lists the node may use.

        An inbound attacker could list only its own nodes, so normally only chosen peers count. A node without
        seeds may have no other source. It therefore uses all lists while it has few peers or no outbound one.
        """
        chosen = [info for info in peers if self.is_chosen(info)]
        if self.seeds or (chosen and len(peers) >= self.wanted):
            return chosen
        return [info for info in peers if not info.relayed]

    def _groups(self, peers: Iterable[PeerInfo]) -> Counter[bytes]:
        return Counter(
            group_of(info) for info in peers if self.is_chosen(info) and info.peer not in self.seeds
        )
