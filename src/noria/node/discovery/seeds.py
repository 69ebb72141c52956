"""Dials a public network's seeds while the node needs them, and then frees its places there.

Every newcomer starts at the few seeds, so they cannot keep every node. They are also the only peers that an
attacker cannot choose, so a node returns to them whenever it may be cut off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import structlog

from noria.chain.consensus_chain import ConsensusChain
from noria.network.discovery.outbound import OUTBOUND_WANTED, OutboundPolicy, named_peer
from noria.network.errors import TransportError
from noria.network.peers import PeerId, PeerInfo
from noria.network.transport import TransportProtocol
from noria.node.resolving import ResolvedAddress
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.concurrency.ticks import next_tick

REDIAL_BELOW: Final = 4
"""Number of outbound peers below which the node returns to the seeds. It is half of the number at which the
node releases them, so that one lost peer does not bring it back."""
FINALITY_LAG_MAX: Final = 4
"""Epochs without finality after which the node asks the seeds, whatever blocks its peers bring."""
POLL_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = (0.5, 30.0)
"""First and longest pause between dials. It also doubles if a full seed drops this node again."""

_log = structlog.get_logger(__name__)


def is_stalled(chain: ConsensusChain | None) -> bool:
    """Return whether a node has no chain yet, has had no block for an epoch, or sees nothing become final."""
    if chain is None:
        return True
    at = chain.status
    has_no_block = at.slot - at.head_slot > chain.rules.parameters.epoch_slots
    return has_no_block or at.epoch - at.finalised.epoch > FINALITY_LAG_MAX


@dataclass(slots=True)
class _SeedDials:
    """What the node knows about one address of a seed."""

    address: ResolvedAddress
    backoff: Backoff = field(default_factory=lambda: Backoff(*PAUSE_SECONDS))
    is_dialling: bool = False


class SeedDialler:
    """Dials, releases and redials the seeds.

    Parameters
    ----------
    transport, policy
        The node's transport, and its rules for outbound peers.
    nodes
        Returns the connected peers that report a chain status.
    is_stalled
        Returns whether the node has no chain yet, or its chain does not advance.
    in_use
        Returns the peers that must stay connected for another reason.

    Attributes
    ----------
    is_needed
        Whether the node currently wants a connection to every seed.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        policy: OutboundPolicy,
        nodes: Callable[[], Sequence[PeerInfo]],
        is_stalled: Callable[[], bool],
        in_use: Callable[[], Collection[PeerId]],
    ) -> None:
        self._transport = transport
        self._policy = policy
        self._nodes = nodes
        self._is_stalled = is_stalled
        self._in_use = in_use
        self._seeds: dict[str, _SeedDials] = {}
        self.is_needed = True

    def replace(self, addresses: Iterable[str]) -> None:
        """Set the seeds. Each address ends in a peer ID, and may have a host name."""
        peers = {address: named_peer(address) for address in addresses}
        self._policy.seeds = frozenset(peers.values())
        self._seeds = {
            address: self._seeds.get(address) or _SeedDials(ResolvedAddress(address))
            for address, peer in peers.items()
            if peer != self._transport.peer_id
        }

    @property
    def resolved(self) -> list[str]:
        """The last known IP addresses of the other seeds, as multiaddresses."""
        return [text for seed in self._seeds.values() for text in seed.address.found]

    @property
    def unresolved(self) -> list[str]:
        """The addresses whose host name has never resolved."""
        return [address for address, seed in self._seeds.items() if not seed.address.found]

    async def resolve_all(self) -> None:
        """Look up all host names. A failure is no error, because each dial tries again."""
        await asyncio.gather(*(seed.address.refresh() for seed in self._seeds.values()))

    async def run(self) -> None:
        """Follow the node's need for seeds until cancelled."""
        dials = BackgroundTasks("seeds")
        try:
            while True:
                if self._seeds:
                    self._update_need()
                    if self.is_needed:
                        self._dial_missing(dials)
                await next_tick(POLL_SECONDS)
        finally:
            await dials.stop()

    def _update_need(self) -> None:
        # Seeds keep each other, so that a newcomer finds the same chain at all of them.
        is_seed = self._transport.peer_id in self._policy.seeds
        enough = OUTBOUND_WANTED if self.is_needed else REDIAL_BELOW
        is_needed = is_seed or self._is_stalled() or self._policy.count(self._nodes()) < enough
        if is_needed == self.is_needed:
            return
        self.is_needed = is_needed
        _log.info("seeds_needed" if is_needed else "seeds_released")
        for seed in self._seeds.values():
            seed.backoff = Backoff(*PAUSE_SECONDS)
        if not is_needed:
            self._release()

    def _release(self) -> None:
        released = self._policy.seeds.difference(self._in_use())
        for info in self._transport.peers():
            if info.outbound and info.peer in released:
                with suppress(TransportError):
                    self._transport.disconnect(info.peer)

    def _dial_missing(self, dials: BackgroundTasks) -> None:
        connected = {info.peer for info in self._transport.peers() if not info.relayed}
        for address, seed in self._seeds.items():
            if (
                named_peer(address) not in connected
                and not seed.is_dialling
                and seed.backoff.due <= loop_time()
            ):
                seed.is_dialling = True
                dials.spawn(self._dial(seed))

    async def _dial(self, seed: _SeedDials) -> None:
        try:
            await seed.address.refresh()
            for text in seed.address.found:
                try:
                    await self._transport.dial(text)
                    return
                except TransportError as error:
                    _log.debug("seed_not_found", address=text, reason=str(error))
        finally:
            seed.is_dialling = False
            seed.backoff.delay(loop_time())
