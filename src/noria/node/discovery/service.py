"""Runs the discovery services of a node, and reports their problems to the user."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.views import read_miner_terms
from noria.chain.consensus_chain import ConsensusChain
from noria.network.discovery.card_exchange import ANSWER_SECONDS, CardExchange
from noria.network.discovery.card_table import CardTable
from noria.network.discovery.dial_back import DialBackServer
from noria.network.discovery.outbound import OutboundPolicy, named_peer
from noria.network.discovery.peer_exchange import PeerExchange
from noria.network.discovery.peer_lists import RELAY_AGENT, SocketAddress, socket_of
from noria.network.discovery.probe import probe
from noria.network.errors import TURNED_AWAY, TransportBusy, TransportError
from noria.network.names import has_name
from noria.network.peers import PeerId, PeerInfo
from noria.network.topics import chain_topics
from noria.network.transport import Transport
from noria.node.config import NodeConfig
from noria.node.discovery.announcer import Announcer
from noria.node.discovery.directory import MinerDirectory
from noria.node.discovery.eviction import Evictor
from noria.node.discovery.key_guard import KeyGuard, MinerKey
from noria.node.discovery.known_peers import KnownPeers, listen_address
from noria.node.discovery.punching import HolePuncher
from noria.node.discovery.reachability import Reachability
from noria.node.discovery.relays import RelayReservations
from noria.node.discovery.seeds import SeedDialler, is_stalled
from noria.node.errors import Unreachable
from noria.node.resolving import NameDialler
from noria.node.services.market_access import NodeAccess
from noria.node.storage.node_folder import NodeFolder
from noria.node.sync.service import Sync
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.hexes import format_data
from noria.primitives.types import Address, Hash32

POLL_SECONDS: Final = 0.5
ALONE_SECONDS: Final = 2.0
"""Time without a peer after which the node looks for the reason."""
REPEAT_SECONDS: Final = 60.0
"""Interval at which the node repeats that it has no peers."""
WARN_SECONDS: Final = 600.0
"""Interval at which the node repeats a wrong clock or a closed port."""
RELAY_SECONDS: Final = 20.0
"""Time that a private miner gets to find a relay before that counts as a problem."""
UNBONDED_CARDS: Final = 1_024
"""Room for the cards of miners without a bond, even if the miner registry is full."""
DELIVERIES: Final = 3
"""Number of peers that a miner hands its card to after it has lost an address."""

_log = structlog.get_logger(__name__)


class Discovery:
    """The discovery services of one node. Some start with the transport, the others with the chain.

    Parameters
    ----------
    transport, genesis_root, folder
        The node's transport, chain and data directory.
    key
        The miner's key, or `None` if the node does not mine.
    report
        Receives one line for the user about each problem.
    config
        Supplies the settings for peers and relays.

    Attributes
    ----------
    outbound, evictor, names, seeds, reachability, relays, guard, known, directory
        The services. `directory` exists after `start_cards`.
    rpc_port
        The RPC port for the miner's card, or 0.
    """

    directory: MinerDirectory

    def __init__(
        self,
        transport: Transport,
        genesis_root: Hash32,
        folder: NodeFolder,
        key: MinerKey | None,
        report: Callable[[str], None],
        config: NodeConfig,
    ) -> None:
        self._transport = transport
        self._folder = folder
        self._report = report
        self._miner = None if key is None else key.address
        self._topics = chain_topics(genesis_root)
        self._chain: ConsensusChain | None = None
        self._sync: Sync | None = None
        self._exchange: CardExchange | None = None
        self._isolation: str | None = None
        self._dial_back = DialBackServer(transport)
        self._tasks = BackgroundTasks("discovery")
        self.outbound = OutboundPolicy(config.peers_wanted, transport.config.bootstrap)
        self._peer_exchange = PeerExchange(transport, self._topics.peers, policy=self.outbound)
        self.names = NameDialler(transport, self.outbound, filter(has_name, config.bootstrap))
        self.seeds = SeedDialler(
            transport, self.outbound, self.nodes, lambda: is_stalled(self._chain), self._lasting_peers
        )
        self.seeds.replace(config.seeds)
        self.evictor = Evictor(transport, config.max_peers)
        self.evictor.rankings += [
            lambda: (*self.outbound.seeds, *self._lasting_peers()),
            self._relayed_miners,
        ]
        self.known = KnownPeers(folder.known_peers, transport, self.outbound, self.nodes)
        self.reachability = Reachability(transport, self._topics.dial_back, self.nodes)
        self.guard = KeyGuard(transport, genesis_root, key, self.reachability, self.entries)
        self.relays = RelayReservations(transport, config.own_relays, self.nodes, self._uses_public_relays)
        self._relays_for_others = config.relay == "auto"
        self.rpc_port = 0

    def start(self) -> None:
        """Start the services that need no chain."""
        self._transport.serve(self._topics.dial_back, self._dial_back.answer)
        self._transport.serve(self._topics.key_proof, self.guard.answer)
        self._peer_exchange.start()
        self._tasks.spawn(self.evictor.run())
        self._tasks.spawn(self.names.run())
        self._tasks.spawn(self.seeds.run())
        self._tasks.spawn(self.known.keep_dialling())
        self._tasks.spawn(self._watch_isolation())

    def start_cards(self, chain: ConsensusChain, access: NodeAccess, sync: Sync) -> None:
        """Start the other services. Call this before `sync` starts: peers fetch cards after a status."""

        async def registered_peer(miner: Address) -> str | None:
            try:
                terms = await read_miner_terms(access, miner)
            except ChainAccessError:
                return None
            return None if terms is None else terms.peer

        async def unbonded_peer(miner: Address) -> str | None:
            try:
                enclave = await read_enclave(access, miner)
            except ChainAccessError:
                return None
            return None if enclave is None else enclave.peer

        transport = self._transport
        rules = chain.rules
        capacity = rules.parameters.miners_max + UNBONDED_CARDS
        table = CardTable(
            rules.genesis_root, registered_peer, chain.clock.milliseconds, capacity, unbonded_peer
        )
        self._chain = chain
        self._sync = sync
        sync.use_policy(self.outbound)
        sync.clocks.locate = sync.forks.locate = self._locate
        self._exchange = CardExchange(transport, self._topics, table, self.nodes, lambda: sync.is_far_behind)
        self.directory = access.directory = MinerDirectory(transport, self._exchange)
        self._exchange.start()
        self._tasks.spawn(self.known.keep_saving())
        self._tasks.spawn(self.reachability.run())
        self._tasks.spawn(self._warn(sync.clocks.problem))
        self._tasks.spawn(self._warn(lambda: next(iter(sync.forks.problems()), None)))
        if self._relays_for_others:
            self._tasks.spawn(relay_for_miners(transport, self.reachability, table))
        if rules.is_group:
            self._tasks.spawn(HolePuncher(transport, table.cards, self.nodes, self.outbound.wanted).run())
        if self._miner is not None:
            announcer = Announcer(
                transport,
                self._topics,
                self._exchange,
                self._miner,
                self._folder.seed(),
                content=self._card_content,
                has_nodes=lambda: bool(self.nodes()),
                deliver=self._deliver,
                relays=self.relays.held,
            )
            self._tasks.spawn(announcer.run())
            self._tasks.spawn(self.relays.run())
            self._tasks.spawn(self._warn(self.relays.own_problem))
            self._tasks.spawn(self._warn(self._port_problem, RELAY_SECONDS))

    async def stop(self) -> None:
        """Store the peers and stop all services. Further calls are harmless."""
        self.known.save()
        await self._tasks.stop()
        await self._peer_exchange.stop()
        if self._exchange is not None:
            await self._exchange.stop()

    def nodes(self) -> list[PeerInfo]:
        """Return the peers that report a chain status. Outbound ones are harder to fake and go first."""
        statuses = {} if self._sync is None else self._sync.peers
        found = [info for info in self._transport.peers() if info.peer in statuses and not info.relayed]
        return sorted(found, key=lambda info: (not info.outbound, -info.connected_seconds))

    def bootstrap(self) -> list[str]:
        """Return the current IP addresses of the bootstrap peers, without this node's own."""
        own = self.reachability.listening()
        texts = (*self.names.resolved, *self._transport.config.bootstrap)
        return [text for text in texts if socket_of(text) not in own]

    def entries(self) -> list[str]:
        """Return the multiaddresses of bootstrap peers, seeds and known peers, without this node's own."""
        own = self.reachability.listening()
        texts = (*self.bootstrap(), *self.seeds.resolved, *self.known.addresses)
        return [text for text in dict.fromkeys(texts) if socket_of(text) not in own]

    def bootstrap_addresses(self) -> list[str]:
        """Return the multiaddresses through which other nodes can join, the best first."""
        return [address.text(self._transport.peer_id) for address in self.reachability.addresses()]

    def problems(self) -> list[str]:
        """Return one line for each current problem with peers, their forks, the clock or a miner's port."""
        clock = None if self._sync is None else self._sync.clocks.problem()
        port = None if self._miner is None else self._port_problem()
        forks = [] if self._sync is None else self._sync.forks.problems()
        return [line for line in (*forks, self._isolation, clock, port, self.relays.own_problem()) if line]

    async def require_reachable(self) -> None:
        """Raise `Unreachable` unless peers can connect to this node, or a relay is available."""
        await self.reachability.require()
        if self.reachability.problem and not await self.relays.wait_for_offer(RELAY_SECONDS):
            raise Unreachable(f"{self._port_problem() or 'no node relays'}, then run this command again")

    def summary(self) -> str:
        """Say in one line how requesters reach this node."""
        state = self.reachability.state
        count = len(self.relays.held())
        relays = "through 1 relay" if count == 1 else f"through {count} relays"
        if state == "public":
            return f"reachable directly, and {relays}" if count else "reachable directly"
        if count:
            return f"reachable {relays}, and directly if the routers allow it"
        if state == "unknown":
            return "not yet tested by another machine"
        return "behind a router or firewall" + (", and looking for a relay" if self._miner else "")

    def status(self) -> dict[str, Any]:
        """Return the field ``reachability`` of the node's status."""
        peers = self._transport.peers()
        relayed = sum(info.relayed for info in peers)
        return {
            "state": self.reachability.state,
            "summary": self.summary(),
            "addresses": self.bootstrap_addresses(),
            "relays": [relay.address.text(relay.peer) for relay in self.relays.held()],
            "directPeers": len(peers) - relayed,
            "relayedPeers": relayed,
            "relayingFor": self._transport.statistics()["relay_reservations"],
            "privateMembers": list(map(format_data, self._private_members())),
            "problem": self._port_problem(),
        }

    def _private_members(self) -> list[Address]:
        """Return a group's miners whose cards show a closed port. One without a card may have an open one."""
        if self._chain is None or self._exchange is None or not self._chain.rules.is_group:
            return []
        # A relay alone proves nothing: an untested miner has one too. See `_card_content`.
        return sorted(
            card.miner for card in self._exchange.table.cards() if card.relays and not card.rpc_port
        )

    def _lasting_peers(self) -> list[PeerId]:
        """Return the bootstrap peers, and the relays at which this node holds a reservation."""
        return [
            *map(named_peer, self.bootstrap()),
            *(relay.peer for relay in self.relays.held()),
        ]

    def _relayed_miners(self) -> list[PeerId]:
        """Return the miners whose card names this node as a relay."""
        own = self._transport.peer_id
        cards = () if self._exchange is None else self._exchange.table.cards()
        return [card.peer for card in cards if any(relay.peer == own for relay in card.relays)]

    def _uses_public_relays(self) -> bool:
        if self._miner is None or self._exchange is None:
            return False
        return self.reachability.needs_relays and self._exchange.table.get(self._miner) is not None

    def _port_problem(self) -> str | None:
        problem = self.reachability.problem
        if problem is None or self._miner is None:
            return problem
        # Public nodes relay for a new miner only once it has registered.
        if self.relays.held() or (not self._uses_public_relays() and self.relays.offered()):
            return None
        return (
            f"no node relays for this miner, and {problem}, or run {self.relays.relay_command()} on a machine"
            " with an open port and pass its address with --relay"
        )

    def _card_content(self) -> tuple[tuple[SocketAddress, ...], int]:
        # A private miner's addresses still serve its own LAN, but clients must not save its RPC as an entry.
        return self.reachability.addresses(), 0 if self.reachability.state == "private" else self.rpc_port

    async def _deliver(self, card: bytes) -> None:
        async def send(address: str) -> None:
            with suppress(TransportError):
                async with probe(self._transport.config, address) as (transport, peer):
                    await transport.request(peer, self._topics.announce, card, timeout_seconds=ANSWER_SECONDS)

        await asyncio.gather(*map(send, (self.known.addresses or self.entries())[:DELIVERIES]))

    def _locate(self, peer: PeerId) -> str:
        for info in self._transport.peers():
            if info.peer == peer and (address := listen_address(info) or socket_of(info.address)):
                return str(address)
        return peer

    def _is_alone(self) -> bool:
        # A node behind a punched hole is not outbound, and advertises no plausible address.
        if self.nodes():
            return False
        peers = [info for info in self._transport.peers() if info.agent not in ("", RELAY_AGENT)]
        return not any((info.outbound or info.listens) and not info.relayed for info in peers)

    async def _watch_isolation(self) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + ALONE_SECONDS
        while True:
            await next_tick(POLL_SECONDS)
            if not self._is_alone():
                self._isolation = None
                due = loop.time() + ALONE_SECONDS
            elif loop.time() >= due and (
                entries := [*self.names.unresolved, *self.entries(), *self.seeds.unresolved]
            ):
                line = await explain_isolation(self._transport, entries)
                if self._is_alone():
                    self._isolation = line
                    due = loop.time() + REPEAT_SECONDS
                    _log.warning("no_peers", reason=line)
                    self._report(line)

    async def _warn(self, problem: Callable[[], str | None], grace_seconds: float = 0.0) -> None:
        while True:
            if not problem():
                await next_tick(POLL_SECONDS)
                continue
            await asyncio.sleep(grace_seconds)
            if line := problem():
                self._report(line)
                await asyncio.sleep(WARN_SECONDS)


# Explains why a node has no peers.


NAMED_MAX: Final = 3
IDENTIFY_SECONDS: Final = 1.0
_CHECK_PORT: Final = (
    "Check the address, that a node of this network runs there, and that no firewall blocks the port"
)
_CHECK_ADDRESS: Final = "Check the address"
_WAIT: Final = "The node keeps trying; if this lasts, name another peer with --bootstrap"


async def explain_isolation(transport: Transport, addresses: Sequence[str]) -> str:
    """Probe the first addresses, and return one line with each machine, its port and the remedy."""
    found = await asyncio.gather(*(_diagnose(transport, address) for address in addresses[:NAMED_MAX]))
    reasons = dict.fromkeys(reason for reason, _ in found)
    # A node that answers shows that this machine gets out, so its remedy goes first.
    remedy = min((remedy for _, remedy in found), key=(_WAIT, _CHECK_PORT, _CHECK_ADDRESS).index)
    return f"waiting for peers: {'; '.join(reasons)}. {remedy}"


async def _diagnose(transport: Transport, text: str) -> tuple[str, str]:
    """Return why an address gives no peer, and the remedy."""
    bare, _, expected = text.partition("/p2p/")
    address = socket_of(bare)
    if address is None:
        return f"{bare} cannot be resolved", _CHECK_ADDRESS
    node = f"the node at {address.ip}, port {address.port},"
    try:
        async with probe(transport.config, bare) as (_, peer):
            pass
    except TransportError as error:
        if error.is_hangup:
            return f"{node} closes the connection: {TURNED_AWAY}", _WAIT
        cause = f"{error.cause:.100}"
        return f"{address.ip} does not accept connections on port {address.port} ({cause})", _CHECK_PORT
    if peer == transport.peer_id:
        return f"{node} has this node's own peer id", _CHECK_ADDRESS
    if expected and peer != expected:
        return f"{node} has the peer id {peer}, not {expected}", _CHECK_ADDRESS
    # The peer may have started since the last dial. Connect now: the caller then discards this explanation.
    with suppress(TransportError):
        await transport.dial(address.text(peer))
    await asyncio.sleep(IDENTIFY_SECONDS)
    return f"{node} answers, but is on another chain, is full, or is blocked", _WAIT


async def relay_for_miners(transport: Transport, reachability: Reachability, table: CardTable) -> None:
    """Relay for the peers that have a card, whenever others can reach this node. Runs until cancelled.

    The table accepts a card only from the peer that a registry names, so strangers get no reservation.
    """
    applied: tuple[set[PeerId], list[str]] = (set(), [])
    while True:
        addresses = [address.text(transport.peer_id) for address in reachability.public_addresses()]
        peers = {card.peer for card in table.cards()} if addresses else set()
        if (peers, addresses) != applied:
            with suppress(TransportBusy):
                transport.relay_for(peers, addresses)
                applied = peers, addresses
        await next_tick(POLL_SECONDS)
