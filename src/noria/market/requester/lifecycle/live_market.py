"""The `MinerMarket` of a real network: the registry's views, and the request `Ask`."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from noria.bindings.access import ChainAccess, ChainAccessError, MinerContact
from noria.bindings.market.values import DrawnMiner
from noria.bindings.market.views import read_drawn_miner, read_miner_count, read_miner_terms
from noria.market.messages import Ask, MalformedWorkMessage, Quote
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable, WorkTransport
from noria.market.requester.errors import plain_text
from noria.market.requester.lifecycle.named_miners import hiring_terms
from noria.market.requester.lifecycle.tickets import ASK_SECONDS
from noria.market.requester.machine_names import machine_name
from noria.network.errors import TransportError
from noria.network.peers import PeerId
from noria.primitives.types import Address


class LiveMarket:
    """The `MinerMarket` that reads a real chain and asks real miners. `protocol` names the work protocol."""

    def __init__(self, access: ChainAccess, transport: WorkTransport, protocol: str) -> None:
        self._access = access
        self._transport = transport
        self._protocol = protocol
        self._peers: dict[Address, PeerId] = {}
        self._earlier_peers = {each.peer for each in transport.peers()}

    async def count(self) -> int:
        """Return the number of registered miners."""
        return await read_miner_count(self._access)

    async def draw(self, seed: bytes) -> DrawnMiner:
        """Return the miner that a seed selects."""
        return await read_drawn_miner(self._access, seed)

    async def price(self, miner: Address) -> int | None:
        """Return a miner's ask price; None if it has no capacity, or cannot be hired.

        A miner can withdraw its bond before the opening and restore it in the same block. That leaves it
        without capacity, which it can restore only once an epoch.
        """
        terms = await hiring_terms(self._access, miner, None, ())
        return None if isinstance(terms, str) or not terms.capacity else terms.price

    async def capacity(self, miner: Address) -> int:
        """Return a miner's present capacity."""
        terms = await read_miner_terms(self._access, miner)
        return 0 if terms is None else terms.capacity

    async def contact(self, miner: Address) -> MinerContact:
        """Return a miner's addresses, or raise `NotReachable`."""
        try:
            contact = await self._access.contact(miner)
        except ChainAccessError as error:
            # The node asks its peers. If their silence ended the draw, a cartel could force another.
            raise NotReachable(f"the node could not look up a miner: {error}") from error
        if contact is None:
            raise NotReachable("a miner is no longer registered")
        return contact

    async def ask(self, miner: Address, contact: MinerContact) -> int:
        """Return the number of workers that a miner offers, or raise `NotReachable`."""
        self._peers[miner] = PeerId(contact.peer)
        connection = Connection(self._transport, self._protocol)
        await connection.connect_for_work(miner, contact)
        try:
            quote = await connection.ask(Ask(), Quote, timeout_seconds=ASK_SECONDS)
        except (MinerRefused, MalformedWorkMessage) as error:
            reason = plain_text(str(error))
            raise NotReachable(f"miner {machine_name(miner)} gave no quote ({reason})") from error
        if quote.miner != miner:
            raise NotReachable(f"another miner answers instead of {machine_name(miner)}")
        return quote.workers

    def disconnect_others(self, hired: Iterable[Address]) -> None:
        """Close the connections that `ask` has opened, except those to the `hired` miners."""
        # A miner can register another one's peer id, so this compares peers, not miners.
        kept = self._earlier_peers | {self._peers.get(miner) for miner in hired}
        for info in self._transport.peers():
            if info.peer not in kept and info.peer in self._peers.values():
                with suppress(TransportError):
                    self._transport.disconnect(info.peer)
