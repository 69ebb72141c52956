"""Calls to hosts by their miners' addresses."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final

from msgspec import Struct

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.hosting.messages import (
    Call,
    Chunks,
    GetChunks,
    GetPatches,
    GetRescued,
    Offer,
    PackedNote,
    Replicate,
    Visit,
    encode,
)
from noria.hosting.protocol import CALL_SECONDS, app_protocol
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.network.config import ProtocolSpec
from noria.network.errors import Refusal, RequestRefused, RequestTimeout, TransportError
from noria.network.peers import CIRCUIT, PeerId, PeerInfo
from noria.network.releases import agent_of, await_agent, refuse_other_release
from noria.network.transport import Handler, Request, TransportProtocol
from noria.primitives.releases import release_problem
from noria.primitives.types import Address

REDIAL_SECONDS: Final = 1.0
_LINKS_MAX: Final = 4_096


class HostNotReached(TransportError):
    """No connection leads to a host, or it runs another release, so the call was not sent."""


@dataclass(frozen=True, slots=True)
class _SeenCircuit:
    """When a peer was last seen to be connected only through a relay."""

    peer: PeerId
    relay: PeerId
    seen_at: float


@dataclass(slots=True)
class _HostLink:
    """The connection to one miner: its peer, or why the last dial has failed and when the next may begin."""

    peer: PeerId | None = None
    problem: str = ""
    next_dial: float = 0.0
    relays: Sequence[str] = ()
    circuit: _SeenCircuit | None = None
    is_supported: bool = False
    """Whether the peer has identified itself, with no other release. Any other may be updated soon."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Links:
    """Sends calls to hosts by their miners' addresses, and dials them on demand.

    The default protocol is hosting's. A node that is itself a host sets `local` to its own handler, which
    then answers the calls to that node.

    A host that announces another release gets no call. Owners, gateways and other hosts therefore treat it
    as a failed one, and the error names the remedy.
    """

    def __init__(
        self, access: ChainAccess, transport: TransportProtocol, protocol: ProtocolSpec | None = None
    ) -> None:
        self.access = access
        self.transport = transport
        self.local: Handler | None = None
        self._protocol = (protocol or app_protocol(access.genesis_root)).name
        self._link = lru_cache(_LINKS_MAX)(lambda _: _HostLink())

    async def connect(self, miner: Address) -> PeerId:
        """Return the connected peer of a miner, or raise `HostNotReached`."""
        link = self._link(miner)
        clock = asyncio.get_running_loop().time
        async with link.lock:
            if link.peer and (link.peer == self.transport.peer_id or self.transport.is_connected(link.peer)):
                return link.peer
            link.peer = None
            if clock() >= link.next_dial:
                try:
                    if (contact := await self.access.contact(miner)) is None:
                        raise NotReachable("it is no longer a registered miner")
                    link.relays = contact.relays
                    is_own = contact.peer == self.transport.peer_id
                    link.is_supported = is_own
                    link.peer = PeerId(contact.peer) if is_own else await dial_miner(self.transport, contact)
                    return link.peer
                except (NotReachable, ChainAccessError) as error:
                    link.problem = str(error)
                    link.next_dial = clock() + REDIAL_SECONDS
        raise HostNotReached(f"the host 0x{miner.hex()} is not reachable: {link.problem}")

    def release_problem(self, miner: Address) -> str:
        """Describe a connected miner that has announced another release; otherwise return nothing."""
        link = self._link(miner)
        if link.is_supported:
            return ""
        agent = agent_of(self.transport, link.peer) or ""
        problem = release_problem(agent)
        link.is_supported = bool(agent) and not problem
        return problem

    async def identify(self, miner: Address) -> PeerId:
        """Do what `connect` does, and give the peer a moment to announce its release."""
        peer = await self.connect(miner)
        if not self._link(miner).is_supported:
            await await_agent(self.transport, peer)
        return peer

    def serve(self, handler: Handler) -> None:
        """Let a host's `handler` answer the calls of other peers, unless they run another release."""

        async def answer(request: Request) -> bytes:
            await refuse_other_release(self.transport, request.peer, "host")
            return await handler(request)

        self.transport.serve(self._protocol, answer)

    def check_relay_loss(self, miner: Address) -> bool:
        """Return whether a miner was last reached through a relay, and this node has since lost both.

        Call it regularly, because the transport shows a route only while it works.
        """
        link = self._link(miner)
        circuit = link.circuit
        now = asyncio.get_running_loop().time()
        peers = {info.peer: info for info in self.transport.peers()}
        peer = link.peer or (circuit.peer if circuit else None)
        if peer and peer in peers:
            # A circuit outlives its relay by a moment, in which the known route must stay.
            if not peers[peer].relayed:
                link.circuit = None
            elif relay := _relay_of(peers[peer], peers, link.relays):
                link.circuit = _SeenCircuit(peer, relay, now)
            return False
        if circuit is None:
            return False
        # A relay that is back already has still forgotten the miner's reservation.
        return circuit.relay not in peers or peers[circuit.relay].connected_seconds < now - circuit.seen_at

    async def call(self, miner: Address, call: Struct, seconds: float = CALL_SECONDS) -> bytes:
        """Send a call once and return the encoded answer. Raise `TransportError`.

        `seconds` limits the silence of a transfer, and the duration of any other call.
        """
        peer = await self.identify(miner)
        if problem := self.release_problem(miner):
            raise HostNotReached(f"the host 0x{miner.hex()} {problem}")
        data = encode(call)
        if peer != self.transport.peer_id:
            try:
                async with asyncio.timeout(None if _is_transfer(call) else seconds):
                    return await self.transport.request(peer, self._protocol, data, timeout_seconds=seconds)
            except TimeoutError as error:
                raise RequestTimeout(f"the request has timed out after {seconds:g} s") from error
        if self.local is None:
            raise HostNotReached("this node does not host")
        try:
            async with asyncio.timeout(seconds):
                return await self.local(Request(self._protocol, peer, data))
        except Refusal as refusal:
            raise RequestRefused(str(refusal)) from refusal
        except TimeoutError:
            raise RequestTimeout("this node's host did not answer in time") from None


def _relay_of(info: PeerInfo, peers: Mapping[PeerId, PeerInfo], named: Sequence[str]) -> PeerId | None:
    """Return the connected relay of a relayed peer. A circuit shows the relay's address, but not its ID.

    The relay may be connected at another address, so those that the miner has `named` count too.
    """
    address = info.address.removesuffix(CIRCUIT)
    for each in peers.values():
        if each.address == address or f"{address}/p2p/{each.peer}" in named:
            return each.peer
    return None


def _is_transfer(call: Struct) -> bool:
    """Return whether moving bytes extend a call's time limit.

    Writes and status requests keep a fixed limit, because no other host can answer in place of a slow one.
    """
    if not isinstance(call, Call):
        return False
    if isinstance(call.body, Visit):
        return call.body.is_read
    return isinstance(
        call.body, GetChunks | GetPatches | GetRescued | Chunks | Offer | Replicate | PackedNote
    )
