"""Detects another running node with this node's miner key, which would cost the miner its bond."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from noria.consensus.wire import InvalidMessage
from noria.network.config import Budget
from noria.network.discovery.card_exchange import request_cards
from noria.network.discovery.cards import is_signed
from noria.network.discovery.peer_lists import Scope, SocketAddress, connection_scope, socket_of
from noria.network.discovery.probe import probe
from noria.network.errors import Refusal, TransportError
from noria.network.key_proofs import (
    NONCE_BYTES,
    KeyHolder,
    decode_challenge,
    decode_proof,
    encode_challenge,
    encode_proof,
)
from noria.network.peers import PeerId, PeerInfo
from noria.network.rate_limit import RateLimit
from noria.network.topics import chain_topics
from noria.network.transport import Request, Transport
from noria.node.discovery.reachability import Reachability
from noria.node.errors import KeyInUse
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.types import Address, Hash32

ASKED_MAX: Final = 4
"""Maximum number of connected peers, and of further addresses, that one check starts from."""
FORWARD_SECONDS: Final = 2.0
ANSWER_SECONDS: Final = 3.0
CHECK_SECONDS: Final = 8.0
"""Time limit for a whole check."""
POLL_SECONDS: Final = 0.5
ALONE_POLL_SECONDS: Final = 0.2
PAUSE_SECONDS: Final = 2.0
RECHECK_SECONDS: Final = 60.0
PER_PEER: Final = Budget(0.5, 6)
IN_TOTAL: Final = Budget(10, 40)
"""Challenges that the node forwards."""


@dataclass(frozen=True, slots=True)
class MinerKey:
    """A miner's account and the secret of its BLS key."""

    address: Address
    secret: bytes = field(repr=False)


class KeyGuard:
    """Answers and forwards key challenges, and searches for another holder of this node's key.

    The search challenges a few peers, the addresses on their copy of this miner's card, and, through these
    peers, any node that is connected to them under this miner's peer ID. The last way also finds a node
    behind a router. Only a fresh proof counts, so the card of an earlier run raises no alarm.

    Parameters
    ----------
    transport, genesis_root
        The node's transport and its chain.
    key
        The miner's key. Without one, the node only forwards challenges.
    reachability
        Supplies this node's addresses.
    entries
        Returns the multiaddresses of bootstrap peers and known peers.

    Attributes
    ----------
    is_signing
        Whether the node has passed its check at start-up. The owner sets it.
    """

    def __init__(
        self,
        transport: Transport,
        genesis_root: Hash32,
        key: MinerKey | None,
        reachability: Reachability,
        entries: Callable[[], Sequence[str]],
    ) -> None:
        self._transport = transport
        self._genesis_root = genesis_root
        self._key = key
        self._reachability = reachability
        self._entries = entries
        self._topics = chain_topics(genesis_root)
        self._run = secrets.token_bytes(NONCE_BYTES)
        self._started = time.time_ns() // 1_000_000
        self._per_peer = RateLimit(PER_PEER)
        self._in_total = RateLimit(IN_TOTAL)
        self._problem: KeyInUse | None = None
        self.is_signing = False

    async def answer(self, request: Request) -> bytes:
        """Prove this node's key, or forward the challenge to the connected peer that it names."""
        try:
            target, nonce = decode_challenge(request.data)
            if target == self._transport.peer_id:
                if self._key is None or self._problem is not None:
                    raise Refusal("this node does not mine")
                return encode_proof(self._holder(), self._key.secret, self._genesis_root, nonce)
            if not (self._per_peer.take(request.peer) and self._in_total.take()):
                raise Refusal("too many challenges: retry later")
            # A request takes the target's oldest connection, which belongs to the earlier of two nodes.
            return await self._transport.request(
                target, request.protocol, request.data, timeout_seconds=FORWARD_SECONDS
            )
        except (InvalidMessage, TransportError) as error:
            raise Refusal(str(error)) from error

    async def check(self, *, dials_entries: bool = True) -> None:
        """Search once. Raise `KeyInUse` if another node with this key precedes this one."""
        if self._key is None:
            return
        dialled = set(self._reachability.listening())
        peers = sorted(self._transport.peers(), key=lambda info: (not info.outbound, not info.listens))
        entries = [text for text in self._entries() if dials_entries and socket_of(text) not in dialled]
        try:
            async with asyncio.timeout(CHECK_SECONDS), asyncio.TaskGroup() as group:
                for info in peers[:ASKED_MAX]:
                    group.create_task(self._search(self._transport, info, dialled))
                for text in entries[:ASKED_MAX]:
                    group.create_task(self._search_from(text, dialled))
        except* (KeyInUse, TimeoutError):
            pass
        if self._problem is not None:
            raise self._problem

    async def watch(self, nodes: Callable[[], Sequence[PeerInfo]]) -> KeyInUse:
        """Search periodically and whenever an isolated node finds peers. Return the first conflict."""
        loop = asyncio.get_running_loop()
        due = loop.time() + RECHECK_SECONDS
        was_alone = True
        while True:
            await next_tick(ALONE_POLL_SECONDS if was_alone else POLL_SECONDS)
            is_alone = not nodes()
            if loop.time() >= due or (was_alone and not is_alone):
                try:
                    await self.check(dials_entries=is_alone)
                except KeyInUse as problem:
                    return problem
                due = loop.time() + RECHECK_SECONDS
                await asyncio.sleep(PAUSE_SECONDS)
            was_alone = is_alone

    async def _search_from(self, address: str, dialled: set[SocketAddress]) -> None:
        with suppress(TransportError):
            async with probe(self._transport.config, address) as (transport, _):
                for info in transport.peers():
                    await self._search(transport, info, dialled)

    async def _search(self, transport: Transport, via: PeerInfo, dialled: set[SocketAddress]) -> None:
        assert self._key is not None
        miner = self._key.address
        targets = {via.peer, self._transport.peer_id}
        async with asyncio.TaskGroup() as group:
            for target in targets:
                group.create_task(self._challenge(transport, via.peer, target))
            try:
                cards = await request_cards(transport, self._topics, via.peer, miner, 1)
            except (TransportError, InvalidMessage):
                return
            if not cards or cards[0].miner != miner or not is_signed(cards[0], self._genesis_root):
                return
            (card,) = cards
            if card.peer not in targets:
                group.create_task(self._challenge(transport, via.peer, card.peer))
            # The peer could have invented a card with another peer ID, so the rule for peer lists applies.
            least = Scope.LOOPBACK if card.peer == self._transport.peer_id else connection_scope(via)
            for address in card.addresses:
                if address not in dialled and address.is_routable and (address.scope or 0) >= least:
                    dialled.add(address)
                    group.create_task(self._challenge_at(address.text(card.peer)))

    async def _challenge_at(self, address: str) -> None:
        with suppress(TransportError):
            async with probe(self._transport.config, address) as (transport, peer):
                await self._challenge(transport, peer, peer)

    async def _challenge(self, transport: Transport, via: PeerId, target: PeerId) -> None:
        assert self._key is not None
        nonce = secrets.token_bytes(NONCE_BYTES)
        try:
            answer = await transport.request(
                via, self._topics.key_proof, encode_challenge(target, nonce), timeout_seconds=ANSWER_SECONDS
            )
            other = decode_proof(answer, self._key.secret, self._genesis_root, nonce)
        except (TransportError, InvalidMessage):
            return
        if other is not None and other.precedes(self._holder()):
            where = f"{other.addresses[0].ip}, port {other.addresses[0].port}" if other.addresses else target
            self._problem = KeyInUse(
                f"miner {checksum_address(self._key.address)} already runs on {where}, and two nodes with one"
                " key lose the bond: stop that node first, or give this machine its own keys in a new folder"
            )
            raise self._problem

    def _holder(self) -> KeyHolder:
        return KeyHolder(self._run, self.is_signing, self._started, self._reachability.addresses())
