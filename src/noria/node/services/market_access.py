"""Implements `noria.bindings.access.ChainAccess` directly on the node's own chain."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from dataclasses import asdict
from typing import Final

from noria._core import Header
from noria.bindings.access import (
    MinerContact,
)
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.market.views import read_miner_terms
from noria.chain.consensus_chain import ConsensusChain
from noria.network.discovery.peer_lists import socket_of
from noria.network.peers import PeerInfo
from noria.network.transport import Transport
from noria.node.discovery.directory import MinerDirectory
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

ADDRESSES_MAX: Final = 8
"""Maximum number of addresses reported per miner."""


class NodeAccess(ExecutionAccess):
    """Gives the node's miner access to the chain, and looks up the addresses of miners.

    Parameters
    ----------
    chain
        The chain to read and submit to. Gossip publishes submitted transactions like any others.
    transport
        Supplies the addresses of this node and its peers.

    Attributes
    ----------
    directory
        Supplies the addresses on contact cards, once the node exchanges cards.
    """

    def __init__(self, chain: ConsensusChain, transport: Transport) -> None:
        super().__init__(chain.execution)
        self._chain = chain
        self._transport = transport
        self.directory: MinerDirectory | None = None

    @property
    def genesis_root(self) -> Hash32:
        """The hash that identifies the chain."""
        return self._chain.rules.genesis_root

    async def finalised_number(self) -> int:
        """Return the number of the last final block."""
        return self._chain.payload_at("finalized").number

    async def final_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in final blocks."""
        final = self._chain.payload_at("finalized")
        return int((await self._read(self._engine.account, final.hash, account)).nonce)

    def unlocking(self, key: PrivateKey, needed: int) -> AbstractAsyncContextManager[None]:
        """See `UnlockingAccess`. A miner's account may also be its owner's wallet."""
        from noria.market.requester.lifecycle.unlocking import unlocking

        return unlocking(self, asdict(self._chain.rules.parameters), key, needed)

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return a miner's peer id and known addresses, or `None` if it is not registered."""
        # An enclave whose registration has expired may still have running jobs.
        terms = await read_miner_terms(self, miner) or await read_enclave(self, miner)
        if terms is None:
            return None
        # A connected miner needs no card, which may still be on its way.
        found = self._addresses(terms.peer)
        if self.directory is not None:
            found = await self.directory.addresses(miner, terms.peer, asks_peers=not found) + found
        # A requester on another machine would dial itself at a loopback address.
        found = [text for text in found if (at := socket_of(text)) and not at.ip.is_loopback] or found
        relays = () if self.directory is None else tuple(self.directory.relays(miner, terms.peer))
        return MinerContact(terms.peer, tuple(dict.fromkeys(found))[:ADDRESSES_MAX], relays)

    def _addresses(self, peer: str) -> list[str]:
        if peer == self._transport.peer_id:
            found = [*self._transport.config.external, *self._transport.addresses]
        else:
            found = [
                address
                for info in self._transport.peers()
                if info.peer == peer and not info.relayed
                for address in _reachable(info)
            ]
        return [address if "/p2p/" in address else f"{address}/p2p/{peer}" for address in found]


class FinalAccess(NodeAccess):
    """A `NodeAccess` that reads contracts and accounts in the last final block instead of the head."""

    def _state_block(self) -> Header:
        return self._chain.payload_at("finalized")


def _reachable(info: PeerInfo) -> list[str]:
    """Return a peer's advertised addresses, and the address at which this node dialled it."""
    return [*info.listens, *([info.address] if info.outbound and info.address else [])]
