"""Stands in for libp2p: lines are slow, requests are late, answers get lost, and computers are cut off."""

import asyncio
import math
import random
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from types import SimpleNamespace

from noria.network.config import ProtocolSpec
from noria.network.errors import (
    DialFailed,
    MessageTooLong,
    PeerNotConnected,
    ProtocolUnsupported,
    Refusal,
    RequestRefused,
    RequestTimeout,
)
from noria.network.peers import CIRCUIT
from noria.network.transport import Handler, Request
from tests.simulation.kernel.lines import Line, Route
from tests.simulation.kernel.processes import Computer, current, report_crash
from tests.simulation.kernel.time_limit import TimeLimit
from tests.simulation.kernel.trace import now, say

LATENCY_SECONDS = 0.001, 0.03
NOTICE_SECONDS = 1.0
"""A request that waits for its answer notices a cut within this time."""


@dataclass(frozen=True)
class _Fault:
    computer: Computer
    others: Collection[Computer | None] | None
    until: float
    is_cut: bool = False
    delay_seconds: float = 0.0
    loss: float = 0.0

    def affects(self, one: Computer, other: Computer | None) -> bool:
        if now() >= self.until or one is other or self.computer not in (one, other):
            return False
        return self.others is None or (other if one is self.computer else one) in self.others


class Network:
    """Each fault lies between a computer and `others`, and ends by itself.

    Without `others`, it lies between that computer and everything, including the chain. Among them,
    None stands for the chain.
    """

    def __init__(self, dice: random.Random) -> None:
        self.transports: dict[str, SimulatedTransport] = {}
        self.relays: dict[str, str] = {}
        """The relay of each peer that nobody reaches while that relay is down."""
        self._dice = dice
        self._faults: list[_Fault] = []
        self._lines: dict[Computer, Line] = defaultdict(Line)
        self._routes: dict[tuple[Computer, Computer], Route] = {}

    def line(self, computer: Computer) -> Line:
        """Return a computer's line, which counts its bytes. Those to and from the chain do not use it."""
        return self._lines[computer]

    def shape(self, computer: Computer, up_mbit: float, down_mbit: float) -> Line:
        """Limit a computer's line to some Mbit/s. A slow line is not a fault, so `heal` leaves it."""
        say(f"{computer.name} has a line of {up_mbit:g} Mbit/s up and {down_mbit:g} down")
        line = self.line(computer)
        line.up.bytes_per_second = up_mbit * 1e6 / 8
        line.down.bytes_per_second = down_mbit * 1e6 / 8
        return line

    def route(self, sender: Computer, receiver: Computer) -> Route:
        if sender is receiver:
            return Route(Line(), Line())
        if (sender, receiver) not in self._routes:
            self._routes[sender, receiver] = Route(self.line(sender), self.line(receiver))
        return self._routes[sender, receiver]

    def cut(self, computer: Computer, seconds=math.inf, others=None) -> None:
        """Close the connections."""
        self._add("is cut off", _Fault(computer, others, now() + seconds, is_cut=True))

    def delay(self, computer: Computer, by: float, seconds=math.inf, others=None) -> None:
        """Make each answer later by some seconds."""
        self._add(f"is {by} s late", _Fault(computer, others, now() + seconds, delay_seconds=by))

    def lose(self, computer: Computer, share: float, seconds=math.inf, others=None) -> None:
        """Lose a share of the answers. Their requests have taken effect."""
        self._add(f"loses {share:.0%} of answers", _Fault(computer, others, now() + seconds, loss=share))

    def heal(self) -> None:
        """End all faults."""
        say("the network heals")
        self._faults.clear()

    def _add(self, words: str, fault: _Fault) -> None:
        names = [each.name if each else "the chain" for each in fault.others or ()]
        others = "all" if fault.others is None else ", ".join(names)
        say(f"{fault.computer.name} {words} towards {others} for {fault.until - now():g} s")
        self._faults = [each for each in self._faults if each.until > now()] + [fault]

    def is_cut(self, one: Computer, other: Computer | None = None) -> bool:
        """Return whether a computer cannot reach another one, or else the chain."""
        return any(each.is_cut and each.affects(one, other) for each in self._faults)

    async def carry_request(self) -> None:
        await asyncio.sleep(self._dice.uniform(*LATENCY_SECONDS))

    async def carry_answer(self, one: Computer, other: Computer | None = None) -> bool:
        """Wait while an answer travels, and return whether it arrives."""
        faults = [each for each in self._faults if each.affects(one, other)]
        await asyncio.sleep(self._dice.uniform(*LATENCY_SECONDS) + sum(each.delay_seconds for each in faults))
        is_lost = any(self._dice.random() < each.loss for each in faults)
        return not is_lost and not self.is_cut(one, other)


class SimulatedTransport:
    """The running process's `TransportProtocol`, without gossip. It is connected to all that it can reach."""

    addresses = ()

    def __init__(self, network: Network, peer_id: str, protocols: Iterable[ProtocolSpec]) -> None:
        self.network = network
        self.peer_id = peer_id
        self.process = current()
        self._protocols = {each.name: each for each in protocols}
        self._handlers: dict[str, Handler] = {}
        self._open_bulk: dict[str, list[TimeLimit]] = defaultdict(list)
        network.transports[peer_id] = self

    def serve(self, protocol: str, handler: Handler) -> None:
        self._handlers[protocol] = handler

    def is_connected(self, peer: str) -> bool:
        return self._reach(peer) is not None

    def peers(self) -> list[SimpleNamespace]:
        reached = [each for each in self.network.transports if each != self.peer_id and self._reach(each)]
        return [self._describe(each) for each in reached]

    def _describe(self, peer: str) -> SimpleNamespace:
        relay = self._relay_to(peer)
        address = relay + CIRCUIT if relay else peer
        return SimpleNamespace(
            peer=peer, agent="simulated", relayed=bool(relay), address=address, connected_seconds=math.inf
        )

    def _relay_to(self, peer: str) -> str | None:
        relay = self.network.relays.get(peer) or self.network.relays.get(self.peer_id)
        return None if relay in (peer, self.peer_id) else relay

    async def dial(self, address: str) -> str:
        await self.network.carry_request()
        peer = address.rpartition("/p2p/")[2]
        if not self.is_connected(peer):
            raise DialFailed(f"{address}: connection refused")
        return peer

    def score(self, peer: str, delta: float, reason: str) -> None:
        say("scores", peer, delta, reason)

    async def close(self) -> None:
        if self.network.transports.get(self.peer_id) is self:
            del self.network.transports[self.peer_id]

    async def request(self, peer: str, protocol: str, data: bytes, *, timeout_seconds=None) -> bytes:
        spec = self._protocols[protocol]
        if len(data) > spec.request_bytes_max:
            raise MessageTooLong(f"the request has {len(data)} bytes")
        self.process.step("request")
        seconds = min(timeout_seconds or math.inf, spec.timeout_seconds)
        limit = TimeLimit(seconds, self._open_bulk[peer] if spec.is_bulk else None)
        try:
            async with limit.running():
                answer = await self._exchange(peer, Request(protocol, self.peer_id, data), limit.count)
        except TimeoutError:
            raise RequestTimeout("the request has timed out") from None
        self.process.step("answer")
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _reach(self, peer: str) -> "SimulatedTransport | None":
        other = self.network.transports.get(peer)
        if other is None or other.process.is_dead:
            return None
        if (relay := self._relay_to(peer)) and not self._reach(relay):
            return None
        return None if self.network.is_cut(self.process.computer, other.process.computer) else other

    async def _exchange(self, peer: str, request: Request, on_bytes: Callable) -> bytes | Exception:
        await self.network.carry_request()
        if (other := self._reach(peer)) is None:
            raise PeerNotConnected("the peer is not connected")
        here, there = self.process.computer, other.process.computer

        def is_connected() -> bool:
            return not self.process.is_dead and self._reach(peer) is other

        if not await self.network.route(here, there).carry(len(request.data), is_connected, on_bytes):
            raise PeerNotConnected("the connection has closed")
        # The handler is the other process's task, so it goes on if this one gives up or dies.
        handling = other.process.spawn(other._answer(request))
        while not handling.done() and self._reach(peer) is other:
            await asyncio.wait([handling], timeout=NOTICE_SECONDS)
        is_answered = handling.done() and not handling.cancelled() and handling.exception() is None
        if is_answered:
            answer = handling.result()
            size = 0 if isinstance(answer, Exception) else len(answer)
            has_passed = await self.network.route(there, here).carry(size, is_connected, on_bytes)
            if has_passed and await self.network.carry_answer(here, there):
                return answer
        raise PeerNotConnected("the connection has closed")

    async def _answer(self, request: Request) -> bytes | Exception:
        if request.protocol not in self._protocols:
            return ProtocolUnsupported("the peer does not support the protocol")
        if request.protocol not in self._handlers:
            return RequestRefused("not served")
        try:
            async with asyncio.timeout(self._protocols[request.protocol].timeout_seconds):
                answer = await self._handlers[request.protocol](request)
        except Refusal as refusal:
            answer = RequestRefused(str(refusal).encode()[:256].decode(errors="ignore"))
        except TimeoutError:
            answer = RequestRefused("it took too long")
        except Exception as error:
            # A full disk may fail any handler, and the real transport then refuses in the same way.
            if self.process.computer.free_bytes and not self.process.is_dead:
                report_crash(error)
            answer = RequestRefused("it failed")
        self.process.step("response")
        return answer
