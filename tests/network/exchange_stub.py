"""What `test_peer_exchange.py` shares with other tests."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

from noria.network.discovery.peer_lists import PeerRecord, SocketAddress, encode_peers
from noria.network.errors import DialFailed, InvalidAddress, RequestTimeout
from noria.network.peers import PeerEvent, PeerId, PeerInfo
from noria.network.transport import peer_id
from noria.primitives.concurrency.subscriptions import Subscription, Topic
from tests.network.settings import seed

PROTOCOL = "/test/peers/1"


def name(number: int) -> PeerId:
    return peer_id(seed(number))


def info(number: int, address: str, *listens: str, **changes: Any) -> PeerInfo:
    base = PeerInfo(name(number), address, listens, False, "noria/1", (PROTOCOL,), 0.0, None, 1.0)
    return replace(base, **changes)


class Stub:
    """A transport with a single peer, whose responses the test controls."""

    def __init__(self, source: PeerInfo, answer: bytes, present: Sequence[str] = ()) -> None:
        self.infos, self.answer, self.present = [source], answer, present
        self.asked, self.dialled = 0, list[str]()
        self.scores: list[float] = []
        self.handler: Any = None
        self.feed: Topic[PeerEvent] = Topic()

    @property
    def peer_id(self) -> PeerId:
        return name(100)

    async def request(
        self, peer: PeerId, protocol: str, data: bytes, *, timeout_seconds: float | None = None
    ) -> bytes:
        self.asked += 1
        if not self.answer:
            raise RequestTimeout("silence")
        return self.answer

    def serve(self, protocol: str, handler: Any) -> None:
        self.handler = handler

    def events(self) -> Subscription[PeerEvent]:
        return self.feed.subscribe(10)

    def peers(self) -> Sequence[PeerInfo]:
        return self.infos

    async def dial(self, address: str) -> PeerId:
        self.dialled.append(address)
        await asyncio.sleep(0.5)
        if "/p2p/1111" in address:
            raise InvalidAddress(address)
        if not any(address.startswith(present) for present in self.present):
            raise DialFailed("unreachable")
        peer = PeerId(address.rpartition("/")[2])
        self.infos.append(
            replace(self.infos[0], peer=peer, address=address.partition("/p2p/")[0], outbound=True)
        )
        return peer

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        self.scores.append(delta)


def listed(count: int, ip: str = "8.8.0.0", *, first: int = 200, each: int = 1) -> bytes:
    start = int(ip_address(ip))
    return encode_peers(
        [
            PeerRecord(
                name(first + number),
                tuple(SocketAddress(ip_address(start + number * each + at), 9) for at in range(each)),
            )
            for number in range(count)
        ]
    )
