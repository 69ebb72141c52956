"""The nodes that a light client asks. It names and bans one that lies, and quietly replaces a useless one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from noria.account.providers.light.folder import PEERS_MAX, host_of, peer_of
from noria.account.providers.node_errors import NodeUnreachable
from noria.bindings.access import MinerContact
from noria.consensus.wire import InvalidMessage
from noria.light.errors import FalseProof, Unproven
from noria.light.messages import Answer, Body, Logs, Query, Witness, decode_answer, encode_message
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.market.requester.errors import plain_text
from noria.market.requester.inside import grant_seconds_left
from noria.market.requester.machine_names import peer_name
from noria.network.config import Budget
from noria.network.discovery import peer_lists
from noria.network.discovery.peer_lists import Scope, SocketAddress, socket_of
from noria.network.errors import (
    DialFailed,
    ProtocolUnsupported,
    RequestRefused,
    RequestTimeout,
    TransportError,
)
from noria.network.light import PEER_QUERIES, light_protocol
from noria.network.names import resolve
from noria.network.peers import PeerId
from noria.network.rate_limit import RateLimit
from noria.network.topics import REQUEST_SECONDS, chain_topics
from noria.network.transport import TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.staggered import STAGGER_SECONDS, AllFailed, first_success
from noria.primitives.errors import Error
from noria.primitives.types import Hash32

NODES: Final = 3
QUERIES: Final = Budget(PEER_QUERIES.per_second * 3 / 4, PEER_QUERIES.burst * 3 / 4)
"""The rest of a node's allowance is for headers."""
QUERIES_OPEN: Final = 8
ANSWER_SECONDS: Final = 25.0
"""Enough to wait for a set of silent nodes and to ask their replacements. No attempt begins later."""
LARGE_ANSWER_SECONDS: Final = 240.0
"""In this time, `NODES` answers of 8 MiB, the largest block, pass 1 Mbit/s. Silence fails sooner."""
GRACE_SECONDS: Final = 1.5
"""Time left for the other nodes once one has answered."""
REFUSALS_MAX: Final = 5
REST_SECONDS_MAX: Final = 8.0
LEARNT_PER_NODE: Final = 16
UNSUPPORTED: Final = "it is still starting, or runs a much older Noria"

_T = TypeVar("_T")


class Unanswered(Error):
    """One node gave no usable answer."""


@dataclass(eq=False, slots=True)
class Node:
    """One address of a node, and this client's experience of it.

    If `address` has a host name, `socket` is where it last led, and None until the first connection.
    """

    peer: PeerId
    address: str
    socket: SocketAddress | None
    task: asyncio.Task[None] | None = None
    failures: int = 0
    has_failed: bool = False
    """Whether it has failed since the client started or last woke."""
    refusals: int = 0
    rests_until: float = 0.0
    problem: str = ""
    tip: int | None = None
    """Its suggested tip; None until it has sent all its headers."""

    def __str__(self) -> str:
        return f"node {peer_name(self.peer)} at {host_of(self.address) or self.socket}"

    @property
    def is_loopback(self) -> bool:
        """Whether the node runs on this machine."""
        return self.socket is not None and self.socket.ip.is_loopback

    def may_name(self, address: SocketAddress) -> bool:
        """Return whether to dial an address from this node. None may be more local than the node itself."""
        own = Scope.PUBLIC if self.socket is None else self.socket.scope
        return address.is_routable and (address.scope or 0) >= (own or 0)


class Nodes:
    """A light client's pool of nodes: it keeps `wanted` of them connected, and sends them queries.

    It prefers those at the `named` addresses.

    Attributes
    ----------
    active
        The nodes in use, fastest first.
    voters
        While this is set, the client dials all these peers and no others.
    members
        The proven nodes of a group's members, which count as named.
    needs_named
        While this is set, the client uses all named nodes beside the others, so that none can displace them.
    is_resting
        While this is set, the client keeps only one node.
    liars
        The false answer of each banned node. `warn` receives one line for each.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        genesis_root: Hash32,
        named: Sequence[str],
        warn: Callable[[str], None],
    ) -> None:
        self.transport = transport
        self.topics = chain_topics(genesis_root)
        self.voters: Collection[PeerId] = ()
        self.members: Sequence[PeerId] = ()
        self.needs_named = False
        self.is_resting = False
        self.active: list[Node] = []
        self.liars: dict[PeerId, str] = {}
        self._protocol = light_protocol(genesis_root).name
        self._named = named
        self.warn = warn
        self._known: dict[str, Node] = {}
        self._tasks = BackgroundTasks("light-nodes", expected=(Unanswered,))
        self._rate = RateLimit(QUERIES)
        self._slots = asyncio.Semaphore(QUERIES_OPEN)
        self._now = asyncio.get_running_loop().time
        self.add(named)

    def start(self, follow: Callable[[Node], Awaitable[None]]) -> None:
        """Start connecting. `follow` runs for each node for as long as that node is in use."""
        self._tasks.spawn(self._keep_connected(follow))

    def wake(self) -> None:
        """End a rest with new connections, because an unused one may have broken without a sign."""
        self.is_resting = False
        for node in self._known.values():
            node.has_failed = False
        for node in list(self.active):
            self._release(node)
            # The transport closes in the background, and an immediate dial would find the old connection.
            node.rests_until = self._now() + STAGGER_SECONDS

    async def close(self) -> None:
        """Stop all requests."""
        await self._tasks.stop()

    # ------------------------------------------------------------ choosing nodes

    def add(self, addresses: Sequence[str]) -> None:
        """Add candidates. In a full table, each displaces a reported one that has failed."""
        for address in addresses:
            socket = socket_of(address)
            if address in self._known or (socket is None and host_of(address) is None):
                continue
            if len(learnt := self._learnt()) >= PEERS_MAX:
                worst = self._known[learnt[-1]]
                if worst.task is not None or not worst.failures:
                    return
                del self._known[learnt[-1]]
            self._known[address] = Node(peer_of(address), address, socket)

    def _learnt(self) -> list[str]:
        found = [address for address in self._known if address not in self._named]
        found.sort(key=lambda address: self._known[address].failures)
        # A member that sleeps keeps its best address, however many others are reported.
        best = {peer_of(address): address for address in reversed(found) if peer_of(address) in self.members}
        return list(dict.fromkeys([*best.values(), *found]))

    @property
    def named(self) -> list[PeerId]:
        """The nodes of the network's folder in their order, then the other members, without any liar."""
        peers = dict.fromkeys([*map(peer_of, self._named), *self.members])
        return [peer for peer in peers if peer not in self.liars]

    def _is_needed(self, node: Node) -> bool:
        return self.needs_named and not self.is_resting and node.peer in self.named

    def worth_saving(self) -> list[str]:
        """Return the best reported addresses, and leave room for new ones."""
        return [address for address in self._learnt() if peer_of(address) not in self.liars][: PEERS_MAX // 2]

    @property
    def wanted(self) -> int:
        """The number of nodes to use."""
        return 1 if self.is_resting else NODES + len(self.voters)

    @property
    def has_tried_all(self) -> bool:
        """Whether every known node is in use or has failed."""
        return all(node.has_failed for node in self._unused())

    def _unused(self) -> list[Node]:
        taken = {node.peer for node in self.active} | self.liars.keys()
        free = [node for node in self._known.values() if node.peer not in taken]
        return [node for node in free if not self.voters or node.peer in self.voters]

    def _spares(self) -> list[Node]:
        idle = [node for node in self._unused() if node.task is None and node.rests_until <= self._now()]
        return sorted(idle, key=lambda node: node.failures)

    async def _keep_connected(self, follow: Callable[[Node], Awaitable[None]]) -> None:
        while True:
            for node in self.active[self.wanted :]:
                if not self._is_needed(node):
                    self._release(node)
            for place, node in enumerate(self._spares(), len(self.active)):
                if place < self.wanted or self._is_needed(node):
                    node.task = self._tasks.spawn(self._use(node, follow))
            await asyncio.sleep(STAGGER_SECONDS)

    async def _use(self, node: Node, follow: Callable[[Node], Awaitable[None]]) -> None:
        try:
            await self._dial(node)
            if node in self._unused():
                node.refusals = 0
                node.tip = None
                self.active.append(node)
                self._tasks.spawn(self._learn_from(node))
                await follow(node)
        except NotReachable as error:
            self._fail(node, str(error))
        finally:
            node.task = None
            self._release(node)

    async def _dial(self, node: Node) -> None:
        """Connect, or raise `NotReachable`. A name may lead anywhere: the handshake proves the peer ID."""
        host = host_of(node.address)
        try:
            addresses = await resolve(node.address)
        except DialFailed as error:
            raise NotReachable(f"cannot resolve {host}: {plain_text(error.cause)}") from error
        await dial_miner(self.transport, MinerContact(node.peer, tuple(addresses)), "the expected one")
        if host is not None:
            connected = [info.address for info in self.transport.peers() if info.peer == node.peer]
            node.socket = next(filter(None, map(socket_of, [*connected, *addresses])), None)

    async def _learn_from(self, node: Node) -> None:
        request = peer_lists.encode_peers_request(LEARNT_PER_NODE)
        with suppress(TransportError, InvalidMessage):
            records = peer_lists.decode_peers(
                await self.transport.request(node.peer, self.topics.peers, request)
            )
            found = [at.text(each.peer) for each in records for at in each.addresses if node.may_name(at)]
            self.add(found[:LEARNT_PER_NODE])

    def _release(self, node: Node) -> None:
        if node in self.active:
            self.active.remove(node)
            with suppress(TransportError):
                self.transport.disconnect(node.peer)
            if node.task is not None:
                node.task.cancel()

    def _fail(self, node: Node, problem: str) -> None:
        node.failures = node.failures + 1
        node.has_failed = True
        node.problem = problem
        node.rests_until = self._now() + min(node.failures, REST_SECONDS_MAX)
        self._release(node)

    def rotate(self, node: Node, problem: str) -> None:
        """Try another node in this one's place, if there is one. This is no accusation."""
        node.problem = problem
        if self._is_needed(node):
            return
        if node in self.active and len(self.active) >= self.wanted and self._spares():
            self._fail(node, problem)

    def accuse(self, peer: PeerId, reason: str) -> None:
        """Name a node whose answer no honest node can give, and stop using it."""
        found = [node for node in (*self.active, *self._known.values()) if node.peer == peer]
        if peer not in self.liars:
            self.liars[peer] = reason = plain_text(reason)
            self.warn(f"{found[0] if found else peer_name(peer)} lied and is no longer used: {reason}")
        for node in found:
            self._fail(node, f"it lied: {self.liars[peer]}")

    def failure(self, summary: str = "") -> NodeUnreachable:
        """Return an error with the problems of the first few nodes."""
        failed = [node for node in self._known.values() if node.problem]
        failed.sort(key=lambda node: node.peer not in self.liars)
        reasons = [summary] if summary else []
        for node in failed[:NODES]:
            place = host_of(node.address) or node.address.split("/")[2]
            reasons.append(node.problem if place in node.problem else f"{node}: {node.problem}")
        return NodeUnreachable("; ".join(reasons) or "no node answered in time")

    # ------------------------------------------------------------ asking

    @contextmanager
    def judging(self, node: Node) -> Iterator[None]:
        """Record the failure of a request or of its check, and raise `Unanswered` in its place."""
        try:
            yield
        except (FalseProof, InvalidMessage) as error:
            self.accuse(node.peer, str(error))
        except (RequestRefused, Unproven) as error:
            node.refusals = node.refusals + 1
            node.problem = plain_text(str(error))
            if node.refusals >= REFUSALS_MAX:
                self.rotate(node, node.problem)
        except TransportError as error:
            if node in self.active:
                is_unsupported = isinstance(error, ProtocolUnsupported)
                self._fail(node, UNSUPPORTED if is_unsupported else plain_text(str(error)))
        else:
            return
        raise Unanswered

    async def request(self, node: Node, query: Query, kind: type[Answer]) -> Answer:
        """Send one query. Call this inside `judging`."""
        seconds = LARGE_ANSWER_SECONDS if kind in (Body, Logs, Witness) else REQUEST_SECONDS
        try:
            async with asyncio.timeout(seconds):
                answer = await self.transport.request(node.peer, self._protocol, encode_message(query))
        except TimeoutError as error:
            raise RequestTimeout(f"no answer within {seconds:g} seconds") from error
        return decode_answer(answer, kind)

    async def prove(self, query: Query, kind: type[Answer], check: Callable[[Answer], _T]) -> _T:
        """Return the first answer that passes `check`, which runs in a thread, or raise `NodeUnreachable`."""

        async def attempt(node: Node) -> _T:
            with self.judging(node):
                value = await asyncio.to_thread(check, await self.request(node, query, kind))
            node.refusals = 0
            node.problem = ""
            self.active.sort(key=lambda other: other is not node)
            return value

        return await self._repeat(lambda: first_success(list(self.active), attempt, Unanswered))

    async def hint(self, query: Query, kind: type[Answer]) -> Answer | None:
        """Return the fastest node's unchecked answer; None if it gives none, or this client is busy.

        A failure does not count against the node, because the query may name a block that a miner has forged.
        """
        if self._slots.locked() or not self.active or not self._rate.take():
            return None
        with suppress(TransportError, InvalidMessage, TimeoutError):
            async with self._slots, asyncio.timeout(REQUEST_SECONDS):
                return await self.request(self.active[0], query, kind)
        return None

    async def gather(self, ask: Callable[[Node], Awaitable[_T]]) -> list[_T]:
        """Ask all nodes and return at least one answer, or raise `NodeUnreachable`."""

        async def once() -> list[_T]:
            answers: list[_T] = []

            async def attempt(node: Node) -> None:
                with self.judging(node):
                    answers.append(await ask(node))

            # Slow requests are not cancelled: a transaction must still reach those nodes.
            pending = {self._tasks.spawn(attempt(node)) for node in self.active}
            while pending and not answers:
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            if pending:
                await asyncio.wait(pending, timeout=GRACE_SECONDS)
            if not answers:
                raise AllFailed(())
            return list(answers)

        return await self._repeat(once)

    async def _repeat(self, attempt: Callable[[], Coroutine[Any, Any, _T]]) -> _T:
        async with self._slots:
            deadline = self._now() + ANSWER_SECONDS
            while self._now() < deadline:
                if self._rate.take():
                    with suppress(AllFailed):
                        return await attempt()
                await asyncio.sleep(STAGGER_SECONDS)
                # A submitted script outlasts silence, so only the time in which nodes refuse counts there.
                if not any(node.refusals for node in self.active) and grant_seconds_left():
                    deadline = self._now() + ANSWER_SECONDS
        raise self.failure()
