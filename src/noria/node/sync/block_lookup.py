"""Block lookup: fetches missing parents and inputs by block root (protocol 8)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import structlog

from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import decode_block
from noria.consensus.sent_block import decode_sent_block
from noria.consensus.validity import Accepted, Rejected
from noria.consensus.wire import InvalidMessage
from noria.network.errors import TransportError
from noria.network.messages import (
    decode_blocks,
    encode_roots,
)
from noria.network.peers import PeerId
from noria.network.topics import Topics
from noria.network.transport import TransportProtocol
from noria.node.sync.peer_heads import PeerHeads
from noria.node.sync.peer_penalties import INVALID_PENALTY, PeerPenalties
from noria.node.sync.ranges import CHUNK
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Hash32

ATTEMPTS: Final = 4
"""Maximum number of peers asked for one missing block."""
MISSING_MAX: Final = 256
"""Maximum number of concurrent lookups."""

_log = structlog.get_logger(__name__)


class BlockLookup:
    """Fetches the blocks that the import queue waits for.

    Parameters
    ----------
    transport, topics
        Send the requests, under this chain's protocol names.
    chain
        The chain that imports the fetched blocks.
    heads
        The peers to ask, and their reported heads.
    tasks
        Runs the requests. The caller stops these tasks.
    start_range_sync
        Called instead of a lookup if the node is more than one chunk behind.
    refresh_status
        Requests a peer's status. A peer that sent an orphan block may have a new head.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        chain: ConsensusChain,
        heads: PeerHeads,
        tasks: BackgroundTasks,
        *,
        start_range_sync: Callable[[], None],
        refresh_status: Callable[[PeerId], Awaitable[None]],
    ) -> None:
        self._transport = transport
        self._topics = topics
        self._chain = chain
        self._heads = heads
        self._spawn = tasks.spawn
        self._penalties = PeerPenalties(transport, heads)
        self._start_range_sync = start_range_sync
        self._refresh_status = refresh_status
        self._missing: set[Hash32] = set()

    def request(self, root: Hash32, source: str) -> None:
        """Fetch a block that queued blocks depend on, asking ``source`` first."""
        if root in self._missing or len(self._missing) >= MISSING_MAX:
            return
        far = self._chain.head.node.height + CHUNK
        status = self._heads.statuses.get(PeerId(source))
        if self._heads.best_height() > far and (status is None or status.head_height > far):
            # Use range sync: walking back through the parents would take one request per block.
            self._start_range_sync()
            return
        self._missing.add(root)
        self._spawn(self._fetch(root, PeerId(source)))

    async def _fetch(self, root: Hash32, source: PeerId) -> None:
        try:
            others = [peer for peer in self._heads.statuses if peer != source]
            for peer in [source, *others][:ATTEMPTS]:
                if root in self._chain.tree or await self._fetch_from(peer, root):
                    break
            if source in self._heads.statuses:
                await self._refresh_status(source)
        finally:
            self._missing.discard(root)

    async def _fetch_from(self, peer: PeerId, root: Hash32) -> bool:
        parameters = self._chain.rules.parameters
        try:
            answer = await self._transport.request(peer, self._topics.roots, encode_roots([root]))
            blocks = decode_blocks(answer, parameters)
            if len(blocks) != 1:
                return False
            sent = decode_sent_block(blocks[0], parameters)
            found = decode_block(sent.block).root(self._chain.rules.genesis_root)
        except TransportError as error:
            _log.debug("block_not_fetched", block=root.hex(), peer=peer, reason=str(error))
            return False
        except InvalidMessage as error:
            self._penalties.apply(peer, INVALID_PENALTY, str(error))
            return False
        if found != root:
            self._penalties.apply(
                peer, INVALID_PENALTY, f"it sent block {found.hex()} instead of {root.hex()}"
            )
            return False
        self._missing.discard(root)
        self._spawn(self._import(peer, blocks[0]))
        return True

    async def _import(self, peer: PeerId, data: bytes) -> None:
        outcome = await self._chain.import_block(data, peer)
        if isinstance(outcome, Rejected):
            self._penalties.apply(peer, INVALID_PENALTY, f"{outcome.kind}: {outcome.message}")
        elif not isinstance(outcome, Accepted):
            _log.debug("fetched_block_unused", peer=peer, finding=repr(outcome))
