"""Follows the host names in a node's addresses. The transport dials only IP addresses, and those change."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import structlog

from noria.network.discovery.outbound import OutboundPolicy, named_peer
from noria.network.errors import DialFailed, TransportError
from noria.network.names import resolve
from noria.network.peers import PeerId
from noria.network.transport import TransportProtocol
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.ticks import next_tick

POLL_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = (0.5, 30.0)
"""First and longest pause between two dials of a name. Records of dynamic DNS usually last a minute."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class ResolvedAddress:
    """A multiaddress that may have a host name, and the multiaddresses to which it last led."""

    text: str
    found: Sequence[str] = ()
    has_failed: bool = False

    async def refresh(self) -> None:
        """Look the name up. If that fails, its last addresses stay."""
        try:
            self.found = await resolve(self.text)
            self.has_failed = False
        except DialFailed as error:
            if not self.has_failed:
                _log.warning("name_unknown", address=self.text, reason=str(error))
            self.has_failed = True


class NameDialler:
    """Keeps a connection to each bootstrap address with a host name, which it resolves for every dial."""

    def __init__(
        self, transport: TransportProtocol, policy: OutboundPolicy, addresses: Iterable[str]
    ) -> None:
        self._transport = transport
        self._policy = policy
        self._names = [ResolvedAddress(text) for text in addresses if named_peer(text) != transport.peer_id]

    @property
    def resolved(self) -> list[str]:
        """The last known IP addresses, as multiaddresses."""
        return [text for name in self._names for text in name.found]

    @property
    def unresolved(self) -> list[str]:
        """The addresses whose host name has never resolved."""
        return [name.text for name in self._names if not name.found]

    async def resolve_all(self) -> None:
        """Look up all names. A failure is no error, because a machine may start before its network."""
        await asyncio.gather(*(name.refresh() for name in self._names))

    async def run(self) -> None:
        """Keep the connections until cancelled."""
        await asyncio.gather(*map(self._follow, self._names))

    async def _follow(self, name: ResolvedAddress) -> None:
        backoff = Backoff(*PAUSE_SECONDS)
        # Without a peer ID, each of a name's addresses may lead to another node.
        met: dict[str, PeerId | None] = {}

        def is_connected(text: str) -> bool:
            peer = named_peer(text) or met.get(text)
            return any(info.peer == peer and not info.relayed for info in self._transport.peers())

        while True:
            if loop_time() >= backoff.due and not all(map(is_connected, name.found or [name.text])):
                await name.refresh()
                met = {text: met.get(text) for text in name.found}
                for text in name.found:
                    if not is_connected(text):
                        met[text] = await self._dial(text)
                backoff.delay(loop_time())
            await next_tick(POLL_SECONDS)

    async def _dial(self, text: str) -> PeerId | None:
        """Return the peer that answers at an IP address, unless the address names another one."""
        before = self._transport.peers()
        # The transport dials a named peer at one address at a time, and keeps trying its silent old one.
        bare, _, expected = text.partition("/p2p/")
        try:
            peer = await self._transport.dial(bare)
            if expected in ("", peer):
                self._policy.choose(peer, before)
                return peer
            if all(info.peer != peer for info in before):
                self._transport.disconnect(peer)
        except TransportError as error:
            _log.debug("bootstrap_peer_not_found", address=text, reason=str(error))
        return None
