"""The network in memory, between simulated processes.

The plain one handles a message in a task of its sender. Here that task must sleep and die with the receiver.
"""

import asyncio

from noria.network.peers import PeerEventKind, PeerId
from noria.network.transport import Handler, Request
from noria.primitives.hashes import blake3
from tests.network.memory import MemoryNetwork, MemoryTransport
from tests.simulation.kernel.processes import current


class ProcessNetwork(MemoryNetwork):
    def connect(self, name: str) -> MemoryTransport:
        peer = PeerId(name)
        transport = self.transports[peer] = ProcessTransport(self, peer)
        transport.tell_peers(PeerEventKind.IDENTIFIED)
        return transport


class ProcessTransport(MemoryTransport):
    """A peer that belongs to the process that has created it."""

    def __init__(self, network: MemoryNetwork, peer: PeerId) -> None:
        super().__init__(network, peer)
        self._process = current()
        self._process.on_death.append(self._vanish)

    def serve(self, protocol: str, handler: Handler) -> None:
        async def answer(request: Request) -> bytes:
            # A task of a dead process never ends, so a time-out must not wait for its cancellation.
            return await asyncio.shield(self._process.spawn(handler(request)))

        super().serve(protocol, answer)

    def tell_peers(self, kind: PeerEventKind) -> None:
        for other in self._reached():
            other.emit(kind, self._peer)

    def _reached(self) -> list["ProcessTransport"]:
        network = self._network
        return [other for peer, other in network.transports.items() if network.reach(self._peer, peer)]

    def _flood(self, topic: str, data: bytes, source: PeerId | None) -> bool:
        name = blake3(topic.encode() + data)
        others = [other for other in self._reached() if other.peer_id != source]
        for other in others:
            if name not in other._seen:
                other._process.serve(other._hear(topic, data, self._peer))
        return bool(others)

    def _vanish(self) -> None:
        if self._network.transports.get(self._peer) is self:
            self.tell_peers(PeerEventKind.DISCONNECTED)
            del self._network.transports[self._peer]
