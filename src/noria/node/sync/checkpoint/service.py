"""Connects checkpoint sync to a full node's settings and services."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria._core import Engine, UnknownBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.parameters import ChainParameters
from noria.consensus.rules import chain_rules
from noria.light.checkpoints import parse_checkpoint, read_checkpoint
from noria.light.errors import LightError
from noria.network.config import Budget, ProtocolSpec
from noria.network.errors import Refusal
from noria.network.messages import encode_blocks
from noria.network.peers import PeerId, PeerInfo
from noria.network.rate_limit import RateLimit
from noria.network.state import messages as state_messages
from noria.network.state.messages import GONE
from noria.network.topics import Topics, chain_topics
from noria.network.transport import Request, TransportProtocol
from noria.node.config import NodeConfig
from noria.node.errors import InvalidConfiguration
from noria.node.storage.old_chain import SYNCING_FILE, Rejoining
from noria.node.sync.block_server import sent_blocks
from noria.node.sync.checkpoint import messages
from noria.node.sync.checkpoint.backfill import Backfill
from noria.node.sync.checkpoint.messages import encode_proof, protocols
from noria.node.sync.checkpoint.snapshots import prove_snapshots
from noria.node.sync.checkpoint.start import CheckpointStart, StartOptions
from noria.node.sync.service import Sync
from noria.node.sync.state.server import StateServer
from noria.primitives.types import HASH_BYTES, Hash32

if TYPE_CHECKING:
    from noria.node.full import FullNode


CHECKPOINT_FILE: Final = "checkpoint"
"""The name of a network's checkpoint, beside its specification."""


def checkpoint_protocols(genesis_root: Hash32, parameters: ChainParameters) -> tuple[ProtocolSpec, ...]:
    """Return the protocols for snapshots, states and old blocks."""
    return *messages.protocol_specs(genesis_root, parameters), *state_messages.protocol_specs(genesis_root)


async def prepare_stores(node: FullNode, engine: Engine) -> None:
    """Run `CheckpointStart` for a node whose transport has started."""
    transport = node.transport
    genesis = engine.header(engine.genesis_hash)
    assert genesis is not None
    rules = chain_rules(node.spec, genesis)
    await CheckpointStart(
        engine=engine,
        path=node.folder.blocks,
        spec=node.spec,
        rules=rules,
        wall=time.time,
        transport=transport,
        topics=chain_topics(rules.genesis_root),
        sources=lambda: named_nodes(node),
        options=start_options(node.config, node.rejoining),
        progress=node.progress,
    ).run()


def named_nodes(node: FullNode) -> list[PeerId]:
    """Return the other nodes that a node's settings name, connected or not."""
    named = [*node.discovery.bootstrap(), *node.discovery.names.unresolved, *node.config.seeds]
    return [peer for peer in named_peers(named, node.transport.peers()) if peer != node.transport.peer_id]


def start_options(config: NodeConfig, rejoining: Rejoining | None = None) -> StartOptions:
    """Return a configuration's choices, or raise `InvalidConfiguration` for a damaged checkpoint file."""
    if rejoining is not None:
        # Even with `full`, because the peer may have pruned its early blocks.
        peer = PeerId(rejoining.peer)
        return StartOptions(replays=config.archive, only_peer=peer, state_bytes_max=config.state_bytes_max)
    try:
        given = None if config.checkpoint is None else parse_checkpoint(config.checkpoint)
        if config.full or config.archive or not (given or config.first_peers or config.mdns):
            return StartOptions(replays=True)
        packaged = None if given or not config.spec else read_checkpoint(config.spec.parent / CHECKPOINT_FILE)
    except LightError as error:
        raise InvalidConfiguration(str(error)) from None
    return StartOptions(given=given, packaged=packaged, state_bytes_max=config.state_bytes_max)


def named_peers(bootstrap: Iterable[str], connected: Sequence[PeerInfo]) -> list[PeerId]:
    """Return the peers at bootstrap addresses. An address whose peer is unknown stands for itself."""
    dialled = {info.address.partition("/p2p/")[0]: info.peer for info in connected if info.outbound}
    return list(
        dict.fromkeys(PeerId(each.partition("/p2p/")[2] or dialled.get(each, each)) for each in bootstrap)
    )


def finish_rejoining(folder: Path, choice: Rejoining, chain: ConsensusChain, sync: Sync) -> None:
    """Sync from the chosen peer alone, until a final block rules out the old chain."""

    async def release() -> None:
        while chain.tree.final.epoch < choice.epoch:
            await asyncio.sleep(chain.rules.parameters.slot_seconds)
        sync.only_peer = None
        (folder / SYNCING_FILE).unlink(missing_ok=True)

    sync.only_peer = PeerId(choice.peer)
    chain.spawn(release())


def share_history(
    transport: TransportProtocol, topics: Topics, chain: ConsensusChain, sync: Sync
) -> Backfill:
    """Serve new nodes, and fetch this node's missing old blocks until its started chain stops."""
    StateServer(chain.execution.engine, chain.rules.genesis_root, chain.execution.hub_history).serve(
        transport
    )
    CheckpointServer(chain).serve(transport)
    backfill = Backfill(transport, topics, chain, lambda: list(sync.peers))
    chain.spawn(backfill.run())
    return backfill


# Serves snapshots and old blocks to nodes that start at a checkpoint.


PEER_PROOFS: Final = Budget(0.2, 4)
PEER_HISTORY: Final = Budget(30, 60)


class CheckpointServer:
    """Answers from a chain's final blocks. It computes one proof at a time."""

    def __init__(self, chain: ConsensusChain) -> None:
        self._chain = chain
        self._proof_rate = RateLimit(PEER_PROOFS)
        self._history_rate = RateLimit(PEER_HISTORY)
        self._proving = asyncio.Lock()

    def serve(self, transport: TransportProtocol) -> None:
        """Answer the requests that arrive on a transport."""
        names = protocols(self._chain.rules.genesis_root)
        transport.serve(names.snapshots, self.snapshots)
        transport.serve(names.history, self.history)

    async def snapshots(self, request: Request) -> bytes:
        """Return the snapshots of a final block with their proof."""
        if self._proving.locked() or not self._proof_rate.take(request.peer):
            raise Refusal("too many requests for snapshots: try again later")
        async with self._proving:
            return await asyncio.to_thread(self._prove, Hash32(request.data))

    async def history(self, request: Request) -> bytes:
        """Return a block and its ancestors, up to the response size limit."""
        if len(request.data) != HASH_BYTES + 1:
            raise Refusal("the request must consist of a root and a count")
        if not self._history_rate.take(request.peer):
            raise Refusal("too many requests for old blocks: try again later")
        roots = islice(self._ancestry(Hash32(request.data[:HASH_BYTES])), request.data[HASH_BYTES])
        sent = await asyncio.to_thread(sent_blocks, self._chain, roots)
        return encode_blocks(sent) if sent else GONE

    def _prove(self, root: Hash32) -> bytes:
        block = self._chain.store.block(root)
        if block is None or not block.final:
            return GONE
        try:
            proof = prove_snapshots(self._chain, block.payload)
        except UnknownBlock:
            return GONE
        return GONE if proof is None else encode_proof(proof)

    def _ancestry(self, root: Hash32) -> Iterator[Hash32]:
        while (block := self._chain.store.block(root)) is not None:
            yield root
            root = block.parent
